//! The messages between the node that takes a snapshot and a node that holds one of its shards. They are never stored.
//!
//! ```text
//! request       node u64 | attempt u64 | step u8 | the step's fields
//! description   0 (being written) | 1 (abandoned) | 2, manifest length u32, manifest, outboxes and inboxes
//! ```

use bytes::{Bytes, BytesMut};
use logstore::Manifest;
use logstore::id::{NodeId, ShardId};

use super::upload::UploadPart;
use crate::Malformed;
use crate::codec::{Fields, Sink};
use crate::store::causality::ShardEffectMailboxes;

/// The query kind of all snapshot requests.
pub(super) const SNAPSHOT_QUERY: u8 = 112;

/// Identifies one attempt at a snapshot in the whole cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct AttemptId {
    /// The node that takes the snapshot.
    pub(super) node: NodeId,
    pub(super) number: u64,
}

/// A request to one replica. Every step may be repeated.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Step {
    /// Catch up with the leader.
    CatchUp,
    /// Seal the shard, and pin the resulting segments.
    Seal { in_any_case: bool },
    /// Answer with a [`Description`] of the pinned segments.
    Describe,
    /// Answer with a part of the file of the pinned segment at `position` in the manifest.
    Read { position: u32, offset: u64, bytes: u32 },
    /// Keep the segments pinned.
    Renew,
    /// Unpin the segments.
    Release,
    /// Send a part of a pinned segment to an object store. Answer with its entity tag, or with nothing to be asked again.
    Upload { position: u32, part: UploadPart },
}

/// The state of a shard's part of a snapshot.
pub(super) enum Description {
    BeingWritten,
    /// The replica will not write these segments.
    Abandoned,
    Written(Box<Manifest>, ShardEffectMailboxes),
}

pub(super) fn encode_request(attempt: AttemptId, step: Step) -> Bytes {
    let mut out = BytesMut::new();
    out.u64(attempt.node.0);
    out.u64(attempt.number);
    match step {
        Step::CatchUp => out.u8(0),
        Step::Seal { in_any_case } => {
            out.u8(1);
            out.bool(in_any_case);
        }
        Step::Describe => out.u8(2),
        Step::Read { position, offset, bytes } => {
            out.u8(3);
            out.u32(position);
            out.u64(offset);
            out.u32(bytes);
        }
        Step::Renew => out.u8(4),
        Step::Release => out.u8(5),
        Step::Upload { position, part } => {
            out.u8(6);
            out.u32(position);
            out.u64(part.offset);
            out.u32(part.bytes);
            out.text(&part.url);
        }
    }
    out.freeze()
}

pub(super) fn decode_request(bytes: &[u8]) -> Result<(AttemptId, Step), Malformed> {
    let mut fields = Fields::new(bytes, 0);
    let attempt = AttemptId { node: NodeId(fields.u64()?), number: fields.u64()? };
    let step = match fields.u8()? {
        0 => Step::CatchUp,
        1 => Step::Seal { in_any_case: fields.bool()? },
        2 => Step::Describe,
        3 => Step::Read { position: fields.u32()?, offset: fields.u64()?, bytes: fields.u32()? },
        4 => Step::Renew,
        5 => Step::Release,
        6 => Step::Upload {
            position: fields.u32()?,
            part: UploadPart { offset: fields.u64()?, bytes: fields.u32()?, url: fields.text()? },
        },
        _ => return fields.expected("a step of a snapshot"),
    };
    fields.finish()?;
    Ok((attempt, step))
}

impl Description {
    pub(super) fn encode(&self) -> Bytes {
        let mut out = BytesMut::new();
        match self {
            Description::BeingWritten => out.u8(0),
            Description::Abandoned => out.u8(1),
            Description::Written(manifest, mailboxes) => {
                let manifest = manifest.to_bytes();
                out.u8(2);
                out.count(manifest.len());
                out.put(&manifest);
                mailboxes.encode(&mut out);
            }
        }
        out.freeze()
    }

    pub(super) fn decode(shard: ShardId, bytes: &[u8]) -> Result<Description, Malformed> {
        let mut fields = Fields::new(bytes, 0);
        let description = match fields.u8()? {
            0 => Description::BeingWritten,
            1 => Description::Abandoned,
            2 => {
                let len = fields.u32()? as usize;
                let manifest = Manifest::from_bytes(&Manifest::path(shard), shard, fields.take(len, "a manifest")?);
                let manifest = manifest.or_else(|_| fields.expected("a valid manifest"))?;
                Description::Written(Box::new(manifest), ShardEffectMailboxes::decode(&mut fields)?)
            }
            _ => return fields.expected("the state of a shard's snapshot"),
        };
        fields.finish()?;
        Ok(description)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_request_round_trips_and_a_truncated_one_is_refused() {
        let attempt = AttemptId { node: NodeId(4), number: 9 };
        let read = Step::Read { position: 1, offset: 2, bytes: 3 };
        let upload = Step::Upload { position: 1, part: UploadPart { offset: 2, bytes: 3, url: "url".into() } };
        for step in
            [Step::CatchUp, Step::Seal { in_any_case: true }, Step::Describe, read, Step::Renew, Step::Release, upload]
        {
            let bytes = encode_request(attempt, step.clone());
            assert_eq!(decode_request(&bytes), Ok((attempt, step)));
            assert!(decode_request(&bytes[..bytes.len() - 1]).is_err());
        }
    }
}
