//! A peer that is accepted as a cluster node sends invalid input: undecodable bytes, oversized messages and entries out
//! of order. Each invalid input must end only the stream that carried it.

use bytes::{BufMut, Bytes, BytesMut};
use futures::{StreamExt, stream};
use logstore::id::{LogId, LogIndex, NodeId, ShardId, Term};
use logstore::{Entry, EntryKind};
use skein_test_support::within_timeout;
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;
use tonic::client::Grpc;
use tonic::codegen::http::uri::PathAndQuery;
use tonic::transport::{Channel, Endpoint};
use tonic::{Request, Status};

use super::raw::RawBytesCodec;
use super::{CLUSTER_HISTORY_ID, Cluster};

const APPEND_PATH: &str = "/skein.Peer/Append";
const STREAMING_RPC_PATHS: [&str; 3] = [APPEND_PATH, "/skein.Peer/Beats", "/skein.Peer/Proposals"];
const UNARY_RPC_PATHS: [&str; 7] = [
    "/skein.Peer/Hello",
    "/skein.Peer/Join",
    "/skein.Peer/Ask",
    "/skein.Peer/Time",
    "/skein.Peer/Question",
    "/skein.Peer/Acknowledged",
    "/skein.Peer/Segments",
];
/// Valid message prefixes: a version and, for calls with several message kinds, a kind.
const VALID_MESSAGE_PREFIXES: [&[u8]; 5] = [&[], &[1, 0, 0, 0], &[1, 1, 0, 0], &[1, 2, 0, 0], &[1, 3, 0, 0]];
/// One MiB more than the maximum message size.
const OVERSIZED_MESSAGE_BYTES: usize = 9 << 20;

/// A test client that connects to one node with another node's identity.
struct Impostor {
    says: Vec<(&'static str, String)>,
    channel: Channel,
}

impl Impostor {
    fn new(cluster: &Cluster, from: usize, to: usize) -> Impostor {
        let (from, to) = (&cluster.nodes[from].peering.node, &cluster.nodes[to]);
        let says = vec![
            ("skein-version", "1".to_string()),
            ("skein-cluster", format!("{:032x}", CLUSTER_HISTORY_ID.0)),
            ("skein-from", from.to_string()),
            ("skein-to", to.peering.node.to_string()),
            ("skein-node-key", format!("{:032x}", from.0)),
        ];
        Impostor { says, channel: Endpoint::from_shared(format!("http://{}", to.address())).unwrap().connect_lazy() }
    }

    fn request<T>(&self, message: T) -> Request<T> {
        let mut request = Request::new(message);
        for (name, value) in &self.says {
            request.metadata_mut().insert(*name, value.parse().unwrap());
        }
        request
    }

    async fn grpc(&self) -> Grpc<Channel> {
        let mut grpc = Grpc::new(self.channel.clone());
        grpc.ready().await.unwrap();
        grpc
    }

    async fn call(&self, path: &'static str, message: Bytes) -> Result<Bytes, Status> {
        let mut grpc = self.grpc().await;
        let answered = grpc.unary(self.request(message), PathAndQuery::from_static(path), RawBytesCodec);
        within_timeout("a response", answered).await.map(|answer| answer.into_inner())
    }

    /// Returns all responses until the stream ends.
    async fn stream(&self, path: &'static str, messages: Vec<Bytes>) -> Vec<Result<Bytes, Status>> {
        let mut grpc = self.grpc().await;
        let request = self.request(stream::iter(messages));
        let answered = async {
            match grpc.streaming(request, PathAndQuery::from_static(path), RawBytesCodec).await {
                Ok(answers) => answers.into_inner().collect::<Vec<_>>().await,
                Err(refused) => vec![Err(refused)],
            }
        };
        within_timeout("a response", answered).await
    }
}

/// The sender that an append request claims to come from.
#[derive(Clone, Copy)]
struct ClaimedSender {
    term: u64,
    node: NodeId,
    leads: bool,
}

/// Encodes a Raft append request in the format of `rpc/codec/raft.rs`.
fn encode_append_request(shard: ShardId, by: ClaimedSender, before: LogId, entries: &[LogId]) -> Bytes {
    let mut out = BytesMut::new();
    out.put_slice(&[1, 0]);
    out.put_u16_le(shard.0);
    out.put_slice(&[1, u8::from(by.leads)]);
    out.put_u64_le(by.term);
    out.put_u64_le(by.node.0);
    for id in [before, LogId::default()] {
        out.put_u64_le(id.term.0);
        out.put_u64_le(id.index.0);
    }
    for id in entries {
        Entry { id: *id, kind: EntryKind::Blank, payload: Bytes::new() }.put_frame(shard, &mut out);
    }
    out.freeze()
}

/// Deterministic pseudo-random bytes.
fn pseudo_random_bytes(len: usize) -> Vec<u8> {
    let mut state = len as u64;
    let next = |_| {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (state >> 56) as u8
    };
    (0..len).map(next).collect()
}

/// Checks that all nodes accept messages and converge.
async fn assert_healthy(cluster: Cluster) {
    let group = cluster.create_group(9).await;
    for n in 0..9 {
        cluster.nodes[n % 3].send(group, n.to_string()).await;
    }
    cluster.assert_converged().await;
    for node in &cluster.nodes {
        assert_eq!(node.read_message_bodies(group).await.len(), 9);
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn appends_that_no_leader_could_send_are_refused() {
    let cluster = Cluster::start().await;
    let group = cluster.create_group(1).await;
    cluster.assert_converged().await;
    let leader = cluster.leader_index(group).await;
    let hit = (leader + 1) % 3;
    let (shard, status) = (cluster.nodes[leader].shard(group).id(), cluster.nodes[leader].shard(group).status());
    let id = |term, ahead| LogId { term: Term(term), leader: NodeId(0), index: LogIndex(status.last_index.0 + ahead) };
    let (term, last) = (status.term, id(status.term, 0));
    let by = ClaimedSender { term, node: cluster.nodes[leader].peering.node, leads: true };
    let itself = ClaimedSender { term: term + 1, node: cluster.nodes[hit].peering.node, leads: true };
    let (next, committed) = (ClaimedSender { term: term + 1, ..by }, cluster.nodes[hit].shard(group).applied());
    let instead = |index| LogId { index, ..id(term + 1, 0) };
    let wrong = [
        ("another entry where one is committed", encode_append_request(shard, next, instead(committed), &[])),
        ("a later term before that", encode_append_request(shard, next, instead(LogIndex(committed.0 - 1)), &[])),
        ("a gap", encode_append_request(shard, by, last, &[id(term, 2)])),
        ("backwards", encode_append_request(shard, by, last, &[id(term, 2), id(term, 1)])),
        ("an entry twice", encode_append_request(shard, by, last, &[id(term, 1), id(term, 1)])),
        ("an entry of a later term", encode_append_request(shard, by, last, &[id(term + 1, 1)])),
        ("a candidate's", encode_append_request(shard, ClaimedSender { leads: false, ..by }, last, &[])),
        ("in the name of who is to take it", encode_append_request(shard, itself, last, &[])),
    ];
    let impostor = Impostor::new(&cluster, leader, hit);
    let beat = encode_append_request(shard, by, LogId::default(), &[]);
    for (what, wrong) in wrong {
        let answers = impostor.stream(APPEND_PATH, vec![wrong.clone()]).await;
        assert!(answers.iter().all(Result::is_err), "{what}: {answers:?}");
        let answers = impostor.stream(APPEND_PATH, vec![beat.clone(), wrong]).await;
        assert_eq!(answers.len(), 1, "{what}: only what came before is answered");
    }
    assert_healthy(cluster).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn garbage_and_messages_that_are_too_long_harm_no_node() {
    let cluster = Cluster::start().await;
    for hit in 0..3 {
        let impostor = Impostor::new(&cluster, (hit + 1) % 3, hit);
        for (begins, len) in
            VALID_MESSAGE_PREFIXES.iter().flat_map(|begins| [0, 1, 3, 40, 1_000].map(|len| (*begins, len)))
        {
            let message = Bytes::from([begins, &pseudo_random_bytes(len)].concat());
            // Some of the input may be valid, so any response is acceptable.
            for path in UNARY_RPC_PATHS {
                let _ = impostor.call(path, message.clone()).await;
            }
            for path in STREAMING_RPC_PATHS {
                impostor.stream(path, vec![message.clone(); 2]).await;
            }
        }
        let mut socket = TcpStream::connect(cluster.nodes[hit].address()).await.unwrap();
        socket.write_all(&pseudo_random_bytes(1_000)).await.unwrap();
    }
    let (impostor, too_long) = (Impostor::new(&cluster, 1, 0), Bytes::from(vec![0; OVERSIZED_MESSAGE_BYTES]));
    for path in UNARY_RPC_PATHS {
        assert!(impostor.call(path, too_long.clone()).await.is_err(), "{path}");
    }
    for path in STREAMING_RPC_PATHS {
        let answers = impostor.stream(path, vec![too_long.clone()]).await;
        assert!(answers.iter().all(Result::is_err), "{path}");
    }
    assert_healthy(cluster).await;
}
