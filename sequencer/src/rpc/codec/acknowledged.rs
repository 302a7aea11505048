//! Encoding of the startup query in which a replica asks its peers what it has acknowledged to them. Integers are
//! little-endian.
//!
//! ```text
//! question      version u8 | 0 u8 | shard u16 | replica u64    the asking replica
//! answer        version u8 | 0 u8 | term u64 | index u64 | term u64 | term u64 | index u64       all 0: nothing
//!                                   what it acknowledged | the responder's term and last entry
//! report        answer | option(generation u32) | option(applied u64) | count u32 x (count u32 x voter u64)
//!               | 1 u8, only if the replica was deleted (from format level 6)
//! ```
//!
//! Releases before format level 5 ask for the answer only.

use bytes::{Bytes, BytesMut};
use logstore::id::{LogIndex, ReplicaId, ShardId, Term};

use crate::codec::Malformed;
use crate::codec::field::{Fields, Sink};
use crate::raft::acknowledged::{AckReport, ReplicaAck};
use crate::raft::witness::ReplicaReport;

const VERSION: u8 = 1;

pub(crate) fn encode_ack_query(shard: ShardId, by: ReplicaId) -> Bytes {
    let mut out = BytesMut::new();
    out.put(&[VERSION, 0]);
    out.u16(shard.0);
    out.u64(by.0);
    out.freeze()
}

pub(crate) fn decode_ack_query(bytes: &[u8]) -> Result<(ShardId, ReplicaId), Malformed> {
    let mut fields = Fields::of_version_1(bytes)?;
    let question = (ShardId(fields.u16()?), ReplicaId(fields.u64()?));
    fields.finish().map(|()| question)
}

pub(crate) fn encode_ack_report(AckReport { of_you, term, own }: AckReport) -> Bytes {
    let mut out = BytesMut::new();
    out.put(&[VERSION, 0]);
    [of_you.term.0, of_you.last.0, term.0, own.term.0, own.last.0].into_iter().for_each(|number| out.u64(number));
    out.freeze()
}

pub(crate) fn decode_ack_report(bytes: &[u8]) -> Result<AckReport, Malformed> {
    let mut fields = Fields::of_version_1(bytes)?;
    let remembered = read_ack_report(&mut fields)?;
    fields.finish().map(|()| remembered)
}

pub(crate) fn encode_replica_report(report: &ReplicaReport) -> Bytes {
    let mut out = BytesMut::from(&encode_ack_report(report.acks)[..]);
    out.option(report.generation.as_ref(), |out, generation| out.u32(*generation));
    out.option(report.applied.as_ref(), |out, applied| out.u64(applied.0));
    out.list(&report.voter_sets, |out, voters| {
        out.count(voters.len());
        voters.iter().for_each(|voter| out.u64(voter.0));
    });
    if report.is_deleted {
        out.bool(true);
    }
    out.freeze()
}

pub(crate) fn decode_replica_report(bytes: &[u8]) -> Result<ReplicaReport, Malformed> {
    let mut fields = Fields::of_version_1(bytes)?;
    let acks = read_ack_report(&mut fields)?;
    let generation = fields.option(|fields| fields.u32())?;
    let applied = fields.option(|fields| fields.u64().map(LogIndex))?;
    let voter_sets =
        fields.list(4, |fields| Ok(fields.list(8, |fields| fields.u64().map(ReplicaId))?.into_iter().collect()))?;
    let is_deleted = !fields.is_at_end() && fields.bool()?;
    fields.finish().map(|()| ReplicaReport { acks, generation, voter_sets, applied, is_deleted })
}

fn read_ack_report(fields: &mut Fields<'_>) -> Result<AckReport, Malformed> {
    Ok(AckReport {
        of_you: ReplicaAck { term: Term(fields.u64()?), last: LogIndex(fields.u64()?) },
        term: Term(fields.u64()?),
        own: ReplicaAck { term: Term(fields.u64()?), last: LogIndex(fields.u64()?) },
    })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn requests_and_responses_round_trip(shard in any::<u16>(), node in any::<u64>(), last in any::<u64>(), cut in 0..12usize) {
            let question = encode_ack_query(ShardId(shard), ReplicaId(node));
            prop_assert_eq!(decode_ack_query(&question), Ok((ShardId(shard), ReplicaId(node))));
            let of_you = ReplicaAck { term: Term(node), last: LogIndex(last) };
            let own = ReplicaAck { term: Term(last), last: LogIndex(node) };
            let remembered = AckReport { of_you, term: Term(node ^ last), own };
            let answer = encode_ack_report(remembered);
            prop_assert_eq!(decode_ack_report(&answer), Ok(remembered));
            let voter_sets = vec![[ReplicaId(node), ReplicaId(last)].into(), [ReplicaId(last)].into()];
            let (applied, is_deleted) = (Some(LogIndex(last)), cut % 2 == 0);
            let report = ReplicaReport { acks: remembered, generation: Some(7), voter_sets, applied, is_deleted };
            prop_assert_eq!(decode_replica_report(&encode_replica_report(&report)), Ok(report));
            prop_assert!(decode_ack_query(&question[..cut]).is_err() && decode_ack_report(&answer[..cut]).is_err());
        }
    }
}
