//! The leader's part in log time: it timestamps entries, tells an idle log that the clock was set back, and reports
//! clock steps to operators.
//!
//! Invariant: the leader only writes down its two clocks. The state machine decides what they mean, so a restart or a
//! change of leader forgets nothing.

use logstore::id::{ShardId, TimeMs};

use crate::shard::Shard;
use crate::shard::core::ShardCore;
use crate::{Clock, Command, Level};

/// Smaller jumps are not logged. Every restart causes one, of the downtime plus the time for which the shard was idle.
const LOGGED_JUMP_MIN_MS: u64 = 3 * 3600 * 1000;

/// The timestamp of a new entry.
#[derive(Clone, Copy, Debug)]
pub(super) struct Timestamp {
    pub(super) time: TimeMs,
    /// The time since the previous entry, if the format level can store it.
    pub(super) idle_ms: Option<u64>,
    /// The log time at which the entry will be applied. `None` around a step back, when the timestamp of a message id
    /// does not show that the id is inside the dedup window.
    pub(super) dedup_time: Option<TimeMs>,
    /// No id with a later timestamp is known only to the segments.
    pub(super) newest_sealed_id: TimeMs,
}

impl Timestamp {
    pub(super) fn now(core: &ShardCore, clock: &impl Clock) -> Timestamp {
        let (reading, state) = (clock.now(), &core.read().0);
        let (history, log_time) = (&state.own_row().clock, reading.max(state.time()));
        let idle_ms = (state.level() >= Level::SEVENTH && clock.may_be_wrong()).then(|| core.idle_ms());
        let may_rewind = idle_ms.is_some_and(|idle_ms| history.needs_entry(state.time(), reading, idle_ms));
        let dedup_time = (!may_rewind && !history.is_near_rewind(log_time)).then_some(log_time);
        let time = if idle_ms.is_some() { reading } else { log_time };
        Timestamp { time, idle_ms, dedup_time, newest_sealed_id: state.newest_sealed_id() }
    }
}

/// Compares one shard's log time with the clock, about once a second.
#[derive(Default)]
pub(super) struct LogTimeMonitor {
    previous: Option<Sample>,
}

#[derive(Clone, Copy)]
struct Sample {
    time: TimeMs,
    ahead_ms: u64,
    unconfirmed_ms: u64,
}

impl LogTimeMonitor {
    pub(super) async fn check(&mut self, shard: &Shard) {
        self.report(shard);
        if shard.leads() && needs_entry(shard) {
            // The next check repeats a proposal that fails.
            let _ = shard.execute(Command::Probe).await;
        }
    }

    fn report(&mut self, shard: &Shard) {
        // The meta shard deletes nothing by time, and is idle for so long that every restart looks like a large jump.
        if shard.id() == ShardId::META {
            return;
        }
        let (time, confirmed) = shard.read(|state, _| (state.time(), state.confirmed_time()));
        let ahead_ms = shard.clock.lag_behind_log_time_ms(time).filter(|_| shard.leads()).unwrap_or(0);
        let now = Sample { time, ahead_ms, unconfirmed_ms: time.0 - confirmed.0 };
        let before = self.previous.replace(now);
        if before.is_none_or(|before| (before.ahead_ms, before.unconfirmed_ms) != (ahead_ms, now.unconfirmed_ms)) {
            publish(shard.id(), now);
        }
        if shard.leads() {
            log_changes(shard.id(), before.unwrap_or(Sample { time, ahead_ms: 0, unconfirmed_ms: 0 }), now);
        }
    }
}

fn needs_entry(shard: &Shard) -> bool {
    let Timestamp { time, idle_ms: Some(idle_ms), .. } = Timestamp::now(&shard.core, &*shard.clock) else {
        return false;
    };
    shard.read(|state, _| state.own_row().clock.needs_entry(state.time(), time, idle_ms))
}

fn publish(ShardId(shard): ShardId, now: Sample) {
    let seconds = |ms| ms as f64 / 1000.0;
    metrics::gauge!("skein_log_time_ahead_seconds", "shard" => shard.to_string()).set(seconds(now.ahead_ms));
    metrics::gauge!("skein_log_time_unconfirmed_seconds", "shard" => shard.to_string())
        .set(seconds(now.unconfirmed_ms));
}

fn log_changes(ShardId(shard): ShardId, before: Sample, now: Sample) {
    let Sample { time, ahead_ms, unconfirmed_ms } = now;
    if time < before.time {
        tracing::warn!(shard, back_ms = before.time.0 - time.0, "the clock was set back, and log time has followed it");
    }
    if ahead_ms > 0 && before.ahead_ms == 0 {
        tracing::warn!(shard, ahead_ms, "log time (the last entry's timestamp) is ahead of the leader's clock");
    }
    if unconfirmed_ms >= before.unconfirmed_ms + LOGGED_JUMP_MIN_MS {
        tracing::warn!(
            shard,
            unconfirmed_ms,
            "the clock jumped ahead, or the shard was down: if the clock is wrong, correct it within a day, before \
             data is deleted by the new time"
        );
    }
}
