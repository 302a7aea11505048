//! Converts records and ranges of trimmed records between JSON lines and the form stored in segment files.
//!
//! Invariants: a record has exactly one of `text`, `body` and `removed`. Its hash is written only if it cannot be
//! derived from its kind and body.

use logstore::RecordKind;
use logstore::id::{BodyHash, ClientMsgId, ConversationId, LogIndex, Ordinal, SeqId, ServerMsgId, TimeMs, UserId};
use logstore::segment::{SealedBody, SealedRecord, TrimmedRange};
use sequencer::Send;
use serde::{Deserialize, Serialize};

use super::value::{Base64, HexId, Number};

/// A record.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Record {
    /// The conversation id.
    pub conversation: HexId,
    /// The record's seq_id.
    pub seq: u64,
    /// The conversation's running message count, up to and including this record. It includes only messages that can
    /// count as unread.
    pub ordinal: u64,
    /// The record kind.
    pub kind: u8,
    /// User id of the sender.
    pub sender: Number,
    /// The message id assigned by the server.
    pub server_msg_id: Number,
    /// The message id chosen by the sender.
    pub client_msg_id: HexId,
    /// Timestamp of the log entry that contains the record.
    pub time_ms: u64,
    /// Body hash, which distinguishes a retry from a different message. Omitted if it can be derived from kind and
    /// body.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub hash: Option<Number>,
    /// The body of a text message.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub text: Option<String>,
    /// The body in base64, for a record that is not a text message.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub body: Option<Base64>,
    /// Whether the record's body was removed.
    #[serde(skip_serializing_if = "is_false", default)]
    pub removed: bool,
}

/// A range of records that were trimmed, that is, removed from the start of a conversation's history.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Trimmed {
    /// The conversation id.
    pub conversation: HexId,
    /// The first seq_id.
    pub first: u64,
    /// The last seq_id.
    pub last: u64,
    /// Number of countable messages (those that count as unread) before the trimmed range.
    pub ordinal_before: u64,
    /// Number of countable messages (those that count as unread) up to the end of the trimmed range.
    pub ordinal: u64,
    /// Time of the last record in the range.
    pub time_ms: u64,
}

fn is_false(flag: &bool) -> bool {
    !flag
}

impl Record {
    /// Builds the export line from a record stored in a segment.
    pub fn of(record: &SealedRecord) -> Record {
        let (mut text, mut body, mut derived) = (None, None, None);
        if let SealedBody::Kept(bytes) = &record.body {
            derived = Some(Send::hash_of(record.kind, bytes));
            match std::str::from_utf8(bytes) {
                Ok(words) if record.kind == RecordKind::TEXT => text = Some(words.to_owned()),
                _ => body = Some(Base64(bytes.clone())),
            }
        }
        Record {
            conversation: HexId(record.conversation.0),
            seq: record.seq.0,
            ordinal: record.ordinal.0,
            kind: record.kind.0,
            sender: Number(record.sender.0),
            server_msg_id: Number(record.server_msg_id.0),
            client_msg_id: HexId(record.client_msg_id.0),
            time_ms: record.time.0,
            hash: (derived != Some(record.body_hash)).then_some(Number(record.body_hash.0)),
            text,
            body,
            removed: derived.is_none(),
        }
    }

    /// Converts this line to a segment record at log index `index`. Fails if the fields are inconsistent.
    pub fn sealed(self, index: LogIndex) -> Result<SealedRecord, &'static str> {
        let kind = RecordKind(self.kind);
        let body = match (self.text, self.body, self.removed) {
            (Some(text), None, false) if kind == RecordKind::TEXT => SealedBody::Kept(text.into()),
            (Some(_), None, false) => return Err("only records of kind 1 can have a text field"),
            (None, Some(Base64(bytes)), false) => SealedBody::Kept(bytes),
            (None, None, true) => SealedBody::Removed,
            _ => return Err("a record must have exactly one of text, body, removed"),
        };
        let derived = body.kept().map(|bytes| Send::hash_of(kind, bytes));
        let hash = self.hash.map(|hash| BodyHash(hash.0)).or(derived);
        Ok(SealedRecord {
            conversation: ConversationId(self.conversation.0),
            seq: SeqId(self.seq),
            ordinal: Ordinal(self.ordinal),
            kind,
            sender: UserId(self.sender.0),
            server_msg_id: ServerMsgId(self.server_msg_id.0),
            client_msg_id: ClientMsgId(self.client_msg_id.0),
            body_hash: hash.ok_or("a removed record must have a hash")?,
            time: TimeMs(self.time_ms),
            index,
            body,
        })
    }
}

impl Trimmed {
    /// Builds the export line from a trimmed range stored in a segment.
    pub fn of(range: &TrimmedRange) -> Trimmed {
        Trimmed {
            conversation: HexId(range.conversation.0),
            first: range.first.0,
            last: range.last.0,
            ordinal_before: range.ordinal_before.0,
            ordinal: range.ordinal.0,
            time_ms: range.time.0,
        }
    }

    /// Converts this export line to a `TrimmedRange`, the form in which a segment stores a range of removed old
    /// records.
    pub fn sealed(&self, index: LogIndex) -> TrimmedRange {
        TrimmedRange {
            conversation: ConversationId(self.conversation.0),
            first: SeqId(self.first),
            last: SeqId(self.last),
            ordinal_before: Ordinal(self.ordinal_before),
            ordinal: Ordinal(self.ordinal),
            time: TimeMs(self.time_ms),
            index,
        }
    }
}
