//! Finds the number of shards in a data directory before its journal is recovered, because the memory plan depends on it.
//!
//! Invariants: nothing is written, and existing data takes precedence over the `shards` setting. Every journal file
//! begins with a checkpoint of all shards, so usually only the newest file is read.

use std::collections::BTreeSet;
use std::path::Path;

use logstore::id::ShardId;
use logstore::{EntryKind, JournalFileRole, JournalInspection};
use sequencer::ShardTable;
use sequencer::restore::sealed_table;

use super::cluster_file::ClusterFile;
use super::data_dir::has_journal;
use super::error::StartError;
use crate::config::{Config, DEFAULT_SHARDS_MAX, MemoryPlan, RoleName};

/// The data shards that have a replica in a journal.
#[derive(Default)]
struct JournalShards {
    replicas: u16,
    /// Whether any of them has logged a command. A new node creates all of its shards before the first command.
    has_commands: bool,
}

/// Returns the memory plan for the shards in the configured data directory, or for a new node if it holds none. Blocks
/// while reading. Unreadable files are left for the startup to report.
#[doc(hidden)]
pub fn memory_plan_for_data_dir(config: &Config) -> MemoryPlan {
    if !config.has_role(RoleName::Core) {
        return MemoryPlan::of(config);
    }
    let journal = JournalShards::read(&config.data_dir).unwrap_or_default();
    let shards = match ClusterFile::read(&config.data_dir) {
        // A node of a large cluster may hold only a small part of the shards, and must not reserve memory for the rest.
        // A retired parent runs until it is deleted, so it counts among the replicas.
        Ok(Some(cluster)) => {
            live_shard_count(&cluster, &config.data_dir, DEFAULT_SHARDS_MAX.max(config.shards)).max(journal.replicas)
        }
        _ => journal.standalone_count(config),
    };
    MemoryPlan::of(&Config { shards, ..config.clone() })
}

/// Runs [`memory_plan_for_data_dir`] on a blocking thread.
pub(super) async fn load_memory_plan(config: Config) -> Result<MemoryPlan, StartError> {
    let plan = tokio::task::spawn_blocking(move || memory_plan_for_data_dir(&config)).await;
    plan.map_err(|panic| StartError::new(format!("counting the shards failed: {panic}"), "report this as a bug"))
}

/// The shards of the standalone node in the configured data directory. If it was restored after a split, its segments
/// say so.
pub(super) fn standalone_table(config: &Config) -> logstore::Result<ShardTable> {
    match sealed_table(&logstore::io::read_only(&config.data_dir)) {
        Some(table) => Ok(table),
        None => Ok(ShardTable::even(JournalShards::read(&config.data_dir)?.standalone_count(config))),
    }
}

/// The number of live shards in a cluster, as far as the files of one node show, and at most `limit`.
fn live_shard_count(cluster: &ClusterFile, dir: &Path, limit: u16) -> u16 {
    // Splits only add shards, and finding them takes a segment of each.
    if cluster.shards >= limit {
        return limit;
    }
    let tables = cluster.table(dir).ok().into_iter().chain(sealed_table(&logstore::io::read_only(dir)));
    tables.map(|table| table.live_count()).max().unwrap_or(cluster.shards).min(limit)
}

impl JournalShards {
    fn read(dir: &Path) -> logstore::Result<JournalShards> {
        if !has_journal(dir) {
            return Ok(JournalShards::default());
        }
        let journal = JournalInspection::open(&*logstore::io::read_only(dir))?;
        let used = journal.files().iter().filter(|file| file.role == JournalFileRole::Used);
        let mut newest_first = used.rev().filter_map(|file| Some(JournalShards::read_file(&journal, file.number?)));
        let mut found = newest_first.next().transpose()?.unwrap_or_default();
        while !found.has_commands
            && let Some(older) = newest_first.next()
        {
            found.has_commands = older?.has_commands;
        }
        Ok(found)
    }

    fn read_file(journal: &JournalInspection, number: u32) -> logstore::Result<JournalShards> {
        let (mut shards, mut has_commands) = (BTreeSet::new(), false);
        journal.walk(number, &mut |block| {
            for frame in block.frames().filter(|frame| frame.shard != ShardId::META) {
                match frame.kind {
                    "tombstone" => shards.remove(&frame.shard),
                    _ => shards.insert(frame.shard),
                };
                has_commands |= frame.entry == Some(EntryKind::Normal) || frame.kind == "purge";
            }
        })?;
        Ok(JournalShards { replicas: shards.len() as u16, has_commands })
    }

    /// An interrupted first start is completed, and keeps the shards that it has created.
    fn standalone_count(&self, config: &Config) -> u16 {
        if self.has_commands { self.replicas } else { self.replicas.max(config.shards_for_new_cluster(1)) }
    }
}

#[cfg(test)]
mod tests;
