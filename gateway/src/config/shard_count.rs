//! The rule that gives a new node or cluster its number of shards.
//!
//! A log entry costs several times as much as a message in it. Few shards fill their entries, so the rule gives only as
//! many as keep the worker threads busy.
//!
//! Invariant: the rule is applied once, by the process that creates the data. Every other process reads the result.

use super::Config;

/// The fewest shards that the rule gives. A single node can then grow into three that each lead a shard.
pub(super) const DEFAULT_SHARDS_MIN: u16 = 3;
/// The most shards that the rule gives, unless there are more founders. A cluster with more needs the place index.
pub(crate) const DEFAULT_SHARDS_MAX: u16 = 64;
/// A replicated entry costs its three nodes about 1 ms together, so this many take half of a worker thread.
const ENTRIES_PER_SECOND_PER_WORKER: u32 = 500;

impl Config {
    /// The number of shards of a new cluster of `founders` nodes like this one: the `shards` setting, or else the default.
    #[doc(hidden)]
    pub fn shards_for_new_cluster(&self, founders: u16) -> u16 {
        match self.shards {
            0 => default_shard_count(founders, self.worker_threads()),
            shards => shards,
        }
    }

    /// `sequencer.entries_per_second`, or its default for this machine.
    pub(crate) fn entries_per_second(&self) -> u32 {
        match self.sequencer.entries_per_second {
            0 => ENTRIES_PER_SECOND_PER_WORKER * u32::from(self.worker_threads()),
            entries => entries,
        }
    }

    fn worker_threads(&self) -> u16 {
        match self.process.workers {
            0 => std::thread::available_parallelism().map_or(1, |cores| cores.get().try_into().unwrap_or(u16::MAX)),
            workers => workers,
        }
    }
}

/// Each founder leads one shard for every two of its worker threads, and all lead equally many.
fn default_shard_count(founders: u16, workers: u16) -> u16 {
    let founders = founders.max(1);
    founders * (workers / 2).min(DEFAULT_SHARDS_MAX / founders).max(DEFAULT_SHARDS_MIN.div_ceil(founders))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_default_matches_the_table_in_the_manual() {
        let manual = include_str!("../../../docs/operations/sizing.md");
        for founders in [1, 3, 5, 6] {
            let counts = [2, 4, 8, 16, 32, 64].map(|workers| default_shard_count(founders, workers).to_string());
            let row = format!("\n| {founders} | {} |\n", counts.join(" | "));
            assert!(manual.contains(&row), "the manual lacks {row}");
        }
    }

    #[test]
    fn the_default_is_a_multiple_of_the_founders_within_its_bounds() {
        for founders in 1..=256 {
            for workers in (1..=200).chain([u16::MAX]) {
                let shards = default_shard_count(founders, workers);
                let is_valid = shards.is_multiple_of(founders) && (3..=founders.max(64)).contains(&shards);
                assert!(is_valid, "{shards} shards for {founders} founders with {workers} workers");
            }
        }
    }
}
