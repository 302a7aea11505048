//! Recovery onto one node, from data directories that are all on its machine.
//!
//! Invariants: the disks of the other nodes are only read. An interrupted call can be repeated with the same arguments.

use std::collections::BTreeMap;
use std::sync::Arc;

use logstore::id::{HistoryId, NodeId};
use logstore::io::Disk;

use super::files::{self, shards_with_segments};
use super::local::LocalSite;
use super::names;
use super::report::{self, SurvivorReport};
use super::shards::Shards;
use super::step::{Site, Sites};
use super::survey::{Remains, Source};
use crate::Result;
use crate::restore::new_history::{self, NewHistory, shard_metadata};

/// Stands for the node that is being recovered. No node has this id.
const OWN: NodeId = NodeId(0);

/// Does a dry run, in memory, of recovering a cluster from this one surviving node, and reports the result. Nothing is
/// written to `disk`.
pub fn inspect(disk: &Arc<dyn Disk>) -> Result<SurvivorReport> {
    inspect_with(disk, &[])
}

/// Like [`inspect`], for [`recover_with`].
pub fn inspect_with(disk: &Arc<dyn Disk>, others: &[(NodeId, Arc<dyn Disk>)]) -> Result<SurvivorReport> {
    inspect_node(OWN, disk, others)
}

/// Like [`inspect_with`]. Knowing that `disk` belongs to `node`, it can tell which shards have kept their majority.
#[doc(hidden)]
pub fn inspect_node(node: NodeId, disk: &Arc<dyn Disk>, others: &[(NodeId, Arc<dyn Disk>)]) -> Result<SurvivorReport> {
    let directories = open_directories(node, LocalSite::rehearsing(disk), others);
    let surveys = report::survey(&sites_of(&directories))?;
    report::rehearse(sites_of(&directories), &Remains::new(&surveys, Some(node))?, Some(node))
}

/// Assigns the new history id (data timeline) `history` to all data shards on `disk`, with `node` as their only voter.
/// The caller then removes the state stores, and replaces the journal.
pub fn recover(disk: &Arc<dyn Disk>, history: HistoryId, node: NodeId) -> Result<NewHistory> {
    recover_with(disk, &[], history, node)
}

/// Like [`recover`], but first copies to `disk` each shard of which one of the `others` has a newer replica, or the only
/// one. The disks of the `others` must be from the same cluster, and are not changed.
pub fn recover_with(
    disk: &Arc<dyn Disk>,
    others: &[(NodeId, Arc<dyn Disk>)],
    history: HistoryId,
    node: NodeId,
) -> Result<NewHistory> {
    if !new_history::has_begun(disk, &shards_with_segments(disk)?, history) {
        gather(disk, others)?;
    }
    new_history::begin(disk, &shards_with_segments(disk)?, history, node)
}

/// Corrects the names of the shards that were `recovered` on `disk`, and records the new ends of their logs. `keys_of`
/// returns the keys under which an account's name is looked up.
#[doc(hidden)]
pub fn reconcile_names(
    disk: &Arc<dyn Disk>,
    recovered: &mut NewHistory,
    keys_of: fn(&str) -> Vec<String>,
) -> Result<()> {
    let Some(first) = recovered.planted.first() else { return Ok(()) };
    let (own, directories) =
        (shard_metadata(disk, first.shard)?, open_directories(OWN, LocalSite::new(disk.clone()), &[]));
    let table = own.shard_table();
    let source = |shard| Source { shard, node: OWN, stored_as: shard, delivered: Vec::new() };
    let sources: Vec<Source> = table.live().map(source).collect();
    let shards = Shards { sites: sites_of(&directories), table: &table, sources: &sources, is_dry_run: false };
    names::reconcile(&shards, keys_of, own.time)?;
    recovered.planted = table.live().map(|shard| files::end_of_segments(disk, shard)).collect::<Result<_>>()?;
    Ok(())
}

/// Leaves exactly the live shards on `disk`, with all splits and erasures carried out.
fn gather(disk: &Arc<dyn Disk>, others: &[(NodeId, Arc<dyn Disk>)]) -> Result<()> {
    let directories = open_directories(OWN, LocalSite::new(disk.clone()), others);
    let surveys = report::survey(&sites_of(&directories))?;
    let remains = Remains::new(&surveys, Some(OWN))?;
    let (table, sources) = (&remains.table, remains.sources()?);
    let scattered = Shards { sites: sites_of(&directories), table, sources: &sources, is_dry_run: false };
    scattered.seal()?;
    for source in sources.iter().filter(|source| source.node != OWN) {
        files::copy_shard(&directories[&source.node], disk, source.stored_as)?;
    }
    let copies: Vec<Source> = sources.iter().map(|source| Source { node: OWN, ..source.clone() }).collect();
    let gathered = Shards { sources: &copies, ..scattered };
    gathered.finish_splits()?;
    files::keep_only(disk, &table.live().collect::<Vec<_>>())?;
    gathered.repeat_erasures().map(drop)
}

fn open_directories(node: NodeId, own: LocalSite, others: &[(NodeId, Arc<dyn Disk>)]) -> BTreeMap<NodeId, LocalSite> {
    others.iter().map(|(node, disk)| (*node, LocalSite::rehearsing(disk))).chain([(node, own)]).collect()
}

fn sites_of(directories: &BTreeMap<NodeId, LocalSite>) -> Sites<'_> {
    directories.iter().map(|(node, site)| (*node, site as &dyn Site)).collect()
}
