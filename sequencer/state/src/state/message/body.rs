//! Encodes and decodes the record bodies that the state machine itself generates or reads.

use bytes::Bytes;
use logstore::RecordKind;
use logstore::id::{BodyHash, ClientMsgId, SeqId, UserId};

use crate::Send;
use crate::row::codec;
use crate::row::{EditBody, MembershipBody, ReactedBody, RecallBody, SignalBody};

impl<'a> EditBody<'a> {
    /// Encodes the body as described in `docs/format.md`.
    pub fn encode(&self) -> Bytes {
        codec::put_edit_body(self)
    }

    /// Decodes the body of an edit record. `None` if it is malformed.
    pub fn decode(bytes: &'a [u8]) -> Option<EditBody<'a>> {
        codec::read_edit_body(bytes).ok()
    }
}

impl ReactedBody {
    /// Encodes the body as described in `docs/format.md`.
    pub fn encode(&self) -> Bytes {
        codec::put_reaction_record_body(self)
    }

    /// Decodes the body of a reaction record. `None` if it is malformed.
    pub fn decode(bytes: &[u8]) -> Option<ReactedBody> {
        codec::read_reaction_record_body(bytes).ok()
    }
}

impl RecallBody {
    /// Encodes the body as described in `docs/format.md`.
    pub fn encode(&self) -> Bytes {
        codec::put_recall_body(self)
    }

    /// Decodes the body of a recall record. `None` if it is malformed.
    pub fn decode(bytes: &[u8]) -> Option<RecallBody> {
        codec::read_recall_body(bytes).ok()
    }
}

impl MembershipBody {
    /// Encodes the body as described in `docs/format.md`.
    pub fn encode(&self) -> Bytes {
        codec::put_membership(self)
    }

    /// Decodes the body of a membership record. `None` if it is malformed.
    pub fn decode(bytes: &[u8]) -> Option<MembershipBody> {
        codec::read_membership(bytes).ok()
    }
}

/// The seq_id of the message that this record modifies. `None` if the record modifies no message, or was itself
/// removed.
pub fn changed_by(kind: RecordKind, body: &[u8]) -> Option<SeqId> {
    match kind {
        RecordKind::EDIT => EditBody::decode(body).map(|edit| edit.seq),
        RecordKind::REACTED => ReactedBody::decode(body).map(|reacted| reacted.seq),
        _ => None,
    }
}

/// Reduces the body of an edit or reaction to just the seq_id of the message that it changes. Used for a reader who
/// cannot see that message.
pub fn without_content(kind: RecordKind, body: &[u8]) -> Bytes {
    let Some(seq) = changed_by(kind, body) else { return Bytes::new() };
    match kind {
        RecordKind::EDIT => EditBody { seq, kind: RecordKind(0), content: &[] }.encode(),
        _ => ReactedBody { seq, ..ReactedBody::default() }.encode(),
    }
}

impl SignalBody {
    /// Encodes the body as described in `docs/format.md`.
    pub fn encode(&self) -> Bytes {
        codec::encode_signal_body(self)
    }

    /// Decodes the body of a system log record. `None` if it is malformed.
    pub fn decode(bytes: &[u8]) -> Option<SignalBody> {
        codec::read_signal(bytes).ok()
    }

    /// The record header fields that derive from the body: kind, sender, id and hash.
    #[doc(hidden)]
    pub fn header_fields(&self, bytes: &[u8]) -> (RecordKind, UserId, ClientMsgId, BodyHash) {
        let kind = self.news.kind();
        (kind, self.from, self.id, Send::hash_of(kind, bytes))
    }
}
