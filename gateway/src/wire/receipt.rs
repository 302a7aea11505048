//! A hand-written codec for receipts. A message causes up to two requests and three pushes, each push to both sides.

use bytes::BytesMut;
use logstore::id::{ConversationId, SeqId};
use sequencer::CursorMoved;
use smallvec::SmallVec;

use super::convert;
use super::reader::{Field, Reader};
use super::writer::Writer;

/// Appends a receipt as an element of `Receipts.receipts`.
pub(crate) fn put_element(out: &mut BytesMut, moved: &CursorMoved) {
    if moved.kept.is_some() {
        return prost::encoding::message::encode(1, &convert::receipt(moved), out);
    }
    let mut writer = Writer::new();
    writer.id_field(1 << 3 | 2, moved.conversation.0);
    writer.fixed64_field(2 << 3 | 1, moved.user.0);
    writer.varint_field(3 << 3, moved.delivered.0);
    writer.varint_field(4 << 3, moved.read.0);
    writer.flush_nested(out, 1 << 3 | 2, 0);
}

/// Decodes `Cursors` as encoders usually write it: with both fields of each move, in order, and no others. Returns `None`
/// for anything else, which is left to prost.
pub(crate) fn decode_usual(body: &[u8]) -> Option<SmallVec<[(ConversationId, SeqId); 2]>> {
    let (mut moves, mut fields) = (SmallVec::new(), Reader::new(body, 0, body.len()));
    while let Some(field) = fields.next().ok()? {
        let Field::Bytes { number: 1, start, end } = field else { return None };
        let (conversation, rest) = body[start..end].strip_prefix(&[1 << 3 | 2, 16])?.split_first_chunk()?;
        let mut rest = Reader::new(rest, 0, rest.len());
        let (Ok(Some(Field::Varint { number: 2, value })), Ok(None)) = (rest.next(), rest.next()) else { return None };
        moves.push((ConversationId::from_bytes(*conversation), SeqId(value)));
    }
    Some(moves)
}

#[cfg(test)]
mod tests {
    use logstore::id::{Ordinal, UserId};
    use prost::Message;

    use super::*;
    use crate::wire::proto;

    #[test]
    fn a_request_with_any_byte_changed_is_decoded_as_by_prost_or_left_to_it() {
        let moves = [1, 300, u64::MAX].map(|seq_id| proto::CursorMove { conversation: convert::id_bytes(7), seq_id });
        let body = proto::Cursors { moves: moves.into() }.encode_to_vec();
        assert_eq!(decode_usual(&body).unwrap().len(), 3);
        for (at, byte) in (0..body.len()).flat_map(|at| (0..=u8::MAX).map(move |byte| (at, byte))) {
            let changed = [&body[..at], &[byte], &body[at + 1..]].concat();
            if let Some(ours) = decode_usual(&changed) {
                assert_eq!(ours[..], convert::cursor_moves(&proto::Cursors::decode(&changed[..]).unwrap()).unwrap());
            }
        }
    }

    #[test]
    fn receipts_are_encoded_as_prost_encodes_them() {
        let (mut ours, mut theirs) = (BytesMut::new(), proto::Receipts::default());
        let edges = [0, 1, 127, 128, 1 << 14, u64::MAX];
        for (delivered, read) in edges.into_iter().flat_map(|one| edges.map(|other| (SeqId(one), SeqId(other)))) {
            let (conversation, user) = (ConversationId::group(7), UserId(delivered.0 ^ read.0));
            let moved = CursorMoved { conversation, user, delivered, read, read_ordinal: Ordinal(3), kept: None };
            put_element(&mut ours, &moved);
            theirs.receipts.push(convert::receipt(&moved));
        }
        assert_eq!(ours, theirs.encode_to_vec());
    }
}
