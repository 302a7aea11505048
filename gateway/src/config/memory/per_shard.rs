//! Raises the defaults of the settings that apply to each shard, so that a node with few shards has the same totals as a
//! node with 64.
//!
//! Invariants: an explicit setting is never changed, and no default is lowered.

use sequencer::ShardScale;

use super::{MemoryPlan, TAIL_BYTES_KEY};
use crate::config::Config;
use crate::config::shard_count::DEFAULT_SHARDS_MAX;

const QUEUE_COMMANDS_KEY: &str = "sequencer.queue_commands_max";
const QUEUE_BYTES_KEY: &str = "sequencer.queue_bytes_max";
const UNSEALED_BYTES_KEY: &str = "sequencer.unsealed_bytes_max";
const PUSH_WAITING_KEY: &str = "limits.push_waiting";

/// The configuration keys whose defaults depend on the number of shards.
pub(super) const SCALED_KEYS: [&str; 5] =
    [QUEUE_COMMANDS_KEY, QUEUE_BYTES_KEY, TAIL_BYTES_KEY, UNSEALED_BYTES_KEY, PUSH_WAITING_KEY];

impl MemoryPlan {
    /// The plan with the same budget, once splits have led to `shards` shards.
    pub(crate) fn after_splits(&self, shards: u16) -> MemoryPlan {
        let shards = shards.min(DEFAULT_SHARDS_MAX).max(self.config.shards);
        MemoryPlan { config: Config { shards, ..self.unscaled.clone() }, ..self.clone() }.with_scaled_defaults()
    }

    pub(super) fn with_scaled_defaults(mut self) -> MemoryPlan {
        let shards = self.config.shards.max(1);
        let scale = |key| match self.explicit.contains(key) {
            true => ShardScale::default(),
            false => ShardScale::for_shards(shards.into()),
        };
        // Queued commands cannot be evicted, so the queues grow only as far as the budget allows.
        let queue_share = self.shared_bytes() / 4 / u64::from(shards);
        let (sequencer, limits) = (&mut self.config.sequencer, &mut self.config.limits);
        let queue_bytes = sequencer.queue_bytes_max.0;
        sequencer.queue_bytes_max.0 = queue_share.clamp(queue_bytes, scale(QUEUE_BYTES_KEY).apply_u64(queue_bytes));
        sequencer.queue_commands_max = scale(QUEUE_COMMANDS_KEY).apply(sequencer.queue_commands_max);
        sequencer.tail_bytes.0 = scale(TAIL_BYTES_KEY).apply_u64(sequencer.tail_bytes.0);
        sequencer.unsealed_bytes_max.0 = scale(UNSEALED_BYTES_KEY).apply_u64(sequencer.unsealed_bytes_max.0);
        limits.push_waiting = scale(PUSH_WAITING_KEY).apply_u64(limits.push_waiting);
        self
    }
}

#[cfg(test)]
mod tests {
    use sequencer::CacheLimit;

    use super::super::tests::plan_with_settings;
    use super::*;

    /// The values of [`SCALED_KEYS`].
    fn values(Config { sequencer, limits, .. }: Config) -> [u64; 5] {
        [
            sequencer.queue_commands_max as u64,
            sequencer.queue_bytes_max.0,
            sequencer.tail_bytes.0,
            sequencer.unsealed_bytes_max.0,
            limits.push_waiting,
        ]
    }

    #[test]
    fn few_shards_keep_the_totals_of_64() {
        for (shards, factor) in [("1", 64), ("3", 22), ("16", 4), ("64", 1), ("128", 1)] {
            let plan = plan_with_settings(&[("shards", shards)]);
            assert_eq!(
                values(plan.effective()),
                values(Config::default()).map(|base| base * factor),
                "{shards} shards"
            );
            assert_eq!(plan.shard_memory_budget().tail, CacheLimit::AtMost(factor * (16 << 20)));
        }
    }

    #[test]
    fn splits_keep_the_totals() {
        let [before, after] = ["4", "16"].map(|shards| plan_with_settings(&[("shards", shards)]));
        assert_eq!(values(before.after_splits(16).effective()), values(after.effective()));
    }

    #[test]
    fn an_explicit_setting_is_not_scaled_even_if_it_equals_the_default() {
        for factor in [1, 2] {
            let expected = values(Config::default()).map(|base| base * factor);
            let texts = expected.map(|value| value.to_string());
            let mut settings = vec![("shards", "3")];
            settings.extend(SCALED_KEYS.into_iter().zip(texts.iter().map(String::as_str)));
            assert_eq!(values(plan_with_settings(&settings).effective()), expected);
        }
    }

    #[test]
    fn scaled_queues_and_tails_fit_a_small_budget() {
        let plan = plan_with_settings(&[("shards", "3"), ("process.memory", "512MiB")]);
        let sequencer = plan.effective().sequencer;
        assert!(3 * (sequencer.queue_bytes_max.0 + sequencer.tail_bytes.0) <= plan.shared_bytes() / 2);
        assert!(plan.warnings().is_empty());
    }
}
