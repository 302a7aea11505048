//! A standalone gateway in front of a node in the same process. Clients stay connected whatever happens to the node,
//! and invalid input on the port for gateways leaves the node unchanged.

use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use fanout::Code;
use futures::StreamExt;
use gateway::client::{Connection, Greeting, HistoryQuery, Options, Outgoing, Push, Pushes, Welcome};
use gateway::config::{Config, RoleName, Size, Span};
use gateway::node::{GatewayNode, Node};
use gateway::wire::operation::Operation;
use gateway::wire::proto;
use logstore::id::{ConversationId, SeqId};
use skein_test_support::{reserve_port, wait_for, within_timeout};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tonic::codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder};
use tonic::codegen::http::uri::PathAndQuery;
use tonic::{Request, Status};

use crate::raw::{Raw, hello, register, start_with};

/// Lets the system choose the port. A node that restarts at its address needs [`reserve_port`] instead, because any other
/// socket may take the port while the node is down.
pub fn any() -> SocketAddr {
    SocketAddr::from(([127, 0, 0, 1], 0))
}

/// Starts a node that accepts gateway connections at `listen`.
pub async fn node(dir: &Path, listen: SocketAddr) -> Node {
    start_node_with_roles(Config::dev().roles, dir, listen).await
}

/// A node without the gateway role.
async fn core_only_node(dir: &Path, listen: SocketAddr) -> Node {
    start_node_with_roles(vec![RoleName::Core], dir, listen).await
}

async fn start_node_with_roles(roles: Vec<RoleName>, dir: &Path, listen: SocketAddr) -> Node {
    let mut config =
        Config { data_dir: dir.join("data"), listen: any(), http: any(), shards: 2, roles, ..Config::dev() };
    config.journal.file_bytes = Size(4 << 20);
    config.core.listen = Some(listen);
    // Keep the drain short, because one test has a gateway that ignores the request to disconnect.
    config.drain_timeout = Span(Duration::from_secs(2));
    crate::placement::start_node(config).await
}

pub async fn gateway_of(cores: Vec<SocketAddr>) -> GatewayNode {
    gateway_with(cores, |_| {}).await
}

pub async fn gateway_with(cores: Vec<SocketAddr>, change: impl FnOnce(&mut Config)) -> GatewayNode {
    let mut config = Config { listen: any(), http: any(), roles: vec![RoleName::Gateway], ..Config::dev() };
    config.gateway.cores = cores;
    change(&mut config);
    GatewayNode::start(config).await.unwrap()
}

pub async fn sign_in(server: SocketAddr, name: &str) -> (Connection, Pushes, Welcome) {
    let (connection, pushes) = Connection::connect(&server.to_string(), Options::default()).await.unwrap();
    let token = connection.login(name, &format!("{name}-demo")).await.unwrap().access_token;
    let greeting = Greeting { token, device: "test".into(), attach: true, bodies: true, ..Greeting::default() };
    let welcome = connection.hello(greeting).await.unwrap();
    (connection, pushes, welcome)
}

pub async fn send(connection: &Connection, conversation: ConversationId, text: &str, of: &Welcome) -> SeqId {
    let outcomes = connection.send(1, &[Outgoing::text(conversation, text, of.clock)]).await.unwrap();
    outcomes[0].as_ref().unwrap().seq_id
}

/// The next `count` pushed records of a conversation.
async fn next_records(pushes: &mut Pushes, conversation: ConversationId, count: usize) -> Vec<(u64, String)> {
    let mut heard = Vec::new();
    while heard.len() < count {
        let push = within_timeout("a push", pushes.next()).await.expect("the connection stands");
        let Push::Deliver { records, .. } = push else { continue };
        let of_it = records.into_iter().filter(|record| record.conversation == conversation);
        heard.extend(of_it.map(|record| (record.seq_id.0, String::from_utf8(record.content.to_vec()).unwrap())));
    }
    heard
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn clients_stay_connected_and_miss_nothing_while_the_only_core_restarts() {
    let dir = tempfile::tempdir().unwrap();
    let listen = reserve_port();
    let core = core_only_node(dir.path(), listen).await;
    let gateway = gateway_of(vec![listen]).await;
    let (ann, _, to_ann) = sign_in(gateway.client_addr(), "alice").await;
    let (ben, mut to_ben, as_ben) = sign_in(gateway.client_addr(), "bob").await;
    let direct = ConversationId::direct(to_ann.user.id, as_ben.user.id);
    assert_eq!(send(&ann, direct, "one", &to_ann).await, SeqId(1));
    assert_eq!(next_records(&mut to_ben, direct, 1).await, [(1, "one".into())]);

    core.drain().await;
    let answered = async { (send(&ann, direct, "two", &to_ann).await, send(&ann, direct, "three", &to_ann).await) };
    let (core, answered) = tokio::join!(core_only_node(dir.path(), listen), answered);
    assert_eq!(answered, (SeqId(2), SeqId(3)), "nobody hears of it");
    assert_eq!(next_records(&mut to_ben, direct, 2).await, [(2, "two".into()), (3, "three".into())]);
    let query = HistoryQuery { conversation: direct, from: SeqId(1), to: SeqId(0), limit: 9, newest_first: false };
    assert_eq!(ben.history(query).await.unwrap().records.len(), 3);
    gateway.drain().await;
    core.drain().await;
}

/// Waits until the server reports that it has sent the connection everything it missed.
pub async fn caught_up(pushes: &mut Pushes) {
    while !matches!(within_timeout("a push", pushes.next()).await, Some(Push::CaughtUp { all: true, .. })) {}
}

/// Returns the next pushed text message, and whether a `Push::Attached` (the list of changed conversations) arrived
/// before it. The server sends that push only in response to a subscription.
async fn next_text(pushes: &mut Pushes) -> (String, bool) {
    let mut is_announced = false;
    loop {
        match within_timeout("a push", pushes.next()).await.expect("the connection stands") {
            Push::Attached { .. } => is_announced = true,
            Push::Deliver { records, .. } if !records.is_empty() => {
                assert_eq!(records.len(), 1, "nothing twice");
                return (String::from_utf8(records[0].content.to_vec()).unwrap(), is_announced);
            }
            _ => {}
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn connections_resume_at_another_core_node_and_resubscribe_only_if_it_lacks_recent_entries() {
    let dir = tempfile::tempdir().unwrap();
    let listen = reserve_port();
    let mut core = node(dir.path(), listen).await;
    let gateway = gateway_of(vec![listen]).await;
    if core.sequencer().replica_count().is_some() {
        // With the place index, a user's first conversation on a shard causes a subscription of its own.
        let (alice, ..) = sign_in(core.client_addr(), "alice").await;
        alice.open_direct_named("bob").await.unwrap();
    }
    let (_ben, mut to_ben, as_ben) = sign_in(gateway.client_addr(), "bob").await;
    caught_up(&mut to_ben).await;
    for (text, is_sealed) in [("in the tail", false), ("in segments", true), ("in the tail again", false)] {
        core.drain().await;
        // Restart the node on the same data directory, at an address that the gateway does not know.
        let elsewhere = node(dir.path(), any()).await;
        let (ann, _, to_ann) = sign_in(elsewhere.client_addr(), "alice").await;
        send(&ann, ConversationId::direct(to_ann.user.id, as_ben.user.id), text, &to_ann).await;
        for shard in elsewhere.sequencer().handles().iter().filter(|_| is_sealed) {
            shard.seal().await.unwrap();
        }
        elsewhere.drain().await;
        core = node(dir.path(), listen).await;
        let (received, has_resubscribed) = next_text(&mut to_ben).await;
        assert_eq!(received, text);
        // With placement, the gateway also has a link to a node that keeps running, which may deliver the message live
        // or tell it the other address.
        if core.sequencer().replica_count().is_none() {
            assert_eq!(has_resubscribed, is_sealed, "{text}");
        }
    }
    gateway.drain().await;
    core.drain().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_core_lists_a_gateway_and_its_load_until_it_disconnects() {
    let dir = tempfile::tempdir().unwrap();
    let core = node(dir.path(), any()).await;
    let gateway = gateway_of(vec![core.gateways_addr().unwrap()]).await;
    let name = format!("gateway/{}", gateway.client_addr());
    let known = || core.sequencer().facts().get(&name).map(str::to_owned);
    wait_for("the gateway to be listed", async || known().is_some_and(|known| known.contains("\"connections\":0")))
        .await;
    let _alice = sign_in(gateway.client_addr(), "alice").await;
    wait_for("the connection to be counted", async || known().is_some_and(|known| known.contains("\"connections\":1")))
        .await;
    gateway.drain().await;
    wait_for("the gateway to be removed", async || known().is_none()).await;
    core.drain().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_gateway_refuses_users_that_its_core_knows_are_signed_out() {
    let dir = tempfile::tempdir().unwrap();
    let core = node(dir.path(), any()).await;
    let gateway = gateway_of(vec![core.gateways_addr().unwrap()]).await;
    let server = gateway.client_addr().to_string();
    let (alice, _pushes) = Connection::connect(&server, Options::default()).await.unwrap();
    let token = alice.login("alice", "alice-demo").await.unwrap().access_token;
    let greeting = Greeting { token, device: "test".into(), ..Greeting::default() };
    alice.hello(greeting.clone()).await.unwrap();
    alice.call::<proto::AccountReply>(Operation::SignOut, &proto::SignOut::default()).await.unwrap();
    let (thief, _pushes) = Connection::connect(&server, Options::default()).await.unwrap();
    assert_eq!(thief.hello(greeting).await.err().and_then(|refused| refused.code()), Some(Code::SessionOver));
    gateway.drain().await;
    core.drain().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_gateway_gives_clients_the_web_push_parameters_of_its_core() {
    let dir = tempfile::tempdir().unwrap();
    let core = start_with(dir.path(), |config| {
        config.core.listen = Some(any());
        let options = toml::from_str("kind = 'webpush'\nsubject = 'mailto:admin@example.org'").unwrap();
        config.push.providers.insert("browsers".into(), options);
    })
    .await;
    let gateway = gateway_of(vec![core.gateways_addr().unwrap()]).await;
    let greeting = hello(&register(&core, "ada").await.access_token);
    let offered_at = async |server: SocketAddr| {
        Raw::over(TcpStream::connect(server).await.unwrap()).hello(greeting.clone()).await.web_push.unwrap()
    };
    let offered = offered_at(gateway.client_addr()).await;
    assert_eq!((offered.provider.as_str(), offered.public_key.len()), ("browsers", 65));
    assert_eq!(offered, offered_at(core.client_addr()).await);
    gateway.drain().await;
    core.drain().await;
}

/// A pass-through gRPC codec for sending arbitrary bytes.
#[derive(Clone, Copy, Default)]
pub struct RawCodec;

impl Codec for RawCodec {
    type Encode = Vec<u8>;
    type Decode = Vec<u8>;
    type Encoder = RawCodec;
    type Decoder = RawCodec;

    fn encoder(&mut self) -> RawCodec {
        RawCodec
    }

    fn decoder(&mut self) -> RawCodec {
        RawCodec
    }
}

impl Encoder for RawCodec {
    type Item = Vec<u8>;
    type Error = Status;

    fn encode(&mut self, item: Vec<u8>, out: &mut EncodeBuf<'_>) -> Result<(), Status> {
        bytes::BufMut::put_slice(out, &item);
        Ok(())
    }
}

impl Decoder for RawCodec {
    type Item = Vec<u8>;
    type Error = Status;

    fn decode(&mut self, bytes: &mut DecodeBuf<'_>) -> Result<Option<Vec<u8>>, Status> {
        let mut item = vec![0; bytes::Buf::remaining(bytes)];
        bytes::Buf::copy_to_slice(bytes, &mut item);
        Ok(Some(item))
    }
}

/// Opens a stream as a gateway would, sends `messages`, and reads until it ends.
async fn send_on_stream(
    core: SocketAddr,
    path: &'static str,
    link: Option<&'static str>,
    messages: Vec<Vec<u8>>,
) -> Option<Status> {
    let channel = tonic::transport::Endpoint::from_shared(format!("http://{core}")).unwrap().connect().await.unwrap();
    let mut grpc = tonic::client::Grpc::new(channel);
    grpc.ready().await.unwrap();
    let said = futures::stream::iter(messages);
    // Like a real gateway, keep the sending half of the `Live` stream open.
    let open = futures::stream::pending().take(if path.ends_with("Live") { 1 } else { 0 });
    let mut request = Request::new(said.chain(open));
    if let Some(link) = link {
        request.metadata_mut().insert("skein-link", link.parse().unwrap());
    }
    let mut answers = match grpc.streaming(request, PathAndQuery::from_static(path), RawCodec).await {
        Ok(answers) => answers.into_inner(),
        Err(refused) => return Some(refused),
    };
    loop {
        match within_timeout("a response on the link", answers.message()).await {
            Ok(Some(_)) => {}
            Ok(None) => return None,
            Err(status) => return Some(status),
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn invalid_input_on_the_gateway_port_ends_only_its_own_stream() {
    let dir = tempfile::tempdir().unwrap();
    let core = node(dir.path(), any()).await;
    let listen = core.gateways_addr().unwrap();
    let gateway = gateway_of(vec![listen]).await;
    let (ann, _, to_ann) = sign_in(gateway.client_addr(), "alice").await;
    let (_ben, mut to_ben, as_ben) = sign_in(gateway.client_addr(), "bob").await;
    let direct = ConversationId::direct(to_ann.user.id, as_ben.user.id);
    send(&ann, direct, "before", &to_ann).await;
    next_records(&mut to_ben, direct, 1).await;

    for garbage in
        [&b"GET / HTTP/1.1\r\n\r\n"[..], b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\xff\xff\xff\x00garbage", &[0; 999]]
    {
        let mut stream = TcpStream::connect(listen).await.unwrap();
        let _ = stream.write_all(garbage).await;
        let _ = stream.shutdown().await;
        let _ = within_timeout("the connection to close", stream.read_to_end(&mut Vec::new())).await;
    }
    let refused = send_on_stream(listen, "/skein.Core/Sends", None, vec![vec![1, 2, 3]]).await.unwrap();
    assert_eq!(refused.code(), tonic::Code::InvalidArgument);
    let refused = send_on_stream(listen, "/skein.Core/Reads", Some("77"), vec![vec![1, 2, 3]]).await.unwrap();
    assert_eq!(refused.code(), tonic::Code::FailedPrecondition, "it follows first");
    let refused = send_on_stream(listen, "/skein.Core/Everything", Some("77"), Vec::new()).await.unwrap();
    assert_eq!(refused.code(), tonic::Code::Unimplemented);

    // A gateway opens the `Live` gRPC stream, and then sends an invalid request.
    let following = tokio::spawn(send_on_stream(listen, "/skein.Core/Live", Some("77"), Vec::new()));
    for message in [vec![0xff; 99], vec![0x0a, 0x04, 0x12, 0x02, 0x1a, 0x00]] {
        let mut ended = send_on_stream(listen, "/skein.Core/Sends", Some("77"), vec![message.clone()]).await;
        while ended.as_ref().is_some_and(|status| status.code() == tonic::Code::FailedPrecondition) {
            ended = send_on_stream(listen, "/skein.Core/Sends", Some("77"), vec![message.clone()]).await;
        }
        assert!(!following.is_finished());
    }

    assert_eq!(send(&ann, direct, "after", &to_ann).await, SeqId(2));
    assert_eq!(
        next_records(&mut to_ben, direct, 1).await,
        [(2, "after".into())],
        "over the connections that were there"
    );
    gateway.drain().await;
    core.drain().await;
    assert!(following.await.unwrap().is_none(), "it was told to leave, and that was all");
}
