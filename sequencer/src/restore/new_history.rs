//! Starts a new history (timeline of the data) on shards that are completely in segment files, and gives them new
//! voters. This is the last step of a restore, and of a recovery from a lost majority.
//!
//! ```text
//! inboxes repaired --> per shard: voters set, media adopted, access ended, node metadata removed, BeginHistory, Seal
//! ```
//!
//! Invariants:
//!
//! - Afterwards the shards refer to no former node, so a new cluster may use the old node ids for other machines.
//! - Every inbox agrees with its sender's outbox before any node can deliver an effect (a message between shards).
//! - All changes are in segments, and the new log starts after them. Other replicas copy those segments, so they never
//!   have to repeat a change that was made without a log entry.
//! - An interrupted call can be repeated with the same arguments.
//! - Nodes that switch equal replicas with equal arguments get equal segments.

use std::sync::Arc;

use logstore::SegmentSet;
use logstore::id::{HistoryId, MediaId, NodeId, SegmentOrdinal, ShardId};
use logstore::io::Disk;
use logstore::segment::BlockCache;

use super::access::{self, KeptAccess};
use super::bootstrap::{Planted, with_voters};
use super::causality::{self, OutboxInboxMismatch};
use super::inspect::read_newest_shard_metadata;
use crate::shard::ReplayedShard;
use crate::state::{Key, OwnRow, StateSource};
use crate::store::{Row, SealedRows};
use crate::{Command, Error, Result};

/// The name prefixes of the cluster metadata items in which nodes and gateways describe themselves.
const PROCESS_METADATA_PREFIXES: [&str; 3] = ["node/", "core/", "gateway/"];
/// The placeholder node id recorded for a media file that is in a store shared by all nodes.
const SHARED_MEDIA_STORE: NodeId = NodeId(0);
/// The number of state rows that are read in one step of a scan.
const ROWS_PER_SCAN: usize = 4096;
/// Changed rows are written to a segment once there are this many, to bound memory use.
pub(super) const CHANGED_ROWS_MAX: usize = 100_000;
const BLOCK_CACHE_BYTES: u64 = 8 << 20;

/// The shards on which a new history (timeline of the cluster's data) is started.
#[derive(Debug)]
#[non_exhaustive]
pub struct NewHistory {
    /// The last log entry of each shard. The new journal starts after these entries.
    pub planted: Vec<Planted>,
    /// The inboxes of cross-shard messages that disagreed with the sending shard's outbox, and were repaired.
    pub mismatches: Vec<OutboxInboxMismatch>,
}

/// The start of a new history, for a node that holds only some of the shards. The caller repairs the inboxes first.
#[doc(hidden)]
pub struct Switch<'a> {
    pub history: HistoryId,
    /// It must be the same for all shards, and higher than that of any.
    pub incarnation: u64,
    /// Maps a media file and the node that held it to the node that holds it from now on.
    pub media_holder: &'a dyn Fn(MediaId, NodeId) -> NodeId,
}

/// Assigns the new history id (data timeline) `history` to `shards`. `node` becomes their only voter, and the holder of
/// all media files that were stored in a node's directory. No node may be running on `disk`. The existing state stores
/// on `disk` are no longer used afterwards.
pub fn begin(disk: &Arc<dyn Disk>, shards: &[ShardId], history: HistoryId, node: NodeId) -> Result<NewHistory> {
    for shard in shards {
        set_voters(disk, *shard, &[node])?;
    }
    let metadata = shards.iter().map(|shard| shard_metadata(disk, *shard)).collect::<Result<Vec<_>>>()?;
    let (incarnation, mismatches) = match metadata.iter().find(|own| own.history == Some(history)) {
        // An earlier, interrupted call has already repaired the shards' inboxes of cross-shard messages. Do not repeat
        // the repair: inboxes and outboxes cannot be compared while the shards have different incarnation numbers.
        Some(switched) => (switched.incarnation, Vec::new()),
        None => (metadata.iter().map(|own| own.incarnation).max().unwrap_or(0) + 1, repair_inboxes(disk, shards)?),
    };
    let switch = Switch { history, incarnation, media_holder: &|_, _| node };
    let switch = |shard: &ShardId| switch.apply(disk, *shard, &[node]);
    Ok(NewHistory { planted: shards.iter().map(switch).collect::<Result<_>>()?, mismatches })
}

/// Whether any of the shards has already been switched to the data timeline with the id `history`.
#[doc(hidden)]
pub fn has_begun(disk: &Arc<dyn Disk>, shards: &[ShardId], history: HistoryId) -> bool {
    shards.iter().filter_map(|shard| read_newest_shard_metadata(disk, *shard)).any(|own| own.history == Some(history))
}

pub(super) fn open_segments(disk: &Arc<dyn Disk>, shard: ShardId) -> Result<Arc<SegmentSet>> {
    Ok(Arc::new(SegmentSet::open(disk, shard, &Arc::new(BlockCache::new(BLOCK_CACHE_BYTES)))?))
}

pub(super) fn open_all_segments(disk: &Arc<dyn Disk>, shards: &[ShardId]) -> Result<Vec<Arc<SegmentSet>>> {
    shards.iter().map(|shard| open_segments(disk, *shard)).collect()
}

pub(super) fn shard_metadata(disk: &Arc<dyn Disk>, shard: ShardId) -> Result<OwnRow> {
    let unreadable = || Error::Rows { shard, what: "cannot read the shard's metadata from its newest segment".into() };
    read_newest_shard_metadata(disk, shard).ok_or_else(unreadable)
}

fn repair_inboxes(disk: &Arc<dyn Disk>, shards: &[ShardId]) -> Result<Vec<OutboxInboxMismatch>> {
    let mismatches = causality::check(&open_all_segments(disk, shards)?)?;
    causality::repair(disk, &mismatches)?;
    Ok(mismatches)
}

impl Switch<'_> {
    /// Switches one shard, whose replicas will be on the nodes `voters`.
    pub fn apply(&self, disk: &Arc<dyn Disk>, shard: ShardId, voters: &[NodeId]) -> Result<Planted> {
        let Switch { history, incarnation, media_holder } = *self;
        set_voters(disk, shard, voters)?;
        let mut replica = ReplayedShard::open(disk, shard)?;
        if let Some(former) = replica.read_state(|state| state.history()).filter(|former| *former != history) {
            reassign_media(&mut replica, open_segments(disk, shard)?, media_holder)?;
            access::end(&mut replica, open_segments(disk, shard)?, KeptAccess::between(former, history))?;
            remove_process_metadata(&mut replica)?;
            replica.execute(&Command::BeginHistory { history, incarnation })?;
        }
        if replica.read_state(|state| state.history()) != Some(history) {
            return Err(Error::Rows { shard, what: "the shard refused the command that starts a new history".into() });
        }
        Ok(Planted { shard, sealed: replica.seal()? })
    }
}

/// Replaces the Raft membership in a shard's manifest, and marks its state store as unused.
fn set_voters(disk: &Arc<dyn Disk>, shard: ShardId, voters: &[NodeId]) -> Result<()> {
    let manifest = open_segments(disk, shard)?.manifest().absorbed(SegmentOrdinal(0))?;
    Ok(with_voters(&manifest, voters)?.store(&**disk)?)
}

/// Records the new holder of every media file that was in a node's directory.
fn reassign_media(
    replica: &mut ReplayedShard,
    segments: Arc<SegmentSet>,
    holder: &dyn Fn(MediaId, NodeId) -> NodeId,
) -> Result<()> {
    let mut changed = 0;
    visit_table(segments, &Key::Media(MediaId(0)), |found| {
        if let (Key::Media(media), Row::Media(mut row)) = found
            && row.place != SHARED_MEDIA_STORE
            && row.place != holder(media, row.place)
        {
            row.place = holder(media, row.place);
            replica.change_state(|state| state.overwrite_media(media, row));
            changed += 1;
        }
        if changed >= CHANGED_ROWS_MAX {
            replica.execute(&Command::Seal)?;
            changed = 0;
        }
        Ok(())
    })
}

/// Visits all rows in `segments` whose keys are of the same kind as `table`. Holds one page of them in memory.
pub(super) fn visit_table(
    segments: Arc<SegmentSet>,
    table: &Key,
    mut visit: impl FnMut((Key, Row)) -> Result<()>,
) -> Result<()> {
    let (shard, rows, mut after) = (segments.manifest().shard(), SealedRows::new(segments, 0), None);
    loop {
        let page = rows.scan(&table.encode()[..1], after.as_deref(), ROWS_PER_SCAN);
        let page = page.map_err(|source| Error::SealedState { shard, source })?;
        page.rows.into_iter().try_for_each(&mut visit)?;
        after = page.next_after;
        if after.is_none() {
            return Ok(());
        }
    }
}

/// Removes the metadata that the former cluster's nodes and gateways published about themselves, such as their
/// addresses.
fn remove_process_metadata(replica: &mut ReplayedShard) -> Result<()> {
    let metadata = replica.read_state(|state| state.facts().clone());
    let describes_process = |name: &&str| PROCESS_METADATA_PREFIXES.iter().any(|prefix| name.starts_with(prefix));
    let mut names = metadata.iter().map(|(name, _)| name).filter(describes_process);
    names.try_for_each(|name| replica.execute(&Command::Tell { name: name.to_owned(), value: None }))
}
