//! Makes this node's replicas of the children of a split, from its replica of their parent.
//!
//! ```text
//!   copy segments --> read barrier --> marker synced --> reported --> (Retire) --> last copies --> manifest --> vote
//! ```
//!
//! Invariants:
//!
//! - A node creates a child once: only if it has the prepared marker, and neither a vote nor a tombstone for the child. A
//!   node that has lost its disk has lost the marker too, and gets the child by an ordinary move.
//! - Once the parent has retired, nothing here needs the meta shard.
//! - Copies are discarded only according to a cluster map that is at least as new as this process.

use std::pin::pin;
use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures::future::join_all;
use logstore::SegmentSet;
use logstore::id::ShardId;

use super::meta::{applied_map, current_map};
use super::requests::update_map_infallible;
use super::{Membership, RETRY_DELAY};
use crate::cluster::plants::{InjectedBug, is_planted};
use crate::cluster::split::first_child_replica;
use crate::cluster::{PlannedSplit, ReplicaRole, SplitStage};
use crate::node::host::opening::ShardOpener;
use crate::node::host::replicas::running::Inheritance;
use crate::raft::checkpoint::Checkpoint;
use crate::raft::replica_id::{create_replica_in_term, stored_replica_id};
use crate::raft::types::log_id_from_raft;
use crate::shard::Shard;
use crate::shard::sealing::{ChildCopy, CompactionPause, SealingOptions};
use crate::state::SharedWindow;
use crate::store::staging::Staging;
use crate::{Error, Result, ShardTable, runtime};

/// The delay after the children's files could not be written.
const FAILURE_DELAY: Duration = Duration::from_secs(1);

/// This node's work on one split.
struct LocalSplit<'a> {
    membership: &'a Membership,
    sealing: &'a SealingOptions,
    parent: Arc<Shard>,
    /// The table after the split.
    table: ShardTable,
    /// The children that this node has yet to create.
    children: Vec<Arc<ChildCopy>>,
    /// The newest set of the parent's segments that is copied in full.
    copied: Option<Arc<SegmentSet>>,
    /// Whether this process has passed a read barrier of the parent, and synced the markers.
    has_prepared: bool,
    /// Held while the parent is about to retire, so that no large segment appears that would need copying.
    pause: Option<CompactionPause>,
    /// The retired parent's dedup window.
    window: OnceLock<SharedWindow>,
}

impl Membership {
    /// Takes part in the splits of this node's shards, one at a time. Runs forever.
    pub(super) async fn make_children(&self, opener: &ShardOpener) {
        self.until_following_placement().await;
        loop {
            match self.find_local_split().await {
                Ok(Some((parent, table))) => self.run_local_split(opener, parent, table).await,
                Ok(None) => {}
                Err(error) => self.back_off(&error).await,
            }
            runtime::sleep(RETRY_DELAY).await;
        }
    }

    /// Whether this node has made, or will make, its replica of `child` from the parent. It must then claim no other.
    pub(super) async fn creates_from_parent(&self, child: ShardId) -> bool {
        let Some(map) = self.placed_map() else { return false };
        let Some(parent) = map.shard_table().parent(child) else { return false };
        let is_expected = map.role_of(child, first_child_replica(self.node())).is_some_and(ReplicaRole::is_serving)
            && map.split_on(self.node()).is_some_and(|(split, _)| split.parent == parent)
            && self.is_stored(parent);
        let staging = Staging::of(self.replicas.journal().disk(), child);
        // The vote is written before the marker is removed, so it is checked afterwards.
        (is_expected && on_disk(move || staging.is_prepared()).await.unwrap_or(true)) || self.is_stored(child)
    }

    /// Returns the parent that this node must copy, with the table after its split. Discards all other copies. If no
    /// split concerns this node, returns only once one does.
    async fn find_local_split(&self) -> Result<Option<(Arc<Shard>, ShardTable)>> {
        if let Some(retired) = self.retired_parent_with_missing_child() {
            return Ok(Some(retired));
        }
        let Some(meta) = self.meta_shard() else { return Ok(None) };
        let Some(map) = current_map(meta).await else { return Ok(None) };
        let due = map.split_on(self.node()).map(|(split, table)| (split.parent, table));
        let missing = due.as_ref().map(|(parent, table)| self.missing_children(*parent, table)).unwrap_or_default();
        let is_tidy = self.clear_staging_except(&missing).await?;
        if missing.is_empty() && is_tidy {
            self.wait_for_cluster_map(|newer| {
                newer.version() >= map.version() && newer.split_on(self.node()) != map.split_on(self.node())
            })
            .await;
            return Ok(None);
        }
        Ok(due.and_then(|(parent, table)| Some((self.replicas.get(parent)?, table))))
    }

    fn retired_parent_with_missing_child(&self) -> Option<(Arc<Shard>, ShardTable)> {
        self.open_shards().into_iter().filter(|shard| shard.is_retired()).find_map(|parent| {
            let table = parent.read(|state, _| state.shard_table());
            (!self.missing_children(parent.id(), &table).is_empty()).then_some((parent, table))
        })
    }

    fn missing_children(&self, parent: ShardId, table: &ShardTable) -> Vec<ShardId> {
        let is_missing = |child: &ShardId| {
            !self.is_stored(*child)
                && self.replicas.journal().tombstone(*child).is_none()
                && !self.assignments.lock().lost.contains(child)
        };
        table.children(parent).into_iter().flatten().filter(is_missing).collect()
    }

    fn is_stored(&self, shard: ShardId) -> bool {
        stored_replica_id(self.replicas.journal(), shard, self.node()).is_some()
    }

    /// Returns false if another task is using one of the directories.
    async fn clear_staging_except(&self, wanted: &[ShardId]) -> Result<bool> {
        let disk = self.replicas.journal().disk().clone();
        for child in on_disk(move || Staging::all_on(&disk)).await?.into_iter().filter(|child| !wanted.contains(child))
        {
            let staging = Staging::of(self.replicas.journal().disk(), child);
            match self.replicas.reserve(child, first_child_replica(self.node())) {
                _ if self.is_stored(child) => on_disk(move || staging.hand_over()).await?,
                Some(_slot) => on_disk(move || staging.discard()).await?,
                None => return Ok(false),
            }
        }
        Ok(true)
    }

    /// Returns once the children exist, the split is cancelled, or the parent's replica stops. The children then open.
    async fn run_local_split(&self, opener: &ShardOpener, parent: Arc<Shard>, table: ShardTable) {
        let missing = self.missing_children(parent.id(), &table);
        let reserve = |child: &ShardId| self.replicas.reserve(*child, first_child_replica(self.node()));
        let Some(_slots) = missing.iter().map(reserve).collect::<Option<Vec<_>>>() else { return };
        let children = missing.iter().filter_map(|child| ChildCopy::new(&parent, *child, &table)).collect();
        let mut split = LocalSplit {
            membership: self,
            sealing: &opener.sealing,
            parent: parent.clone(),
            table,
            children,
            copied: None,
            has_prepared: false,
            pause: None,
            window: OnceLock::new(),
        };
        while !parent.is_stopped() && !split.children.is_empty() {
            let mut published = pin!(parent.core.sealing().segments_published_notifier().notified());
            published.as_mut().enable();
            match split.step().await {
                Ok(()) if split.children.is_empty() => {}
                Ok(()) => _ = runtime::within(RETRY_DELAY, published).await,
                Err(error) => self.back_off(&error).await,
            }
        }
        parent.core.sealing().copied_upto.store(0, Ordering::Release);
    }

    async fn back_off(&self, error: &Error) {
        match error {
            Error::Log(error @ logstore::Error::Io { operation: "sync", .. }) => self.replicas.journal().fail(error),
            Error::Log(logstore::Error::Cancelled) | Error::Refused { .. } | Error::Retired { .. } => {
                return runtime::sleep(RETRY_DELAY).await;
            }
            _ => tracing::warn!(%error, "cannot copy a shard in order to split it; will retry"),
        }
        runtime::sleep(FAILURE_DELAY).await;
    }
}

impl LocalSplit<'_> {
    /// Does the work that is due. Takes the children that need no more work off the list.
    async fn step(&mut self) -> Result<()> {
        // The parent's last segment is copied differently, so the set is read before the check.
        let set = self.parent.read(|_, records| records.sealed().clone());
        if self.parent.is_retired() && self.parent.read(|state, _| state.shard_table()) == self.table {
            return self.create_children(&set).await;
        }
        match self.planned().filter(|_| !self.parent.is_retired()) {
            Some(split) => self.follow_parent(&split, set).await,
            None => {
                for child in std::mem::take(&mut self.children) {
                    child.run_blocking(|child| Ok(child.staging.keep_only(&Default::default())?)).await?;
                }
                Ok(())
            }
        }
    }

    /// The split in the cluster map, if it still gives this node the same children to make.
    fn planned(&self) -> Option<PlannedSplit> {
        let map = applied_map(self.membership.meta_shard()?)?;
        map.split_on(self.membership.node()).filter(|(_, table)| *table == self.table).map(|(split, _)| split.clone())
    }

    async fn follow_parent(&mut self, split: &PlannedSplit, set: Arc<SegmentSet>) -> Result<()> {
        if split.stage == SplitStage::Copying {
            self.pause = None;
            self.parent.core.sealing().copied_upto.store(0, Ordering::Release);
        } else if self.pause.is_none() {
            // A merge may have ended since `set` was read, so the next step goes on.
            self.pause = Some(CompactionPause::begin(&self.parent.core).await);
            return Ok(());
        }
        if !self.copy(&set).await? {
            return Ok(());
        }
        self.prepare().await?;
        match self.pause {
            Some(_) => self.parent.core.sealing().copied_upto.store(set.manifest().last().0, Ordering::Release),
            None => self.report_prepared(split).await,
        }
        Ok(())
    }

    /// Runs one round of copying, and returns whether all of `set` is copied.
    async fn copy(&mut self, set: &Arc<SegmentSet>) -> Result<bool> {
        if !self.copied.as_ref().is_some_and(|copied| Arc::ptr_eq(copied, set)) {
            let rounds = self.children.iter().map(|child| child.advance(set, self.sealing, self.pause.is_some()));
            let are_complete = join_all(rounds).await.into_iter().collect::<Result<Vec<_>>>()?;
            self.copied = (!are_complete.contains(&false)).then(|| set.clone());
        }
        Ok(self.copied.is_some())
    }

    async fn prepare(&mut self) -> Result<()> {
        if !self.has_prepared {
            self.parent.read_barrier().await?;
            for child in &self.children {
                child.run_blocking(|child| Ok(child.staging.mark_prepared()?)).await?;
            }
            self.has_prepared = true;
        }
        Ok(())
    }

    async fn report_prepared(&self, split: &PlannedSplit) {
        let replica = self.parent.group.as_ref().map(|group| group.replica());
        if let Some((meta, replica)) = self.membership.meta_shard().zip(replica)
            && !split.prepared.contains(&replica)
        {
            update_map_infallible(meta, |map| map.with_prepared(split.number, replica)).await;
        }
    }

    /// Does nothing until the retired parent has published its last segment in `set`.
    async fn create_children(&mut self, set: &Arc<SegmentSet>) -> Result<()> {
        let checkpoint = set.manifest().checkpoint().and_then(|checkpoint| Checkpoint::decode(&checkpoint.state));
        let Some(last) = checkpoint.filter(|last| last.index() > self.parent.core.last_served()) else { return Ok(()) };
        let nodes = self.parent.read(|state, _| state.own_row().child_nodes().to_vec());
        let (is_voter, first) =
            (nodes.contains(&self.membership.node()), last.for_child(nodes.into_iter().map(first_child_replica)));
        let created = join_all(self.children.iter().map(|child| self.create(child, is_voter, set, &first))).await;
        let missing = self.membership.missing_children(self.parent.id(), &self.table);
        self.children.retain(|child| missing.contains(&child.id));
        created.into_iter().collect()
    }

    async fn create(
        &self,
        child: &Arc<ChildCopy>,
        is_voter: bool,
        set: &Arc<SegmentSet>,
        first: &Checkpoint,
    ) -> Result<()> {
        let Membership { replicas, assignments, .. } = self.membership;
        let is_prepared = child.run_blocking(|child| Ok(child.staging.is_prepared()?)).await?;
        if !(is_voter && is_prepared) {
            assignments.lock().lost.insert(child.id);
            return Ok(());
        }
        let (replica, term) = (first_child_replica(self.membership.node()), log_id_from_raft(&first.sealed).term);
        if is_planted(InjectedBug::VoteBeforeChildFiles) {
            create_replica_in_term(replicas.journal(), child.id, replica, term).await?;
        }
        child.complete(set, first).await?;
        create_replica_in_term(replicas.journal(), child.id, replica, term).await?;
        child.run_blocking(|child| Ok(child.staging.hand_over()?)).await?;
        // An older marker may have come back with an old copy of the data directory. The child then asks its peers.
        if self.has_prepared {
            assignments.lock().created.insert((child.id, replica));
            let window = self.window.get_or_init(|| self.parent.core.share_window()).clone();
            replicas
                .inheritances
                .lock()
                .insert((child.id, replica), Inheritance { window, parent_leads: self.parent.leads() });
        }
        Ok(())
    }
}

async fn on_disk<T: Send + 'static>(work: impl FnOnce() -> logstore::Result<T> + Send + 'static) -> Result<T> {
    Ok(runtime::blocking(work).await.map_err(|_| logstore::Error::Cancelled)??)
}
