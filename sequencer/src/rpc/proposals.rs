//! Forwards proposals to one peer, on one stream for all shards, and matches responses to proposals by request number.
//! Queued proposals are sent in batches, because the overhead of an RPC message exceeds the cost of its contents.
//!
//! Invariants: proposals are sent in the order submitted. Those in flight when the stream breaks fail and are never
//! resent, because their outcome is unknown.

use std::collections::HashMap;

use bytes::Bytes;
use futures::{FutureExt, StreamExt};
use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot};
use tonic::{Status, Streaming};

use super::client::{LazyChannel, receiver_stream, rpc_error_from_status};
use super::{PROPOSALS_PATH, RECONNECT_DELAY};
use crate::raft::transport::{Replica, RpcError, RpcFuture, unreachable};
use crate::rpc::codec::proposals::{ProposalFrame, ResponseFrame, decode_proposal_answers, encode_proposals};
use crate::runtime;

/// Maximum proposals queued for one peer.
const QUEUED_PROPOSALS_MAX: usize = 4096;
/// Maximum proposals sent and not yet answered.
pub(super) const PROPOSALS_IN_FLIGHT_MAX: usize = 4096;
/// Maximum encoded batches of proposals waiting to be written to the connection.
const OUTGOING_BATCHES_MAX: usize = 64;
/// Maximum proposals per message, and the size in bytes after which no more are added.
const BATCH_PROPOSALS_MAX: usize = 1024;
const BATCH_BYTES_TARGET: usize = 256 << 10;

/// The proposal sender for one peer.
pub(super) struct ProposalSender {
    line: LazyChannel,
    /// The queue of proposals to send. `None` until the first proposal, so a node that only receives proposals opens no
    /// stream.
    queue: Mutex<Option<mpsc::Sender<QueuedProposal>>>,
}

/// A queued proposal.
struct QueuedProposal {
    to: Replica,
    bytes: Bytes,
    answer: oneshot::Sender<Result<Bytes, RpcError>>,
}

/// Proposals awaiting a response, by request number.
type PendingResponses = HashMap<u64, (Replica, oneshot::Sender<Result<Bytes, RpcError>>)>;

impl ProposalSender {
    pub(super) fn new(line: LazyChannel) -> ProposalSender {
        ProposalSender { line, queue: Mutex::default() }
    }

    /// Queues the proposal for sending immediately, even if the returned future is never polled.
    pub(super) fn propose(&self, to: Replica, bytes: Bytes) -> RpcFuture<Bytes> {
        let (answer, answered) = oneshot::channel();
        let sent = self.get_or_start_queue().try_send(QueuedProposal { to, bytes, answer });
        async move {
            sent.map_err(|_| unreachable(to, "too many proposals are queued for the peer node"))?;
            answered.await.unwrap_or_else(|_| Err(unreachable(to, "the proposal stream has closed")))
        }
        .boxed()
    }

    fn get_or_start_queue(&self) -> mpsc::Sender<QueuedProposal> {
        let mut queue = self.queue.lock();
        let opened = queue.get_or_insert_with(|| {
            let (sender, receiver) = mpsc::channel(QUEUED_PROPOSALS_MAX);
            runtime::spawn(run_sender(self.line.clone(), receiver));
            sender
        });
        opened.clone()
    }
}

/// Sends queued proposals to a peer over a stream. Opens the stream when a proposal is queued, and reopens it if it
/// breaks. Returns once all sending ends of the channel `queue` have been dropped.
async fn run_sender(line: LazyChannel, mut queue: mpsc::Receiver<QueuedProposal>) {
    let mut waiting = Vec::new();
    while queue.recv_many(&mut waiting, BATCH_PROPOSALS_MAX).await > 0 {
        let (leaving, leaves) = mpsc::channel(OUTGOING_BATCHES_MAX);
        match line.stream(PROPOSALS_PATH, receiver_stream(leaves)).await {
            Ok(answers) => {
                let stream = ProposalStream { answers, leaving, in_flight: HashMap::new(), numbers: 0 };
                stream.run_stream(&mut waiting, &mut queue).await;
            }
            Err(status) => {
                tracing::debug!(node = line.node().0, %status, "cannot open the proposal stream");
                waiting.drain(..).for_each(|sent| fail_proposal(sent, &status));
                while let Ok(sent) = queue.try_recv() {
                    fail_proposal(sent, &status);
                }
                tokio::time::sleep(RECONNECT_DELAY).await;
            }
        }
    }
}

fn fail_proposal(sent: QueuedProposal, status: &Status) {
    let _ = sent.answer.send(Err(rpc_error_from_status(sent.to, status)));
}

/// An open stream of proposals to one peer.
struct ProposalStream {
    answers: Streaming<Bytes>,
    leaving: mpsc::Sender<Bytes>,
    in_flight: PendingResponses,
    numbers: u64,
}

impl ProposalStream {
    /// Runs the stream until it breaks, or until all senders are gone and every proposal is answered. `waiting` is
    /// empty on return.
    async fn run_stream(mut self, waiting: &mut Vec<QueuedProposal>, queue: &mut mpsc::Receiver<QueuedProposal>) {
        let mut is_over = false;
        while !is_over || !self.in_flight.is_empty() || !waiting.is_empty() {
            let (has_more, has_room) = (!waiting.is_empty(), self.in_flight.len() < PROPOSALS_IN_FLIGHT_MAX);
            tokio::select! {
                biased;
                answer = self.answers.next() => match answer {
                    Some(Ok(bytes)) => self.handle_responses(&bytes),
                    Some(Err(status)) => return self.fail_unsent_and_in_flight(waiting, &status),
                    None => return self.fail_unsent_and_in_flight(waiting, &Status::unavailable("the peer closed the proposal stream")),
                },
                room = self.leaving.clone().reserve_owned(), if has_more && has_room => match room {
                    Ok(room) => { room.send(self.encode_batch(waiting)); }
                    Err(_) => return self.fail_unsent_and_in_flight(waiting, &Status::unavailable("cannot send: the proposal stream has closed")),
                },
                came = queue.recv_many(waiting, BATCH_PROPOSALS_MAX), if !has_more && !is_over => {
                    is_over = came == 0;
                    // Yield, so that tasks about to submit a proposal can join this batch.
                    runtime::yield_now().await;
                    while waiting.len() < BATCH_PROPOSALS_MAX && let Ok(sent) = queue.try_recv() {
                        waiting.push(sent);
                    }
                }
            }
        }
    }

    /// Assigns request numbers to the proposals at the front of `waiting` and encodes them as one RPC message.
    fn encode_batch(&mut self, waiting: &mut Vec<QueuedProposal>) -> Bytes {
        let mut bytes = 0;
        let fitting = waiting.iter().take_while(|sent| {
            let fits = bytes < BATCH_BYTES_TARGET;
            bytes += sent.bytes.len();
            fits
        });
        let count = fitting.count();
        let number = |QueuedProposal { to, bytes, answer }: QueuedProposal| {
            self.numbers += 1;
            self.in_flight.insert(self.numbers, (to, answer));
            ProposalFrame { shard: to.shard, number: self.numbers, bytes }
        };
        encode_proposals(&waiting.drain(..count).map(number).collect::<Vec<_>>())
    }

    fn handle_responses(&mut self, bytes: &Bytes) {
        let Ok(answers) = decode_proposal_answers(bytes) else {
            tracing::warn!("cannot decode proposal responses");
            return;
        };
        for ResponseFrame { number, bytes } in answers {
            if let Some((to, answer)) = self.in_flight.remove(&number) {
                let _ = answer
                    .send(bytes.ok_or_else(|| unreachable(to, "the node is not accepting proposals for this shard")));
            }
        }
    }

    fn fail_unsent_and_in_flight(self, unsent: &mut Vec<QueuedProposal>, status: &Status) {
        unsent.drain(..).for_each(|sent| fail_proposal(sent, status));
        for (to, answer) in self.in_flight.into_values() {
            let _ = answer.send(Err(rpc_error_from_status(to, status)));
        }
    }
}
