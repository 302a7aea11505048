//! The steps of the wall clock that a shard's log has seen, and the rules by which log time follows them
//! (docs/decisions/0021-wrong-clocks.md).
//!
//! Invariants:
//!
//! - Everything here is a function of the log. From format level 7, an entry holds the leader's wall clock and the time
//!   since the previous entry by its monotonic clock. The difference between the two reveals a step.
//! - Log time follows a forward jump at once. Confirmed time follows only after the shard has run for another day.
//! - Log time follows a step back at once if that undoes a jump. Otherwise the clock may be the one that is wrong, so
//!   log time pauses, and follows only a clock that stays behind.

use std::hash::{Hash, Hasher};

use logstore::id::{ServerMsgId, TimeMs};

/// How far the client's timestamp in a message id may be ahead of the shard's latest log timestamp.
pub const SKEW_MS: u64 = 30 * 1000;
/// How long a shard must run with a new time before it trusts it. An operator has this long to correct a clock.
const CONFIRMATION_MS: u64 = 24 * 3600 * 1000;
/// The shortest time for which a clock must stay behind before a new shard follows it.
const CONFIRMATION_MIN_MS: u64 = 60_000;
/// Smaller steps forward are not jumps, because a slow commit or an election can cause them.
const JUMP_MIN_MS: u64 = 30_000;
/// Smaller steps back only pause log time. The correct clocks of two leaders differ by up to a second.
const REWIND_MIN_MS: u64 = 2_000;
/// The greatest distance between log time and the timestamp of an id that is accepted without a lookup.
const RECENT_ID_MS: u64 = 120_000;

/// A shard's record of clock steps. It is empty below format level 7.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClockHistory {
    /// The log time at which the shard was new, or 0 if it had records before level 7.
    pub(crate) began: Option<TimeMs>,
    /// The unconfirmed jumps, oldest first.
    pub(crate) jumps: Vec<Jump>,
    /// The largest confirmed jump, so that even a late correction of it is recognized.
    pub(crate) largest: Option<Jump>,
    pub(crate) behind: Option<Behind>,
    /// The periods of log time that were undone, oldest first.
    pub(crate) rewinds: Vec<Rewind>,
}

/// A step forward that no monotonic clock measured: either downtime or a wrong clock.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Jump {
    pub ms: u64,
    pub to: TimeMs,
    /// The running time that is left until the jump is confirmed.
    pub wait_ms: u64,
}

/// The latest reading of a clock that is behind log time, and for how long it has been.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Behind {
    pub reading: TimeMs,
    pub for_ms: u64,
}

/// Log time ran from `first` to `last`, and then went back to `to`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Rewind {
    pub first: TimeMs,
    pub last: TimeMs,
    pub to: TimeMs,
}

impl ClockHistory {
    /// Maximum number of jumps, and of rewinds. Beyond it, two are merged into one that covers both.
    pub(crate) const STEPS_MAX: usize = 16;

    /// Returns the log time that follows `time` when the leader's clock shows `reading`, `idle_ms` after the previous
    /// entry.
    pub(crate) fn observe(&mut self, time: TimeMs, reading: TimeMs, idle_ms: u64) -> TimeMs {
        if !is_step_back(time, reading) {
            self.behind = None;
            self.step_forward(reading.0.saturating_sub(time.0), reading, idle_ms);
            return time.max(reading);
        }
        let is_followed = self.undo_unconfirmed_jumps(time, reading)
            || self.undo_confirmed_jump(time, reading)
            || self.follow_if_persistent(time, reading, idle_ms);
        if is_followed { reading } else { time }
    }

    /// Whether an entry with this reading would set log time back, or start the wait for that.
    pub fn needs_entry(&self, time: TimeMs, reading: TimeMs, idle_ms: u64) -> bool {
        if !is_step_back(time, reading) {
            return false;
        }
        let is_new = self.behind.is_none_or(|behind| is_step_back(behind.reading, reading));
        is_new || self.clone().observe(time, reading, idle_ms) < time
    }

    /// How far log time is ahead of confirmed time.
    pub fn unconfirmed_ms(&self) -> u64 {
        self.jumps.iter().fold(0, |sum, jump| sum.saturating_add(jump.ms))
    }

    /// Whether an id with the timestamp `made` may have been accepted during a period that was undone. The dedup window
    /// then cannot tell from the timestamp that the id is new.
    pub(crate) fn may_have_accepted(&self, made: TimeMs, now: TimeMs) -> bool {
        let is_future = made.0 > now.0.saturating_add(SKEW_MS);
        self.rewinds_reaching(made).any(|rewind| is_future || made.0.saturating_add(RECENT_ID_MS) >= rewind.first.0)
    }

    /// Whether even ids with a current timestamp may need a lookup: just after a rewind, and while log time passes
    /// through an undone period again.
    pub fn is_near_rewind(&self, now: TimeMs) -> bool {
        self.rewinds.iter().any(|rewind| {
            let nearest = now.max(rewind.first).min(rewind.last);
            now.0.abs_diff(rewind.to.0) <= RECENT_ID_MS || now.0.abs_diff(nearest.0) <= RECENT_ID_MS + SKEW_MS
        })
    }

    /// A lower bound on the time of a record whose id has the timestamp `made`, and of all records after it.
    pub fn earliest_time_since_id(&self, made: TimeMs) -> TimeMs {
        self.rewinds_reaching(made).map(|rewind| rewind.to).fold(TimeMs(made.0.saturating_sub(SKEW_MS)), TimeMs::min)
    }

    /// Whether a stored time is in the future because log time has gone back since.
    pub(crate) fn is_undone(&self, stored: TimeMs, now: TimeMs) -> bool {
        is_step_back(stored, now) && self.rewinds_reaching(stored).next().is_some()
    }

    fn rewinds_reaching(&self, time: TimeMs) -> impl Iterator<Item = &Rewind> {
        self.rewinds.iter().filter(move |rewind| time.0 <= rewind.last.0.saturating_add(SKEW_MS))
    }

    fn step_forward(&mut self, step_ms: u64, to: TimeMs, idle_ms: u64) {
        let mut ms = step_ms.saturating_sub(idle_ms);
        if ms < JUMP_MIN_MS {
            return self.confirm_after(step_ms);
        }
        self.confirm_after(idle_ms);
        if self.jumps.len() >= Self::STEPS_MAX {
            let smallest = (0..self.jumps.len()).min_by_key(|place| self.jumps[*place].ms).unwrap_or(0);
            ms = ms.saturating_add(self.jumps.remove(smallest).ms);
        }
        self.jumps.push(Jump { ms, to, wait_ms: CONFIRMATION_MS });
    }

    fn confirm_after(&mut self, running_ms: u64) {
        self.jumps.retain_mut(|jump| {
            jump.wait_ms = jump.wait_ms.saturating_sub(running_ms);
            if jump.wait_ms == 0 && self.largest.is_none_or(|largest| largest.ms <= jump.ms) {
                self.largest = Some(*jump);
            }
            jump.wait_ms > 0
        });
    }

    fn undo_unconfirmed_jumps(&mut self, time: TimeMs, to: TimeMs) -> bool {
        let (mut back_ms, mut last) = (time.0 - to.0, time);
        if self.jumps.is_empty() || back_ms > self.unconfirmed_ms().saturating_add(JUMP_MIN_MS) {
            return false;
        }
        while let Some(jump) = self.jumps.pop() {
            self.add_rewind(jump.to, last, to);
            if jump.ms >= back_ms + JUMP_MIN_MS {
                self.jumps.push(Jump { ms: jump.ms - back_ms, to: jump.to.min(to), ..jump });
            }
            (back_ms, last) = (back_ms.saturating_sub(jump.ms), TimeMs(jump.to.0.saturating_sub(jump.ms)));
            if back_ms <= JUMP_MIN_MS {
                break;
            }
        }
        true
    }

    /// A jump includes any downtime around it, so the step that corrects it can be smaller.
    fn undo_confirmed_jump(&mut self, time: TimeMs, to: TimeMs) -> bool {
        let slack_ms = self.unconfirmed_ms().saturating_add(JUMP_MIN_MS);
        let matches = |jump: &mut Jump| (jump.ms / 2..=jump.ms.saturating_add(slack_ms)).contains(&(time.0 - to.0));
        let Some(jump) = self.largest.take_if(matches) else { return false };
        self.jumps.clear();
        self.add_rewind(jump.to, time, to);
        true
    }

    /// A new shard may have been created with the wrong clock, so it waits only for as long as it has existed.
    fn follow_if_persistent(&mut self, time: TimeMs, reading: TimeMs, idle_ms: u64) -> bool {
        let for_ms = self.behind.filter(|behind| !is_step_back(behind.reading, reading)).map_or(0, |behind| {
            behind.for_ms.saturating_add(reading.0.saturating_sub(behind.reading.0).min(idle_ms + JUMP_MIN_MS))
        });
        self.behind = Some(Behind { reading, for_ms });
        let began = self.began.unwrap_or_default();
        if for_ms < time.0.saturating_sub(began.0).clamp(CONFIRMATION_MIN_MS, CONFIRMATION_MS) {
            return false;
        }
        self.jumps.clear();
        self.began = Some(began.min(reading));
        self.add_rewind(began, time, reading);
        true
    }

    fn add_rewind(&mut self, first: TimeMs, last: TimeMs, to: TimeMs) {
        self.behind = None;
        self.rewinds.push(Rewind { first: first.max(to), last, to });
        if self.rewinds.len() > Self::STEPS_MAX {
            let (a, b) = (self.rewinds.remove(0), self.rewinds[0]);
            self.rewinds[0] = Rewind { first: a.first.min(b.first), last: a.last.max(b.last), to: a.to.min(b.to) };
        }
    }
}

/// Whether `reading` is clearly before `time`, and could be right. A clock that was reset to 1970 or 2000 cannot.
fn is_step_back(time: TimeMs, reading: TimeMs) -> bool {
    time.0.saturating_sub(reading.0) > REWIND_MIN_MS && reading.0 >= ServerMsgId::EPOCH_MS
}

/// An empty history adds nothing to the hash, so that the state digest below level 7 is that of earlier releases.
impl Hash for ClockHistory {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        if *self != ClockHistory::default() {
            (self.began, &self.jumps, self.largest, self.behind, &self.rewinds).hash(hasher);
        }
    }
}
