//! Conversions between the link's protobuf messages and internal types. The generated types do not leave this
//! directory.

use std::ops::Range;

use bytes::Bytes;
use fanout::service::{Outgoing, SendOutcome};
use logstore::id::{
    BodyHash, ClientMsgId, ConnectionId, ConversationId, LogIndex, Ordinal, SeqId, ServerMsgId, ShardId, TimeMs, UserId,
};
use logstore::{BodyPlace, RecordHead, RecordKind};
use sequencer::state::{LogPosition, TermId};
use sequencer::{CursorMoved, Record, Stored};

use super::proto;
use crate::backend::{Cursors, Missed};
pub(super) use crate::wire::convert::fault;
use crate::wire::row::Row;
use crate::wire::{convert, proto as client};

/// Target size of one part of a multi-part response. Small enough for its memory to be reused for the next part.
const RESPONSE_PART_BYTES: usize = 32 << 10;

/// The error for a gateway-to-core message with invalid contents. The string describes the invalid part.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct MalformedMessage(pub(super) &'static str);

type DecodeResult<T> = Result<T, MalformedMessage>;

fn decode_u128_id(bytes: &[u8], what: &'static str) -> DecodeResult<u128> {
    bytes.try_into().map(u128::from_be_bytes).map_err(|_| MalformedMessage(what))
}

fn conversation_id(bytes: &[u8]) -> DecodeResult<ConversationId> {
    decode_u128_id(bytes, "conversation").map(ConversationId)
}

fn decode_record_kind(number: u32) -> DecodeResult<RecordKind> {
    u8::try_from(number).map(RecordKind).map_err(|_| MalformedMessage("kind"))
}

/// Decodes a shard number.
pub(super) fn decode_shard_id(number: u32) -> DecodeResult<ShardId> {
    u16::try_from(number).map(ShardId).map_err(|_| MalformedMessage("shard"))
}

/// Encodes a shard's log position.
pub(super) fn encode_position(shard: ShardId, index: LogIndex) -> proto::Position {
    proto::Position { shard: u32::from(shard.0), index: index.0, term: 0 }
}

/// Encodes a shard's log position with its term.
pub(super) fn encode_cursor(shard: ShardId, LogPosition { index, term }: LogPosition) -> proto::Position {
    proto::Position { term: term.0.into(), ..encode_position(shard, index) }
}

/// Decodes a shard's log position.
pub(super) fn decode_cursor(position: proto::Position) -> DecodeResult<(ShardId, LogPosition)> {
    let (index, term) = (LogIndex(position.index), decode_term(position.term)?);
    Ok((decode_shard_id(position.shard)?, LogPosition { index, term }))
}

/// Encodes the positions in several shards.
pub(super) fn encode_cursors(cursors: Cursors) -> Vec<proto::Position> {
    cursors.into_iter().map(|(shard, position)| encode_cursor(shard, position)).collect()
}

/// Decodes the positions in several shards.
pub(super) fn decode_cursors(positions: Vec<proto::Position>) -> DecodeResult<Cursors> {
    positions.into_iter().map(decode_cursor).collect()
}

pub(super) fn decode_term(term: u32) -> DecodeResult<TermId> {
    u16::try_from(term).map(TermId).map_err(|_| MalformedMessage("term"))
}

/// Encodes a request that asks another core node to take over delivery to these connections. `passes` holds, for each
/// connection, the proof that its token was verified.
pub(super) fn encode_resume_request(
    connections: &[(ConnectionId, UserId)],
    passes: Vec<Bytes>,
    positions: &[proto::Position],
) -> proto::Resume {
    proto::Resume {
        connections: connections.iter().map(|(connection, _)| connection.0).collect(),
        users: connections.iter().map(|(_, user)| user.0).collect(),
        positions: positions.to_vec(),
        passes,
    }
}

/// The result of [`decode_resume_request`]: the last delivered position of each shard, and the connections with their users.
pub(super) type DecodedResumeRequest = (Cursors, Vec<(ConnectionId, UserId)>);

/// Decodes a request to resume connections.
pub(super) fn decode_resume_request(resume: proto::Resume) -> DecodeResult<DecodedResumeRequest> {
    if resume.connections.len() != resume.users.len() {
        return Err(MalformedMessage("invalid list of resumed connections"));
    }
    let connections = resume.connections.into_iter().map(ConnectionId).zip(resume.users.into_iter().map(UserId));
    Ok((decode_cursors(resume.positions)?, connections.collect()))
}

/// Encodes an outgoing message.
pub(super) fn encode_outgoing_message(message: Outgoing) -> proto::Message {
    let Outgoing { conversation, client_msg_id, kind, body, epoch, n } = message;
    proto::Message {
        conversation: convert::id_bytes(conversation.0),
        client_msg_id: convert::id_bytes(client_msg_id.0),
        kind: u32::from(kind.0),
        content: body,
        epoch,
        n,
    }
}

/// Decodes an outgoing message.
pub(super) fn decode_outgoing_message(message: proto::Message) -> DecodeResult<Outgoing> {
    Ok(Outgoing {
        conversation: conversation_id(&message.conversation)?,
        client_msg_id: ClientMsgId(decode_u128_id(&message.client_msg_id, "client_msg_id")?),
        kind: decode_record_kind(message.kind)?,
        body: message.content,
        epoch: message.epoch,
        n: message.n,
    })
}

/// Encodes send outcomes.
pub(super) fn encode_send_outcomes(outcomes: &[SendOutcome]) -> client::SendReply {
    let mut reply = client::SendReply::default();
    for (position, outcome) in (0..).zip(outcomes) {
        let (seq, id, time) = outcome.as_ref().map_or((0, 0, 0), |s| (s.seq.0, s.server_msg_id.0, s.time.0));
        reply.seq_ids.push(seq);
        reply.server_msg_ids.push(id);
        reply.server_times_ms.push(time);
        match outcome {
            Ok(stored) if stored.duplicate => reply.duplicates.push(position),
            Ok(_) => {}
            Err(fault) => reply.refusals.push(convert::refusal(position, fault)),
        }
    }
    reply
}

/// Decodes send outcomes. There must be one for each of `messages` messages.
pub(super) fn decode_send_outcomes(reply: client::SendReply, messages: usize) -> DecodeResult<Vec<SendOutcome>> {
    let columns = [reply.seq_ids.len(), reply.server_msg_ids.len(), reply.server_times_ms.len()];
    if columns != [messages; 3] {
        return Err(MalformedMessage("outcomes"));
    }
    let stored = |at: usize| Stored {
        seq: SeqId(reply.seq_ids[at]),
        server_msg_id: ServerMsgId(reply.server_msg_ids[at]),
        time: TimeMs(reply.server_times_ms[at]),
        duplicate: false,
    };
    let mut outcomes: Vec<SendOutcome> = (0..messages).map(|at| Ok(stored(at))).collect();
    for at in reply.duplicates {
        if let Some(Ok(stored)) = outcomes.get_mut(at as usize) {
            stored.duplicate = true;
        }
    }
    for refusal in reply.refusals {
        let outcome = outcomes.get_mut(refusal.position as usize).ok_or(MalformedMessage("refusal"))?;
        *outcome = Err(fault(refusal.error.unwrap_or_default()));
    }
    let is_answered = |outcome: &SendOutcome| outcome.as_ref().map_or(true, |stored| stored.seq != SeqId(0));
    if outcomes.iter().all(is_answered) { Ok(outcomes) } else { Err(MalformedMessage("outcomes")) }
}

/// Encodes a subscription response, split into parts of limited size.
pub(super) fn encode_subscription_response(missed: Missed) -> Vec<proto::Attached> {
    let (as_of, term) = (missed.as_of.0, missed.term.0.into());
    let piece = || proto::Attached { as_of, term, more: true, ..proto::Attached::default() };
    let (mut pieces, mut current, mut bytes) = (Vec::new(), piece(), 0);
    let mut close = |current: &mut proto::Attached, bytes: &mut usize, added: usize| {
        *bytes += added;
        if *bytes >= RESPONSE_PART_BYTES {
            *bytes = 0;
            pieces.push(std::mem::replace(current, piece()));
        }
    };
    for row in missed.rows {
        let added = row.bytes.len();
        current.rows.push(row.bytes);
        current.changed_at.push(row.changed_at.0);
        close(&mut current, &mut bytes, added);
    }
    for record in missed.records {
        let added = record.body.len() + size_of::<RecordHead>();
        current.records.push(encode_record(record));
        close(&mut current, &mut bytes, added);
    }
    let places = missed.places.into_iter().flatten().map(|shard| u32::from(shard.0)).collect();
    pieces.push(proto::Attached { more: false, places, ..current });
    pieces
}

/// Decodes a reassembled subscription response.
pub(super) fn decode_subscription_response(attached: proto::Attached) -> DecodeResult<Missed> {
    let row = |bytes| Row::read(bytes).ok_or(MalformedMessage("row"));
    let mut rows = attached.rows.into_iter().map(row).collect::<DecodeResult<Vec<Row>>>()?;
    rows.iter_mut().zip(attached.changed_at).for_each(|(row, index)| row.changed_at = LogIndex(index));
    let places = attached.places.into_iter().map(decode_shard_id).collect::<DecodeResult<Vec<_>>>()?;
    Ok(Missed {
        as_of: LogIndex(attached.as_of),
        term: decode_term(attached.term)?,
        rows,
        records: attached.records.into_iter().map(decode_record).collect::<DecodeResult<_>>()?,
        places: Some(places).filter(|places| !places.is_empty()),
    })
}

fn encode_record(record: Record) -> proto::Stored {
    let head = record.head;
    proto::Stored {
        conversation: convert::id_bytes(head.conversation.0),
        seq: head.seq.0,
        ordinal: head.ordinal.0,
        kind: u32::from(head.kind.0),
        sender: head.sender.0,
        server_msg_id: head.server_msg_id.0,
        client_msg_id: convert::id_bytes(head.client_msg_id.0),
        time_ms: head.time.0,
        body: record.body,
        removed: head.body == BodyPlace::Removed,
        expires_at_ms: head.expires.0,
    }
}

/// Decodes the client-visible fields of a record. The record's location in the log is not sent to gateways.
fn decode_record(stored: proto::Stored) -> DecodeResult<Record> {
    let head = RecordHead {
        conversation: conversation_id(&stored.conversation)?,
        seq: SeqId(stored.seq),
        ordinal: Ordinal(stored.ordinal),
        kind: decode_record_kind(stored.kind)?,
        sender: UserId(stored.sender),
        server_msg_id: ServerMsgId(stored.server_msg_id),
        client_msg_id: ClientMsgId(decode_u128_id(&stored.client_msg_id, "client_msg_id")?),
        body_hash: BodyHash::default(),
        time: TimeMs(stored.time_ms),
        index: LogIndex(0),
        body: if stored.removed { BodyPlace::Removed } else { BodyPlace::Sealed },
        expires: TimeMs(stored.expires_at_ms),
    };
    Ok(Record { head, body: stored.body })
}

/// Encodes receipts. Each has a range into `connections` that lists its recipients.
pub(super) fn encode_receipts(moved: &[(CursorMoved, Range<u32>)], connections: &[ConnectionId]) -> proto::Receipts {
    let one = |(moved, to): &(CursorMoved, Range<u32>)| proto::Moved {
        conversation: convert::id_bytes(moved.conversation.0),
        user: moved.user.0,
        delivered: moved.delivered.0,
        read: moved.read.0,
        kept: moved.kept.as_ref().map(convert::kept),
        connections: connections[to.start as usize..to.end as usize].iter().map(|to| to.0).collect(),
    };
    proto::Receipts { moved: moved.iter().map(one).collect() }
}

/// The result of [`decode_receipts`]: receipts, each with the range of its recipients in the list of connections.
pub(super) type DecodedReceipts = (Vec<(CursorMoved, Range<u32>)>, Vec<ConnectionId>);

/// Decodes receipts.
pub(super) fn decode_receipts(receipts: proto::Receipts) -> DecodeResult<DecodedReceipts> {
    let (mut all, mut connections) = (Vec::with_capacity(receipts.moved.len()), Vec::new());
    for moved in receipts.moved {
        let start = connections.len() as u32;
        connections.extend(moved.connections.into_iter().map(ConnectionId));
        let cursor = CursorMoved {
            conversation: conversation_id(&moved.conversation)?,
            user: UserId(moved.user),
            delivered: SeqId(moved.delivered),
            read: SeqId(moved.read),
            // Receipts sent to clients carry only seq_ids, so the count of read messages (the ordinal) is not needed.
            read_ordinal: Ordinal(0),
            kept: moved.kept.map(convert::kept_of),
        };
        all.push((cursor, start..connections.len() as u32));
    }
    Ok((all, connections))
}

/// Decodes a list of connection ids.
pub(super) fn decode_connection_ids(ids: Vec<u64>) -> Vec<ConnectionId> {
    ids.into_iter().map(ConnectionId).collect()
}

/// Decodes a list of 32-byte public keys.
pub(super) fn decode_public_keys(keys: &[Bytes]) -> DecodeResult<Vec<[u8; 32]>> {
    keys.iter().map(|key| <[u8; 32]>::try_from(&key[..]).map_err(|_| MalformedMessage("key"))).collect()
}

/// Decodes the history id in a handshake.
pub(super) fn decode_history_id(bytes: &[u8]) -> DecodeResult<logstore::id::HistoryId> {
    decode_u128_id(bytes, "history").map(logstore::id::HistoryId)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use fanout::{Code, RequestError};
    use proptest::prelude::*;
    use prost::Message;

    use super::*;

    fn refused() -> SendOutcome {
        Err(RequestError::later(Code::Busy, "full", Duration::from_millis(50)))
    }

    fn stored_outcome_with_seq(seq: u64, duplicate: bool) -> SendOutcome {
        Ok(Stored { seq: SeqId(seq), server_msg_id: ServerMsgId(seq << 9), time: TimeMs(77), duplicate })
    }

    #[test]
    fn outcomes_round_trip_and_must_match_the_number_of_messages() {
        let sent_ones = vec![stored_outcome_with_seq(4, false), refused(), stored_outcome_with_seq(1, true)];
        assert_eq!(decode_send_outcomes(encode_send_outcomes(&sent_ones), 3), Ok(sent_ones.clone()));
        assert!(decode_send_outcomes(encode_send_outcomes(&sent_ones), 2).is_err());
        assert!(
            decode_send_outcomes(client::SendReply { refusals: Vec::new(), ..encode_send_outcomes(&sent_ones) }, 3)
                .is_err()
        );
    }

    fn record_with_body_size(bytes: usize) -> Record {
        let stored = proto::Stored {
            conversation: convert::id_bytes(2 << 126 | 5),
            client_msg_id: convert::id_bytes(9),
            seq: 3,
            kind: 1,
            body: vec![7; bytes].into(),
            ..proto::Stored::default()
        };
        decode_record(stored).unwrap()
    }

    #[test]
    fn a_rows_last_change_crosses_the_link_unless_the_core_is_too_old_to_send_it() {
        let encoded = client::Conversation { conversation: convert::id_bytes(7), ..Default::default() }.encode_to_vec();
        let row = Row { changed_at: LogIndex(5), ..Row::read(encoded.into()).unwrap() };
        let sent = Missed { as_of: LogIndex(8), term: TermId(9), rows: vec![row], records: Vec::new(), places: None };
        let piece = encode_subscription_response(sent.clone()).remove(0);
        assert_eq!(decode_subscription_response(piece.clone()), Ok(sent));
        let old = decode_subscription_response(proto::Attached { changed_at: Vec::new(), ..piece }).unwrap();
        assert_eq!(old.rows[0].changed_at, LogIndex(0));
    }

    proptest! {
        /// However large a subscription response is, each part fits the size limit, and the parts together hold the
        /// whole response in order.
        #[test]
        fn a_subscription_response_is_reassembled_from_its_pieces(sizes in prop::collection::vec(0usize..70_000, 0..40)) {
            let records: Vec<Record> = sizes.iter().map(|&bytes| record_with_body_size(bytes)).collect();
            let whole = Missed { as_of: LogIndex(8), term: TermId(9), rows: Vec::new(), records: records.clone(), places: Some(vec![ShardId(3)]) };
            let pieces = encode_subscription_response(whole);
            prop_assert!(pieces.iter().rev().skip(1).all(|piece| piece.more) && !pieces.last().unwrap().more);
            prop_assert!(pieces.iter().all(|piece| piece.encoded_len() < RESPONSE_PART_BYTES + 100_000));
            let read = pieces.into_iter().flat_map(|piece| decode_subscription_response(piece).unwrap().records);
            prop_assert_eq!(read.collect::<Vec<_>>(), records);
        }
    }
}
