//! Encoding of batches of proposals forwarded to leaders, and of their responses. Integers are little-endian.
//!
//! ```text
//! proposals     version u8 | 0 u8 | count u32 x (shard u16 | number u64 | bytes u32 | the request (`forward.rs`))
//! responses     version u8 | 0 u8 | count u32 x (number u64 | taken u8 | bytes u32 and the response, if it is 1)
//! ```
//!
//! Invariants: decoding never panics on any input, checks each length before allocating, and never copies the forwarded
//! bytes.

use bytes::{Bytes, BytesMut};
use logstore::id::ShardId;

use crate::codec::Malformed;
use crate::codec::field::{Fields, Sink};

const VERSION: u8 = 1;
/// The encoded length of a forwarded proposal's header, that is, of everything except its payload.
const PROPOSAL_HEADER_LEN: usize = 14;

/// A proposal forwarded to a shard's leader.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ProposalFrame {
    pub(crate) shard: ShardId,
    pub(crate) number: u64,
    pub(crate) bytes: Bytes,
}

/// The response to a forwarded proposal. `bytes` is `None` if the peer did not accept it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ResponseFrame {
    pub(crate) number: u64,
    pub(crate) bytes: Option<Bytes>,
}

pub(crate) fn encode_proposals(proposals: &[ProposalFrame]) -> Bytes {
    let bytes: usize = proposals.iter().map(|over| PROPOSAL_HEADER_LEN + over.bytes.len()).sum();
    let mut out = BytesMut::with_capacity(6 + bytes);
    out.put(&[VERSION, 0]);
    out.list(proposals, |out, over| {
        out.u16(over.shard.0);
        out.u64(over.number);
        put_payload(out, &over.bytes);
    });
    out.freeze()
}

pub(crate) fn decode_proposals(bytes: &Bytes) -> Result<Vec<ProposalFrame>, Malformed> {
    let mut fields = Fields::of_version_1(bytes)?;
    let proposals = fields.list(PROPOSAL_HEADER_LEN, |fields| {
        let (shard, number) = (ShardId(fields.u16()?), fields.u64()?);
        Ok(ProposalFrame { shard, number, bytes: read_payload(fields, bytes)? })
    })?;
    fields.finish().map(|()| proposals)
}

pub(crate) fn encode_proposal_answers(answers: &[ResponseFrame]) -> Bytes {
    let mut out = BytesMut::new();
    out.put(&[VERSION, 0]);
    out.list(answers, |out, back| {
        out.u64(back.number);
        out.option(back.bytes.as_ref(), put_payload);
    });
    out.freeze()
}

pub(crate) fn decode_proposal_answers(bytes: &Bytes) -> Result<Vec<ResponseFrame>, Malformed> {
    let mut fields = Fields::of_version_1(bytes)?;
    let answers = fields.list(9, |fields| {
        Ok(ResponseFrame { number: fields.u64()?, bytes: fields.option(|fields| read_payload(fields, bytes))? })
    })?;
    fields.finish().map(|()| answers)
}

/// Writes already encoded bytes, prefixed by their length.
fn put_payload(out: &mut BytesMut, bytes: &Bytes) {
    out.u32(bytes.len() as u32);
    out.put(bytes);
}

/// Reads length-prefixed bytes as a slice of `all`, the buffer that `fields` reads from.
fn read_payload(fields: &mut Fields<'_>, all: &Bytes) -> Result<Bytes, Malformed> {
    let len = fields.u32()? as usize;
    let at = fields.at();
    fields.take(len, "a payload of the stated length")?;
    Ok(all.slice(at..at + len))
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::option;
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn proposals_and_responses_round_trip(of in vec((any::<(u16, u64)>(), option::of(vec(any::<u8>(), 0..40))), 0..5)) {
            let bytes = |bytes: &Option<Vec<u8>>| bytes.clone().map(Bytes::from);
            let over: Vec<_> = of.iter().map(|((shard, number), sent)| ProposalFrame { shard: ShardId(*shard), number: *number, bytes: bytes(sent).unwrap_or_default() }).collect();
            prop_assert_eq!(decode_proposals(&encode_proposals(&over)), Ok(over));
            let back: Vec<_> = of.iter().map(|((_, number), sent)| ResponseFrame { number: *number, bytes: bytes(sent) }).collect();
            prop_assert_eq!(decode_proposal_answers(&encode_proposal_answers(&back)), Ok(back));
        }

        #[test]
        fn garbage_never_panics(bytes in vec(any::<u8>(), 0..200)) {
            // Try the random bytes both alone and after a valid header.
            for bytes in [Bytes::from(bytes.clone()), Bytes::from([&[VERSION, 0][..], &bytes].concat())] {
                let _ = (decode_proposals(&bytes), decode_proposal_answers(&bytes));
            }
        }
    }
}
