//! The receiver process: its connections receive messages, check them and send receipts.
//!
//! Times come from the machine's monotonic clock, which both processes share.

use std::sync::mpsc::{Receiver, TryRecvError};
use std::time::{Duration, Instant};

use anyhow::{Context, bail};
use bytes::Bytes;
use gateway::wire::frame::{FLAG_PUSH, Header};
use gateway::wire::operation::Operation;
use gateway::wire::proto;
use hashbrown::HashMap;
use serde::{Deserialize, Serialize};

use super::backfill::{Backfill, Read};
use super::plan::{MessageTexts, ReceiverCommand, ReceiverPlan, Window};
use super::receipt_turns::ReceiptTurns;
use crate::bench::check::{Checker, Findings};
use crate::bench::helper::{listen, reply};
use crate::bench::stamp::MessageStamp;
use crate::load::accounts::client_name;
use crate::load::latency::{Latency, Percentiles};
use crate::load::poll::{Poller, monotonic_ns};
use crate::load::wire::{Id, Link, Malformed, RecordView, decode, error_of, for_each_record};

/// Connect timeout.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// Timeout for all connections to complete the `hello` handshake and subscribe to live delivery.
const ATTACH_TIMEOUT: Duration = Duration::from_secs(60);
/// After sending ends, missing messages count as lost once nothing has arrived for this long.
const DELIVERY_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum number of conversations whose delivered and read positions are updated in one receipt request.
const CONVERSATIONS_PER_RECEIPT_MAX: usize = 1000;
/// Maximum wait for an event.
const POLL_TIMEOUT: Duration = Duration::from_millis(20);

/// The receiver's final report.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ReceiverReport {
    /// The checker's counts.
    pub findings: Findings,
    /// Number of messages received during the measurement window.
    pub received_in_window: u64,
    /// Latency from scheduled send time to arrival, for the messages scheduled within the measurement window.
    pub send_to_receive: Percentiles,
    /// One (scheduled send time, latency) pair, in nanoseconds, for each message in the measurement window. Filled only
    /// if per-message results were requested.
    pub each: Vec<(u64, u64)>,
    /// The number of the receivers' delivery and read receipts that the server refused.
    pub receipts_refused: u64,
    /// Deliver frames received.
    pub frames: u64,
}

/// A message that the receiver writes to stdout.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum ReceiverMessage {
    /// Every receiver connection has subscribed to live delivery and is caught up.
    Ready,
    /// The final report.
    Report(ReceiverReport),
}

/// Runs the receiver. Its plan and commands arrive on stdin.
pub fn run() -> anyhow::Result<()> {
    let (plan, orders) = listen()?;
    let mut process = ReceiverProcess::connect(plan)?;
    process.wait_until_caught_up()?;
    reply(&ReceiverMessage::Ready)?;
    let report = process.receive(&orders)?;
    reply(&ReceiverMessage::Report(report))
}

struct ReceiverConnection {
    link: Link,
    caught_up: bool,
    watching_writes: bool,
    /// Conversations that have had new messages since receipts were last sent.
    dirty: Vec<u32>,
    last_request: u32,
}

struct ReceiverProcess {
    plan: ReceiverPlan,
    poller: Poller,
    ready: Vec<usize>,
    connections: Vec<ReceiverConnection>,
    conversations: HashMap<Id, u32>,
    /// For each conversation, the highest seq_id for which a receipt was sent.
    receipted: Vec<u64>,
    checker: Checker,
    backfill: Backfill,
    texts: MessageTexts,
    window: Option<Window>,
    latency: Latency,
    each: Option<Vec<(u64, u64)>>,
    in_window: u64,
    receipts_refused: u64,
    frames: u64,
    now_ns: u64,
}

impl ReceiverProcess {
    fn connect(plan: ReceiverPlan) -> anyhow::Result<ReceiverProcess> {
        let poller = Poller::new()?;
        let mut connections = Vec::with_capacity(plan.receivers.len());
        for ((at, party), server) in plan.receivers.iter().enumerate().zip(plan.servers.iter().cycle()) {
            let mut link = Link::connect(server, CONNECT_TIMEOUT).context("cannot connect a receiver")?;
            if plan.websocket {
                link.upgrade_to_websocket().context("cannot connect a receiver")?;
            }
            link.outbox.put(Operation::Hello, 1, &hello_request(&party.token));
            link.flush()?;
            poller.add(link.stream(), at)?;
            connections.push(ReceiverConnection {
                link,
                caught_up: false,
                watching_writes: false,
                dirty: Vec::new(),
                last_request: 1,
            });
        }
        Ok(ReceiverProcess {
            poller,
            ready: Vec::new(),
            connections,
            conversations: plan.pairs.iter().enumerate().map(|(at, pair)| (pair.id, at as u32)).collect(),
            receipted: plan.pairs.iter().map(|pair| pair.base_seq).collect(),
            checker: Checker::new(plan.pairs.iter().map(|pair| pair.base_seq)),
            backfill: Backfill::default(),
            texts: MessageTexts::open(plan.texts.as_deref())?,
            window: None,
            latency: Latency::new(),
            each: None,
            in_window: 0,
            receipts_refused: 0,
            frames: 0,
            now_ns: monotonic_ns(),
            plan,
        })
    }

    fn wait_until_caught_up(&mut self) -> anyhow::Result<()> {
        let deadline = Instant::now() + ATTACH_TIMEOUT;
        while !self.connections.iter().all(|connection| connection.caught_up) {
            if Instant::now() > deadline {
                bail!("receivers were not caught up within {} s", ATTACH_TIMEOUT.as_secs());
            }
            self.poll_once()?;
        }
        Ok(())
    }

    fn receive(&mut self, orders: &Receiver<ReceiverCommand>) -> anyhow::Result<ReceiverReport> {
        let mut turns = ReceiptTurns::new(self.connections.len(), self.plan.receipts_ms);
        let (began, mut moved, mut received) = (Instant::now(), Instant::now(), 0);
        let mut finish: Option<Vec<(u64, u64)>> = None;
        loop {
            self.poll_once()?;
            self.request_missing_records()?;
            match orders.try_recv() {
                Ok(ReceiverCommand::Begin(window)) => self.window = Some(window),
                Ok(ReceiverCommand::KeepEach) => self.each = Some(Vec::new()),
                Ok(ReceiverCommand::Finish(acked)) => (finish, moved) = (Some(acked), Instant::now()),
                Err(TryRecvError::Empty) => {}
                Err(TryRecvError::Disconnected) if finish.is_some() => {}
                Err(TryRecvError::Disconnected) => bail!("the sender process has exited"),
            }
            turns.take(began.elapsed()).try_for_each(|at| self.send_receipts(at))?;
            if self.checker.findings.received != received {
                (received, moved) = (self.checker.findings.received, Instant::now());
            }
            if let Some(acked) = &finish
                && (self.checker.has_all(acked) || moved.elapsed() > DELIVERY_TIMEOUT)
            {
                self.checker.finish(acked);
                return Ok(self.build_report());
            }
        }
    }

    fn build_report(&mut self) -> ReceiverReport {
        ReceiverReport {
            findings: self.checker.findings,
            received_in_window: self.in_window,
            send_to_receive: self.latency.percentiles(),
            each: self.each.take().unwrap_or_default(),
            receipts_refused: self.receipts_refused,
            frames: self.frames,
        }
    }

    fn poll_once(&mut self) -> anyhow::Result<()> {
        let mut ready = std::mem::take(&mut self.ready);
        self.poller.wait(POLL_TIMEOUT, |token| ready.push(token))?;
        for token in ready.drain(..) {
            self.read_connection(token)?;
        }
        self.ready = ready;
        Ok(())
    }

    fn read_connection(&mut self, at: usize) -> anyhow::Result<()> {
        let connection = &mut self.connections[at];
        if connection.watching_writes && connection.link.flush()? {
            connection.watching_writes = false;
            self.poller.watch_writing(connection.link.stream(), at, false)?;
        }
        connection.link.inbox.reserve_large();
        connection.link.receive().context("a receiver's connection ended")?;
        let mut inbox = std::mem::take(&mut connection.link.inbox);
        self.now_ns = monotonic_ns();
        while let Some((header, body)) = inbox.next_frame()? {
            self.read_frames(at, &header, inbox.body(body))?;
        }
        self.connections[at].link.inbox = inbox;
        Ok(())
    }

    fn read_frames(&mut self, at: usize, header: &Header, body: &[u8]) -> anyhow::Result<()> {
        let operation = Operation::from_number(header.operation);
        if let Some(error) = error_of(header, body)? {
            if operation == Some(Operation::History) {
                self.backfill.finish_read(true);
                return Ok(());
            }
            if !matches!(operation, Some(Operation::Delivered | Operation::Read)) {
                bail!("the server refused a request from a receiver connection: {}", error.message);
            }
            self.receipts_refused += 1;
        }
        match operation {
            Some(Operation::Deliver) if header.flags & FLAG_PUSH != 0 => {
                self.frames += 1;
                self.on_records(at, body, true)?;
            }
            Some(Operation::History) => {
                self.backfill.finish_read(false);
                self.on_records(at, body, false)?;
            }
            Some(Operation::Attached) => self.on_catch_up(at, &decode(body)?),
            Some(Operation::CaughtUp) => self.connections[at].caught_up |= decode::<proto::CaughtUp>(body)?.all,
            Some(Operation::Closing) => bail!("closed: {}", decode::<proto::Error>(body)?.message),
            _ => {}
        }
        Ok(())
    }

    fn on_catch_up(&mut self, at: usize, attached: &proto::Attached) {
        for row in &attached.conversations {
            if let Some(&conversation) = self.conversations.get(&row.conversation[..]) {
                self.backfill.announce(at, conversation as usize, row.head_seq);
            }
        }
    }

    fn request_missing_records(&mut self) -> anyhow::Result<()> {
        let Some(Read { connection: at, conversation, seq_ids }) = self.backfill.next_read(&self.checker) else {
            return Ok(());
        };
        let (from_seq, to_seq) = seq_ids.into_inner();
        let conversation = Bytes::copy_from_slice(&self.plan.pairs[conversation].id);
        let connection = &mut self.connections[at];
        connection.last_request += 1;
        let request = proto::History { conversation, from_seq, to_seq, ..proto::History::default() };
        connection.link.outbox.put(Operation::History, connection.last_request, &request);
        self.flush(at)
    }

    fn on_records(&mut self, at: usize, body: &[u8], is_pushed: bool) -> Result<(), Malformed> {
        for_each_record(body, |record| {
            self.on_record(at, &record, is_pushed);
            Ok(())
        })
    }

    fn on_record(&mut self, at: usize, record: &RecordView<'_>, is_pushed: bool) {
        let Some(&conversation) = self.conversations.get(&record.conversation) else { return };
        let conversation_at = conversation as usize;
        if record.seq_id <= self.plan.pairs[conversation_at].base_seq {
            return;
        }
        let before = self.checker.seq_id(conversation_at);
        let is_skipped = match is_pushed {
            true => self.backfill.defers(conversation_at, record.seq_id, &self.checker),
            // The catch-up may have pushed the record while it was being read.
            false => record.seq_id <= before,
        };
        if is_skipped {
            return;
        }
        let stamp = MessageStamp::of_id(&record.client_msg_id);
        let intact = record.content == self.texts.of(stamp.number);
        if !self.checker.observe(conversation_at, record.seq_id, stamp.number, intact) {
            return;
        }
        if before == self.receipted[conversation_at] {
            self.connections[at].dirty.push(conversation);
        }
        if let Some(window) = &self.window {
            self.in_window += u64::from(window.holds(self.now_ns));
            if window.holds(stamp.due_ns) {
                let took_ns = self.now_ns.saturating_sub(stamp.due_ns);
                self.latency.record(took_ns);
                self.each.iter_mut().for_each(|each| each.push((stamp.due_ns, took_ns)));
            }
        }
    }

    /// Sends delivered and read receipts for each conversation of a connection that has had new messages.
    fn send_receipts(&mut self, at: usize) -> anyhow::Result<()> {
        let mut dirty = std::mem::take(&mut self.connections[at].dirty);
        for some in dirty.chunks(CONVERSATIONS_PER_RECEIPT_MAX) {
            let moves = some.iter().map(|&conversation| self.build_receipt(conversation as usize)).collect();
            let cursors = proto::Cursors { moves };
            let connection = &mut self.connections[at];
            for operation in [Operation::Delivered, Operation::Read] {
                connection.last_request += 1;
                connection.link.outbox.put(operation, connection.last_request, &cursors);
            }
        }
        dirty.clear();
        self.connections[at].dirty = dirty;
        self.flush(at)
    }

    fn flush(&mut self, at: usize) -> anyhow::Result<()> {
        let connection = &mut self.connections[at];
        if !connection.link.flush()? && !connection.watching_writes {
            connection.watching_writes = true;
            self.poller.watch_writing(connection.link.stream(), at, true)?;
        }
        Ok(())
    }

    fn build_receipt(&mut self, conversation: usize) -> proto::CursorMove {
        let seq_id = self.checker.seq_id(conversation);
        self.receipted[conversation] = seq_id;
        proto::CursorMove { conversation: Bytes::copy_from_slice(&self.plan.pairs[conversation].id), seq_id }
    }
}

fn hello_request(token: &str) -> proto::Hello {
    proto::Hello {
        version: 1,
        token: token.into(),
        device: "bench-receiver".into(),
        client: client_name(),
        attach: true,
        // The server may repeat the catch-up, for example when a shard moves. It must then include the missed records.
        bodies: true,
        ..proto::Hello::default()
    }
}
