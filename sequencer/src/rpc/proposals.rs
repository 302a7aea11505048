//! Forwards proposals to one peer, on one stream for all shards, and matches responses to proposals by request number.
//! Queued proposals are sent in batches, because the overhead of an RPC message exceeds the cost of its contents.
//! The stream is the peer's [tunnel](super::tunnel) if it has offered one, and otherwise a call of its own.
//!
//! Invariants: proposals are sent in the order submitted. Those in flight when the stream breaks fail and are never
//! resent, because their outcome is unknown.

use std::collections::HashMap;

use bytes::Bytes;
use futures::future::OptionFuture;
use futures::stream::BoxStream;
use futures::{FutureExt, Stream, StreamExt, stream};
use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot};
use tonic::Status;

use super::client::{LazyChannel, receiver_stream, rpc_error_from_status};
use super::raw::decode_stream;
use super::{PROPOSALS_PATH, RECONNECT_DELAY, Replicas};
use crate::raft::transport::{Replica, RpcError, RpcFuture, unreachable};
use crate::rpc::codec::proposals::{
    ProposalFrame, ResponseFrame, decode_proposal_answers, decode_proposals, encode_proposals,
};
use crate::runtime::{self, Gatherer};

/// Maximum proposals queued for one peer.
const QUEUED_PROPOSALS_MAX: usize = 4096;
/// Maximum proposals sent and not yet answered.
pub(super) const PROPOSALS_IN_FLIGHT_MAX: usize = 4096;
/// Maximum encoded batches of proposals waiting to be written to the connection.
const OUTGOING_BATCHES_MAX: usize = 64;
/// Maximum proposals per message, and the size in bytes after which no more are added.
const BATCH_PROPOSALS_MAX: usize = 1024;
const BATCH_BYTES_TARGET: usize = 256 << 10;
/// Maximum proposal responses per message. Each takes a few bytes per command, and a proposal has at most a few hundred
/// commands.
pub(super) const PROPOSAL_RESPONSES_MAX: usize = 256;

/// Answers a peer's proposals. Each is handed to its proposer before the next is read.
pub(super) fn serve_proposals(
    replicas: Replicas,
    messages: impl Stream<Item = Bytes> + Send,
) -> impl Stream<Item = ResponseFrame> + Send {
    let proposals = decode_stream(messages, decode_proposals).flat_map(stream::iter);
    let answers = proposals.map(move |ProposalFrame { shard, number, bytes }| {
        OptionFuture::from(replicas.propose(shard, bytes)).map(move |bytes| ResponseFrame { number, bytes })
    });
    answers.buffer_unordered(PROPOSALS_IN_FLIGHT_MAX)
}

/// Carries batches of proposals to a peer, and its responses back.
pub(super) struct ProposalLink {
    pub(super) leaving: mpsc::Sender<Bytes>,
    pub(super) answers: BoxStream<'static, Result<Bytes, Status>>,
}

impl ProposalLink {
    /// Creates the queue of a link's outgoing batches.
    pub(super) fn queue() -> (mpsc::Sender<Bytes>, BoxStream<'static, Bytes>) {
        let (leaving, batches) = mpsc::channel(OUTGOING_BATCHES_MAX);
        (leaving, receiver_stream(batches).boxed())
    }

    pub(super) fn is_open(&self) -> bool {
        !self.leaving.is_closed()
    }

    async fn open(line: &LazyChannel) -> Result<ProposalLink, Status> {
        if let Some(tunnel) = line.take_tunnel() {
            return Ok(tunnel);
        }
        let (leaving, batches) = ProposalLink::queue();
        Ok(ProposalLink { leaving, answers: line.stream(PROPOSALS_PATH, batches).await?.boxed() })
    }
}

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
        match ProposalLink::open(&line).await {
            Ok(link) => {
                let stream = ProposalStream { link, in_flight: HashMap::new(), numbers: 0 };
                stream.run_stream(&line, &mut waiting, &mut queue).await;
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

/// Adds the queued proposals to a batch, and returns whether it has several.
fn take_queued(queue: &mut mpsc::Receiver<QueuedProposal>, batch: &mut Vec<QueuedProposal>) -> bool {
    let room = BATCH_PROPOSALS_MAX - batch.len();
    batch.extend(std::iter::from_fn(|| queue.try_recv().ok()).take(room));
    batch.len() > 1
}

fn fail_proposal(sent: QueuedProposal, status: &Status) {
    let _ = sent.answer.send(Err(rpc_error_from_status(sent.to, status)));
}

/// An open stream of proposals to one peer.
struct ProposalStream {
    link: ProposalLink,
    in_flight: PendingResponses,
    numbers: u64,
}

impl ProposalStream {
    /// Runs the stream until it breaks, or until all senders are gone and every proposal is answered. `waiting` is
    /// empty on return.
    async fn run_stream(
        mut self,
        line: &LazyChannel,
        waiting: &mut Vec<QueuedProposal>,
        queue: &mut mpsc::Receiver<QueuedProposal>,
    ) {
        let (mut is_over, mut gatherer) = (false, Gatherer::default());
        while !is_over || !self.in_flight.is_empty() || !waiting.is_empty() {
            let (has_more, has_room) = (!waiting.is_empty(), self.in_flight.len() < PROPOSALS_IN_FLIGHT_MAX);
            // While nothing is in flight, a change of link cannot reorder proposals.
            if self.in_flight.is_empty()
                && let Some(tunnel) = line.take_tunnel()
            {
                self.link = tunnel;
            }
            tokio::select! {
                biased;
                answer = self.link.answers.next() => match answer {
                    Some(Ok(bytes)) => self.handle_responses(&bytes),
                    Some(Err(status)) => return self.fail_unsent_and_in_flight(waiting, &status),
                    None => return self.fail_unsent_and_in_flight(waiting, &Status::unavailable("the peer closed the proposal stream")),
                },
                room = self.link.leaving.clone().reserve_owned(), if has_more && has_room => match room {
                    Ok(room) => { room.send(self.encode_batch(waiting)); }
                    Err(_) => return self.fail_unsent_and_in_flight(waiting, &Status::unavailable("cannot send: the proposal stream has closed")),
                },
                came = queue.recv_many(waiting, BATCH_PROPOSALS_MAX), if !has_more && !is_over => {
                    is_over = came == 0;
                    gatherer.gather(|| take_queued(queue, waiting)).await;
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
