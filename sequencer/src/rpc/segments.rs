//! Sends chunks of segment files to one peer whose replicas are catching up. One chunk is sent at a time across all
//! shards.
//!
//! Invariants: segment chunks use a separate connection, so no other traffic waits behind them. Only one chunk is in
//! flight to a peer, however many of its replicas lag. The rate is limited to leave disk and network capacity for other
//! work.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use tokio::sync::Mutex;
use tonic::Code;

use super::client::{LazyChannel, rpc_error_from_status};
use super::{MAINTENANCE_PATH, SEGMENTS_PATH};
use crate::raft::catch_up::{CatchUpRequest, CatchUpResponse};
use crate::raft::transport::{Replica, RpcFuture, unreachable};
use crate::rpc::codec::catch_up::{decode_catch_up_response, encode_catch_up_request};

/// The default rate limit for sending segments to one peer, in bytes per second. It is a fraction of a disk's write
/// throughput, because other work needs the disk too.
pub const MOVE_BYTES_PER_SECOND: u64 = 64 << 20;

/// Sends segment files to one peer.
#[derive(Clone)]
pub(super) struct SegmentSender {
    line: LazyChannel,
    turn: Arc<Mutex<()>>,
    bytes_per_second: Arc<AtomicU64>,
}

impl SegmentSender {
    pub(super) fn new(line: LazyChannel, bytes_per_second: Arc<AtomicU64>) -> SegmentSender {
        SegmentSender { line, turn: Arc::default(), bytes_per_second }
    }

    /// Sends a peer a request for a repair or a health report. A peer that runs an older release returns an empty
    /// response.
    pub(super) async fn maintenance_request(&self, request: Bytes) -> Result<Bytes, String> {
        match self.line.call(MAINTENANCE_PATH, request).await {
            Err(status) if status.code() == Code::Unimplemented => Ok(Bytes::new()),
            response => response.map_err(|status| status.message().to_string()),
        }
    }

    pub(super) fn catch_up(&self, to: Replica, sent: CatchUpRequest) -> RpcFuture<CatchUpResponse> {
        let (line, turn) = (self.line.to_replica(to), self.turn.clone());
        let bytes_per_second = self.bytes_per_second.load(Ordering::Relaxed).max(1);
        async move {
            let message = encode_catch_up_request(to.shard, &sent);
            let _turn = turn.lock().await;
            tokio::time::sleep(Duration::from_secs_f64(message.len() as f64 / bytes_per_second as f64)).await;
            let answer =
                line.call(SEGMENTS_PATH, message).await.map_err(|status| rpc_error_from_status(to, &status))?;
            decode_catch_up_response(&answer).map_err(|malformed| unreachable(to, &format!("{malformed:?}")))
        }
        .boxed()
    }
}
