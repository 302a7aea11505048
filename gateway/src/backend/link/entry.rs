//! Encoding of a log entry's records for a gateway. The encoding is columnar, so a busy shard costs a few allocations
//! per entry and none per record. `proto/core.proto` shows the layout.

use logstore::id::{ConnectionId, ConversationId, LogIndex, SeqId, ShardId};
use sequencer::state::TermId;

use super::convert::{self, MalformedMessage};
use super::proto;
use crate::backend::{EncodedEntry, RecordSpan};

/// A log entry's records and their recipients, as decoded by the gateway.
#[derive(Debug)]
pub(super) struct DecodedEntry {
    pub(super) shard: ShardId,
    pub(super) index: LogIndex,
    /// The connections that must subscribe to another shard, each with that shard.
    pub(super) places: Vec<(ConnectionId, ShardId)>,
    pub(super) term: TermId,
    bytes: bytes::Bytes,
    spans: Vec<RecordSpan>,
    pairs: Vec<(ConnectionId, u32)>,
}

/// Encodes a log entry's records and their recipients for a gateway.
pub(super) fn encode_entry(shard: ShardId, index: LogIndex, of: EncodedEntry<'_>) -> proto::Entry {
    let halves = |span: &RecordSpan| [(span.conversation.0 >> 64) as u64, span.conversation.0 as u64];
    proto::Entry {
        shard: u32::from(shard.0),
        index: index.0,
        term: of.term.0.into(),
        records: bytes::Bytes::copy_from_slice(of.bytes),
        conversations: of.spans.iter().flat_map(halves).collect(),
        seqs: of.spans.iter().map(|span| span.seq.0).collect(),
        origins: of.spans.iter().map(|span| span.origin.0).collect(),
        lengths: of.spans.iter().map(|span| span.end - span.start).collect(),
        connections: of.pairs.iter().map(|(connection, _)| connection.0).collect(),
        numbers: of.pairs.iter().map(|(_, number)| *number).collect(),
        with_extras: of.spans.iter().zip(0..).filter(|(span, _)| span.has_extras).map(|(_, number)| number).collect(),
        ..proto::Entry::default()
    }
}

/// Encodes the connections that must subscribe to another shard, each with that shard.
pub(super) fn encode_places(places: &[(ConnectionId, ShardId)]) -> Vec<proto::NewPlace> {
    let encode = |(connection, shard): &(ConnectionId, ShardId)| proto::NewPlace {
        connection: connection.0,
        shard: u32::from(shard.0),
    };
    places.iter().map(encode).collect()
}

fn decode_place(place: &proto::NewPlace) -> Result<(ConnectionId, ShardId), MalformedMessage> {
    Ok((ConnectionId(place.connection), convert::decode_shard_id(place.shard)?))
}

/// Decodes and validates an entry. All offsets and indexes in the result are in bounds.
pub(super) fn decode_entry(entry: proto::Entry) -> Result<DecodedEntry, MalformedMessage> {
    let records = entry.seqs.len();
    let columns = [entry.conversations.len() / 2, entry.origins.len(), entry.lengths.len()];
    if columns != [records; 3] || !entry.conversations.len().is_multiple_of(2) {
        return Err(MalformedMessage("inconsistent column lengths in a log entry"));
    }
    let spans = locate_records(&entry)?;
    if entry.connections.len() != entry.numbers.len() || entry.numbers.iter().any(|&number| number as usize >= records)
    {
        return Err(MalformedMessage("invalid recipient list in a log entry"));
    }
    let pairs: Vec<_> = entry.connections.iter().copied().map(ConnectionId).zip(entry.numbers).collect();
    if !pairs.is_sorted() {
        return Err(MalformedMessage("the recipients of a log entry are out of order"));
    }
    Ok(DecodedEntry {
        shard: convert::decode_shard_id(entry.shard)?,
        index: LogIndex(entry.index),
        term: convert::decode_term(entry.term)?,
        places: entry.places.iter().map(decode_place).collect::<Result<_, _>>()?,
        bytes: entry.records,
        spans,
        pairs,
    })
}

/// Locates the records, which must be contiguous and fill the buffer exactly.
fn locate_records(entry: &proto::Entry) -> Result<Vec<RecordSpan>, MalformedMessage> {
    let (mut spans, mut end) = (Vec::with_capacity(entry.seqs.len()), 0u32);
    for (at, &length) in entry.lengths.iter().enumerate() {
        let start = end;
        end = end.checked_add(length).ok_or(MalformedMessage("invalid record length in a log entry"))?;
        let conversation = u128::from(entry.conversations[2 * at]) << 64 | u128::from(entry.conversations[2 * at + 1]);
        spans.push(RecordSpan {
            conversation: ConversationId(conversation),
            seq: SeqId(entry.seqs[at]),
            origin: ConnectionId(entry.origins[at]),
            has_extras: false,
            start,
            end,
        });
    }
    for &number in &entry.with_extras {
        spans
            .get_mut(number as usize)
            .ok_or(MalformedMessage("invalid index in a log entry's list of records with extras"))?
            .has_extras = true;
    }
    if end as usize == entry.records.len() {
        Ok(spans)
    } else {
        Err(MalformedMessage("the record lengths of a log entry do not add up to its size"))
    }
}

impl DecodedEntry {
    /// Borrows this log entry in the form that the gateway uses to deliver its records to connections.
    pub(super) fn encoded(&self) -> EncodedEntry<'_> {
        EncodedEntry { term: self.term, bytes: &self.bytes, spans: &self.spans, pairs: &self.pairs }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use prost::Message;

    use super::*;

    fn build_entry(lengths: &[u32], to: &[(u64, u32)]) -> (Vec<u8>, Vec<RecordSpan>, Vec<(ConnectionId, u32)>) {
        let mut end = 0;
        let spans = lengths.iter().zip(1..).map(|(length, seq)| {
            let start = end;
            end += length;
            let conversation = ConversationId(u128::from(seq) << 100 | 7);
            let has_extras = length.is_multiple_of(3);
            RecordSpan { conversation, seq: SeqId(seq), origin: ConnectionId(seq + 5), has_extras, start, end }
        });
        let spans: Vec<RecordSpan> = spans.collect();
        let mut pairs: Vec<_> =
            to.iter().map(|&(connection, n)| (ConnectionId(connection), n % lengths.len() as u32)).collect();
        pairs.sort_unstable();
        (vec![9; end as usize], spans, pairs)
    }

    proptest! {
        #[test]
        fn an_entry_round_trips(
            lengths in prop::collection::vec(0u32..300, 1..20),
            to in prop::collection::vec((1u64..9, 0u32..20), 0..40),
        ) {
            let (bytes, spans, pairs) = build_entry(&lengths, &to);
            let encoded = EncodedEntry { term: TermId(9), bytes: &bytes, spans: &spans, pairs: &pairs };
            let sent = encode_entry(ShardId(3), LogIndex(70), encoded).encode_to_vec();
            let arrived = decode_entry(proto::Entry::decode(&sent[..]).unwrap()).unwrap();
            prop_assert_eq!((arrived.shard, arrived.index), (ShardId(3), LogIndex(70)));
            prop_assert_eq!(arrived.encoded(), encoded);
        }

        /// A corrupted entry is either rejected, or all its offsets are in bounds.
        #[test]
        fn a_corrupted_entry_is_rejected_or_has_only_in_bounds_offsets(
            lengths in prop::collection::vec(0u32..30, 1..9),
            to in prop::collection::vec((1u64..9, 0u32..9), 0..9),
            damage in prop::collection::vec((any::<prop::sample::Index>(), any::<u8>()), 1..4),
        ) {
            let (bytes, spans, pairs) = build_entry(&lengths, &to);
            let encoded = EncodedEntry { term: TermId(9), bytes: &bytes, spans: &spans, pairs: &pairs };
            let mut sent = encode_entry(ShardId(3), LogIndex(70), encoded).encode_to_vec();
            for (at, byte) in damage {
                let at = at.index(sent.len());
                sent[at] = byte;
            }
            if let Ok(Ok(arrived)) = proto::Entry::decode(&sent[..]).map(decode_entry) {
                let encoded = arrived.encoded();
                for (_, number) in encoded.pairs {
                    let span = encoded.spans[*number as usize];
                    prop_assert!(encoded.bytes.get(span.start as usize..span.end as usize).is_some());
                }
            }
        }
    }
}
