//! Downloads a copy of a segment file from another node.
//!
//! Invariants: one chunk is in flight at a time, and the rate is limited. A copy is returned only after it is synced
//! and verified to the last byte. A download that fails leaves no file.

use std::sync::Arc;
use std::time::Duration;

use logstore::id::NodeId;
use logstore::segment::SegmentInfo;
use logstore::{Arriving, Journal};

use crate::node::maintenance::peers::MaintenancePeers;
use crate::runtime;
use crate::shard::repair::RepairError;

/// The size of the chunks in which a file is requested.
const CHUNK_BYTES: u32 = 512 << 10;
/// The rate limit of one download, which leaves disk and network capacity for other work.
const BYTES_PER_SECOND_MAX: u32 = 64 << 20;

/// Downloads segment files from other nodes to the disk that holds this node's journal (the `journal` field).
#[derive(Clone)]
pub(super) struct SegmentDownloader {
    pub(super) journal: Journal,
    pub(super) peers: MaintenancePeers,
    /// Returns true if downloads should be abandoned.
    pub(super) is_stopped: Arc<dyn Fn() -> bool + Send + Sync>,
}

impl SegmentDownloader {
    /// Downloads and verifies the node's copy of a segment. The file keeps its temporary name.
    pub(super) async fn fetch(&self, node: NodeId, info: &SegmentInfo) -> Result<Arriving, RepairError> {
        let (disk, expected) = (self.journal.disk().clone(), info.clone());
        let mut file = self.write(move || Arriving::begin_repair(&disk, &expected)).await?;
        while !file.is_whole() {
            let chunk = match self.next_chunk(node, info, file.held()).await {
                Ok(chunk) => chunk,
                Err(error) => return self.write(move || file.discard()).await.and(Err(error)),
            };
            file = self.write(move || file.push(&chunk).inspect_err(|_| drop(file.discard())).map(|()| file)).await?;
        }
        let verified = self.write(move || match file.finish() {
            Ok(()) => Ok(Ok(file)),
            Err(error) if error.is_damage() => file.discard().map(|()| Err(error)),
            Err(error) => Err(error),
        });
        verified.await?.map_err(|error| {
            tracing::warn!(node = node.0, %error, "another node's copy of a segment is corrupt too");
            RepairError::NoIntactCopy
        })
    }

    /// Runs blocking work that changes files. A failed sync stops the node, as it does in the journal.
    pub(super) async fn write<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> logstore::Result<T> + Send + 'static,
    ) -> Result<T, RepairError> {
        let done = runtime::blocking(work).await.map_err(|cause| RepairError::Local(cause.to_string()))?;
        done.map_err(|error| {
            if let logstore::Error::Io { operation: "sync", .. } = error {
                self.journal.fail(&error);
            }
            RepairError::Local(error.to_string())
        })
    }

    async fn next_chunk(&self, node: NodeId, info: &SegmentInfo, offset: u64) -> Result<bytes::Bytes, RepairError> {
        if (self.is_stopped)() {
            return Err(RepairError::Local("the node is stopping".to_string()));
        }
        if offset > 0 {
            runtime::sleep(Duration::from_secs(1) * CHUNK_BYTES / BYTES_PER_SECOND_MAX).await;
        }
        match self.peers.chunk(node, info, offset, CHUNK_BYTES).await {
            Ok(chunk) if chunk.is_empty() => Err(RepairError::NoIntactCopy),
            Ok(chunk) => Ok(chunk),
            Err(_) => Err(RepairError::Unreachable(node)),
        }
    }
}
