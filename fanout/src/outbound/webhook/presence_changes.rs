//! Presence changes that have not yet been sent to a webhook receiver.
//!
//! Invariants:
//!
//! - Only each user's latest presence is kept, and only if it differs from what was last sent.
//! - A user who is still offline at the next presence check is no longer tracked.
//! - The number of tracked users is bounded.

use hashbrown::HashMap;
use logstore::id::UserId;
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::Wanted;
use crate::tail::{Presence, PresenceStatus};

/// Maximum number of presence changes per request body.
const PRESENCES_PER_REQUEST_MAX: usize = 500;
/// Maximum number of users whose presence is tracked, at 24 bytes each. Beyond this limit the tracked users are
/// forgotten, so their presence is sent to the receiver again.
const TRACKED_USERS_MAX: usize = 1 << 20;

/// The pending presence changes for one receiver.
pub(super) struct PresenceChanges {
    is_wanted: bool,
    known: Mutex<PresenceLog>,
    grown: Notify,
}

#[derive(Default)]
struct PresenceLog {
    /// Whether each user is online, as last sent or queued for the receiver.
    is_there: HashMap<UserId, bool>,
    waiting: HashMap<UserId, Presence>,
}

impl PresenceChanges {
    pub fn new(wanted: Wanted) -> PresenceChanges {
        PresenceChanges { is_wanted: wanted.presence, known: Mutex::default(), grown: Notify::new() }
    }

    /// Records the current presence (online or offline) of each user in `presences`. Does nothing if the webhook does
    /// not receive presence events.
    pub fn note(&self, presences: &[Presence]) {
        if !self.is_wanted {
            return;
        }
        let mut known = self.known.lock();
        if known.is_there.len() >= TRACKED_USERS_MAX {
            known.is_there.clear();
        }
        for presence in presences {
            let is_there = presence.standing != PresenceStatus::Offline;
            match known.is_there.insert(presence.user, is_there) {
                Some(true) if is_there => {}
                Some(false) if !is_there => drop(known.is_there.remove(&presence.user)),
                _ => drop(known.waiting.insert(presence.user, *presence)),
            }
        }
        drop(known);
        self.grown.notify_one();
    }

    /// The users whose presence is being tracked for this receiver.
    pub fn visitors(&self) -> Vec<UserId> {
        self.known.lock().is_there.keys().copied().collect()
    }

    /// Removes and returns the next batch of presence changes. If there are none, waits until there are.
    pub async fn take(&self) -> Vec<Presence> {
        loop {
            let some: Vec<Presence> = {
                let waiting = &mut self.known.lock().waiting;
                let users: Vec<UserId> = waiting.keys().take(PRESENCES_PER_REQUEST_MAX).copied().collect();
                users.iter().filter_map(|user| waiting.remove(user)).collect()
            };
            if !some.is_empty() {
                return some;
            }
            self.grown.notified().await;
        }
    }
}

#[cfg(test)]
mod tests {
    use logstore::id::TimeMs;

    use super::*;

    #[tokio::test]
    async fn only_status_changes_are_reported() {
        let presence_changes = PresenceChanges::new(Wanted { presence: true, ..Wanted::default() });
        let ann = |standing| Presence { user: UserId(1), standing, last_seen: TimeMs(0) };
        presence_changes.note(&[ann(PresenceStatus::Online)]);
        assert_eq!(presence_changes.take().await, [ann(PresenceStatus::Online)]);
        presence_changes.note(&[ann(PresenceStatus::Background)]);
        presence_changes.note(&[ann(PresenceStatus::Offline)]);
        assert_eq!(presence_changes.take().await, [ann(PresenceStatus::Offline)], "to look elsewhere is not to go");
        assert_eq!(presence_changes.visitors(), [UserId(1)], "it is looked whether that is so");
        presence_changes.note(&[ann(PresenceStatus::Offline)]);
        assert!(presence_changes.visitors().is_empty() && presence_changes.known.lock().waiting.is_empty());
    }
}
