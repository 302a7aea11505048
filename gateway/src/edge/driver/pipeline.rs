//! Numbers a connection's messages, so that a shard can detect missing or reordered ones.
//!
//! An epoch is a number in each send request, which the client raises to resume sending after a refusal. The client
//! uses one epoch for all its conversations. The gateway passes its own epoch numbers to the shards, so that it can
//! also raise the epoch of a single conversation when it resends that conversation's messages ([`super::resend`]).
//!
//! Invariants:
//!
//! - An epoch is a run of sends. Within each epoch that the shard sees, a conversation's messages are numbered 1, 2, 3,
//!   ... in the order the client sent them.
//! - The send epoch attached to a conversation's messages on their way to the shard never decreases.
//! - A message that is refused before it is forwarded to the shard gets no number in the send order.

use fanout::{Code, RequestError};
use hashbrown::HashMap;
use logstore::id::ConversationId;

use skein_protocol::limits::EPOCH_CONVERSATIONS_MAX;

/// Gives a connection's messages consecutive numbers within each conversation. The counts are kept per send epoch, a
/// number that the client raises to resume sending after a temporary refusal.
#[derive(Default)]
pub(super) struct SendPipeline {
    /// The send epoch in the client's latest request. The client raises this number to resume sending after a temporary
    /// refusal.
    chosen: u32,
    /// `newest` is the highest send epoch passed to any shard so far. `common` is the epoch of all conversations,
    /// except those that were given their own epoch for a resend.
    newest: u32,
    common: u32,
    places: HashMap<ConversationId, PipelinePosition>,
}

/// A conversation's current send epoch (a number that is raised to resume sending after a temporary refusal), and the
/// number of the last message sent in that epoch.
#[derive(Clone, Copy)]
struct PipelinePosition {
    epoch: u32,
    sent: u64,
    /// Set once the client has been told that one of its messages to this conversation was refused. Later messages are
    /// refused too, until the client resends that message.
    has_ended: bool,
}

impl SendPipeline {
    /// The client's current send epoch: a number that the client raises to resume sending after a temporary refusal.
    pub(super) fn client_epoch(&self) -> u32 {
        self.chosen
    }

    /// Switches to the client's send epoch `epoch`, and returns whether it is newer than the current epoch. Returns an
    /// error if it is older.
    pub(super) fn enter_epoch(&mut self, epoch: u32) -> Result<bool, RequestError> {
        if epoch < self.chosen {
            let what = format!("send epoch {epoch} has ended; this connection is in epoch {}", self.chosen);
            return Err(RequestError::new(Code::PredecessorFailed, what));
        }
        let is_new = epoch > self.chosen;
        if is_new {
            self.chosen = epoch;
            self.newest += 1;
            self.common = self.newest;
            self.places = HashMap::new();
        }
        Ok(is_new)
    }

    /// Assigns a number to the conversation's next message. Returns the message's epoch, which identifies a run of
    /// consecutively numbered sends, and its number within that epoch.
    #[inline(always)]
    pub(super) fn next(&mut self, conversation: ConversationId) -> Result<(u32, u64), RequestError> {
        if let Some(place) = self.places.get_mut(&conversation) {
            if place.has_ended {
                return Err(predecessor_failed());
            }
            place.sent += 1;
            return Ok((place.epoch, place.sent));
        }
        if self.places.len() == EPOCH_CONVERSATIONS_MAX {
            // Do not make room by evicting one conversation's message counter: its numbering would break, and the shard
            // would conclude that a message was lost. Instead, the client must raise its send epoch, which resets all
            // counters at once.
            let what = format!(
                "this epoch has reached its limit of {EPOCH_CONVERSATIONS_MAX} conversations: continue in a \
                     higher epoch (raise the `epoch` field of your send requests)"
            );
            return Err(RequestError::new(Code::PredecessorFailed, what));
        }
        self.places.insert(conversation, PipelinePosition { epoch: self.common, sent: 1, has_ended: false });
        Ok((self.common, 1))
    }

    /// Restarts the numbering of one conversation's messages. The new sequence gets a new epoch number, which is sent
    /// to the shard but never shown to the client.
    pub(super) fn restart_message_numbering(&mut self, conversation: ConversationId) {
        if let Some(place) = self.places.get_mut(&conversation).filter(|place| !place.has_ended) {
            self.newest += 1;
            (place.epoch, place.sent) = (self.newest, 0);
        }
    }

    /// Refuses further messages to this conversation until the client resumes sending by raising the `epoch` number in
    /// its requests.
    pub(super) fn block_conversation(&mut self, conversation: ConversationId) {
        if let Some(place) = self.places.get_mut(&conversation) {
            place.has_ended = true;
        }
    }

    /// Whether this connection's messages to the conversation are being refused. They are refused until the client
    /// restarts its ordered sends with a higher epoch number.
    pub(super) fn is_blocked(&self, conversation: ConversationId) -> bool {
        self.places.get(&conversation).is_some_and(|place| place.has_ended)
    }
}

/// Returns the error for a message that is refused because an earlier message in the same pipeline was not accepted.
pub(super) fn predecessor_failed() -> RequestError {
    RequestError::new(Code::PredecessorFailed, "an earlier message was not accepted")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn send_numbers_restart_at_one_per_conversation_in_every_epoch() {
        let (a, b) = (ConversationId::group(1), ConversationId::group(2));
        let mut pipeline = SendPipeline::default();
        assert!(!pipeline.enter_epoch(0).unwrap());
        assert_eq!([a, a, b, a].map(|c| pipeline.next(c).unwrap().1), [1, 2, 1, 3]);
        assert!(!pipeline.enter_epoch(0).unwrap());
        assert_eq!(pipeline.next(b).unwrap(), (0, 2));
        assert!(pipeline.enter_epoch(7).unwrap());
        assert_eq!(pipeline.next(a).unwrap(), (1, 1));
        assert_eq!(pipeline.enter_epoch(6).unwrap_err().code, Code::PredecessorFailed);
        assert_eq!(pipeline.next(a).unwrap(), (1, 2));
    }

    #[test]
    fn a_restarted_conversation_gets_a_newer_epoch_and_others_continue() {
        let (a, b) = (ConversationId::group(1), ConversationId::group(2));
        let mut pipeline = SendPipeline::default();
        assert_eq!([a, b].map(|c| pipeline.next(c).unwrap()), [(0, 1), (0, 1)]);
        pipeline.restart_message_numbering(a);
        assert_eq!([a, b].map(|c| pipeline.next(c).unwrap()), [(1, 1), (0, 2)]);
        pipeline.enter_epoch(1).unwrap();
        assert_eq!([a, b].map(|c| pipeline.next(c).unwrap()), [(2, 1), (2, 1)]);
    }

    #[test]
    fn a_blocked_conversation_accepts_nothing_until_a_new_epoch() {
        let a = ConversationId::group(1);
        let mut pipeline = SendPipeline::default();
        pipeline.next(a).unwrap();
        pipeline.block_conversation(a);
        pipeline.restart_message_numbering(a);
        assert_eq!(pipeline.next(a).unwrap_err().code, Code::PredecessorFailed);
        pipeline.enter_epoch(1).unwrap();
        assert_eq!(pipeline.next(a).unwrap(), (1, 1));
    }

    #[test]
    fn a_full_counter_table_requires_a_new_epoch_and_evicts_nothing() {
        let mut pipeline = SendPipeline::default();
        for i in 0..EPOCH_CONVERSATIONS_MAX as u64 {
            pipeline.next(ConversationId::group(i)).unwrap();
        }
        assert!(pipeline.next(ConversationId::group(u64::from(u32::MAX))).is_err());
        assert_eq!(pipeline.next(ConversationId::group(5)).unwrap().1, 2);
        pipeline.enter_epoch(1).unwrap();
        assert_eq!(pipeline.next(ConversationId::group(u64::from(u32::MAX))).unwrap().1, 1);
    }
}
