//! Tracks which messages of one conversation one member has received, and checks each record as it arrives.
//!
//! Invariant: `MemberView::next` never decreases, and the member has received or sent every message with a lower index.
//!
//! A connection receives only acks for its own messages, while the user's other connections receive the messages. Any
//! number of the member's own messages may therefore be present or absent between two messages from others.

use crate::load::chat::Chat;

/// A member's position in a conversation.
#[derive(Debug)]
pub struct MemberView {
    /// The member.
    pub user: u32,
    /// The conversation.
    pub conversation: u32,
    /// Index of the first message that the member has not received yet.
    pub next: u32,
    /// Number of messages known to be stored in the conversation. Missed messages below this index must be read from
    /// history.
    pub known: u32,
    /// Whether a history request for missing messages is in flight.
    pub filling: bool,
    /// Index of the first message that the server has not yet pushed on this connection.
    pushed: u32,
    /// Whether the server reported new records in this conversation when the client reconnected. If so, older records
    /// may have to be read from history.
    announced: bool,
}

/// How a record arrived.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RecordArrival {
    /// The server pushed the message to the client in a `deliver` frame.
    Pushed,
    /// The record was fetched with a history request, because the member had missed its live delivery.
    Read,
}

/// Classification of a received record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RecordClass {
    /// The record is the next expected message of the conversation, and another user sent it.
    New,
    /// A message that the member sent.
    Own,
    /// A message that the member already has. It was legitimately received again, on another connection or from
    /// history.
    Known,
    /// The received message comes after the next expected one, so there is a gap. The messages in between must be read
    /// from history.
    Ahead,
    /// A protocol violation: the message was pushed twice on one connection, or after a later message.
    Repeated,
    /// A protocol violation: the message skips earlier messages where no gap is allowed.
    Hole,
}

impl MemberView {
    /// Creates the view of a member who has not received any message yet.
    pub fn new(user: u32, conversation: u32) -> MemberView {
        MemberView { user, conversation, next: 0, known: 0, filling: false, pushed: 0, announced: false }
    }

    /// Resets the tracking of pushed records after a reconnect, because the server may resend unconfirmed records on
    /// the new connection.
    pub fn reconnected(&mut self) {
        self.pushed = 0;
        self.filling = false;
        self.announced = false;
    }

    /// Records the conversation's message count, as reported by the server when the connection subscribed.
    pub fn announced(&mut self, messages: u32) {
        self.announced = true;
        self.known = self.known.max(messages);
    }

    /// Whether the member has not yet received some messages that other users sent and that are known to be stored.
    pub fn is_behind(&self, chat: &Chat) -> bool {
        self.known > self.first_message_from_others(chat, self.next, self.known)
    }

    /// Classifies the received message number `index` of the chat, and advances the member's position in the
    /// conversation.
    pub fn observe(&mut self, chat: &Chat, index: u32, came: RecordArrival) -> RecordClass {
        let own = chat.sender(self.conversation, index) == self.user;
        if came == RecordArrival::Pushed {
            if index < self.pushed {
                return RecordClass::Repeated;
            }
            self.pushed = index + 1;
        }
        self.known = self.known.max(index + 1);
        let expected = self.first_message_from_others(chat, self.next, index);
        if index < expected || index < self.next {
            return if own { RecordClass::Own } else { RecordClass::Known };
        }
        if index > expected {
            return if self.announced || self.filling { RecordClass::Ahead } else { RecordClass::Hole };
        }
        self.next = index + 1;
        if own { RecordClass::Own } else { RecordClass::New }
    }

    /// Returns the index of the first message in `from..to` that another user sent, or the end of the range if there is
    /// none.
    fn first_message_from_others(&self, chat: &Chat, from: u32, to: u32) -> u32 {
        (from..to).find(|&index| chat.sender(self.conversation, index) != self.user).unwrap_or(to.max(from))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::load::chat::tests::chat;

    fn sample_chat() -> Chat {
        chat(&[("c", "ann", "0"), ("c", "bob", "1"), ("c", "bob", "2"), ("c", "ann", "3"), ("c", "bob", "4")])
    }

    #[test]
    fn own_messages_may_or_may_not_be_delivered() {
        let chat = sample_chat();
        let mut silent = MemberView::new(0, 0);
        assert_eq!([1, 2, 4].map(|i| silent.observe(&chat, i, RecordArrival::Pushed)), [RecordClass::New; 3]);
        let mut echoed = MemberView::new(0, 0);
        let all = [0, 1, 2, 3, 4].map(|i| echoed.observe(&chat, i, RecordArrival::Pushed));
        assert_eq!(all, [RecordClass::Own, RecordClass::New, RecordClass::New, RecordClass::Own, RecordClass::New]);
    }

    #[test]
    fn a_repeated_push_is_an_error_only_on_the_same_connection() {
        let chat = sample_chat();
        let mut view = MemberView::new(0, 0);
        assert_eq!(view.observe(&chat, 1, RecordArrival::Pushed), RecordClass::New);
        assert_eq!(view.observe(&chat, 1, RecordArrival::Pushed), RecordClass::Repeated);
        view.reconnected();
        assert_eq!(view.observe(&chat, 1, RecordArrival::Pushed), RecordClass::Known);
        assert_eq!(view.observe(&chat, 2, RecordArrival::Pushed), RecordClass::New);
        assert_eq!(view.observe(&chat, 1, RecordArrival::Pushed), RecordClass::Repeated);
    }

    #[test]
    fn a_gap_is_an_error_unless_the_server_reported_newer_records_on_connect() {
        let chat = sample_chat();
        let mut view = MemberView::new(1, 0);
        assert_eq!(view.observe(&chat, 3, RecordArrival::Pushed), RecordClass::Hole);
        view.reconnected();
        view.announced(4);
        assert_eq!(view.observe(&chat, 3, RecordArrival::Pushed), RecordClass::Ahead);
        assert!(view.is_behind(&chat));
        assert_eq!(view.observe(&chat, 0, RecordArrival::Read), RecordClass::New);
        assert_eq!(view.observe(&chat, 1, RecordArrival::Read), RecordClass::Own);
        assert_eq!(view.observe(&chat, 2, RecordArrival::Read), RecordClass::Own);
        assert_eq!(view.observe(&chat, 3, RecordArrival::Read), RecordClass::New);
        assert!(!view.is_behind(&chat));
    }

    #[test]
    fn a_member_missing_only_its_own_messages_is_not_behind() {
        let chat = sample_chat();
        let mut view = MemberView::new(1, 0);
        view.observe(&chat, 0, RecordArrival::Pushed);
        view.announced(3);
        assert!(!view.is_behind(&chat));
        view.announced(4);
        assert!(view.is_behind(&chat));
    }
}
