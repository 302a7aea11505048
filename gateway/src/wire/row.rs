//! Encoded items ("rows") of a user's conversation list, which a client receives when it subscribes to live delivery.
//!
//! Invariant: a row is encoded on a node that holds its shard, and is forwarded without being decoded. Thousands of
//! decoded rows would need several times as much memory in every process on the way to the client.

use bytes::{Bytes, BytesMut};
use fanout::service::ConversationSummary;
use logstore::id::{ConversationId, LogIndex, SeqId};
use prost::Message;

use super::convert;
use super::reader::{Field, Reader};

/// Rows are written one after the other into buffers of this size.
const BUFFER_BYTES: usize = 8 << 10;

/// One encoded item of a user's conversation list.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Row {
    /// The conversation's id.
    pub conversation: ConversationId,
    /// The seq_id of the newest record in the conversation that the member may see.
    pub head: SeqId,
    /// An encoded `Conversation` message.
    pub bytes: Bytes,
    /// The index of the last log entry that changed the conversation for the member, or 0 if it is unknown.
    #[doc(hidden)]
    pub changed_at: LogIndex,
}

impl Row {
    /// Encodes each conversation summary as a row of the conversation list.
    pub fn all_of(summaries: &[ConversationSummary]) -> Vec<Row> {
        let mut buffer = BytesMut::with_capacity(if summaries.is_empty() { 0 } else { BUFFER_BYTES });
        let row = |summary: &ConversationSummary| {
            convert::conversation(summary).encode_raw(&mut buffer);
            let bytes = buffer.split().freeze();
            Row { conversation: summary.conversation, head: summary.head_seq, bytes, changed_at: LogIndex(0) }
        };
        summaries.iter().map(row).collect()
    }

    /// Parses only the conversation id and latest seq_id, which come first in an encoded row. Returns `None` if the
    /// bytes are not a row.
    pub fn read(bytes: Bytes) -> Option<Row> {
        let (mut fields, mut conversation, mut head) = (Reader::new(&bytes, 0, bytes.len()), None, SeqId(0));
        while let Some(field) = fields.next().ok()? {
            match field {
                Field::Bytes { number: 1, start, end } => conversation = Some(bytes[start..end].try_into().ok()?),
                Field::Varint { number: 2, value } => head = SeqId(value),
                _ => break,
            }
        }
        let conversation = ConversationId::from_bytes(conversation?);
        Some(Row { conversation, head, bytes, changed_at: LogIndex(0) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::proto;

    #[test]
    fn the_conversation_id_and_latest_seq_id_are_parsed_from_an_encoded_row() {
        let conversation = ConversationId::group(7);
        for head in [0, 300] {
            let row = proto::Conversation {
                conversation: convert::id_bytes(conversation.0),
                head_seq: head,
                head_ordinal: 9,
                title: "seven".into(),
                ..proto::Conversation::default()
            };
            let bytes: Bytes = row.encode_to_vec().into();
            let expected = Row { conversation, head: SeqId(head), bytes: bytes.clone(), changed_at: LogIndex(0) };
            assert_eq!(Row::read(bytes), Some(expected));
        }
        for none in [&b""[..], &[0x10, 5], &[0x0a, 3, 1, 2, 3], &[0x0a, 16]] {
            assert_eq!(Row::read(Bytes::copy_from_slice(none)), None);
        }
    }
}
