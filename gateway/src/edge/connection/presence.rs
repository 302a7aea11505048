//! A connection's presence state: whether the device is in the background, and whose presence it subscribes to. Core
//! nodes hold this state only in memory, so the gateway keeps a copy.
//!
//! Invariant: this state mirrors what the core node has accepted, so that it can be registered again with another core
//! node after a failover. Expired presence subscriptions (watches) are left out.

use fanout::tail::Presences;
use hashbrown::HashMap;
use logstore::id::{TimeMs, UserId};
use prost::Message;

use crate::wire::operation::Operation;
use crate::wire::proto;

/// One connection's state for presence, that is, for following whether other users are online.
#[derive(Debug, Default)]
pub struct PresenceState {
    /// Whether the device is in the background.
    pub in_background: bool,
    /// When the presence watch on each user expires. The size is bounded by the core nodes' limit on watches per user.
    watched: HashMap<UserId, TimeMs>,
}

impl PresenceState {
    /// Records a `presence.set` or `presence.watch` request after a core node has accepted it.
    pub fn note(&mut self, operation: Operation, body: &[u8], now: TimeMs) {
        if operation == Operation::SetPresence {
            self.in_background = proto::SetPresence::decode(body).is_ok_and(|said| said.background);
        } else if let Ok(asked) = proto::AskPresence::decode(body) {
            let until = TimeMs(now.0 + Presences::WATCH.as_millis() as u64);
            self.watched.retain(|_, until| now < *until);
            self.watched.extend(asked.users.into_iter().map(|user| (UserId(user), until)));
        }
    }

    /// The users currently watched, in no particular order.
    pub fn watched(&self, now: TimeMs) -> Vec<UserId> {
        self.watched.iter().filter(|(_, until)| now < **until).map(|(user, _)| *user).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_watch_expires_a_fixed_time_after_its_last_request() {
        let (mut presence, watch_ms) = (PresenceState::default(), Presences::WATCH.as_millis() as u64);
        for (users, now) in [(vec![1, 2], 0), (vec![2], 5)] {
            presence.note(Operation::WatchPresence, &proto::AskPresence { users }.encode_to_vec(), TimeMs(now));
        }
        assert_eq!(presence.watched(TimeMs(watch_ms)), [UserId(2)]);
        assert!(presence.watched(TimeMs(watch_ms + 5)).is_empty());
    }
}
