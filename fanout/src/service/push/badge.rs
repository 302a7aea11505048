//! Tracks users whose app badge may be stale because they read messages on another device. It does no I/O, and the
//! caller passes in the time.
//!
//! Invariants:
//!
//! - A user is queued at most once. However many conversations they read while queued, only one badge update is sent.
//! - The number of tracked users is bounded.
//! - Badge state is kept only in memory. If it is lost, the next notification corrects the badge.

use std::collections::BTreeSet;

use hashbrown::HashMap;
use logstore::id::{TimeMs, UserId};
use sequencer::state::PushToken;

/// The delay before a badge update is sent, so that reading several conversations in a row causes only one update.
const DEBOUNCE_MS: u64 = 5000;
/// Minimum interval between two recounts of a user's unread messages. Some users always have unread messages, and every
/// recount has to count all of them.
const RECOUNT_INTERVAL_MS: u64 = 60_000;
/// Maximum number of retries of a badge update. Together they span about a quarter of an hour.
const BADGE_RETRIES_MAX: u32 = 10;

/// A user whose badge (the unread count on the app's icon) must be recomputed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct StaleBadge {
    pub user: UserId,
    /// Names of the user's devices that were connected when the user read the messages. These devices get the read
    /// receipt, so they need no badge update.
    pub connected: Vec<String>,
    /// Number of failed update attempts.
    pub tries: u32,
}

impl StaleBadge {
    /// Whether one of the user's devices needs a push notification to update its badge.
    pub fn needs_badge_push(&self, device: &PushToken) -> bool {
        !self.connected.contains(&device.device)
    }
}

/// The nonzero badge count (the number on the app's icon) that this node last sent to a user's phones.
#[derive(Clone, Copy, Debug)]
struct ShownBadge {
    badge: u32,
    /// When the unread count on the app icon (the badge) was last recomputed because the user read messages. `None` if
    /// the count was instead sent with a new message's notification.
    looked: Option<TimeMs>,
}

/// The badge state of all tracked users.
#[derive(Debug)]
pub(crate) struct BadgeTracker {
    users_max: usize,
    shown: HashMap<UserId, ShownBadge>,
    readers: HashMap<UserId, StaleBadge>,
    due: BTreeSet<(TimeMs, UserId)>,
}

impl BadgeTracker {
    /// Creates a badge tracker for at most `users_max` users.
    pub fn new(users_max: usize) -> BadgeTracker {
        BadgeTracker { users_max, shown: HashMap::new(), readers: HashMap::new(), due: BTreeSet::new() }
    }

    /// Records the badge (the unread count on the app icon) that was sent to a user's phones. `looked` is the time at
    /// which the unread messages were recounted for it, or `None` if the badge was sent as part of a new message's
    /// notification.
    pub fn record_badge_sent(&mut self, user: UserId, badge: u32, looked: Option<TimeMs>) {
        if badge == 0 {
            self.shown.remove(&user);
        } else if self.shown.len() < self.users_max || self.shown.contains_key(&user) {
            self.shown.insert(user, ShownBadge { badge, looked });
        }
    }

    /// The unread count shown on the app icon of a user's phones. `None` if it is zero or unknown.
    pub fn shown_badge(&self, user: UserId) -> Option<u32> {
        self.shown.get(&user).map(|shown| shown.badge)
    }

    /// Records that a user has read messages. Schedules a recount of their app icon's unread badge if they had been
    /// notified of those messages, or if the badge is not zero.
    pub fn read(&mut self, user: UserId, was_woken: bool, connected: impl FnOnce() -> Vec<String>, now: TimeMs) {
        let shown = self.shown.get(&user);
        if !was_woken && shown.is_none() {
            return;
        }
        let rests = shown.and_then(|shown| shown.looked).map_or(0, |looked| looked.0 + RECOUNT_INTERVAL_MS);
        let due = TimeMs(rests.max(now.0 + DEBOUNCE_MS));
        let reader = StaleBadge { user, connected: connected(), tries: 0 };
        match self.readers.get_mut(&user) {
            Some(waiting) => *waiting = reader,
            None => self.schedule_recount(reader, due),
        }
    }

    /// Removes and returns the next user whose badge recount is due.
    pub fn take(&mut self, now: TimeMs) -> Option<StaleBadge> {
        let &(due, user) = self.due.first().filter(|(due, _)| *due <= now)?;
        self.due.remove(&(due, user));
        self.readers.remove(&user)
    }

    /// Makes every waiting recount due at `now`, and forgets when the last ones were made.
    pub fn make_all_due(&mut self, now: TimeMs) {
        self.due = self.due.iter().map(|(_, user)| (now, *user)).collect();
        self.shown.values_mut().for_each(|shown| shown.looked = None);
    }

    /// Schedules a retry of a failed badge update. Does nothing if the retry limit is reached, or if another update is
    /// already queued because the user has read more messages.
    pub fn schedule_retry(&mut self, reader: StaleBadge, at: TimeMs) {
        if reader.tries < BADGE_RETRIES_MAX && !self.readers.contains_key(&reader.user) {
            self.schedule_recount(StaleBadge { tries: reader.tries + 1, ..reader }, at);
        }
    }

    fn schedule_recount(&mut self, reader: StaleBadge, due: TimeMs) {
        if self.readers.len() < self.users_max {
            self.due.insert((due, reader.user));
            self.readers.insert(reader.user, reader);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ANN: UserId = UserId(1);
    const BEN: UserId = UserId(2);

    fn record_read(badges: &mut BadgeTracker, user: UserId, was_woken: bool, now: u64) {
        badges.read(user, was_woken, Vec::new, TimeMs(now));
    }

    #[test]
    fn consecutive_reads_cause_one_badge_update() {
        let mut badges = BadgeTracker::new(10);
        (0..5).for_each(|second| record_read(&mut badges, ANN, true, 1000 * second));
        assert_eq!(badges.take(TimeMs(DEBOUNCE_MS - 1)), None);
        assert_eq!(badges.take(TimeMs(DEBOUNCE_MS)).unwrap().user, ANN);
        assert_eq!(badges.take(TimeMs(u64::MAX)), None);
    }

    #[test]
    fn only_users_who_were_notified_or_show_a_badge_are_recounted() {
        let mut badges = BadgeTracker::new(10);
        record_read(&mut badges, ANN, false, 0);
        badges.record_badge_sent(BEN, 3, None);
        record_read(&mut badges, BEN, false, 0);
        assert_eq!(badges.take(TimeMs(u64::MAX)).unwrap().user, BEN);
        badges.record_badge_sent(BEN, 0, Some(TimeMs(9)));
        record_read(&mut badges, BEN, false, 10);
        assert_eq!(badges.take(TimeMs(u64::MAX)), None);
    }

    #[test]
    fn a_user_who_always_has_unread_messages_is_recounted_once_a_minute() {
        let mut badges = BadgeTracker::new(10);
        badges.record_badge_sent(ANN, 7, Some(TimeMs(1000)));
        record_read(&mut badges, ANN, true, 2000);
        assert_eq!(badges.take(TimeMs(1000 + RECOUNT_INTERVAL_MS - 1)), None);
        assert!(badges.take(TimeMs(1000 + RECOUNT_INTERVAL_MS)).is_some());
    }

    #[test]
    fn a_failed_badge_update_is_retried_a_few_times_and_superseded_by_new_reads() {
        let mut badges = BadgeTracker::new(10);
        record_read(&mut badges, ANN, true, 0);
        let mut tries = 0;
        while let Some(reader) = badges.take(TimeMs(u64::MAX)) {
            badges.schedule_retry(reader, TimeMs(0));
            tries += 1;
        }
        assert_eq!(tries, BADGE_RETRIES_MAX + 1);
        record_read(&mut badges, ANN, true, 0);
        let failed = StaleBadge { tries: 3, ..badges.take(TimeMs(u64::MAX)).unwrap() };
        record_read(&mut badges, ANN, true, 0);
        badges.schedule_retry(failed, TimeMs(0));
        assert_eq!(badges.take(TimeMs(u64::MAX)).map(|reader| reader.tries), Some(0));
        assert_eq!(badges.take(TimeMs(u64::MAX)), None);
    }

    #[test]
    fn tracked_badges_are_bounded_by_the_limit() {
        let mut badges = BadgeTracker::new(2);
        for user in 1..=3 {
            badges.record_badge_sent(UserId(user), 1, None);
            record_read(&mut badges, UserId(user), true, 0);
        }
        assert_eq!([1, 2, 3].map(|user| badges.shown_badge(UserId(user))), [Some(1), Some(1), None]);
        let waiting = std::iter::from_fn(|| badges.take(TimeMs(u64::MAX)));
        assert_eq!(waiting.count(), 2);
    }
}
