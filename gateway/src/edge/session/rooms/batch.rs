//! The records of one read of a room, and their encoding as a push.
//!
//! Invariant: a record is passed on in the bytes that the core sent, so fields that this build does not know survive.

use bytes::{Bytes, BytesMut};
use fanout::RequestError;
use hashbrown::HashMap;
use logstore::id::{SeqId, UserId};
use prost::Message;

use crate::wire::body::parse;
use crate::wire::proto;

pub(super) struct Batch {
    /// The batch covers the records after this one, up to `upto`.
    pub after: SeqId,
    pub upto: SeqId,
    /// Whether the room has more records already.
    pub has_more: bool,
    /// The body of the push for a viewer who is at `after`, and has skipped nothing.
    pub whole: Bytes,
    /// The record that bans each user, if the batch has any.
    pub bans: HashMap<UserId, SeqId>,
    conversation: Bytes,
    records: Vec<BatchRecord>,
    senders: Vec<proto::RoomSender>,
    skipped: u64,
}

struct BatchRecord {
    seq: SeqId,
    sender: u64,
    is_essential: bool,
    bytes: Bytes,
}

/// A `Watched` whose records are left encoded.
#[derive(Message)]
struct EncodedRecords {
    #[prost(bytes = "bytes", repeated, tag = "1")]
    records: Vec<Bytes>,
}

/// What one viewer gets of a batch.
#[derive(Clone, Copy)]
pub(super) struct Part {
    pub after: SeqId,
    pub upto: SeqId,
    pub is_essential_only: bool,
}

impl Batch {
    /// Decodes the core's reply to a read of the records after `after`.
    pub fn decode(after: SeqId, reply: Bytes) -> Result<Batch, RequestError> {
        let (watched, encoded): (proto::Watched, EncodedRecords) = (parse(reply.clone())?, parse(reply)?);
        let (mut records, mut bans) = (Vec::new(), HashMap::new());
        for (record, bytes) in watched.records.into_iter().zip(encoded.records) {
            let (seq, is_essential) =
                (SeqId(record.seq_id), watched.essential_seqs.binary_search(&record.seq_id).is_ok());
            let imposed = record.membership.and_then(|change| change.bans).filter(|bans| !bans.lifted);
            for user in imposed.into_iter().flat_map(|bans| bans.users) {
                bans.entry(UserId(user)).or_insert(seq);
            }
            records.push(BatchRecord { seq, sender: record.sender, is_essential, bytes });
        }
        let proto::Watched { conversation, upto_seq, head_seq, senders, skipped, .. } = watched;
        let (upto, has_more, whole) = (SeqId(upto_seq), upto_seq < head_seq, Bytes::new());
        let batch = Batch { after, upto, has_more, whole, bans, conversation, records, senders, skipped };
        Ok(Batch { whole: batch.encode(Part { after, upto, is_essential_only: false }, 0), ..batch })
    }

    /// The number of records that count towards `abuse.watch_records`.
    pub fn ordinary_records(&self) -> usize {
        self.records.iter().filter(|record| !record.is_essential).count()
    }

    pub fn has_records_in(&self, part: Part) -> bool {
        self.records_in(part).next().is_some()
    }

    /// The number of records in a part's range that the part leaves out.
    pub fn skipped_in(&self, part: Part) -> u64 {
        let all = self.records_in(Part { is_essential_only: false, ..part }).count() as u64;
        // The other seq_ids of the range were skipped by the core, or have expired.
        let absent = (part.upto.0 - part.after.0 - all).min(self.skipped);
        absent + all - self.records_in(part).count() as u64
    }

    /// Encodes a push with a part of the batch, for a viewer who has not yet been told of `skipped` earlier records.
    pub fn encode(&self, part: Part, skipped: u64) -> Bytes {
        let mut out = BytesMut::new();
        self.records_in(part).for_each(|record| prost::encoding::bytes::encode(1, &record.bytes, &mut out));
        let has_written =
            |sender: &&proto::RoomSender| self.records_in(part).any(|record| record.sender == sender.user);
        let rest = proto::Watched {
            conversation: self.conversation.clone(),
            upto_seq: part.upto.0,
            skipped: skipped + self.skipped_in(part),
            senders: self.senders.iter().filter(has_written).cloned().collect(),
            ..proto::Watched::default()
        };
        rest.encode_raw(&mut out);
        out.freeze()
    }

    fn records_in(&self, Part { after, upto, is_essential_only }: Part) -> impl Iterator<Item = &BatchRecord> {
        let is_in = move |record: &&BatchRecord| after < record.seq && record.seq <= upto;
        self.records.iter().filter(is_in).filter(move |record| record.is_essential || !is_essential_only)
    }
}
