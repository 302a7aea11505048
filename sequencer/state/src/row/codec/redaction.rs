//! Encodes the keys of redaction notes. A redaction note is a state row that tells compaction to drop a copy of an
//! erased user's text.

use bytes::{BufMut, BytesMut};
use logstore::id::{ConversationId, LogIndex, SeqId, UserId};

use super::KeyField;
use crate::Level;
use crate::codec::{Fields, Format, Malformed, Sink};
use crate::row::tables::Tag;
use crate::row::{Key, RedactionTarget};

const KIND_REDACT_RECORD: u8 = 1;
const KIND_REDACT_ROW: u8 = 2;
const KIND_ERASURE_SEARCH_COMPLETE: u8 = 3;
const KIND_REDACT_CHANGES: u8 = 4;
const KIND_REDACT_HIDDEN: u8 = 5;

impl KeyField for Box<RedactionTarget> {
    fn put(&self, out: &mut BytesMut) {
        match &**self {
            RedactionTarget::Record(conversation, seq, part) => {
                out.put_u8(KIND_REDACT_RECORD);
                out.put_u128(conversation.0);
                out.put_u64(seq.0);
                out.put_u64(*part);
            }
            RedactionTarget::Row(key) => {
                out.put_u8(KIND_REDACT_ROW);
                out.put_slice(&key.encode());
            }
            RedactionTarget::Searched(user, upto) => {
                out.put_u8(KIND_ERASURE_SEARCH_COMPLETE);
                out.put_u64(user.0);
                out.put_u64(upto.0);
            }
            RedactionTarget::Changes(conversation, seq, last) => {
                out.put_u8(KIND_REDACT_CHANGES);
                out.put_u128(conversation.0);
                out.put_u64(seq.0);
                out.put_u64(last.0);
            }
            RedactionTarget::Hidden(conversation, seq) => {
                out.put_u8(KIND_REDACT_HIDDEN);
                out.put_u128(conversation.0);
                out.put_u64(seq.0);
            }
        }
    }

    fn read(f: &mut Fields<'_>) -> Result<Self, Malformed> {
        let number = |f: &mut Fields<'_>| f.array("8 bytes").map(u64::from_be_bytes);
        let conversation = |f: &mut Fields<'_>| f.array("a conversation").map(u128::from_be_bytes).map(ConversationId);
        Ok(Box::new(match f.u8()? {
            KIND_REDACT_RECORD => RedactionTarget::Record(conversation(f)?, SeqId(number(f)?), number(f)?),
            KIND_REDACT_ROW => RedactionTarget::Row(RedactedRowKey.read(f)?),
            KIND_ERASURE_SEARCH_COMPLETE => RedactionTarget::Searched(UserId(number(f)?), LogIndex(number(f)?)),
            KIND_REDACT_CHANGES => RedactionTarget::Changes(conversation(f)?, SeqId(number(f)?), SeqId(number(f)?)),
            KIND_REDACT_HIDDEN => RedactionTarget::Hidden(conversation(f)?, SeqId(number(f)?)),
            _ => return f.expected("a known kind of redaction in the row key"),
        }))
    }
}

/// The encoding of the key of the row to redact, which is nested inside a `Key::RedactionTarget` key. The nested key takes up
/// all remaining bytes. It cannot be the key of a row that exists only to instruct compaction.
pub(crate) struct RedactedRowKey;

impl Format<Key> for RedactedRowKey {
    fn write(self, key: &Key, out: &mut impl Sink) {
        out.put(&key.encode());
    }

    fn read(self, f: &mut Fields<'_>) -> Result<Key, Malformed> {
        let wrong = Malformed { offset: f.at(), what: "the key of a row that can hold user text" };
        let bytes = Some(f.rest()).filter(|bytes| bytes.first() != Some(&(Tag::Redacted as u8)));
        bytes.and_then(|bytes| Key::decode(bytes).ok()).filter(Key::may_hold_words).ok_or(wrong)
    }

    fn min_level(self, key: &Key) -> Level {
        match key {
            Key::Reports(_) => Level::EIGHTH,
            Key::Thread(..) => Level::ELEVENTH,
            Key::KeyLog(..) => Level::TWELFTH,
            _ => Level::FIRST,
        }
    }
}
