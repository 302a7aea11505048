//! A scripted gateway for testing a core node. It redeclares the messages that it needs from
//! `gateway/proto/core.proto`, so that tests fail if a field number changes.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use fanout::Code;
use futures::{Stream, StreamExt};
use gateway::wire::proto;
use prost::Message;
use skein_test_support::within_timeout;
use tokio_util::sync::{CancellationToken, DropGuard};
use tonic::client::Grpc;
use tonic::codegen::http::uri::PathAndQuery;
use tonic::transport::{Channel, Endpoint};
use tonic::{Request, Status, Streaming};

use crate::standalone_gateway::RawCodec;

/// A fake gateway that the test controls. The core node that it connects to has not seen it before.
pub struct ScriptedGateway {
    grpc: Grpc<Channel>,
    told: Streaming<Vec<u8>>,
    /// Ends the stream of reports, which would otherwise keep the connection open after this gateway is dropped.
    _following: DropGuard,
}

impl ScriptedGateway {
    pub async fn follow(core: SocketAddr) -> ScriptedGateway {
        ScriptedGateway::follow_with_reports(core, Vec::new()).await
    }

    /// Follows a core node as a gateway of format level 5 does, whose clients connect to `listen`.
    pub async fn follow_as_older_gateway(core: SocketAddr, listen: &str) -> ScriptedGateway {
        let report = Follow { listen: listen.into(), known_level: 5, uses_sources: false };
        ScriptedGateway::follow_with_reports(core, vec![report.encode_to_vec()]).await
    }

    /// Follows a core node as a gateway does that uses sources, but cannot replace its shard table.
    pub async fn follow_without_splits(core: SocketAddr) -> ScriptedGateway {
        let report = Follow { listen: String::new(), known_level: 8, uses_sources: true };
        ScriptedGateway::follow_with_reports(core, vec![report.encode_to_vec()]).await
    }

    async fn follow_with_reports(core: SocketAddr, reports: Vec<Vec<u8>>) -> ScriptedGateway {
        let mut grpc = connect(core).await;
        let following = CancellationToken::new();
        let reports = futures::stream::iter(reports).chain(futures::stream::pending());
        let reports = reports.take_until(following.clone().cancelled_owned());
        let told = open(&mut grpc, "/skein.Core/Live", reports).await;
        ScriptedGateway { grpc, told, _following: following.drop_guard() }
    }

    /// Sends requests on a stream, and returns the responses by request number.
    pub async fn call(&mut self, path: &'static str, questions: Vec<Question>) -> BTreeMap<u64, Answer> {
        let said = futures::stream::iter([Questions { questions }.encode_to_vec()]);
        let (mut answers, mut all) = (open(&mut self.grpc, path, said).await, BTreeMap::new());
        while let Some(batch) = within_timeout("a response on the link", answers.message()).await.unwrap() {
            let batch = Answers::decode(&batch[..]).unwrap();
            all.extend(batch.answers.into_iter().map(|answer| (answer.number, answer)));
        }
        all
    }

    /// Waits until the core node asks to close client connections. Returns the error code and the connection ids.
    pub async fn closed(&mut self) -> (Option<Code>, Vec<u64>) {
        let close = self.next_news(|news| news.close).await;
        (Code::from_number(close.why.unwrap().code), close.connections)
    }

    /// Waits until the core node asks this gateway to leave.
    pub async fn sent_away(&mut self) {
        self.next_news(|news| news.leaving.then_some(())).await;
    }

    async fn next_news<T>(&mut self, select: impl Fn(News) -> Option<T>) -> T {
        loop {
            let told =
                within_timeout("a delivery on the link", self.told.message()).await.unwrap().expect("it is followed");
            if let Some(found) = Told::decode(&told[..]).unwrap().news.into_iter().find_map(&select) {
                return found;
            }
        }
    }
}

/// Makes the handshake of a gateway that needs a core node with every shard.
pub async fn greet_as_older_gateway(core: SocketAddr) -> Result<(), Status> {
    let (mut grpc, greeting) = (connect(core).await, Greeting { proves: true }.encode_to_vec());
    grpc.ready().await.unwrap();
    grpc.unary(Request::new(greeting), PathAndQuery::from_static("/skein.Core/Hello"), RawCodec).await.map(drop)
}

async fn connect(core: SocketAddr) -> Grpc<Channel> {
    Grpc::new(Endpoint::from_shared(format!("http://{core}")).unwrap().connect().await.unwrap())
}

async fn open(
    grpc: &mut Grpc<Channel>,
    path: &'static str,
    says: impl Stream<Item = Vec<u8>> + Send + 'static,
) -> Streaming<Vec<u8>> {
    grpc.ready().await.unwrap();
    let mut request = Request::new(says);
    request.metadata_mut().insert("skein-link", "77".parse().unwrap());
    grpc.streaming(request, PathAndQuery::from_static(path), RawCodec).await.unwrap().into_inner()
}

#[derive(Clone, PartialEq, Message)]
struct Greeting {
    #[prost(bool, tag = "1")]
    proves: bool,
}

#[derive(Clone, PartialEq, Message)]
struct Follow {
    #[prost(string, tag = "1")]
    listen: String,
    #[prost(uint32, tag = "6")]
    known_level: u32,
    #[prost(bool, tag = "20")]
    uses_sources: bool,
}

#[derive(Clone, PartialEq, Message)]
pub struct Questions {
    #[prost(message, repeated, tag = "1")]
    pub questions: Vec<Question>,
}

#[derive(Clone, PartialEq, Message)]
pub struct Question {
    #[prost(uint64, tag = "1")]
    pub number: u64,
    #[prost(message, optional, tag = "2")]
    pub send: Option<Sends>,
    #[prost(message, optional, tag = "3")]
    pub ask: Option<Ask>,
    #[prost(message, optional, tag = "4")]
    pub announce: Option<Announce>,
    #[prost(message, optional, tag = "7")]
    pub resume: Option<Resume>,
    #[prost(message, optional, tag = "8")]
    pub here: Option<Here>,
    #[prost(message, optional, tag = "9")]
    pub announce_to_all: Option<AnnounceToAll>,
}

#[derive(Clone, PartialEq, Message)]
pub struct Sends {
    #[prost(uint64, tag = "1")]
    pub sender: u64,
    #[prost(fixed64, tag = "2")]
    pub origin: u64,
    #[prost(message, repeated, tag = "3")]
    pub messages: Vec<Outgoing>,
    #[prost(bytes = "vec", tag = "4")]
    pub proof: Vec<u8>,
}

#[derive(Clone, PartialEq, Message)]
pub struct Outgoing {
    #[prost(bytes = "vec", tag = "1")]
    pub conversation: Vec<u8>,
    #[prost(bytes = "vec", tag = "2")]
    pub client_msg_id: Vec<u8>,
    #[prost(uint32, tag = "3")]
    pub kind: u32,
    #[prost(bytes = "vec", tag = "4")]
    pub content: Vec<u8>,
    #[prost(uint64, tag = "6")]
    pub n: u64,
}

#[derive(Clone, PartialEq, Message)]
pub struct Ask {
    #[prost(uint64, tag = "1")]
    pub user: u64,
    #[prost(bool, tag = "2")]
    pub admin: bool,
    #[prost(uint32, tag = "3")]
    pub operation: u32,
    #[prost(bytes = "vec", tag = "8")]
    pub proof: Vec<u8>,
}

#[derive(Clone, PartialEq, Message)]
pub struct Announce {
    #[prost(uint32, tag = "1")]
    pub shard: u32,
    #[prost(fixed64, tag = "2")]
    pub connection: u64,
    #[prost(uint64, tag = "3")]
    pub user: u64,
    #[prost(bytes = "vec", tag = "6")]
    pub proof: Vec<u8>,
}

#[derive(Clone, PartialEq, Message)]
pub struct AnnounceToAll {
    #[prost(fixed64, tag = "1")]
    pub connection: u64,
    #[prost(uint64, tag = "2")]
    pub user: u64,
    #[prost(bytes = "vec", tag = "4")]
    pub proof: Vec<u8>,
}

#[derive(Clone, PartialEq, Message)]
pub struct Resume {
    #[prost(fixed64, repeated, tag = "1")]
    pub connections: Vec<u64>,
    #[prost(uint64, repeated, tag = "2")]
    pub users: Vec<u64>,
    #[prost(bytes = "vec", repeated, tag = "4")]
    pub passes: Vec<Vec<u8>>,
}

#[derive(Clone, PartialEq, Message)]
pub struct Here {
    #[prost(uint64, tag = "1")]
    pub user: u64,
    #[prost(message, optional, tag = "2")]
    pub device: Option<proto::Device>,
    #[prost(bytes = "vec", tag = "3")]
    pub proof: Vec<u8>,
}

#[derive(Clone, PartialEq, Message)]
pub struct Answers {
    #[prost(message, repeated, tag = "1")]
    pub answers: Vec<Answer>,
}

#[derive(Clone, PartialEq, Message)]
pub struct Answer {
    #[prost(uint64, tag = "1")]
    pub number: u64,
    #[prost(message, optional, tag = "2")]
    pub sent: Option<proto::SendReply>,
    #[prost(bytes = "vec", optional, tag = "3")]
    pub body: Option<Vec<u8>>,
    #[prost(message, optional, tag = "4")]
    pub refused: Option<proto::Error>,
    #[prost(message, optional, tag = "5")]
    pub attached: Option<Attached>,
    #[prost(message, optional, tag = "7")]
    pub vouched: Option<Vouched>,
    #[prost(message, optional, tag = "8")]
    pub unchanged: Option<Unchanged>,
}

#[derive(Clone, PartialEq, Message)]
pub struct Attached {}

#[derive(Clone, PartialEq, Message)]
pub struct Unchanged {}

#[derive(Clone, PartialEq, Message)]
pub struct Vouched {
    #[prost(bytes = "vec", tag = "2")]
    pub pass: Vec<u8>,
}

#[derive(Clone, PartialEq, Message)]
pub struct Told {
    #[prost(message, repeated, tag = "1")]
    pub news: Vec<News>,
}

#[derive(Clone, PartialEq, Message)]
pub struct News {
    #[prost(bool, tag = "4")]
    pub leaving: bool,
    #[prost(message, optional, tag = "9")]
    pub close: Option<Close>,
}

#[derive(Clone, PartialEq, Message)]
pub struct Close {
    #[prost(message, optional, tag = "1")]
    pub why: Option<proto::Error>,
    #[prost(fixed64, repeated, tag = "2")]
    pub connections: Vec<u64>,
}
