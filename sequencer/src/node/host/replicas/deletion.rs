//! Deletes a replica's stored data, and makes room for a new replica of the same shard.
//!
//! ```text
//!   tombstone synced --> manifest, segments and state store removed --> (later) a vote begins the next replica
//! ```
//!
//! Invariants:
//!
//! - The tombstone is durable before any file is removed, so a crash never leaves a log without its segments.
//! - A deletion can be repeated, and is repeated before a new replica is created. A new replica therefore never finds
//!   the files of an earlier one.

use std::io::ErrorKind;

use logstore::id::{ReplicaId, ShardId};
use logstore::io::Disk;
use logstore::segment::shard_dir;

use super::{HostedReplicas, Slot, Stage};
use crate::raft::log_store::run_until_durable;
use crate::raft::replica_id::{create_replica, stored_replica_id};
use crate::shard::search_files::{SearchFiles, SearchFilesLease};
use crate::store::cache::StateCache;
use crate::{Error, Result, runtime};

impl HostedReplicas {
    /// Deletes `replica`, which no Raft group may list any more. Returns false, and does nothing, while the shard has a
    /// slot. If this node holds another replica of the shard, or never held one, there is nothing to delete.
    pub(in crate::node::host) async fn delete(&self, shard: ShardId, replica: ReplicaId) -> Result<bool> {
        let stored = || stored_replica_id(&self.journal, shard, replica.node());
        if stored().is_some_and(|stored| stored != replica) {
            return Ok(true);
        }
        let Some(_slot) = self.reserve(shard, replica) else { return Ok(false) };
        self.inheritances.lock().remove(&(shard, replica));
        let is_buried = self.journal.tombstone(shard).is_some_and(|deleted| deleted >= replica.generation());
        if !is_buried && stored().is_none_or(|stored| stored == replica) {
            let written = run_until_durable(|done| self.journal.delete_shard(shard, replica.generation(), done)).await;
            written
                .map_err(|error| Error::Raft { shard, what: format!("cannot delete replica {replica}: {error}") })?;
            tracing::info!(shard = shard.0, %replica, "deleted a replica, because the shard no longer needs it");
        }
        self.remove_files_unless_stored(shard, replica).await.map(|()| true)
    }

    /// Creates the empty replica `replica`, whose id this process has just claimed. Calls `on_created` before the
    /// replica can be opened. Does nothing while the shard has a slot.
    pub(in crate::node::host) async fn create(
        &self,
        shard: ShardId,
        replica: ReplicaId,
        on_created: impl FnOnce(),
    ) -> Result<()> {
        let Some(_slot) = self.reserve(shard, replica) else { return Ok(()) };
        self.remove_files_unless_stored(shard, replica).await?;
        if create_replica(&self.journal, shard, replica).await? {
            on_created();
        }
        Ok(())
    }

    /// Removes a shard's files, unless the journal holds a replica that they belong to.
    async fn remove_files_unless_stored(&self, shard: ShardId, on: ReplicaId) -> Result<()> {
        if stored_replica_id(&self.journal, shard, on.node()).is_some() {
            return Ok(());
        }
        let disk = self.journal.disk().clone();
        let removed = runtime::run_blocking(shard, move || Ok(remove_files(&*disk, shard))).await?;
        if let Err(error @ logstore::Error::Io { operation: "sync", .. }) = &removed {
            self.journal.fail(error);
        }
        Ok(removed?)
    }

    /// Takes a shard's slot in order to write its files. `None` if the slot is taken.
    pub(in crate::node::host) fn reserve(&self, shard: ShardId, replica: ReplicaId) -> Option<ReservedSlot<'_>> {
        let mut slots = self.slots.lock();
        if slots.contains_key(&shard) {
            return None;
        }
        slots.insert(shard, Slot { replica, stage: Stage::Reserved, may_serve: false, keep_opening: None });
        Some(ReservedSlot { replicas: self, shard })
    }
}

/// Keeps a shard's replica from being opened, until this is dropped.
pub(in crate::node::host) struct ReservedSlot<'a> {
    replicas: &'a HostedReplicas,
    shard: ShardId,
}

impl Drop for ReservedSlot<'_> {
    fn drop(&mut self) {
        self.replicas.remove_slot(self.shard);
    }
}

/// Durably removes a shard's search index, manifest, segments and state store.
fn remove_files(disk: &dyn Disk, shard: ShardId) -> logstore::Result<()> {
    let dir = SearchFilesLease::DIRECTORY;
    let index = SearchFiles::list(disk, shard).map_err(|source| io_error("list", dir, source))?;
    if !index.is_empty() {
        remove_from_directory(disk, dir, index.into_iter())?;
    }
    let dir = shard_dir(shard);
    let names = disk.list(&dir).map_err(|source| io_error("list", &dir, source))?;
    remove_from_directory(disk, &dir, names.iter().map(|name| format!("{dir}/{name}")))?;
    remove_from_directory(disk, StateCache::DIRECTORY, [StateCache::path(shard)].into_iter())
}

fn remove_from_directory(disk: &dyn Disk, dir: &str, paths: impl Iterator<Item = String>) -> logstore::Result<()> {
    let unless_absent = |operation, path: &str, done: std::io::Result<()>| match done {
        Err(source) if source.kind() != ErrorKind::NotFound => Err(io_error(operation, path, source)),
        _ => Ok(()),
    };
    for path in paths {
        unless_absent("remove", &path, disk.remove(&path))?;
    }
    unless_absent("sync", dir, disk.sync_dir(dir))
}

fn io_error(operation: &'static str, path: &str, source: std::io::Error) -> logstore::Error {
    logstore::Error::Io { operation, path: path.to_owned(), source }
}
