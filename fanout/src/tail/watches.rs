//! Presence watches: which users want to be notified of whose presence.
//!
//! Invariants:
//!
//! - A subscription to a user's presence (a watch) lasts for a limited time and must then be renewed.
//! - The limit on how many users one user may watch applies across all of their requests.
//! - Expired watches are removed whether or not any further request arrives.
//! - For every watched user, the presence status that was last reported is remembered.

use std::collections::VecDeque;

use hashbrown::hash_map::Entry;
use hashbrown::{HashMap, HashSet};
use logstore::id::{TimeMs, UserId};

use super::{Presence, PresenceStatus, Presences};

/// The maximum number of users who may watch one user's presence. Beyond this, the watcher with the oldest request is
/// dropped. Presence is of little use for a user with more watchers than this.
const WATCHERS_MAX: usize = 1000;
/// How many watchers (users who subscribe to others' presence) have their expired subscriptions removed in one batch. A
/// batch blocks all other presence operations.
const SWEEP_BATCH_SIZE: usize = 256;

/// All subscriptions to users' presence (watches) on one node.
#[derive(Debug, Default)]
pub struct Watches {
    /// For each watcher, the users they watch and when each watch expires.
    by: HashMap<UserId, HashMap<UserId, TimeMs>>,
    of: HashMap<UserId, WatchedUser>,
    /// When to check each watcher for expired presence watches. Every watcher is in this queue exactly once.
    due: VecDeque<(TimeMs, UserId)>,
    /// Whether another node has lost track of which users are watched on this one.
    is_recheck_requested: bool,
}

/// A user whose presence is being watched.
#[derive(Debug, Default)]
struct WatchedUser {
    /// The users who are subscribed to this user's presence, ordered by the time of their latest subscription request,
    /// oldest first.
    by: Vec<UserId>,
    told: Option<PresenceStatus>,
}

impl Watches {
    /// Subscribes the user `by` to the presence (online status) of `users`, or renews those subscriptions. Returns
    /// `false` and changes nothing if `by` would then watch more than `most` users.
    pub fn begin(&mut self, by: UserId, users: &[UserId], most: u64, now: TimeMs) -> bool {
        let users: HashSet<UserId> = users.iter().copied().collect();
        let has_room = (self.count_other_watched_users(by, &users, now) + users.len()) as u64 <= most;
        if has_room {
            self.add_watches(by, users, watch_expiry(now));
        }
        has_room
    }

    /// Returns those of `users` whose presence someone is watching.
    pub fn among(&self, users: &[UserId]) -> Vec<UserId> {
        users.iter().copied().filter(|user| self.of.contains_key(user)).collect()
    }

    /// Returns all users whose presence (online status) is being watched.
    pub fn all(&self) -> Vec<UserId> {
        self.of.keys().copied().collect()
    }

    /// Remembers `presence` as the user's last reported status, and returns the users who watch that user and must be
    /// notified.
    pub fn tell(&mut self, presence: &Presence, now: TimeMs) -> Vec<UserId> {
        let Some(watched) = self.of.get_mut(&presence.user) else { return Vec::new() };
        watched.told = Some(presence.standing);
        let until = |by: &UserId| self.by.get(by)?.get(&presence.user).copied();
        watched.by.iter().copied().filter(|by| until(by) > Some(now)).collect()
    }

    /// Records the presence statuses that were sent in response to a new presence subscription. A status that was
    /// already reported to other subscribers is not overwritten.
    pub fn answered(&mut self, presences: &[Presence]) {
        for presence in presences {
            if let Some(watched) = self.of.get_mut(&presence.user) {
                watched.told.get_or_insert(presence.standing);
            }
        }
    }

    /// Returns the watched users whose presence (online status) differs from what was last reported to their watchers.
    pub fn untold(&self, presences: &[Presence]) -> Vec<UserId> {
        let is_untold =
            |now: &&Presence| self.of.get(&now.user).is_some_and(|watched| watched.told != Some(now.standing));
        presences.iter().filter(is_untold).map(|now| now.user).collect()
    }

    /// Asks for the presence of all watched users to be queried again soon.
    pub fn request_recheck(&mut self) {
        self.is_recheck_requested = true;
    }

    /// Whether a recheck was requested since the last call.
    pub fn take_recheck_request(&mut self) -> bool {
        std::mem::take(&mut self.is_recheck_requested)
    }

    /// Removes one batch of expired presence subscriptions (watches). Returns whether there may be more.
    pub fn sweep(&mut self, now: TimeMs) -> bool {
        (0..SWEEP_BATCH_SIZE).all(|_| self.sweep_next_watcher(now))
    }

    /// Returns how many users' presence the user `by` subscribes to, not counting the users in `users`.
    fn count_other_watched_users(&self, by: UserId, users: &HashSet<UserId>, now: TimeMs) -> usize {
        let watched = self.by.get(&by).into_iter().flatten();
        watched.filter(|(user, until)| **until > now && !users.contains(*user)).count()
    }

    fn add_watches(&mut self, by: UserId, users: HashSet<UserId>, until: TimeMs) {
        let watched = match self.by.entry(by) {
            Entry::Occupied(watched) => watched.into_mut(),
            Entry::Vacant(place) => {
                self.due.push_back((until, by));
                place.insert(HashMap::new())
            }
        };
        for user in users {
            watched.insert(user, until);
            let watchers = &mut self.of.entry(user).or_default().by;
            watchers.retain(|other| *other != by);
            if watchers.len() >= WATCHERS_MAX {
                watchers.remove(0);
            }
            watchers.push(by);
        }
    }

    /// Removes the expired watches of the next watcher who is due for a check. Returns whether any watcher was due.
    fn sweep_next_watcher(&mut self, now: TimeMs) -> bool {
        // A time beyond any new watch's was set by a clock that was ahead, and must not hold up the queue.
        let is_due = |due: TimeMs| due <= now || due > watch_expiry(watch_expiry(now));
        let Some((_, by)) = self.due.pop_front_if(|(due, _)| is_due(*due)) else { return false };
        let Some(watched) = self.by.get_mut(&by) else { return true };
        let over: Vec<UserId> = watched.extract_if(|_, until| is_due(*until)).map(|(user, _)| user).collect();
        if watched.is_empty() {
            self.by.remove(&by);
        } else {
            // Check this watcher again when all of their current watches will have expired.
            self.due.push_back((watch_expiry(now), by));
        }
        over.into_iter().for_each(|user| self.remove_watcher(by, user));
        true
    }

    fn remove_watcher(&mut self, by: UserId, user: UserId) {
        let Entry::Occupied(mut watched) = self.of.entry(user) else { return };
        watched.get_mut().by.retain(|other| *other != by);
        if watched.get().by.is_empty() {
            watched.remove();
        }
    }
}

/// Returns the expiry time of a watch that starts at `now`.
fn watch_expiry(now: TimeMs) -> TimeMs {
    TimeMs(now.0 + Presences::WATCH.as_millis() as u64)
}

#[cfg(test)]
mod tests {
    use super::*;

    const ANN: UserId = UserId(1);
    const BEN: UserId = UserId(2);
    const CAM: UserId = UserId(3);

    fn presence_of(user: UserId, standing: PresenceStatus) -> Presence {
        Presence { user, standing, last_seen: TimeMs(0) }
    }

    /// The watchers who are notified of a change in this user's presence.
    fn notified_watchers(watches: &mut Watches, user: UserId, now: TimeMs) -> Vec<UserId> {
        watches.tell(&presence_of(user, PresenceStatus::Online), now)
    }

    fn is_empty(watches: &Watches) -> bool {
        watches.by.is_empty() && watches.of.is_empty() && watches.due.is_empty()
    }

    #[test]
    fn a_watch_expires_unless_it_is_renewed() {
        let mut watches = Watches::default();
        assert!(watches.begin(BEN, &[ANN, CAM], 9, TimeMs(0)));
        assert!(watches.begin(BEN, &[ANN], 9, TimeMs(1)));
        assert_eq!(watches.among(&[BEN, ANN]), [ANN]);
        assert_eq!(notified_watchers(&mut watches, ANN, TimeMs(2)), [BEN], "once, however often it was requested");
        let over = watch_expiry(TimeMs(0));
        assert_eq!(
            (notified_watchers(&mut watches, ANN, over), notified_watchers(&mut watches, CAM, over)),
            (vec![BEN], vec![])
        );
        assert!(notified_watchers(&mut watches, ANN, watch_expiry(TimeMs(1))).is_empty());
    }

    #[test]
    fn an_unreported_status_change_is_noticed() {
        let mut watches = Watches::default();
        assert!(watches.begin(BEN, &[ANN], 9, TimeMs(0)));
        let (there, gone) = (
            [presence_of(ANN, PresenceStatus::Online), presence_of(CAM, PresenceStatus::Online)],
            [presence_of(ANN, PresenceStatus::Offline)],
        );
        assert_eq!(watches.untold(&there), [ANN], "nobody has an answer yet");
        watches.answered(&there);
        assert!(watches.untold(&there).is_empty());
        // Ann's node has failed, and Ben, who watches her presence, has not been told yet. Now Cam starts watching her
        // too.
        assert!(watches.begin(CAM, &[ANN], 9, TimeMs(1)));
        watches.answered(&gone);
        assert_eq!(watches.untold(&gone), [ANN]);
        assert_eq!(watches.tell(&gone[0], TimeMs(2)), [BEN, CAM]);
        assert!(watches.untold(&gone).is_empty());
    }

    #[test]
    fn the_watch_limit_holds_across_requests() {
        let mut watches = Watches::default();
        assert!(watches.begin(BEN, &[ANN, ANN, BEN], 2, TimeMs(0)), "these are two");
        assert!(!watches.begin(BEN, &[ANN, CAM], 2, TimeMs(1)));
        assert!(notified_watchers(&mut watches, CAM, TimeMs(1)).is_empty(), "nothing has changed");
        assert!(watches.begin(BEN, &[BEN, ANN], 2, TimeMs(1)), "these users are already watched");
        assert!(watches.begin(ANN, &[CAM], 2, TimeMs(1)), "others may");
        assert!(watches.begin(BEN, &[CAM], 2, watch_expiry(TimeMs(1))), "what was before is over");
    }

    #[test]
    fn a_sweep_removes_only_expired_watches() {
        let mut watches = Watches::default();
        for by in 10..10 + SWEEP_BATCH_SIZE as u64 {
            assert!(watches.begin(UserId(by), &[ANN], 9, TimeMs(0)));
        }
        assert!(watches.begin(BEN, &[ANN], 9, TimeMs(0)));
        assert!(watches.begin(BEN, &[CAM], 9, TimeMs(1)));
        let over = watch_expiry(TimeMs(0));
        assert!(!watches.sweep(TimeMs(over.0 - 1)));
        assert!(watches.sweep(over), "it is more than is done at once");
        assert!(!watches.sweep(over));
        assert_eq!(watches.among(&[ANN, CAM]), [CAM]);
        assert!(!watches.sweep(watch_expiry(over)));
        assert!(is_empty(&watches));
    }

    #[test]
    fn beyond_the_watcher_limit_the_newest_watchers_are_notified() {
        let mut watches = Watches::default();
        let all: Vec<UserId> = (10..=10 + WATCHERS_MAX as u64).map(UserId).collect();
        all.iter().for_each(|by| assert!(watches.begin(*by, &[ANN], 9, TimeMs(0))));
        assert_eq!(notified_watchers(&mut watches, ANN, TimeMs(1)), all[1..]);
        while watches.sweep(watch_expiry(TimeMs(0))) {}
        assert!(is_empty(&watches));
    }
}
