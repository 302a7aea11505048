//! The client and the server for requests between nodes about repairs and health reports.
//!
//! Invariant: manifests and segment files are served from the disk, not from a running replica. So nodes can repair
//! each other even while all of them are still starting. The sender does not verify the data, because the receiver
//! does.

use std::sync::{Arc, Weak};

use bytes::Bytes;
use futures::FutureExt;
use futures::future::join_all;
use logstore::id::{LogIndex, NodeId, ShardId};
use logstore::io::Disk;
use logstore::segment::{SegmentId, SegmentInfo, Span, file_name, shard_dir};
use logstore::{Journal, Manifest, SegmentSet};

use super::Maintenance;
use crate::cluster::ReplicaLoad;
use crate::health::NodeHealth;
use crate::raft::transport::Transport;
use crate::rpc::Answers;
use crate::rpc::codec::maintenance::{
    ChunkRequest, MaintenanceRequest, decode_health, decode_load, encode_health, encode_load,
};
use crate::runtime;

/// The maximum number of bytes served for one request. It is half the size limit of a message between nodes.
const CHUNK_BYTES_MAX: u32 = 4 << 20;

/// The other nodes of the cluster. There are none for a standalone node.
#[derive(Clone)]
pub(super) struct MaintenancePeers(Option<Arc<dyn Transport>>);

/// The manifests (lists of segment files) that the other nodes have for one shard.
pub(super) struct PeerManifests {
    pub(super) found: Vec<(NodeId, Manifest)>,
    /// The nodes that did not respond.
    pub(super) unreachable: Vec<NodeId>,
}

impl MaintenancePeers {
    pub(super) fn new(transport: Option<Arc<dyn Transport>>) -> MaintenancePeers {
        MaintenancePeers(transport)
    }

    pub(super) fn transport(&self) -> Option<&Arc<dyn Transport>> {
        self.0.as_ref()
    }

    pub(super) fn nodes(&self) -> Vec<NodeId> {
        self.0.as_ref().map_or_else(Vec::new, |transport| transport.other_nodes())
    }

    /// Asks all other nodes for their manifest of a shard.
    pub(super) async fn manifests(&self, shard: ShardId) -> PeerManifests {
        let nodes = self.nodes();
        let responses = join_all(nodes.iter().map(|node| self.call(*node, MaintenanceRequest::Manifest(shard)))).await;
        let mut manifests = PeerManifests { found: Vec::new(), unreachable: Vec::new() };
        for (node, response) in nodes.into_iter().zip(responses) {
            match response.map(|bytes| Manifest::from_bytes("another node's manifest", shard, &bytes)) {
                Ok(Ok(manifest)) => manifests.found.push((node, manifest)),
                Ok(Err(_)) => {}
                Err(_) => manifests.unreachable.push(node),
            }
        }
        manifests
    }

    /// Reads up to `len` bytes of a node's copy of a segment file. Returns no bytes if the node has no such file.
    pub(super) async fn chunk(&self, node: NodeId, info: &SegmentInfo, offset: u64, len: u32) -> Result<Bytes, String> {
        let (shard, segment, file_bytes) = (info.span.shard, info.id(), info.file_bytes);
        self.call(node, MaintenanceRequest::Chunk(ChunkRequest { shard, segment, file_bytes, offset, len })).await
    }

    /// Sends a maintenance request to `node`, and decodes the health report that the node returns.
    pub(super) async fn health(&self, node: NodeId, request: MaintenanceRequest) -> Result<NodeHealth, String> {
        let report = self.call(node, request).await?;
        decode_health(&report).map_err(|_| format!("node {node} runs a release that does not report its health"))
    }

    /// The load of a node's replicas. `None` if the node does not report it.
    pub(super) async fn load(&self, node: NodeId) -> Option<Vec<(ShardId, ReplicaLoad)>> {
        decode_load(&self.call(node, MaintenanceRequest::Load).await.ok()?).ok()
    }

    async fn call(&self, node: NodeId, request: MaintenanceRequest) -> Result<Bytes, String> {
        let transport = self.0.as_ref().ok_or("this node is not part of a cluster")?;
        transport.maintenance_request(node, request.encode()).await
    }
}

/// Returns the handler for maintenance requests from other nodes.
pub(super) fn request_handler(maintenance: Weak<Maintenance>) -> Box<Answers> {
    Box::new(move |request| handle_maintenance_request(maintenance.clone(), request).boxed())
}

async fn handle_maintenance_request(maintenance: Weak<Maintenance>, request: Bytes) -> Result<Bytes, String> {
    let maintenance = maintenance.upgrade().ok_or("the node is stopping")?;
    let request = MaintenanceRequest::decode(&request)
        .map_err(|wrong| format!("malformed request at byte {}: expected {}", wrong.offset, wrong.what))?;
    let journal = maintenance.journal.clone();
    let read = match request {
        MaintenanceRequest::Health => return Ok(encode_health(&maintenance.health())),
        MaintenanceRequest::Load => {
            let load = maintenance.load_source.get().and_then(|measure| measure());
            return load.map(|load| encode_load(&load)).ok_or_else(|| "the node is starting or stopping".to_string());
        }
        MaintenanceRequest::Scrub => {
            maintenance.scrubber.request();
            return Ok(encode_health(&maintenance.health()));
        }
        MaintenanceRequest::Manifest(shard) => runtime::blocking(move || read_manifest(&journal, shard)).await,
        MaintenanceRequest::Chunk(chunk) => runtime::blocking(move || read_chunk(&**journal.disk(), &chunk)).await,
    };
    let bytes = read.map_err(|cause| cause.to_string())?.unwrap_or_else(|error| {
        tracing::warn!(%error, "cannot read a file that another node needs for a repair");
        Vec::new()
    });
    Ok(Bytes::from(bytes))
}

/// Reads a shard's manifest. Returns no bytes if this node has no replica of the shard, so that the caller does not wait
/// for this node to catch up.
fn read_manifest(journal: &Journal, shard: ShardId) -> logstore::Result<Vec<u8>> {
    let without_segments = || journal.shard_log(shard).vote.map(|_| Manifest::empty(shard));
    let manifest = Manifest::load(&**journal.disk(), shard)?.or_else(without_segments);
    Ok(manifest.map(|manifest| manifest.to_bytes()).unwrap_or_default())
}

fn read_chunk(disk: &dyn Disk, chunk: &ChunkRequest) -> logstore::Result<Vec<u8>> {
    let SegmentId { first, last, level, identity } = chunk.segment;
    // Use 0 for the log indexes, because a segment file's name does not depend on them.
    let span = Span { shard: chunk.shard, first, last, level, after: LogIndex(0), upto: LogIndex(0) };
    let path = format!("{}/{}", shard_dir(chunk.shard), file_name(&span, &identity));
    SegmentSet::read_for_repair(disk, &path, chunk.file_bytes, chunk.offset, chunk.len.min(CHUNK_BYTES_MAX) as usize)
}
