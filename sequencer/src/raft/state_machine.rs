//! openraft's state machine: passes committed entries to the shard's `Application`, in order.
//!
//! Invariants:
//!
//! - After a restart, the state reflects the log up to the last entry stored in segment files. openraft then reapplies
//!   every later committed entry from the journal.
//! - A snapshot is a *manifest* (a list of segment files). It records the last entry that this replica's segments
//!   cover, and the membership at that entry. The segments are not copied, and are kept while the snapshot is held.
//! - If a snapshot covers entries that are in no segment file, it can be installed only if those entries contain no
//!   commands. If a snapshot's segment files are present locally, installing it replaces the whole state (see
//!   `catch_up`).

use std::io;
use std::sync::Arc;

use bytes::Bytes;
use futures::{Stream, StreamExt};
use logstore::id::LogIndex;
use logstore::{Journal, SegmentSet};
use openraft::alias::{SnapshotMetaOf, SnapshotOf};
use openraft::storage::{ApplyResponder, EntryResponder, RaftStateMachine};
use openraft::{OptionalSend, RaftSnapshotBuilder};

use crate::raft::application::Application;
use crate::raft::checkpoint::{Checkpoint, Membership};
use crate::raft::types::{RaftEntry, RaftLogId, RaftPayload, Response, TypeConfig, log_index_from_raft};
use crate::runtime::CpuTimeCounter;
use crate::tail::TailBatch;

type RaftSnapshotMeta = SnapshotMetaOf<TypeConfig>;

/// The number of entries applied between two wakeups of waiting readers, when many entries are applied at once (as in a
/// replay).
const ENTRIES_PER_READER_WAKEUP: usize = 64;

/// A snapshot's contents, apart from its metadata.
#[derive(Clone)]
pub(crate) enum SnapshotContents {
    /// The snapshot's state is not in any segment file. The value is the number of log entries that the state was built
    /// from, counting only entries that carry commands.
    Unsealed(u64),
    /// The snapshot's whole state is in these local segment files.
    Sealed(Arc<SegmentSet>),
    /// Segment files received from another replica, which are now on the local disk.
    Arrived {
        /// The journal to notify if a sync fails.
        journal: Journal,
        /// The sending replica's manifest (its list of segment files).
        manifest: Arc<logstore::Manifest>,
    },
}

/// The Raft state machine, which applies a shard's committed log entries.
pub(crate) struct StateMachine {
    core: Arc<dyn Application>,
    last_applied: Option<RaftLogId>,
    membership: Membership,
    entries: u64,
    /// The latest snapshot taken while the shard had no segment files.
    unsealed: UnsealedSnapshotCell,
    applying: CpuTimeCounter,
}

/// Holds a Raft snapshot taken while the shard had no segment files. The tuple is the snapshot's metadata, and how many
/// of the log entries that it covers contain commands.
type UnsealedSnapshotCell = Arc<parking_lot::Mutex<Option<(RaftSnapshotMeta, u64)>>>;

impl StateMachine {
    /// Creates a state machine that applies entries to `core`. The state of `core` must be as of `checkpoint`, or empty
    /// if there is no checkpoint.
    pub(crate) fn new(core: Arc<dyn Application>, checkpoint: Option<Checkpoint>) -> StateMachine {
        let (last_applied, membership) = match checkpoint {
            Some(Checkpoint { sealed, membership }) => (Some(sealed), membership),
            None => (None, Membership::default()),
        };
        let applying = CpuTimeCounter::new("apply");
        StateMachine { core, last_applied, membership, entries: 0, unsealed: UnsealedSnapshotCell::default(), applying }
    }

    /// Applies a stream of committed entries, in order.
    async fn apply_all<S>(&mut self, mut entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<TypeConfig>>> + Unpin + OptionalSend,
    {
        let mut since_wake = 0;
        while let Some(item) = entries.next().await {
            let (entry, responder) = item?;
            self.apply_one(entry, responder).await?;
            since_wake += 1;
            if since_wake == ENTRIES_PER_READER_WAKEUP {
                self.core.wake();
                since_wake = 0;
            }
        }
        self.core.wake();
        Ok(())
    }

    /// Applies one entry and sends the result to its proposer. An error stops the replica, including its Raft instance.
    async fn apply_one(&mut self, entry: RaftEntry, responder: Option<ApplyResponder<TypeConfig>>) -> io::Result<()> {
        let index = log_index_from_raft(entry.log_id.index);
        let batch = match &entry.payload {
            RaftPayload::Normal(payload) => {
                self.entries += 1;
                let batch = apply_when_ready(&self.core, index, &payload.0).await;
                let batch = batch.map_err(|error| io::Error::other(self.core.halt(&error)))?;
                if let Some(generation) = batch.applied.sealed {
                    let checkpoint = Checkpoint { sealed: entry.log_id, membership: self.membership.clone() };
                    self.core.on_seal_applied(generation, checkpoint);
                }
                Some(batch)
            }
            RaftPayload::Blank => self.core.skip(index),
            RaftPayload::Membership(membership) => {
                self.membership = Membership::new(Some(entry.log_id), membership.clone());
                self.core.skip(index)
            }
        };
        self.last_applied = Some(entry.log_id);
        if let Some(responder) = responder {
            responder.send(Response { batch });
        }
        Ok(())
    }

    fn current_snapshot_meta(&self) -> RaftSnapshotMeta {
        RaftSnapshotMeta { last_log_id: self.last_applied, last_membership: self.membership.clone() }
    }

    /// Returns a Raft snapshot that covers the log up to the end of the newest segment file.
    fn snapshot_of_segments(&self) -> Option<(RaftSnapshotMeta, SnapshotContents)> {
        let set = self.core.segments();
        let Checkpoint { sealed, membership } = Checkpoint::decode(&set.manifest().checkpoint()?.state)?;
        Some((
            RaftSnapshotMeta { last_log_id: Some(sealed), last_membership: membership },
            SnapshotContents::Sealed(set),
        ))
    }

    /// Advances the applied position to that of a snapshot. The snapshot's entries hold no commands, so there is
    /// nothing to apply.
    fn skip_to(&mut self, meta: &RaftSnapshotMeta) {
        if meta.last_log_id > self.last_applied {
            self.set_position(meta);
            self.core.skip_to(meta.last_log_id.as_ref().map_or(LogIndex(0), |id| log_index_from_raft(id.index)));
        }
    }

    fn set_position(&mut self, meta: &RaftSnapshotMeta) {
        self.last_applied = meta.last_log_id;
        self.membership = meta.last_membership.clone();
    }
}

impl RaftStateMachine<TypeConfig> for StateMachine {
    type SnapshotData = SnapshotContents;
    type SnapshotBuilder = ManifestSnapshotBuilder;

    async fn applied_state(&mut self) -> io::Result<(Option<RaftLogId>, Membership)> {
        Ok((self.last_applied, self.membership.clone()))
    }

    async fn apply<S>(&mut self, entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<TypeConfig>>> + Unpin + OptionalSend,
    {
        let applying = self.applying.clone();
        applying.measure_task(self.apply_all(entries)).await
    }

    async fn get_snapshot_builder(&mut self) -> ManifestSnapshotBuilder {
        let built = self
            .snapshot_of_segments()
            .unwrap_or_else(|| (self.current_snapshot_meta(), SnapshotContents::Unsealed(self.entries)));
        ManifestSnapshotBuilder { built, unsealed: self.unsealed.clone() }
    }

    async fn install_snapshot(&mut self, meta: &RaftSnapshotMeta, contents: SnapshotContents) -> io::Result<()> {
        match contents {
            SnapshotContents::Arrived { journal, manifest } => {
                self.core.clone().install(journal, manifest).await.map_err(io::Error::other)?;
                self.set_position(meta);
                tracing::info!(
                    shard = self.core.shard().0,
                    upto = %self.core.applied(),
                    "caught up from the leader's segments"
                );
            }
            SnapshotContents::Unsealed(0) => {
                self.skip_to(meta);
                keep_newer_snapshot(&self.unsealed, (meta.clone(), 0));
            }
            SnapshotContents::Unsealed(_) | SnapshotContents::Sealed(_) => {
                let what = format!("shard {}: the snapshot refers to no local segment", self.core.shard());
                return Err(io::Error::new(io::ErrorKind::Unsupported, what));
            }
        }
        Ok(())
    }

    /// Always returns the newest snapshot. Holding on to an older one would keep its obsolete segment files from being
    /// deleted.
    async fn get_current_snapshot(&mut self) -> io::Result<Option<SnapshotOf<TypeConfig, SnapshotContents>>> {
        let unsealed =
            || self.unsealed.lock().clone().map(|(meta, entries)| (meta, SnapshotContents::Unsealed(entries)));
        let current = self.snapshot_of_segments().or_else(unsealed);
        Ok(current.map(|(meta, snapshot)| SnapshotOf::<TypeConfig, SnapshotContents> { meta, snapshot }))
    }
}

/// Builds a Raft snapshot of the shard as it was when this builder was created.
pub(crate) struct ManifestSnapshotBuilder {
    built: (RaftSnapshotMeta, SnapshotContents),
    unsealed: UnsealedSnapshotCell,
}

impl RaftSnapshotBuilder<TypeConfig> for ManifestSnapshotBuilder {
    type SnapshotData = SnapshotContents;

    async fn build_snapshot(&mut self) -> io::Result<SnapshotOf<TypeConfig, SnapshotContents>> {
        let (meta, snapshot) = self.built.clone();
        if let SnapshotContents::Unsealed(entries) = snapshot {
            keep_newer_snapshot(&self.unsealed, (meta.clone(), entries));
        }
        Ok(SnapshotOf::<TypeConfig, SnapshotContents> { meta, snapshot })
    }
}

/// Applies an entry as soon as all the state rows that it needs are in memory. A loaded row stays pinned, so each
/// attempt makes progress.
pub(crate) async fn apply_when_ready(
    core: &Arc<dyn Application>,
    index: LogIndex,
    payload: &Bytes,
) -> crate::Result<Arc<TailBatch>> {
    loop {
        match core.try_apply(index, payload) {
            Some(batch) => return batch,
            None => core.clone().load_rows(index, payload.clone()).await,
        }
    }
}

/// Replaces the `current` snapshot with `new`, but only if `new` is newer.
fn keep_newer_snapshot(current: &parking_lot::Mutex<Option<(RaftSnapshotMeta, u64)>>, new: (RaftSnapshotMeta, u64)) {
    let mut current = current.lock();
    if current.as_ref().is_none_or(|(meta, _)| meta.last_log_id < new.0.last_log_id) {
        *current = Some(new);
    }
}
