//! The shards of a snapshot that have no replica on this node. Each is sealed and read on one other node.
//!
//! Invariant: all requests about a shard go to the node that was chosen for it, because only that node has pinned the
//! files. The pins are renewed while any [`RemoteShard`] of the attempt exists, and released afterwards.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use logstore::id::{NodeId, ShardId};
use tokio::sync::{Semaphore, oneshot};

use super::messages::{AttemptId, Description, SNAPSHOT_QUERY, Step, encode_request};
use super::pins::PIN_LEASE;
use super::upload::{UploadPart, Uploaded};
use crate::node::ShardHandle;
use crate::sort::cold_sort_by_key;
use crate::{Error, Result, runtime};

/// A pin survives several lost renewals.
const RENEW_INTERVAL: Duration = PIN_LEASE.checked_div(6).expect("the divisor is not zero");
/// How long a replica may take to catch up before the shard's next replica is tried.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(6);
/// Maximum concurrent requests of one attempt. A cluster has up to 4,096 shards.
const REQUESTS_IN_FLIGHT_MAX: usize = 128;

/// One attempt at a snapshot, as the other nodes know it.
pub(super) struct Attempt {
    id: AttemptId,
    requests: Semaphore,
}

/// The replica on another node that an attempt reads.
#[derive(Clone)]
pub(super) struct RemoteReplica {
    attempt: Arc<Attempt>,
    handle: Arc<ShardHandle>,
    node: NodeId,
}

/// A remote replica whose pin is kept alive.
pub(super) struct RemoteShard {
    replica: RemoteReplica,
    _lease: Lease,
}

/// Keeps the pins of an attempt alive until all its clones are dropped.
#[derive(Clone)]
pub(super) struct Lease {
    _stop_when_dropped: Arc<oneshot::Sender<()>>,
}

impl Attempt {
    pub(super) fn new(id: AttemptId) -> Arc<Attempt> {
        Arc::new(Attempt { id, requests: Semaphore::new(REQUESTS_IN_FLIGHT_MAX) })
    }

    /// Returns the first replica of a shard that catches up with the leader. The leader itself is tried first.
    pub(super) async fn choose_replica(self: &Arc<Self>, handle: &Arc<ShardHandle>) -> Result<RemoteReplica> {
        let (shard, leader, mut nodes) = (handle.id(), handle.leader(), handle.nodes().to_vec());
        cold_sort_by_key(&mut nodes, |node| Some(*node) != leader);
        let _permit = self.requests.acquire().await;
        let mut failure = Error::NoSuchShard(shard);
        for node in nodes {
            let caught_up = handle.query_on(node, SNAPSHOT_QUERY, encode_request(self.id, Step::CatchUp));
            failure = match runtime::within(CATCH_UP_TIMEOUT, caught_up).await {
                Some(Ok(_)) => return Ok(RemoteReplica { attempt: self.clone(), handle: handle.clone(), node }),
                Some(Err(error)) => error,
                None => Error::Timeout { shard, what: "catch up", ms: CATCH_UP_TIMEOUT.as_millis() as u64 },
            };
        }
        Err(failure)
    }
}

impl RemoteReplica {
    /// Seals the shard, and pins its segments for as long as the result exists.
    pub(super) async fn seal(self, in_any_case: bool, lease: Lease) -> Result<RemoteShard> {
        self.request(Step::Seal { in_any_case }).await?;
        Ok(RemoteShard { replica: self, _lease: lease })
    }

    async fn request(&self, step: Step) -> Result<Bytes> {
        let _permit = self.attempt.requests.acquire().await;
        self.handle.query_on(self.node, SNAPSHOT_QUERY, encode_request(self.attempt.id, step)).await
    }
}

impl RemoteShard {
    pub(super) fn id(&self) -> ShardId {
        self.replica.handle.id()
    }

    /// Asks for the state of the shard's segments. The other node waits a little for them before it answers.
    pub(super) async fn describe(&self) -> Result<Description> {
        let (shard, node) = (self.id(), self.replica.node);
        let malformed =
            |why| Error::Raft { shard, what: format!("cannot decode the snapshot of node {node}: {why:?}") };
        Description::decode(shard, &self.replica.request(Step::Describe).await?).map_err(malformed)
    }

    pub(super) async fn read_segment(&self, position: usize, offset: u64, bytes: usize) -> Result<Bytes> {
        let [position, bytes] = [position, bytes].map(|number| u32::try_from(number).unwrap_or(u32::MAX));
        self.replica.request(Step::Read { position, offset, bytes }).await
    }

    pub(super) async fn upload_segment(&self, position: usize, part: UploadPart) -> Uploaded {
        let position = u32::try_from(position).unwrap_or(u32::MAX);
        let tag = self.replica.request(Step::Upload { position, part }).await?;
        Ok((!tag.is_empty()).then(|| String::from_utf8_lossy(&tag).into_owned()))
    }
}

impl Lease {
    pub(super) fn start(replicas: Vec<RemoteReplica>) -> Lease {
        let (stop, stopped) = oneshot::channel();
        if !replicas.is_empty() {
            drop(runtime::spawn(renew_until_stopped(replicas, stopped)));
        }
        Lease { _stop_when_dropped: Arc::new(stop) }
    }
}

/// Errors are ignored: the next read reports a pin that is gone, and a pin that is not released expires.
async fn renew_until_stopped(replicas: Vec<RemoteReplica>, mut stopped: oneshot::Receiver<()>) {
    while runtime::within(RENEW_INTERVAL, &mut stopped).await.is_none() {
        join_all(replicas.iter().map(|replica| replica.request(Step::Renew))).await;
    }
    join_all(replicas.iter().map(|replica| replica.request(Step::Release))).await;
}
