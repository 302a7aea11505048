//! Checks push notifications. Every user has a registered phone and is offline. Each recipient of a message must be
//! notified of it, or of a later message if they were notified very recently. No other user may be notified.

use std::time::Duration;

use skein_test_support::wait_for;

use super::*;
use crate::pushes::Woken;

/// The minimum interval between two notifications for one user and conversation.
const NOTIFICATION_INTERVAL_MIN: Duration = Duration::from_secs(3);
const SHORT_PAUSE: Duration = Duration::from_millis(10);

/// The push notifications that the users' phones have received, and the user blocks that must suppress notifications.
pub struct Phones {
    woken: Woken,
    /// The total number of notifications.
    pub notices: usize,
    /// The newest message that each user was notified of, per conversation.
    newest: BTreeMap<(UserId, ConversationId), SeqId>,
    /// The pairs of users in which one currently blocks the other. Each pair has one seq_id per conversation: the last
    /// one written before the block was known to be in force.
    blocks: BTreeMap<(UserId, UserId), Vec<u64>>,
}

impl Phones {
    pub async fn of(world: &World, users: &[UserId]) -> Phones {
        let woken = world.wake_all(users).await;
        Phones { woken, notices: 0, newest: BTreeMap::new(), blocks: BTreeMap::new() }
    }
}

impl Scenario {
    /// For each user who newly blocked another, records the last seq_id of every conversation. Messages up to that
    /// seq_id may have been sent before or after the block, but every later message was sent after it.
    pub fn note_blocks(&mut self) {
        let last: Vec<u64> = self.talks.iter().map(|talk| talk.rules.last).collect();
        self.phones.blocks.retain(|pair, _| self.blocks.contains(pair));
        for pair in &self.blocks {
            self.phones.blocks.entry(*pair).or_insert_with(|| last.clone());
        }
    }

    /// Checks that each notified user may see the message, and that its sender is another user whom they had not
    /// blocked.
    pub fn check_notifications(&mut self) {
        for notice in self.phones.woken.take() {
            let (user, seq) = (notice.user, notice.seq);
            let talk = self.talks.iter().position(|talk| talk.id == notice.conversation).expect("one of these");
            let ModelConversation { id, rules, .. } = &self.talks[talk];
            let sender = *rules.said.get(&seq.0).expect("only messages wake");
            let is_blocked = self.phones.blocks.get(&(user, sender)).is_some_and(|last| seq.0 > last[talk]);
            let is_his = rules.is_shown(user, seq.0) && sender != user && !is_blocked;
            assert!(is_his, "{user} was woken for message {seq} of {sender} in {id}");
            let newest = self.phones.newest.entry((user, *id)).or_default();
            *newest = seq.max(*newest);
            self.phones.notices += 1;
        }
    }

    /// Sends a message in each conversation, and checks that its recipients get a push notification.
    pub async fn check_notified_users(&mut self) {
        let says = self.pick_message_per_conversation();
        self.advance_clock_and_send(&says).await;
        // A user who was recently notified of an older message is notified of the new messages only after the minimum
        // interval.
        let mut asleep = self.users_to_notify(&says);
        wait_for("notifications of these or later messages", async || {
            self.check_notifications();
            asleep.retain(|(place, seq)| self.phones.newest.get(place).is_none_or(|newest| newest < seq));
            if asleep.is_empty() {
                return Ok(());
            }
            self.advance_clock_and_send(&says).await;
            Err(asleep.clone())
        })
        .await;
        // Advance the clock past the minimum notification interval, so that the next round of actions also triggers
        // notifications.
        self.world.later(NOTIFICATION_INTERVAL_MIN).await;
    }

    /// Picks one message to send in each conversation that has a member who may write.
    fn pick_message_per_conversation(&mut self) -> Vec<(usize, UserId, Act)> {
        let mut users = self.users.clone();
        users.rotate_left(self.chance.random_range(0..USER_COUNT));
        let may =
            |talk: &ModelConversation, by: UserId| talk.rules.expected_outcome(by, Act::Say, &self.blocks).is_ok();
        let writer = |talk: &ModelConversation| users.iter().copied().find(|by| may(talk, *by));
        let says = self.talks.iter().enumerate().filter_map(|(n, talk)| Some((n, writer(talk)?, Act::Say)));
        says.collect()
    }

    async fn advance_clock_and_send(&mut self, says: &[(usize, UserId, Act)]) {
        self.world.later(NOTIFICATION_INTERVAL_MIN).await;
        self.run_and_check_actions(says.to_vec(), BTreeMap::new()).await;
        // Sleep in real time so that notifications can be delivered. Otherwise the test clock would outrun a slow
        // machine.
        tokio::time::sleep(SHORT_PAUSE).await;
    }

    /// Returns the users who must be notified of the messages in `says`. Each message is the newest of its
    /// conversation.
    fn users_to_notify(&self, says: &[(usize, UserId, Act)]) -> Vec<((UserId, ConversationId), SeqId)> {
        let mut concerned = Vec::new();
        for &(talk, by, _) in says {
            let ModelConversation { id, rules, .. } = &self.talks[talk];
            let hears = |user: &UserId| *user != by && !self.blocks.contains(&(*user, by));
            let hearers = rules.roles.keys().copied().filter(hears);
            concerned.extend(hearers.map(|user| ((user, *id), SeqId(rules.last))));
        }
        concerned
    }
}
