//! Baseline for fan-out: a bare loop that writes one delivery's bytes to the same number of sockets and receivers.
//!
//! The baseline implements just enough of the protocol for the simulated clients to read, parse and check frames as
//! they do with a real server. Any extra time that a server needs to reach the last member is the server's overhead.

use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::time::Duration;

use anyhow::Context;
use bytes::{Bytes, BytesMut};
use gateway::wire::frame::{self, FLAG_PUSH, FLAG_RESPONSE};
use gateway::wire::operation::Operation;
use gateway::wire::proto;

use crate::bench::arrivals::SendSchedule;
use crate::bench::crowd::plan::WorkerCommand;
use crate::bench::crowd::{ClientWorkerPool, CrowdReport};
use crate::bench::group::Group;
use crate::bench::send::plan::{MessageTexts, Window};
use crate::bench::stamp::MessageStamp;
use crate::load::poll::monotonic_ns;

/// Maximum messages per second that the baseline sends. Writing one message to 10,000 sockets takes about 50 ms.
const MESSAGES_PER_SECOND_MAX: f64 = 5.0;

/// Stands in for the server for `seconds`: writes each message directly to the socket of every group member.
pub fn measure(group: &Group, rate: Option<f64>, seconds: f64, processes: usize) -> anyhow::Result<CrowdReport> {
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let mut crowd = ClientWorkerPool::start(&group.plan(vec![listener.local_addr()?.into()]), processes)?;
    let members = group.members.len();
    let accepting = std::thread::spawn(move || accept(&listener, members));
    crowd.connect(members)?;
    let mut sockets =
        accepting.join().map_err(|_| anyhow::anyhow!("the thread that accepts connections panicked"))??;
    let window = Window::after(0.0, seconds);
    crowd.send(&WorkerCommand::Begin(window))?;
    let texts = MessageTexts::open(None)?;
    let mut due = SendSchedule::open(
        rate.unwrap_or(MESSAGES_PER_SECOND_MAX).min(MESSAGES_PER_SECOND_MAX),
        0,
        1,
        window.from_ns,
        window.to_ns,
    );
    let mut number = 0;
    while let Some(next_ns) = due.next_due(monotonic_ns()) {
        std::thread::sleep(Duration::from_nanos(next_ns.saturating_sub(monotonic_ns())));
        let Some(due_ns) = due.take(monotonic_ns()) else { continue };
        number += 1;
        let bytes = encode_delivery_frame(group, MessageStamp { due_ns, number }, texts.of(number));
        sockets.iter_mut().try_for_each(|socket| socket.write_all(&bytes))?;
    }
    crowd.finish(number.into())
}

/// Accepts `members` connections and answers each one's `hello` request.
fn accept(listener: &TcpListener, members: usize) -> anyhow::Result<Vec<TcpStream>> {
    let mut greeting = BytesMut::new();
    let (hello, caught_up) = (Operation::Hello.number(), Operation::CaughtUp.number());
    frame::encode(&mut greeting, FLAG_RESPONSE, hello, 1, &proto::HelloReply::default());
    frame::encode(&mut greeting, FLAG_PUSH, caught_up, 0, &proto::CaughtUp { step: None, all: true });
    let greet = |_| {
        let (mut socket, _) = listener.accept()?;
        socket.set_nodelay(true)?;
        let mut length = [0; 4];
        socket.read_exact(&mut length)?;
        let mut hello = vec![0; u32::from_le_bytes(length).min(frame::CLIENT_FRAME_BYTES_MAX as u32) as usize];
        socket.read_exact(&mut hello).context("the client's hello frame is truncated")?;
        socket.write_all(&greeting)?;
        Ok(socket)
    };
    (0..members).map(greet).collect()
}

/// Encodes the frame that a server would write to each member for one message.
fn encode_delivery_frame(group: &Group, stamp: MessageStamp, text: &[u8]) -> BytesMut {
    let unix = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap_or_default();
    let seq_id = group.head + u64::from(stamp.number);
    let record = proto::Record {
        conversation: Bytes::copy_from_slice(&group.id),
        seq_id,
        ordinal: seq_id,
        kind: 1,
        sender: group.owner.user,
        server_msg_id: u64::MAX,
        client_msg_id: Bytes::copy_from_slice(&stamp.to_id(unix.as_millis() as u64)),
        sent_at_ms: unix.as_millis() as u64,
        content: Bytes::copy_from_slice(text),
        ..proto::Record::default()
    };
    let step = Some(proto::CursorStep { slot: 1, value: seq_id });
    let mut bytes = BytesMut::new();
    frame::encode(
        &mut bytes,
        FLAG_PUSH,
        Operation::Deliver.number(),
        0,
        &proto::Deliver { records: vec![record], step },
    );
    bytes
}
