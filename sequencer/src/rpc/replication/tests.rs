//! Both ends of a replication stream, connected in memory. Most tests use simulated time.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures::stream::BoxStream;
use futures::{FutureExt, Stream, StreamExt, stream};
use logstore::id::{NodeId, ShardId};
use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot};
use tonic::Status;

use super::receiver::QUEUED_REQUESTS_MAX;
use super::sender::ReplicationStream;
use super::{MESSAGE_BYTES_TARGET, serve_sessions};
use crate::Level;
use crate::raft::tests::append_at;
use crate::raft::transport::{AppendRequestStream, AppendResponseStream, Replica};
use crate::raft::types::StreamAppendError;
use crate::rpc::NodeLevel;
use crate::rpc::appends::APPENDS_IN_FLIGHT_MAX;
use crate::rpc::client::receiver_stream;
use crate::rpc::codec::raft::{Append, AppendResult};
use crate::rpc::proposals::ProposalLink;
use crate::rpc::tunnel::{TunnelEnd, Tunnels};
use crate::runtime::{self, Simulation};

/// The follower has no replica of this shard.
const MISSING: u16 = 1000;
/// The follower's replica of this shard reads no requests.
const STALLED: u16 = 1001;
/// The follower's replica of this shard rejects commit notices.
const REJECTING: u16 = 1002;

struct Link {
    stream: ReplicationStream,
    /// The sizes of the messages to the follower, and of those back.
    sent: Arc<Mutex<Vec<usize>>>,
    returned: Arc<Mutex<Vec<usize>>>,
    /// The number of requests that the replicas have read.
    read: Arc<AtomicUsize>,
    /// The request streams of the stalled replicas.
    stalled: Arc<Mutex<BTreeMap<ShardId, AppendRequestStream>>>,
    /// Dropping this breaks the connection.
    connection: Option<oneshot::Sender<()>>,
}

/// Carries messages to another task, as a connection does, and records their sizes.
fn carry(
    messages: impl Stream<Item = Bytes> + Send + 'static,
    sizes: &Arc<Mutex<Vec<usize>>>,
) -> impl Stream<Item = Bytes> + Send + 'static {
    let (sizes, (sender, received)) = (sizes.clone(), mpsc::channel(1000));
    runtime::spawn(messages.for_each(move |message| {
        sizes.lock().push(message.len());
        let _ = sender.try_send(message);
        std::future::ready(())
    }));
    receiver_stream(received)
}

fn result_of(shard: ShardId, append: &Append) -> AppendResult {
    match append.entries.last() {
        None if shard.0 == REJECTING => Err(StreamAppendError::HigherVote(append.vote)),
        last => Ok(last.map(|last| last.log_id).or(append.prev_log_id)),
    }
}

impl Link {
    fn new() -> Link {
        Link::with_tunnel(None, None)
    }

    fn with_tunnel(at_leader: Option<TunnelEnd>, at_follower: Option<TunnelEnd>) -> Link {
        let (stream, messages, reader) = ReplicationStream::new(at_leader);
        let (connection, broken) = oneshot::channel();
        let link = Link {
            stream,
            sent: Arc::default(),
            returned: Arc::default(),
            read: Arc::default(),
            stalled: Arc::default(),
            connection: Some(connection),
        };
        let (read, stalled) = (link.read.clone(), link.stalled.clone());
        let open = move |shard: ShardId, _, requests: AppendRequestStream| {
            let read = read.clone();
            let results: BoxStream<'static, Result<AppendResult, String>> = match shard.0 {
                MISSING => return Err("no such replica".to_string()),
                STALLED => {
                    stalled.lock().insert(shard, requests);
                    stream::pending().boxed()
                }
                _ => {
                    let counted = requests.inspect(move |_| _ = read.fetch_add(1, Ordering::Relaxed));
                    counted.map(move |append| Ok(result_of(shard, &append))).boxed()
                }
            };
            Ok(results)
        };
        let responses = carry(serve_sessions(carry(messages, &link.sent), at_follower, open), &link.returned);
        let reset = stream::iter([Err(Status::unavailable("connection reset"))]);
        runtime::spawn(reader.run(responses.map(Ok).take_until(broken).chain(reset).boxed()));
        link
    }

    fn session(&self, shard: u16) -> (mpsc::Sender<Append>, AppendResponseStream) {
        let (requests, queued) = mpsc::channel(1000);
        let to = Replica::on_node(NodeId(2), ShardId(shard));
        (requests, self.stream.open_session(to, receiver_stream(queued).boxed()).unwrap())
    }

    /// Waits until nothing more happens, and returns how many messages went each way since the last call.
    async fn settle(&self) -> (usize, usize) {
        runtime::sleep(Duration::from_millis(10)).await;
        (self.sent.lock().drain(..).count(), self.returned.lock().drain(..).count())
    }
}

async fn acknowledged_index(responses: &mut AppendResponseStream) -> u64 {
    responses.next().await.unwrap().unwrap().unwrap().unwrap().index
}

async fn failure(responses: &mut AppendResponseStream) -> String {
    let failure = responses.next().await.unwrap().unwrap_err().to_string();
    assert!(responses.next().await.is_none());
    failure
}

/// This runs on tokio, because the order in which its scheduler runs tasks decides what a message holds.
#[tokio::test]
async fn a_round_for_all_shards_is_one_message_each_way() {
    let link = Link::new();
    let mut sessions: Vec<_> = (0..256).map(|shard| link.session(shard)).collect();
    for round in 1..=3 {
        for (shard, (requests, _)) in (0..).zip(&sessions) {
            requests.try_send(append_at(shard * 10 + round, Some(b"entry"))).unwrap();
        }
        for (shard, (_, responses)) in (0..).zip(&mut sessions) {
            assert_eq!(acknowledged_index(responses).await, shard * 10 + round);
        }
        assert_eq!(link.settle().await, (1, 1), "round {round}");
    }
}

#[test]
fn a_commit_notice_is_delivered_but_neither_answered_nor_counted_in_the_window() {
    Simulation::new(1).run(async {
        let link = Link::new();
        let (requests, mut responses) = link.session(1);
        link.settle().await;
        let entries = 3 * APPENDS_IN_FLIGHT_MAX as u64;
        for index in 1..=entries {
            requests.send(append_at(index, Some(b"entry"))).await.unwrap();
            assert_eq!((link.settle().await, acknowledged_index(&mut responses).await), ((1, 1), index));
            requests.send(append_at(index + 1, None)).await.unwrap();
            assert_eq!(link.settle().await, (1, 0));
        }
        assert_eq!(link.read.load(Ordering::Relaxed) as u64, 2 * entries);
        let idle = runtime::within(Duration::from_secs(100), responses.next()).await;
        assert!(idle.is_none(), "an unanswered notice does not make the session time out");
    });
}

#[test]
fn a_first_request_without_entries_and_a_rejected_notice_are_answered() {
    Simulation::new(1).run(async {
        let link = Link::new();
        let (requests, mut responses) = link.session(1);
        requests.send(append_at(5, None)).await.unwrap();
        assert_eq!(acknowledged_index(&mut responses).await, 4);

        let (requests, mut responses) = link.session(REJECTING);
        requests.send(append_at(5, Some(b"entry"))).await.unwrap();
        requests.send(append_at(6, None)).await.unwrap();
        assert_eq!(acknowledged_index(&mut responses).await, 5);
        assert!(matches!(responses.next().await, Some(Ok(Err(StreamAppendError::HigherVote(_))))));
    });
}

#[test]
fn a_stalled_replica_holds_a_bounded_number_of_requests_and_delays_no_other_shard() {
    Simulation::new(1).run(async {
        let link = Link::new();
        let (stalled, mut stalled_responses) = link.session(STALLED);
        for index in 1..=10 {
            stalled.send(append_at(index, Some(b"entry"))).await.unwrap();
            for _ in 0..50 {
                stalled.send(append_at(index + 1, None)).await.unwrap();
            }
        }
        link.settle().await;
        let (requests, mut responses) = link.session(1);
        requests.send(append_at(5, Some(b"entry"))).await.unwrap();
        assert_eq!(acknowledged_index(&mut responses).await, 5);

        let queue = link.stalled.lock().remove(&ShardId(STALLED)).unwrap();
        let queued = queue.ready_chunks(1000).next().now_or_never().unwrap().unwrap();
        assert!(queued.len() <= QUEUED_REQUESTS_MAX);
        assert_eq!(queued.iter().filter(|append| !append.entries.is_empty()).count(), APPENDS_IN_FLIGHT_MAX);
        assert!(failure(&mut stalled_responses).await.contains("no response"));
    });
}

#[test]
fn a_refused_or_closed_session_ends_alone() {
    Simulation::new(1).run(async {
        let link = Link::new();
        let (requests, mut responses) = link.session(1);
        let (refused, mut refusal) = link.session(MISSING);
        refused.send(append_at(5, Some(b"entry"))).await.unwrap();
        assert!(failure(&mut refusal).await.contains("no such replica"));

        let (closed, mut last) = link.session(2);
        closed.send(append_at(7, Some(b"entry"))).await.unwrap();
        drop(closed);
        assert_eq!(acknowledged_index(&mut last).await, 7);
        assert!(last.next().await.is_none());

        requests.send(append_at(5, Some(b"entry"))).await.unwrap();
        assert_eq!(acknowledged_index(&mut responses).await, 5);
    });
}

#[test]
fn a_broken_stream_fails_every_session_and_stops_reading_their_requests() {
    Simulation::new(1).run(async {
        let mut link = Link::new();
        let mut sessions = [link.session(1), link.session(2)];
        link.settle().await;
        link.connection = None;
        for (requests, responses) in &mut sessions {
            assert!(failure(responses).await.contains("connection reset"));
            requests.closed().await;
        }
        assert!(link.stream.open_session(Replica::on_node(NodeId(2), ShardId(1)), stream::empty().boxed()).is_err());
    });
}

#[test]
fn large_appends_are_split_over_several_messages() {
    static LARGE: [u8; 64 << 10] = [7; _];
    Simulation::new(1).run(async {
        let link = Link::new();
        let mut sessions: Vec<_> = (0..64).map(|shard| link.session(shard)).collect();
        sessions.iter().for_each(|(requests, _)| requests.try_send(append_at(5, Some(&LARGE))).unwrap());
        for (_, responses) in &mut sessions {
            assert_eq!(acknowledged_index(responses).await, 5);
        }
        assert!(link.sent.lock().iter().all(|size| *size < MESSAGE_BYTES_TARGET + 2 * LARGE.len()));
    });
}

#[test]
fn an_undecodable_message_ends_the_stream() {
    Simulation::new(1).run(async {
        let messages = stream::iter([Bytes::from_static(b"garbage")]).chain(stream::pending());
        let open = |_, _, _| -> Result<BoxStream<'static, Result<AppendResult, String>>, String> { unreachable!() };
        assert_eq!(serve_sessions(messages, None, open).count().await, 0);
    });
}

/// Returns a link, the follower's side of its tunnel, and the leader's queues of proposals and responses.
fn link_with_tunnel(level: &NodeLevel) -> (Link, ProposalLink, mpsc::Receiver<Bytes>, mpsc::Sender<Bytes>) {
    let ((incoming, proposals), (responses, outgoing)) = (mpsc::channel(1), ProposalLink::queue());
    let tunnels = Tunnels::default();
    let link =
        Link::with_tunnel(Some(TunnelEnd { incoming, outgoing }), Some(tunnels.accept(NodeId(1), Level::FIRST, level)));
    (link, tunnels.take(NodeId(1)).unwrap(), proposals, responses)
}

#[test]
fn the_response_to_a_proposal_shares_a_message_with_the_commit_notice() {
    Simulation::new(1).run(async {
        let (link, mut follower, mut proposals, responses) = link_with_tunnel(&NodeLevel::in_memory());
        let (requests, _acks) = link.session(1);
        requests.send(append_at(1, Some(b"entry"))).await.unwrap();
        link.settle().await;
        follower.leaving.try_send("proposal".into()).unwrap();
        assert_eq!(proposals.recv().await.unwrap(), "proposal");

        requests.try_send(append_at(2, None)).unwrap();
        responses.try_send("response".into()).unwrap();
        assert_eq!(follower.answers.next().await.unwrap().unwrap(), "response");
        assert_eq!(link.settle().await, (1, 1));
    });
}

#[test]
fn a_tunnel_ends_with_its_stream_even_while_a_replica_is_stalled() {
    for overflows in [false, true] {
        Simulation::new(1).run(async {
            let (mut link, mut follower, _proposals, _responses) = link_with_tunnel(&NodeLevel::in_memory());
            let (_requests, mut acks) = link.session(STALLED);
            link.settle().await;
            if overflows {
                (0..2).for_each(|_| follower.leaving.try_send("proposal".into()).unwrap());
            } else {
                link.connection = None;
            }
            assert!(failure(&mut acks).await.contains(if overflows { "no more proposals" } else { "reset" }));
            assert!(follower.answers.next().await.is_none());
        });
    }
}

#[test]
fn a_tunnel_does_not_keep_its_stream_open() {
    Simulation::new(1).run(async {
        let (Link { stream, connection: _connection, .. }, follower, _proposals, responses) =
            link_with_tunnel(&NodeLevel::in_memory());
        drop(stream);
        assert!(runtime::within(Duration::from_secs(1), follower.leaving.closed()).await.is_some());
        assert!(responses.is_closed());
    });
}

#[test]
fn a_follower_above_the_leaders_format_level_proposes_nothing_through_the_tunnel() {
    Simulation::new(1).run(async {
        let level = NodeLevel::in_memory();
        let (link, mut follower, mut proposals, _responses) = link_with_tunnel(&level);
        level.raise(Level::NEWEST).await.unwrap();
        let _ = follower.leaving.try_send("a newer command".into());
        link.settle().await;
        assert!(proposals.try_recv().is_err() && !follower.is_open() && follower.answers.next().await.is_none());
    });
}
