//! A minimal client that knows only frames and bodies, so a test controls exactly what is sent.

pub mod http;
pub mod link;
pub mod websocket;

use std::path::Path;
use std::sync::{Arc, Weak};

use bytes::{Bytes, BytesMut};
use gateway::config::{Config, Size};
use gateway::node::Node;
use gateway::wire::frame::{self, FLAG_ERROR, FLAG_PUSH, FLAG_RESPONSE, Frame, SERVER_FRAME_BYTES_MAX};
use gateway::wire::operation::Operation;
use gateway::wire::{convert, proto};
use logstore::id::ConversationId;
use prost::Message;
use sequencer::Shard;
use skein_test_support::{wait_for, within_timeout};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpSocket, TcpStream};

use crate::placement::{OTHER_NODES, start_node};

/// Starts a dev node on free ports.
pub async fn start(data_dir: &Path) -> Node {
    start_with(data_dir, |_| {}).await
}

/// Starts a dev node with a modified configuration.
pub async fn start_with(data_dir: &Path, change: impl FnOnce(&mut Config)) -> Node {
    let mut config = Config {
        dev: true,
        data_dir: data_dir.to_path_buf(),
        listen: ([127, 0, 0, 1], 0).into(),
        http: ([127, 0, 0, 1], 0).into(),
        shards: 4,
        ..Config::default()
    };
    config.journal.file_bytes = Size(8 << 20);
    change(&mut config);
    start_node(config).await
}

/// Returns the replica that leads a conversation's shard, on `node` or on another node of its cluster.
pub async fn leader_of(node: &Node, conversation: ConversationId) -> Arc<Shard> {
    let find = || {
        let others: Vec<_> = OTHER_NODES.lock().unwrap().iter().filter_map(Weak::upgrade).collect();
        let cluster = others.iter().filter(|other| other.history() == node.history()).chain([node.sequencer()]);
        cluster.filter_map(|member| member.handle_of(conversation).local()).find(|replica| replica.leads())
    };
    wait_for("a leader", async || find()).await
}

/// A UUIDv7 with the current time.
pub fn new_id() -> Bytes {
    convert::id_bytes(uuid::Uuid::now_v7().as_u128())
}

fn close_reason(frame: &Frame) -> Option<String> {
    match Operation::from_number(frame.header.operation)? {
        Operation::Drain => Some(proto::Drain::decode(frame.body.clone()).ok()?.reason),
        Operation::Closing => Some(proto::Error::decode(frame.body.clone()).ok()?.message),
        _ => None,
    }
}

/// A plain TCP or TLS stream.
pub trait Stream: AsyncRead + AsyncWrite + Unpin + Send {}

impl<S: AsyncRead + AsyncWrite + Unpin + Send> Stream for S {}

/// A client connection that sends and receives raw frames.
pub struct Raw {
    pub stream: Box<dyn Stream>,
    buffer: BytesMut,
    request_id: u32,
    /// Server pushes that arrived while waiting for a response.
    pushes: Vec<Frame>,
    /// The last reason that the server gave for ending the connection.
    close_reason: Option<String>,
}

impl Raw {
    pub async fn connect(node: &Node) -> Raw {
        Raw::over(TcpStream::connect(node.client_addr()).await.unwrap())
    }

    /// A connection with a small receive buffer.
    pub async fn connect_with_small_buffer(node: &Node) -> Raw {
        let socket = TcpSocket::new_v4().unwrap();
        socket.set_recv_buffer_size(8 << 10).unwrap();
        Raw::over(socket.connect(node.client_addr()).await.unwrap())
    }

    /// A TLS connection to a server with this certificate.
    pub async fn connect_tls(node: &Node, cert: rustls_pki_types::CertificateDer<'static>) -> Raw {
        let mut roots = rustls::RootCertStore::empty();
        roots.add(cert).unwrap();
        let provider = std::sync::Arc::new(sequencer::crypto_provider());
        let config =
            rustls::ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions().unwrap();
        let config = config.with_root_certificates(roots).with_no_client_auth();
        let tcp = TcpStream::connect(node.client_addr()).await.unwrap();
        let name = rustls_pki_types::ServerName::try_from("localhost").unwrap();
        let tls = tokio_rustls::TlsConnector::from(std::sync::Arc::new(config)).connect(name, tcp).await.unwrap();
        Raw::from_stream(Box::new(tls))
    }

    pub fn over(stream: TcpStream) -> Raw {
        stream.set_nodelay(true).unwrap();
        Raw::from_stream(Box::new(stream))
    }

    pub fn from_stream(stream: Box<dyn Stream>) -> Raw {
        Raw { stream, buffer: BytesMut::new(), request_id: 0, pushes: Vec::new(), close_reason: None }
    }

    /// A connection that has completed `hello`.
    pub async fn signed_in(node: &Node, token: &str) -> Raw {
        let mut raw = Raw::connect(node).await;
        raw.hello(hello(token)).await;
        raw
    }

    /// Connects, subscribes to live delivery and waits until caught up. Returns the connection and the pushes received
    /// so far.
    pub async fn attached(node: &Node, token: &str, cursor: Option<proto::Cursor>) -> (Raw, ReceivedPushes) {
        Raw::connect(node).await.attach(token, cursor).await
    }

    pub async fn attach(self, token: &str, cursor: Option<proto::Cursor>) -> (Raw, ReceivedPushes) {
        self.attach_as(proto::Hello { attach: true, bodies: true, cursor, ..hello(token) }).await
    }

    /// Subscribes this connection to live delivery, using the given `hello` request.
    pub async fn attach_as(mut self, hello: proto::Hello) -> (Raw, ReceivedPushes) {
        let reply = self.hello(hello).await;
        let mut told = ReceivedPushes { history: reply.history, ..ReceivedPushes::default() };
        while !told.all {
            told.take(self.push().await);
        }
        (self, told)
    }

    pub async fn hello(&mut self, hello: proto::Hello) -> proto::HelloReply {
        self.call(Operation::Hello, &hello).await.unwrap()
    }

    /// Writes a request and returns its id.
    pub async fn send(&mut self, operation: Operation, body: &impl Message) -> u32 {
        self.request_id += 1;
        let mut out = BytesMut::new();
        frame::encode(&mut out, 0, operation.number(), self.request_id, body);
        self.stream.write_all(&out).await.unwrap();
        self.request_id
    }

    /// Writes raw bytes to the socket, without framing.
    pub async fn write(&mut self, bytes: &[u8]) {
        self.stream.write_all(bytes).await.unwrap();
    }

    /// Sends a request and waits for its response, queuing any pushes.
    pub async fn call<T: Message + Default>(
        &mut self,
        operation: Operation,
        body: &impl Message,
    ) -> Result<T, proto::Error> {
        let id = self.send(operation, body).await;
        self.answer(id).await
    }

    /// Sends a request as a newer client would, with fields that this version does not know.
    pub async fn call_with_unknown_fields<T: Message + Default>(
        &mut self,
        operation: Operation,
        body: &impl Message,
    ) -> Result<T, proto::Error> {
        self.request_id += 1;
        let mut out = BytesMut::new();
        frame::encode_with(&mut out, 0, operation.number(), self.request_id, |out| {
            // Unknown fields: 500 is a varint, 501 is bytes, and 502 and 503 are fixed-width.
            out.extend_from_slice(b"\xa0\x1f\x2a\xaa\x1f\x03new");
            body.encode_raw(out);
            out.extend_from_slice(b"\xb1\x1f\x01\x02\x03\x04\x05\x06\x07\x08\xbd\x1f\x01\x02\x03\x04");
        });
        self.stream.write_all(&out).await.unwrap();
        self.answer(self.request_id).await
    }

    pub async fn answer<T: Message + Default>(&mut self, id: u32) -> Result<T, proto::Error> {
        loop {
            let frame = self.expect_frame().await;
            if frame.header.flags & FLAG_PUSH != 0 {
                self.pushes.push(frame);
                continue;
            }
            assert_eq!((frame.header.request_id, frame.header.flags & FLAG_RESPONSE), (id, FLAG_RESPONSE));
            return match frame.header.flags & FLAG_ERROR {
                0 => Ok(T::decode(frame.body).unwrap()),
                _ => Err(proto::Error::decode(frame.body).unwrap()),
            };
        }
    }

    /// Waits for the next frame that the server pushes.
    pub async fn push(&mut self) -> Frame {
        if !self.pushes.is_empty() {
            return self.pushes.remove(0);
        }
        let frame = self.expect_frame().await;
        assert_eq!(frame.header.flags, FLAG_PUSH);
        frame
    }

    /// Removes and returns the server pushes that arrived while waiting for a response.
    pub fn pushed(&mut self) -> Vec<Frame> {
        std::mem::take(&mut self.pushes)
    }

    /// Waits for the next `Deliver` push, which carries conversation records.
    pub async fn deliver(&mut self) -> proto::Deliver {
        loop {
            let frame = self.push().await;
            if frame.header.operation == Operation::Deliver.number() {
                return proto::Deliver::decode(frame.body).unwrap();
            }
        }
    }

    /// Returns the next frame, or `None` if the server has closed the connection.
    pub async fn frame(&mut self) -> Option<Frame> {
        let read = async {
            loop {
                if let Some(frame) = frame::decode(&mut self.buffer, SERVER_FRAME_BYTES_MAX).unwrap() {
                    return Some(frame);
                }
                self.buffer.reserve(4096);
                match self.stream.read_buf(&mut self.buffer).await {
                    Ok(0) | Err(_) => return None,
                    Ok(_) => {}
                }
            }
        };
        let frame = within_timeout("a frame", read).await?;
        self.close_reason = close_reason(&frame).or(self.close_reason.take());
        Some(frame)
    }

    async fn expect_frame(&mut self) -> Frame {
        let frame = self.frame().await;
        frame.unwrap_or_else(|| panic!("the server closed the connection; its reason: {:?}", self.close_reason))
    }

    /// Returns the next bytes received, or `None` if the server has closed the connection.
    pub async fn raw_bytes(&mut self) -> Option<Vec<u8>> {
        let mut bytes = vec![0; 4096];
        let read = within_timeout("bytes from the peer", self.stream.read(&mut bytes)).await;
        read.ok().filter(|count| *count > 0).map(|count| bytes[..count].to_vec())
    }

    /// Waits for the server to close the connection, and returns the error in its last frame.
    pub async fn closing(&mut self) -> Option<proto::Error> {
        let mut last = None;
        while let Some(frame) = self.frame().await {
            if frame.header.operation == Operation::Closing.number() {
                last = Some(proto::Error::decode(frame.body).unwrap());
            }
        }
        last
    }

    /// Sends texts to one conversation and waits until they are durable.
    pub async fn send_texts(&mut self, conversation: &Bytes, texts: &[&str]) -> proto::SendReply {
        let messages = texts.iter().map(|text| text_message(conversation, text)).collect();
        self.call(Operation::Send, &proto::Send { messages, ..Default::default() }).await.unwrap()
    }

    /// Sends a text from a second connection, and returns its seq_id once this attached connection has received it.
    ///
    /// With placed shards, a connection subscribes to a new conversation's shard in the background, and misses
    /// best-effort pushes such as receipts until then. A message always arrives, and shows that it has subscribed.
    pub async fn send_and_receive(&mut self, node: &Node, token: &str, conversation: &Bytes, text: &str) -> u64 {
        let seq_id = Raw::signed_in(node, token).await.send_texts(conversation, &[text]).await.seq_ids[0];
        let is_sent = |record: &proto::Record| record.conversation == conversation && record.seq_id == seq_id;
        while !self.deliver().await.records.iter().any(is_sent) {}
        seq_id
    }

    pub async fn history(&mut self, conversation: &Bytes) -> Vec<proto::Record> {
        let request = proto::History { conversation: conversation.clone(), ..Default::default() };
        self.call::<proto::HistoryReply>(Operation::History, &request).await.unwrap().records
    }
}

/// The server pushes that a device subscribed to live delivery has received.
#[derive(Default)]
pub struct ReceivedPushes {
    pub history: Bytes,
    pub rows: Vec<proto::Conversation>,
    pub records: Vec<proto::Record>,
    pub steps: Vec<proto::CursorStep>,
    pub reset: bool,
    pub all: bool,
    /// Whether the last record came from a catch-up, whose step follows in a later push.
    awaits_step: bool,
}

impl ReceivedPushes {
    /// Takes pushes until `count` texts of the conversation have arrived, and the cursor has passed them.
    pub async fn receive_texts(&mut self, device: &mut Raw, conversation: &Bytes, count: usize) {
        while self.texts(conversation).len() < count || self.awaits_step {
            self.take(device.push().await);
        }
    }

    pub fn take(&mut self, frame: Frame) {
        let mut step = |step: proto::CursorStep| {
            self.steps.retain(|s| s.slot != step.slot);
            self.steps.push(step);
        };
        match Operation::from_number(frame.header.operation).unwrap() {
            Operation::Attached => self.rows.extend(proto::Attached::decode(frame.body).unwrap().conversations),
            Operation::Deliver => {
                let deliver = proto::Deliver::decode(frame.body).unwrap();
                self.awaits_step = deliver.step.is_none();
                self.records.extend(deliver.records);
                deliver.step.into_iter().for_each(&mut step);
            }
            Operation::CaughtUp => {
                let caught_up = proto::CaughtUp::decode(frame.body).unwrap();
                caught_up.step.into_iter().for_each(&mut step);
                (self.all, self.awaits_step) = (caught_up.all, self.awaits_step && !caught_up.all);
            }
            Operation::CursorReset => self.reset = true,
            _ => {}
        }
    }

    pub fn cursor(&self) -> Option<proto::Cursor> {
        Some(proto::Cursor { history: self.history.clone(), steps: self.steps.clone() })
    }

    /// The texts of one conversation, in the order received.
    pub fn texts(&self, conversation: &Bytes) -> Vec<String> {
        texts(self.records.iter().filter(|record| record.conversation == conversation))
    }
}

pub fn texts<'a>(records: impl IntoIterator<Item = &'a proto::Record>) -> Vec<String> {
    let of_text = records.into_iter().filter(|record| record.kind == 1);
    of_text.map(|record| String::from_utf8(record.content.to_vec()).unwrap()).collect()
}

pub fn hello(token: &str) -> proto::Hello {
    proto::Hello { version: 1, token: token.into(), device: "test".into(), ..Default::default() }
}

pub fn text_message(conversation: &Bytes, text: &str) -> proto::Outgoing {
    proto::Outgoing {
        conversation: conversation.clone(),
        client_msg_id: new_id(),
        kind: 1,
        content: Bytes::copy_from_slice(text.as_bytes()),
        extras: None,
    }
}

/// Registers an account.
pub async fn register(node: &Node, name: &str) -> proto::Tokens {
    let request = proto::Register {
        name: name.into(),
        password: format!("{name}-password"),
        request_id: new_id(),
        invite: String::new(),
    };
    Raw::connect(node).await.call(Operation::Register, &request).await.unwrap()
}

/// Makes two users friends, which lets each see the other's presence and receipts.
pub async fn befriend(node: &Node, one: &proto::Tokens, other: &proto::Tokens) {
    for (by, user) in [(one, other.user), (other, one.user)] {
        let ask = proto::AskFriend { user, greeting: String::new() };
        let mut raw = Raw::signed_in(node, &by.access_token).await;
        raw.call::<proto::Contact>(Operation::AskFriend, &ask).await.unwrap();
    }
}

/// Creates a group with the caller and these members.
pub async fn create_group(raw: &mut Raw, name: &str, members: &[u64]) -> Bytes {
    let request =
        proto::CreateGroup { name: name.into(), members: members.to_vec(), request_id: new_id(), extra: String::new() };
    raw.call::<proto::GroupReply>(Operation::CreateGroup, &request).await.unwrap().conversation
}

/// Opens the 1:1 conversation with the user called `name`, and returns its id.
pub async fn open(raw: &mut Raw, name: &str) -> Bytes {
    let request = proto::OpenDirect { name: name.into(), ..Default::default() };
    raw.call::<proto::Conversation>(Operation::OpenDirect, &request).await.unwrap().conversation
}
