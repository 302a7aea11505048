//! Shard administration: status, sealing, compaction and health probes.

use std::time::Duration;

use bytes::Bytes;
use skein_ids::ShardId;
use skein_protocol::operation::Operation;
use skein_protocol::proto;

use crate::convert::{shard_id, try_convert_all};
use crate::{Connection, Error};

/// A shard, as an administrator sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Shard {
    /// The shard's id.
    pub shard: ShardId,
    /// Whether this node is the shard's leader.
    pub leading: bool,
    /// The shard's Raft term.
    pub term: u64,
    /// The index of the last log entry.
    pub last_index: u64,
    /// The index of the last applied entry.
    pub applied_index: u64,
    /// Number of records that are still only in the journal, not yet in segment files.
    pub unsealed_records: u64,
    /// Number of conversations on the shard.
    pub conversations: u64,
    /// Number of hash buckets that the shard owns.
    pub buckets: u32,
    /// A digest of the shard's state, equal on replicas at the same applied index. Empty unless requested.
    pub digest: Bytes,
    /// Descriptions of the shard's current problems. Normally empty.
    pub troubles: Vec<String>,
}

impl TryFrom<proto::ShardInfo> for Shard {
    type Error = Error;

    fn try_from(info: proto::ShardInfo) -> Result<Shard, Error> {
        Ok(Shard {
            shard: shard_id(info.shard)?,
            leading: info.leading,
            term: info.term,
            last_index: info.last_index,
            applied_index: info.applied_index,
            unsealed_records: info.unsealed_records,
            conversations: info.conversations,
            buckets: info.buckets,
            digest: info.digest,
            troubles: info.troubles,
        })
    }
}

/// A summary of a shard's segment files just after a seal, which moves journal entries into a new segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SealedShard {
    /// The shard's id.
    pub shard: ShardId,
    /// Number of times the shard has been sealed (had its journal entries moved to a segment file). All of these
    /// segments are durable.
    pub seals: u64,
    /// The log index of the last `Seal` command. All entries up to this index are in segment files.
    pub upto_index: u64,
    /// Number of segments. Merged segments count as one.
    pub segments: u64,
    /// Number of records in the segments.
    pub records: u64,
    /// Total size of the segment files.
    pub file_bytes: u64,
    /// Time from the request until the segment was durable.
    pub took: Duration,
}

impl TryFrom<proto::SealedShard> for SealedShard {
    type Error = Error;

    fn try_from(sealed: proto::SealedShard) -> Result<SealedShard, Error> {
        Ok(SealedShard {
            shard: shard_id(sealed.shard)?,
            seals: sealed.seals,
            upto_index: sealed.upto_index,
            segments: sealed.segments,
            records: sealed.records,
            file_bytes: sealed.file_bytes,
            took: Duration::from_millis(sealed.took_ms),
        })
    }
}

/// A planned compaction: merges several of a shard's segments, or rewrites one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CompactPlan {
    /// The shard.
    pub shard: ShardId,
    /// The sequence number of the first seal (a flush of the journal to a segment file) whose data is compacted.
    pub first_seal: u64,
    /// The sequence number of the last seal (a flush of the journal to a segment file) whose data is compacted.
    pub last_seal: u64,
    /// The number of segment files that the compaction reads.
    pub inputs: u64,
    /// Total size of the input files.
    pub file_bytes: u64,
    /// The compaction level of the output segment.
    pub level: u32,
    /// The compaction drops data that was trimmed, recalled or erased up to the seal with this number. A seal writes
    /// the journal's new entries to a segment file. 0 drops nothing.
    pub drops_upto_seal: u64,
    /// Whether the compaction has already been requested and is in progress.
    pub asked: bool,
}

impl TryFrom<proto::CompactPlan> for CompactPlan {
    type Error = Error;

    fn try_from(plan: proto::CompactPlan) -> Result<CompactPlan, Error> {
        Ok(CompactPlan {
            shard: shard_id(plan.shard)?,
            first_seal: plan.first_seal,
            last_seal: plan.last_seal,
            inputs: plan.inputs,
            file_bytes: plan.file_bytes,
            level: plan.level,
            drops_upto_seal: plan.drops_upto_seal,
            asked: plan.asked,
        })
    }
}

/// The results of a health probe.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Probe {
    /// Latency of a durable commit on each shard.
    pub shards: Vec<Duration>,
    /// Latency of a single log append, measured by itself, from its start to its durable ack.
    pub durable: Duration,
    /// The shards that have problems but can still commit, each with descriptions of its problems.
    pub troubles: Vec<(ShardId, Vec<String>)>,
    /// The state of the node's disk and files.
    pub health: crate::NodeHealth,
}

impl From<proto::ProbeReply> for Probe {
    fn from(reply: proto::ProbeReply) -> Probe {
        Probe {
            shards: reply.took_us.into_iter().map(Duration::from_micros).collect(),
            durable: Duration::from_micros(reply.durable_us),
            troubles: reply.troubles.into_iter().filter_map(shard_problems_from_wire).collect(),
            health: reply.health.map(Into::into).unwrap_or_default(),
        }
    }
}

impl Connection {
    /// Lists the node's shards. `digest` adds a digest of each shard's state, which requires scanning every row.
    pub async fn list_shards(&self, digest: bool) -> Result<Vec<Shard>, Error> {
        try_convert_all(
            self.call::<proto::ShardList>(Operation::ListShards, &proto::ListShards { digest }).await?.shards,
        )
    }

    /// Moves the journal entries of the given shards, or of all shards if the list is empty, to segment files, and
    /// waits until every segment is durable. Use a connection with a long request timeout.
    pub async fn seal_shards(&self, shards: &[ShardId]) -> Result<Vec<SealedShard>, Error> {
        let body = proto::SealShards { shards: shards.iter().map(|shard| u32::from(shard.0)).collect() };
        try_convert_all(self.call::<proto::SealedShards>(Operation::SealShards, &body).await?.shards)
    }

    /// Lists the compactions that are due. With `begin`, also starts compactions that purge all removed data that is
    /// still on disk.
    pub async fn compact(&self, begin: bool) -> Result<Vec<CompactPlan>, Error> {
        try_convert_all(self.call::<proto::CompactPlans>(Operation::Compact, &proto::Compact { begin }).await?.plans)
    }

    /// Measures two latencies: a durable commit on each shard, and one durable append to the log without the rest of a
    /// commit.
    pub async fn probe(&self) -> Result<Probe, Error> {
        Ok(self.call::<proto::ProbeReply>(Operation::Probe, &proto::Probe { passive: false }).await?.into())
    }

    /// Like [`Connection::probe`], but writes nothing to an idle shard, whose leader only confirms its majority.
    /// [`Probe::durable`] is then the typical time of the node's recent journal syncs.
    pub async fn probe_passively(&self) -> Result<Probe, Error> {
        Ok(self.call::<proto::ProbeReply>(Operation::Probe, &proto::Probe { passive: true }).await?.into())
    }
}

fn shard_problems_from_wire(of: proto::ShardTroubles) -> Option<(ShardId, Vec<String>)> {
    Some((shard_id(of.shard).ok()?, of.troubles))
}
