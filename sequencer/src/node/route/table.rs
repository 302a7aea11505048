//! This node's copy of the shard table, with a handle for every shard in it.
//!
//! Invariants:
//!
//! - The table only moves forward, whether a local replica, another node or the cluster map tells of a split.
//! - Versions and handles are only added, so a reader borrows them without a lock.
//! - A shard stops serving here before any request can reach its children.

use std::pin::pin;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};

use logstore::id::{Bucket, ShardId};
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::{RouteContext, ShardHandle, ShardRouter};
use crate::ShardTable;
use crate::node::Sequencer;
use crate::shard::Shard;

/// The versions of the table that this process has used.
pub(super) struct Routes {
    /// Indexed by shard id.
    handles: Box<[OnceLock<Arc<ShardHandle>>]>,
    /// Indexed by the number of splits.
    versions: Box<[OnceLock<Version>]>,
    current: AtomicUsize,
    /// Held while the table or a handle's local replica changes.
    changing: Mutex<()>,
    changed: Notify,
}

struct Version {
    table: Arc<ShardTable>,
    /// Ascending by shard id.
    live: Vec<Arc<ShardHandle>>,
}

impl Routes {
    pub(super) fn new(table: ShardTable, context: &Arc<RouteContext>) -> Routes {
        let routes = Routes {
            handles: (0..ShardTable::IDS_MAX.max(table.issued())).map(|_| OnceLock::new()).collect(),
            versions: (0..ShardTable::IDS_MAX / 2).map(|_| OnceLock::new()).collect(),
            current: AtomicUsize::new(0),
            changing: Mutex::new(()),
            changed: Notify::new(),
        };
        routes.install(table, context);
        routes
    }

    fn install(&self, table: ShardTable, context: &Arc<RouteContext>) {
        let mut live = Vec::new();
        for id in (0..table.issued()).map(ShardId) {
            let parent = table.parent(id).and_then(|parent| self.handle(parent));
            let handle = self.handles[usize::from(id.0)].get_or_init(|| ShardHandle::new(id, parent, context));
            if table.is_live(id) { live.push(handle.clone()) } else { handle.set_local(None) }
        }
        let splits = table.splits().len();
        self.versions[splits].get_or_init(|| Version { table: Arc::new(table), live });
        self.current.store(splits, Ordering::Release);
    }

    fn current(&self) -> &Version {
        self.versions[self.current.load(Ordering::Acquire)].get().expect("a version is stored before it is current")
    }

    fn handle(&self, id: ShardId) -> Option<&Arc<ShardHandle>> {
        self.handles.get(usize::from(id.0))?.get()
    }
}

impl ShardRouter {
    /// The newest table that this node knows.
    pub(crate) fn table(&self) -> &Arc<ShardTable> {
        &self.routes.current().table
    }

    /// The handles of the live data shards, ascending by id.
    pub(crate) fn handles(&self) -> &[Arc<ShardHandle>] {
        &self.routes.current().live
    }

    /// The handle of a live or retired data shard.
    pub(crate) fn handle(&self, id: ShardId) -> Option<&Arc<ShardHandle>> {
        self.routes.handle(id)
    }

    /// The handle of the shard that owns a bucket.
    pub(crate) fn handle_of_bucket(&self, bucket: Bucket) -> &Arc<ShardHandle> {
        self.handle(self.table().owner(bucket)).expect("a shard has a handle before it owns a bucket")
    }

    /// Switches to `table` if it continues this node's.
    pub(crate) fn adopt(&self, table: ShardTable) {
        let changing = self.routes.changing.lock();
        let known = self.table();
        let continues = table.founders() == known.founders() && table.splits().starts_with(known.splits());
        if continues && table.epoch() > known.epoch() {
            self.routes.install(table, &self.context);
            drop(changing);
            self.routes.changed.notify_waiters();
        }
    }

    /// Switches to the table in a replica's state, if that is newer.
    pub(crate) fn adopt_table_of(&self, replica: &Shard) {
        let known = self.table().epoch();
        if let Some(table) = replica.read(|state, _| (state.table().0 > known).then(|| state.shard_table())) {
            self.adopt(table);
        }
    }

    /// Sets the local replica that serves a shard, or clears it. The replica of a retired shard never serves.
    pub(crate) fn set_local(&self, id: ShardId, replica: Option<Arc<Shard>>) {
        replica.iter().for_each(|replica| self.adopt_table_of(replica));
        let _changing = self.routes.changing.lock();
        if let Some(handle) = self.handle(id).filter(|_| self.table().is_live(id)) {
            handle.set_local(replica);
        }
    }

    /// Waits until the table satisfies `holds`.
    async fn until_table(&self, holds: impl Fn(&ShardTable) -> bool) {
        loop {
            let mut changed = pin!(self.routes.changed.notified());
            changed.as_mut().enable();
            if holds(self.table()) {
                return;
            }
            changed.await;
        }
    }
}

#[doc(hidden)]
impl Sequencer {
    /// The newest shard table that this node knows.
    pub fn shard_table(&self) -> &Arc<ShardTable> {
        self.router.table()
    }

    /// Switches to a table that another node of this cluster has sent, if it is newer.
    pub fn adopt_shard_table(&self, table: ShardTable) {
        self.router.adopt(table);
    }

    /// Waits until this node's table has a higher epoch.
    pub async fn until_table_after(&self, epoch: u64) {
        self.router.until_table(|table| table.epoch() > epoch).await;
    }

    /// Waits until this node's table shows that a shard has been split.
    pub async fn until_retired(&self, shard: ShardId) {
        self.router.until_table(|table| table.is_retired(shard)).await;
    }
}
