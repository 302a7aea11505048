//! Batches the heartbeats of all shards that this node leads into one stream per peer.
//!
//! Invariants:
//!
//! - Only the newest heartbeat of each shard is kept in the queue, so the queue stays bounded while the peer is
//!   unreachable.
//! - Responses are matched to heartbeats by number. An old response taken for a new one would make a leader believe
//!   that it still has followers.
//!
//! On three nodes, sending the heartbeats of 64 Raft groups separately was measured at 28 % of a CPU core, and sending
//! them in batches at 4-6 %.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::{FutureExt, StreamExt};
use logstore::id::ShardId;
use parking_lot::Mutex;
use tokio::sync::{Notify, mpsc, oneshot};
use tonic::Streaming;

use super::client::{LazyChannel, receiver_stream};
use super::{HEARTBEATS_PATH, RECONNECT_DELAY};
use crate::raft::transport::{Replica, RpcError, RpcFuture, unreachable};
use crate::raft::types::{StreamAppendResult, TypeConfig};
use crate::rpc::codec::raft::{Append, Heartbeat, HeartbeatResponse, decode_heartbeat_responses, encode_heartbeats};
use crate::runtime;

/// Heartbeats queued within this interval are sent in one batch. The Raft ticker issues the heartbeats of all of a
/// node's shards in less time.
const BATCHING_INTERVAL: Duration = Duration::from_millis(1);
/// Maximum heartbeat frames queued for the connection. The limit is low because a frame that waits is stale by the time
/// it is sent.
const QUEUED_FRAMES_MAX: usize = 4;

/// The heartbeat sender for one peer.
pub(super) struct HeartbeatSender {
    line: LazyChannel,
    waiting: Arc<HeartbeatQueue>,
    is_running: Mutex<bool>,
}

#[derive(Default)]
struct HeartbeatQueue {
    newest: Mutex<BTreeMap<ShardId, QueuedHeartbeat>>,
    wake: Notify,
    closed: std::sync::atomic::AtomicBool,
}

struct QueuedHeartbeat {
    /// The generation of the target replica: a counter that distinguishes it from earlier replicas of the same shard on
    /// the same node.
    generation: u32,
    append: Append,
    answer: HeartbeatReply,
}

type HeartbeatReply = oneshot::Sender<Result<StreamAppendResult<TypeConfig>, RpcError>>;

impl HeartbeatSender {
    pub(super) fn over(line: LazyChannel) -> HeartbeatSender {
        HeartbeatSender { line, waiting: Arc::default(), is_running: Mutex::new(false) }
    }

    /// Queues a heartbeat to be sent in the next frame. It replaces any heartbeat that is already queued for the same
    /// shard.
    pub(super) fn heartbeat(&self, to: Replica, append: Append) -> RpcFuture<StreamAppendResult<TypeConfig>> {
        let (answer, answered) = oneshot::channel();
        self.waiting.newest.lock().insert(to.shard, QueuedHeartbeat { generation: to.generation, append, answer });
        self.ensure_task_started();
        self.waiting.wake.notify_one();
        async move { answered.await.unwrap_or_else(|_| Err(unreachable(to, "no response to the heartbeat"))) }.boxed()
    }

    fn ensure_task_started(&self) {
        if !std::mem::replace(&mut *self.is_running.lock(), true) {
            runtime::spawn(send_heartbeats(self.line.clone(), self.waiting.clone()));
        }
    }
}

impl Drop for HeartbeatSender {
    fn drop(&mut self) {
        self.waiting.closed.store(true, std::sync::atomic::Ordering::Release);
        self.waiting.wake.notify_one();
    }
}

impl HeartbeatQueue {
    fn is_empty(&self) -> bool {
        self.newest.lock().is_empty()
    }

    fn is_closed(&self) -> bool {
        self.closed.load(std::sync::atomic::Ordering::Acquire)
    }
}

/// Sends the queued heartbeats to one peer. Opens a stream when there is something to send, and opens a new stream when
/// it breaks.
async fn send_heartbeats(line: LazyChannel, waiting: Arc<HeartbeatQueue>) {
    while !waiting.is_closed() {
        waiting.wake.notified().await;
        let (leaving, leaves) = mpsc::channel(QUEUED_FRAMES_MAX);
        match line.stream(HEARTBEATS_PATH, receiver_stream(leaves)).await {
            Ok(answers) => {
                waiting.wake.notify_one();
                HeartbeatStream { answers, leaving, in_flight: HashMap::new(), numbers: 0 }.run_stream(&waiting).await;
            }
            Err(status) => {
                tracing::debug!(node = line.node().0, %status, "cannot open the heartbeat stream");
                tokio::time::sleep(RECONNECT_DELAY).await;
            }
        }
    }
}

/// An open stream of heartbeats to one peer.
struct HeartbeatStream {
    answers: Streaming<Bytes>,
    leaving: mpsc::Sender<Bytes>,
    in_flight: HashMap<u64, HeartbeatReply>,
    numbers: u64,
}

impl HeartbeatStream {
    /// Runs the stream until it breaks. Pending response channels are then dropped, which callers see as a failure.
    async fn run_stream(mut self, waiting: &HeartbeatQueue) {
        while !waiting.is_closed() {
            tokio::select! {
                biased;
                answer = self.answers.next() => match answer {
                    Some(Ok(bytes)) => self.handle_responses(&bytes),
                    _ => return,
                },
                () = waiting.wake.notified() => {
                    if waiting.is_empty() {
                        // Nothing to send: the heartbeats that caused this wakeup already went out in the previous
                        // frame.
                        continue;
                    }
                    tokio::time::sleep(BATCHING_INTERVAL).await;
                    let Ok(room) = self.leaving.clone().try_reserve_owned() else {
                        // The send queue is still full of earlier frames. Unless it has been closed, try sending the
                        // newest heartbeats the next time this task wakes up.
                        if self.leaving.is_closed() { return }
                        continue;
                    };
                    let frame = self.assign_heartbeat_numbers(std::mem::take(&mut *waiting.newest.lock()));
                    if !frame.is_empty() {
                        room.send(encode_heartbeats(&frame));
                    }
                }
            }
        }
    }

    fn assign_heartbeat_numbers(&mut self, beats: BTreeMap<ShardId, QueuedHeartbeat>) -> Vec<Heartbeat> {
        // Drop the heartbeats in flight whose callers have timed out and no longer wait for a response.
        self.in_flight.retain(|_, answer| !answer.is_closed());
        let mut number = |(shard, QueuedHeartbeat { generation, append, answer })| {
            self.numbers += 1;
            self.in_flight.insert(self.numbers, answer);
            Heartbeat { number: self.numbers, shard, generation, append }
        };
        beats.into_iter().map(&mut number).collect()
    }

    fn handle_responses(&mut self, bytes: &Bytes) {
        let Ok(answers) = decode_heartbeat_responses(bytes) else {
            tracing::warn!("cannot decode heartbeat responses");
            return;
        };
        for HeartbeatResponse { number, appended } in answers {
            // If the heartbeat got no result, its reply channel is simply dropped, which signals the failure to the
            // caller.
            if let Some((answer, appended)) = self.in_flight.remove(&number).zip(appended) {
                let _ = answer.send(Ok(appended));
            }
        }
    }
}
