//! NATS JetStream: a message is published to a stream with an id for deduplication, and the stream's `republish`
//! setting delivers it once it is stored.

use std::io::{self, Write};
use std::time::{Duration, Instant};
use std::{array, thread};

use crate::Result;
use crate::connection::Connection;
use crate::message::{BODY_BYTES, Message, decimal_len, parse_decimal};
use crate::peer::{Line, Peer, unexpected};

/// Each stream is one Raft group. Several of them let NATS use all cores and nodes.
const STREAMS: usize = 4;
const CALL_TIMEOUT: Duration = Duration::from_secs(1);
const RETRY_INTERVAL: Duration = Duration::from_millis(100);
const READY_TIMEOUT: Duration = Duration::from_secs(60);
/// With `no_responders`, a message that reaches no stream is answered with a status instead of being dropped.
const CONNECT: &str = r#"CONNECT {"verbose":false,"headers":true,"no_responders":true}"#;
const HEADER_START: &str = "NATS/1.0\r\nNats-Msg-Id: ";
const HEADER_END: &str = "\r\n\r\n";

#[derive(Clone, Copy)]
pub struct Nats;

impl Peer for Nats {
    /// Creates the streams with a replica on every node, and waits until every node can reach their leaders.
    fn prepare(self, ports: &[u16]) -> Result<()> {
        thread::scope(|scope| {
            let threads: [_; STREAMS] = array::from_fn(|stream| scope.spawn(move || create_stream(stream, ports)));
            threads.into_iter().try_for_each(|thread| thread.join().map_err(|_| "creating a stream panicked")?)
        })
    }

    fn connect_sender(self, port: u16, sender: usize) -> Result<Connection<Self>> {
        subscribe(port, &format!("ack.{sender}"))
    }

    fn connect_receiver(self, port: u16, sender: usize) -> Result<Connection<Self>> {
        subscribe(port, &format!("to.{sender}.>"))
    }

    fn encode(self, message: &Message, out: &mut Vec<u8>) -> io::Result<()> {
        let Message { sender, conversation, number, .. } = *message;
        let id_len = decimal_len(sender as u64) + "-".len() + decimal_len(number);
        let header_len = HEADER_START.len() + id_len + HEADER_END.len();
        let (stream, total_len) = (sender % STREAMS, header_len + BODY_BYTES);
        write!(out, "HPUB c{stream}.{sender}.{conversation} ack.{sender} {header_len} {total_len}\r\n")?;
        write!(out, "{HEADER_START}{sender}-{number}{HEADER_END}")?;
        out.write_all(&message.body()?)?;
        out.write_all(b"\r\n")
    }

    fn parse_line(self, line: &[u8]) -> Result<Line> {
        let mut words = line.split(|&byte| byte == b' ');
        match (words.next(), words.next_back().and_then(parse_decimal)) {
            (Some(b"MSG" | b"HMSG"), Some(length)) => Ok(Line::Payload(length as usize)),
            (Some(b"PING"), _) => Ok(Line::Heartbeat(b"PONG\r\n")),
            (Some(b"INFO"), _) => Ok(Line::Ignored),
            _ => unexpected(line),
        }
    }

    /// A refusal is either a status header or a JSON object with an `error` field.
    fn is_ack(self, answer: &[u8]) -> bool {
        const ERROR: &[u8] = br#""error":"#;
        answer.starts_with(b"{") && !answer.windows(ERROR.len()).any(|window| window == ERROR)
    }
}

/// Opens a connection with one subscription. A message to itself confirms that the server has registered it.
fn subscribe(port: u16, subject: &str) -> Result<Connection<Nats>> {
    let mut connection = Connection::open(Nats, port)?;
    let matching = subject.replace('>', "ready");
    connection.request(&format!("{CONNECT}\r\nSUB {subject} 1\r\nPUB {matching} 0\r\n\r\n"))?;
    Ok(connection)
}

fn create_stream(stream: usize, ports: &[u16]) -> Result<()> {
    let storage = format!(r#""storage":"file","num_replicas":{}"#, ports.len());
    let republish = format!(r#""republish":{{"src":"c{stream}.>","dest":"to.>"}}"#);
    let config = format!(r#"{{"name":"S{stream}","subjects":["c{stream}.>"],{storage},{republish}}}"#);
    call_until_ready(ports[0], &format!("STREAM.CREATE.S{stream}"), &config, |_| true)?;
    // Only the leader knows whether the replicas are current. It answers INFO, whereas any replica may answer CREATE.
    let is_current = |answer: &str| !answer.contains(r#""current":false"#);
    ports.iter().try_for_each(|&port| call_until_ready(port, &format!("STREAM.INFO.S{stream}"), "", is_current))
}

/// Repeats an idempotent call of the JetStream API until it succeeds and its answer `is_ready`. While a new cluster
/// finds its nodes and elects leaders, calls fail or get no answer.
fn call_until_ready(port: u16, call: &str, body: &str, is_ready: fn(&str) -> bool) -> Result<()> {
    let (began, inbox) = (Instant::now(), format!("answer.{port}.{call}"));
    loop {
        let mut connection = subscribe(port, &inbox)?;
        connection.set_read_timeout(CALL_TIMEOUT)?;
        let answer = connection.request(&format!("PUB $JS.API.{call} {inbox} {}\r\n{body}\r\n", body.len()));
        let answer = answer.unwrap_or_else(|error| error.to_string());
        if Nats.is_ack(answer.as_bytes()) && is_ready(&answer) {
            return Ok(());
        }
        if began.elapsed() > READY_TIMEOUT {
            return Err(format!("{call} did not succeed: {}", answer.trim_end()).into());
        }
        thread::sleep(RETRY_INTERVAL);
    }
}
