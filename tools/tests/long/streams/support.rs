//! A backend that writes streams over HTTP, and a device that reads raw frames.

use std::io::{Read, Write};
use std::net::TcpStream;

use bytes::BytesMut;
use prost::Message;
use serde_json::{Value, json};
use skein_protocol::frame::{self, Frame};
use skein_protocol::operation::Operation;
use skein_protocol::proto;
use skein_test_support::{TIMEOUT, wait_for_blocking};

use crate::backend_api::{call, create_key, post};
use crate::support::test_node::TestNode;

pub const OPEN: u64 = 1;
pub const FINISHED: u64 = 2;
pub const INTERRUPTED: u64 = 3;

/// A group of its owner, a writer and a reader, reached through a service key.
#[derive(Clone)]
pub struct Chat {
    pub http: String,
    pub key: String,
    pub conversation: Value,
}

impl Chat {
    pub fn create(node: &TestNode) -> Chat {
        let chat = Chat { http: node.http.clone(), key: create_key(node), conversation: Value::Null };
        for name in ["owner", "writer", "reader"] {
            chat.create_user(name);
        }
        chat.another_group()
    }

    pub fn another_group(&self) -> Chat {
        let group = json!({"name": "tea", "members": [self.id_of("writer"), self.id_of("reader")]});
        let created = call(&self.http, &self.key, Some("owner"), "group.create", group);
        Chat { conversation: created["conversation"].clone(), ..self.clone() }
    }

    /// The same conversation, through another server.
    pub fn at(&self, http: &str) -> Chat {
        Chat { http: http.into(), ..self.clone() }
    }

    pub fn create_user(&self, name: &str) -> Value {
        let user = json!({"name": name, "request_id": uuid::Uuid::now_v7().to_string()});
        call(&self.http, &self.key, None, "user.create", user)["user"].clone()
    }

    pub fn id_of(&self, name: &str) -> Value {
        call(&self.http, &self.key, None, "user.find", json!({"names": [name]}))["users"][0]["user"].clone()
    }

    /// Makes a request about the conversation, which must succeed.
    pub fn call(&self, user: &str, operation: &str, mut body: Value) -> Value {
        body["conversation"] = self.conversation.clone();
        call(&self.http, &self.key, Some(user), operation, body)
    }

    /// Makes a request about the conversation, and returns the name of its error.
    pub fn refusal(&self, user: &str, operation: &str, mut body: Value) -> Value {
        body["conversation"] = self.conversation.clone();
        post(&self.http, &self.key, Some(user), operation, body)["error"]["name"].clone()
    }

    pub fn open(&self) -> u64 {
        let request = json!({"client_msg_id": uuid::Uuid::now_v7().to_string()});
        self.call("writer", "message.stream_open", request)["seq_id"].as_u64().unwrap()
    }

    /// Opens a stream with a first piece. It starts over if a short idle limit ends the stream in between.
    pub fn open_with(&self, text: &str) -> u64 {
        wait_for_blocking("a stream to accept its first piece", || {
            Some(self.open()).filter(|seq| self.append_refusal(*seq, 0, text).is_null())
        })
    }

    pub fn append(&self, seq: u64, offset: usize, text: &str) -> usize {
        self.call("writer", "message.stream_append", piece(seq, offset, text))["length"].as_u64().unwrap() as usize
    }

    pub fn append_refusal(&self, seq: u64, offset: usize, text: &str) -> Value {
        self.refusal("writer", "message.stream_append", piece(seq, offset, text))
    }

    pub fn finish(&self, seq: u64, offset: usize, text: &str) -> u64 {
        self.call("writer", "message.stream_finish", piece(seq, offset, text))["seq_id"].as_u64().unwrap()
    }

    pub fn finish_refusal(&self, seq: u64, offset: usize, text: &str) -> Value {
        self.refusal("writer", "message.stream_finish", piece(seq, offset, text))
    }

    /// The state and text that the reader gets from `message.stream_get`.
    pub fn get(&self, seq: u64) -> Value {
        let stream = self.call("reader", "message.stream_get", json!({"seq_id": seq}));
        json!([stream["state"], stream["text"]])
    }

    /// The reader's history from `seq` on.
    pub fn records_from(&self, seq: u64) -> Vec<Value> {
        self.call("reader", "message.history", json!({"from_seq": seq}))["records"].as_array().unwrap().clone()
    }

    /// The state and content of a message in the reader's history, or "removed".
    pub fn stored(&self, seq: u64) -> Value {
        let message = self.records_from(seq).remove(0);
        if message["removed"] == true {
            json!("removed")
        } else {
            json!([message["extras"]["stream"], message["content"]])
        }
    }

    /// Like `stored`, once the stream has ended.
    pub fn ended(&self, seq: u64) -> Value {
        wait_for_blocking("the stream to end", || Some(self.stored(seq)).filter(|stored| stored[0] != OPEN))
    }
}

fn piece(seq: u64, offset: usize, text: &str) -> Value {
    json!({"seq_id": seq, "offset": offset, "text": text})
}

/// An attached connection.
pub struct Device {
    socket: TcpStream,
    unread: BytesMut,
}

impl Device {
    pub fn attach(address: &str, token: &str) -> Device {
        Device::with_interest(address, token, None)
    }

    pub fn with_interest(address: &str, token: &str, interest: Option<proto::SetInterest>) -> Device {
        let mut device = Device { socket: TcpStream::connect(address).unwrap(), unread: BytesMut::new() };
        device.socket.set_read_timeout(Some(TIMEOUT)).unwrap();
        let hello = proto::Hello { version: 1, token: token.into(), attach: true, interest, ..Default::default() };
        device.send(Operation::Hello, &hello);
        while !proto::CaughtUp::decode(device.next_of(Operation::CaughtUp).body).unwrap().all {}
        device
    }

    /// A connection that watches a room, and is not attached.
    pub fn watching(address: &str, token: &str, room: &Chat) -> Device {
        let mut device = Device { socket: TcpStream::connect(address).unwrap(), unread: BytesMut::new() };
        device.socket.set_read_timeout(Some(TIMEOUT)).unwrap();
        let conversation =
            skein_protocol::convert::id_bytes(u128::from_str_radix(room.conversation.as_str().unwrap(), 16).unwrap());
        device.send(Operation::Hello, &proto::Hello { version: 1, token: token.into(), ..Default::default() });
        device.send(Operation::WatchGroup, &proto::WatchGroup { conversation, ..Default::default() });
        assert_eq!(device.next_of(Operation::WatchGroup).header.flags & frame::FLAG_ERROR, 0);
        device
    }

    /// Waits for the next records of a watched room.
    pub fn watched_texts(&mut self, count: usize) -> Vec<bytes::Bytes> {
        let records = || proto::Watched::decode(self.next_of(Operation::Watched).body).unwrap().records;
        std::iter::repeat_with(records).flatten().take(count).map(|record| record.content).collect()
    }

    pub fn send(&mut self, operation: Operation, body: &impl Message) {
        let mut request = BytesMut::new();
        frame::encode(&mut request, 0, operation.number(), 1, body);
        self.socket.write_all(&request).unwrap();
    }

    fn next_frame(&mut self) -> Frame {
        loop {
            if let Some(frame) = frame::decode(&mut self.unread, frame::SERVER_FRAME_BYTES_MAX).unwrap() {
                return frame;
            }
            let mut bytes = [0; 4096];
            let count = self.socket.read(&mut bytes).unwrap();
            assert!(count > 0, "the server has closed the connection");
            self.unread.extend_from_slice(&bytes[..count]);
        }
    }

    fn next_of(&mut self, operation: Operation) -> Frame {
        std::iter::repeat_with(|| self.next_frame()).find(|frame| frame.header.operation == operation.number()).unwrap()
    }

    /// Returns the frames that the gateway has queued so far.
    pub fn queued_frames(&mut self) -> Vec<Frame> {
        self.send(Operation::Ping, &proto::Ping::default());
        let frames = std::iter::repeat_with(|| self.next_frame());
        frames.take_while(|frame| frame.header.operation != Operation::Ping.number()).collect()
    }

    /// Returns the pieces that the gateway has queued so far.
    pub fn queued_pieces(&mut self) -> Vec<proto::StreamPiece> {
        self.queued_frames().iter().filter_map(as_piece).collect()
    }

    /// Waits for the next edit record.
    pub fn next_edit(&mut self) -> proto::Record {
        let records = || proto::Deliver::decode(self.next_of(Operation::Deliver).body).unwrap().records;
        std::iter::repeat_with(records).flatten().find(|record| record.edited.is_some()).unwrap()
    }
}

pub fn as_piece(frame: &Frame) -> Option<proto::StreamPiece> {
    (frame.header.operation == Operation::StreamHint.number()).then(|| Message::decode(frame.body.clone()).unwrap())
}

/// Appends to `text` until a device gets a piece, which must match it. Any single piece may be dropped.
pub fn append_until_received(chat: &Chat, seq: u64, text: &mut String, device: &mut Device) {
    let start = text.len();
    let piece = wait_for_blocking("a piece to arrive", || {
        text.push_str(&format!("{} ", text.len()));
        chat.append(seq, 0, text);
        device.queued_pieces().pop().filter(|piece| piece.offset as usize + piece.text.len() > start)
    });
    assert!(piece.seq_id == seq && text[piece.offset as usize..].starts_with(&piece.text), "{piece:?} of {text}");
}
