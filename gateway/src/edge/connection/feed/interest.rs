//! Tracks the conversations whose messages a client wants to receive in full (its "interest"). For every other
//! conversation, the client receives only the latest seq_id.
//!
//! Invariants:
//!
//! - The client's sync cursor never advances past anything that the client was not sent. To ensure this, a
//!   conversation's latest seq_id is written to the connection before the cursor update that covers it.
//! - The latest seq_id reported for a conversation is never lower than that of a record already written to the client.
//! - A message that mentions or replies to the user is always written in full.

use bytes::BytesMut;
use fanout::{Code, Extras, RequestError};
use hashbrown::{HashMap, HashSet};
use logstore::id::{ConversationId, Ordinal, SeqId, UserId};
use sequencer::Record;

use crate::backend::RecordSpan;
use crate::wire::frame::{self, FLAG_PUSH};
use crate::wire::operation::Operation;
use crate::wire::{convert, proto, record};

/// Tracks which conversations a client receives in full. For the others, the client gets only the latest seq_id, and
/// those updates are queued here.
#[derive(Default)]
pub struct Interest {
    /// The connection's user.
    user: UserId,
    /// Inverts the meaning of `except`. If true, the client receives all messages of only the conversations in
    /// `except`. If false, it receives all messages of every conversation that is not in `except`.
    is_passive: bool,
    except: HashSet<ConversationId>,
    heads: HashMap<ConversationId, PendingLatestSeqUpdate>,
}

/// A conversation's latest seq_id, waiting to be sent to the client.
#[derive(Default)]
struct PendingLatestSeqUpdate {
    seq: SeqId,
    ordinal: Ordinal,
    /// Whether any new message covered by this latest-seq_id update mentions or replies to the user.
    mentioned: bool,
}

impl Interest {
    /// Parses a client's `SetInterest` request. Fails if it lists too many conversations or an invalid id.
    pub fn read(user: UserId, said: &proto::SetInterest, conversations_max: u64) -> Result<Interest, RequestError> {
        if said.except.len() as u64 > conversations_max {
            return Err(RequestError::new(
                Code::TooMany,
                format!(
                    "too many conversations: an interest (a connection's filter for live messages) can list at \
                     most {conversations_max}"
                ),
            ));
        }
        let except = said.except.iter().map(convert::conversation_id).collect::<Result<_, RequestError>>()?;
        Ok(Interest { user, is_passive: said.passive, except, heads: HashMap::new() })
    }

    /// Whether the client wants only this conversation's latest seq_id, and not its message bodies.
    pub fn wants_only_latest_seq_id(&self, conversation: ConversationId) -> bool {
        self.is_passive != (!self.except.is_empty() && self.except.contains(&conversation))
    }

    /// Returns `true` if the record should not be delivered, because the client wants only the latest seq_id of its
    /// conversation. That seq_id is then remembered instead. A message that mentions or replies to the user also
    /// updates the seq_id, but is still delivered. Records that are not messages are always delivered.
    #[inline]
    pub fn absorb(&mut self, span: &RecordSpan, bytes: &[u8]) -> bool {
        let wants_everything = !self.is_passive && self.except.is_empty();
        !wants_everything && self.wants_only_latest_seq_id(span.conversation) && self.absorb_unwanted(span, bytes)
    }

    #[inline(never)]
    fn absorb_unwanted(&mut self, span: &RecordSpan, bytes: &[u8]) -> bool {
        let element = &bytes[span.start as usize..span.end as usize];
        let Some(ordinal) = record::ordinal_of_message(element) else {
            if let Some(head) = self.heads.get_mut(&span.conversation) {
                head.seq = span.seq;
            }
            return false;
        };
        let concerns = span.has_extras && record::concerns(element, self.user);
        let head = self.heads.entry(span.conversation).or_default();
        *head = PendingLatestSeqUpdate { seq: span.seq, ordinal, mentioned: head.mentioned || concerns };
        !concerns
    }

    /// Whether a record that the client missed is sent in full during catch-up, instead of only its seq_id. The rule is
    /// the same as for live records.
    pub fn wants(&self, Record { head, body }: &Record) -> bool {
        if !self.wants_only_latest_seq_id(head.conversation) || !head.kind.is_countable() {
            return true;
        }
        head.kind.has_extras() && head.sender != self.user && Extras::of(head.kind, body).concerns(self.user)
    }

    /// Whether a notification of any conversation's latest seq_id is waiting to be sent to the client.
    pub fn has_heads(&self) -> bool {
        !self.heads.is_empty()
    }

    /// Appends a frame with the latest seq_ids that are waiting to be sent, if there are any.
    pub fn write_heads(&mut self, out: &mut BytesMut) {
        if self.heads.is_empty() {
            return;
        }
        let head = |(conversation, PendingLatestSeqUpdate { seq, ordinal, mentioned }): (
            ConversationId,
            PendingLatestSeqUpdate,
        )| proto::Head {
            conversation: convert::id_bytes(conversation.0),
            seq_id: seq.0,
            ordinal: ordinal.0,
            mentioned,
        };
        let heads = proto::Heads { heads: self.heads.drain().map(head).collect() };
        frame::encode(out, FLAG_PUSH, Operation::Heads.number(), 0, &heads);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_interest_can_include_or_exclude_conversations() {
        let [one, two] = [1, 2].map(ConversationId::group);
        let except = vec![convert::id_bytes(one.0)];
        let said = |passive| proto::SetInterest { passive, except: except.clone() };
        let wanted = |passive| Interest::read(UserId(1), &said(passive), 1).unwrap();
        assert_eq!([one, two].map(|of| wanted(true).wants_only_latest_seq_id(of)), [false, true]);
        assert_eq!([one, two].map(|of| wanted(false).wants_only_latest_seq_id(of)), [true, false]);
        assert!(!Interest::default().wants_only_latest_seq_id(one));
        assert_eq!(Interest::read(UserId(1), &said(true), 0).err().unwrap().code, Code::TooMany);
    }

    #[test]
    fn only_the_latest_seq_id_of_a_conversation_is_sent() {
        let (mut interest, mut out) = (Interest::default(), BytesMut::new());
        let of = ConversationId::group(1);
        interest.heads.insert(of, PendingLatestSeqUpdate { seq: SeqId(4), ordinal: Ordinal(3), mentioned: false });
        interest.heads.insert(of, PendingLatestSeqUpdate { seq: SeqId(5), ordinal: Ordinal(4), mentioned: true });
        interest.write_heads(&mut out);
        let frame = frame::decode(&mut out, frame::SERVER_FRAME_BYTES_MAX).unwrap().unwrap();
        let heads: proto::Heads = crate::wire::body::parse(frame.body).unwrap();
        let told = heads.heads.iter().map(|head| (head.seq_id, head.ordinal, head.mentioned));
        assert_eq!(told.collect::<Vec<_>>(), [(5, 4, true)]);
        interest.write_heads(&mut out);
        assert!(out.is_empty());
    }
}
