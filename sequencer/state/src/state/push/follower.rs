//! The replicated log positions of a shard's log followers: the tasks that consume its log to send push notifications
//! and webhooks. They are unrelated to Raft followers.
//!
//! Invariants: a log follower's position only moves forward unless it is explicitly rewound, and progress that it
//! reported before a rewind is ignored. There are few log followers, so they fit in one small row that is always in
//! memory.

use logstore::id::LogIndex;

use crate::command::{Follow, Woken};
use crate::row::{Follower, Followers};
use crate::state::ShardState;
use crate::{Outcome, Refusal};

impl ShardState {
    /// The position of the named log consumer (push notifications or a webhook).
    pub fn follower(&self, name: &str) -> Option<Follower> {
        self.followers.as_ref()?.0.get(name).copied()
    }

    /// All log consumers (push notifications and webhooks) with their positions, by name.
    pub fn followers(&self) -> impl Iterator<Item = (&str, Follower)> {
        self.followers.iter().flat_map(|all| &all.0).map(|(name, follower)| (name.as_str(), *follower))
    }

    pub(in crate::state) fn update_log_follower(
        &mut self,
        change: Follow,
        index: LogIndex,
    ) -> Result<Outcome, Refusal> {
        // Create the row that lists the log's consumers (followers) on first use. Keep it even when the list becomes
        // empty, because a row that was written to a segment is never removed.
        let followers = self.followers.get_or_insert_default();
        match change {
            Follow::From { name, after: None } => drop(followers.0.remove(&name)),
            Follow::From { name, after: Some(after) } => {
                let is_new = !followers.0.contains_key(&name);
                let fits = !name.is_empty() && name.len() <= Followers::NAME_BYTES_MAX;
                if !fits || is_new && followers.0.len() >= Followers::MAX {
                    return Err(Refusal::LimitReached);
                }
                followers.0.insert(name, Follower { upto: after.min(index), begun: index });
            }
            Follow::Reached { name, begun, upto } => {
                if let Some(follower) = followers.0.get_mut(&name).filter(|known| known.begun == begun) {
                    follower.upto = follower.upto.max(upto.min(index));
                }
            }
            Follow::Woken(woken) => woken.iter().for_each(|one| self.record_notified(one)),
        }
        Ok(Outcome::Done)
    }

    /// Records that a member was sent a push notification. Clients see no difference, so the member row is not marked
    /// as changed.
    fn record_notified(&mut self, woken: &Woken) {
        let key = (woken.conversation, woken.user);
        let is_news = self.tables.members.get(&key).is_some_and(|member| member.woken < woken.seq);
        if is_news && let Some(member) = self.tables.members.get_mut(&key) {
            member.woken = woken.seq;
        }
    }
}
