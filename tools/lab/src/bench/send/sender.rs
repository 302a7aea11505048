//! The sending side of the benchmark: writes frames at their scheduled times, and matches and checks their acks.
//!
//! Invariants: a connection sends frames in order of their scheduled times. After the server refuses a message, the
//! connection sends nothing until all frames in flight are answered. It then increments its send epoch, which tells the
//! server that it is resuming. A refused message is counted but not retried. Every connection that may write, and has
//! a frame left in its schedule, is in the queue of due frames.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use anyhow::{Context, bail};
use gateway::client::Refusal;
use gateway::wire::frame::{FLAG_PUSH, Header};
use gateway::wire::operation::Operation;
use gateway::wire::proto;
use rand::SeedableRng;
use rand::rngs::SmallRng;

use super::due_queue::DueQueue;
use super::plan::{MessageTexts, Pair, Window};
use crate::bench::arrivals::SendSchedule;
use crate::bench::stamp::{MessageStamp, NUMBERS};
use crate::bench::zipf::Zipf;
use crate::common::time::now_ms;
use crate::load::accounts::{Account, client_name};
use crate::load::endpoint::Endpoint;
use crate::load::latency::Latency;
use crate::load::poll::{Poller, monotonic_ns};
use crate::load::wire::{Link, SendAck, decode, error_of};

/// Skew of the distribution of messages over conversations: the busiest of 1,000 conversations gets one message in
/// nine.
const ZIPF_EXPONENT: f64 = 0.9;
/// Timeout for opening one connection. In contrast, `HELLO_TIMEOUT` limits the time for all connections to complete
/// their `hello` handshake.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
const HELLO_TIMEOUT: Duration = Duration::from_secs(60);
/// After sending ends, stop waiting for acks once none has arrived for this long.
const ACK_TIMEOUT: Duration = Duration::from_secs(15);
/// Minimum interval between checks for frames that are due to be sent. Waking up for each frame would cost more than
/// sending it.
const SEND_CHECK_INTERVAL_NS: u64 = 100_000;
/// The interval between checks of how many messages have reached every receiver.
const DELIVERY_POLL_INTERVAL: Duration = Duration::from_millis(1);
/// The longest that one poll of the sockets waits for an event.
const POLL_TIMEOUT: Duration = Duration::from_millis(20);
/// Maximum bytes buffered for the socket. Further frames are postponed until the buffer drains.
const OUTBOX_BYTES_MAX: usize = 512 << 10;

/// Parameters of the message load that the send benchmark generates.
#[derive(Clone, Copy, Debug)]
pub struct LoadParameters {
    /// Messages per frame.
    pub batch: usize,
    /// Messages per second across all connections, or `None` for a closed loop.
    pub rate: Option<f64>,
    /// Maximum frames in flight per connection.
    pub window_frames: usize,
    /// Whether the connections are WebSockets. If so, the server addresses are those of the HTTP listeners.
    pub websocket: bool,
    /// Whether all conversations get the same share of the messages, instead of a skewed one.
    pub even_spread: bool,
}

/// The senders' counters.
#[derive(Default)]
pub struct Counts {
    /// Messages written.
    pub sent: u64,
    /// Messages acknowledged as durable.
    pub acked: u64,
    /// Messages acknowledged inside the measurement window.
    pub acked_in_window: u64,
    /// Messages refused.
    pub refused: u64,
    /// Reason for the first refusal.
    pub first_refusal: Option<String>,
    /// The number of sent messages that got no response.
    pub unanswered: u64,
    /// Number of acks whose seq_id equals the highest one already acknowledged in their conversation.
    pub order_violations: u64,
    /// Receipts pushed to senders.
    pub receipt_frames: u64,
}

struct InFlightFrame {
    request_id: u32,
    due_ns: u64,
    conversations: Vec<u32>,
}

struct SenderConnection {
    link: Link,
    arrivals: SendSchedule,
    zipf: Zipf,
    /// This sender's conversations. The `zipf` sampler picks one of them for each message.
    conversations: Vec<u32>,
    in_flight: VecDeque<InFlightFrame>,
    spare: Vec<Vec<u32>>,
    epoch: u32,
    refused: bool,
    last_request: u32,
    welcome: Option<proto::HelloReply>,
    watching_writes: bool,
}

/// All sending connections.
pub struct Senders {
    poller: Poller,
    ready: Vec<usize>,
    sockets: Vec<SenderConnection>,
    due: DueQueue,
    pairs: Vec<Pair>,
    texts: MessageTexts,
    load: LoadParameters,
    chance: SmallRng,
    /// For each conversation, the number that this sender assigned to the last message that it sent there.
    numbers: Vec<u32>,
    /// For each conversation: (number of acknowledged messages, highest acknowledged seq_id).
    acked: Vec<(u64, u64)>,
    ack: SendAck,
    latency: Latency,
    window: Window,
    counts: Counts,
    clock_ahead_ms: i64,
    unix_ms: u64,
    moved: Instant,
}

impl Senders {
    /// Connects all senders, assigning servers round-robin.
    pub fn connect(
        servers: &[Endpoint],
        parties: &[Account],
        pairs: Vec<Pair>,
        texts: MessageTexts,
        load: LoadParameters,
    ) -> anyhow::Result<Senders> {
        let mut senders = Senders {
            poller: Poller::new()?,
            ready: Vec::new(),
            sockets: Vec::with_capacity(parties.len()),
            due: DueQueue::new(parties.len()),
            numbers: vec![0; pairs.len()],
            acked: pairs.iter().map(|pair| (0, pair.base_seq)).collect(),
            ack: SendAck::default(),
            latency: Latency::new(),
            window: Window { from_ns: 0, to_ns: 0 },
            counts: Counts::default(),
            chance: SmallRng::seed_from_u64(0x5eed),
            clock_ahead_ms: 0,
            unix_ms: 0,
            moved: Instant::now(),
            pairs,
            texts,
            load,
        };
        for ((at, party), server) in parties.iter().enumerate().zip(servers.iter().cycle()) {
            let connection = senders.open_connection(server, at, party)?;
            senders.poller.add(connection.link.stream(), at)?;
            senders.sockets.push(connection);
        }
        senders.wait_for_hello_replies()?;
        Ok(senders)
    }

    fn open_connection(&self, server: &Endpoint, at: usize, party: &Account) -> anyhow::Result<SenderConnection> {
        let mine = self.pairs.iter().enumerate().filter(|(_, pair)| pair.sender as usize == at);
        let conversations: Vec<u32> = mine.map(|(conversation, _)| conversation as u32).collect();
        let ranks: Vec<usize> = conversations.iter().map(|&conversation| conversation as usize + 1).collect();
        let mut link = Link::connect(server, CONNECT_TIMEOUT).context("cannot connect a sender")?;
        if self.load.websocket {
            link.upgrade_to_websocket().context("cannot connect a sender")?;
        }
        link.outbox.put(Operation::Hello, 1, &hello_request(&party.token));
        link.flush()?;
        Ok(SenderConnection {
            link,
            arrivals: SendSchedule::closed(0, 0),
            zipf: Zipf::of_ranks(&ranks, if self.load.even_spread { 0.0 } else { ZIPF_EXPONENT }),
            conversations,
            in_flight: VecDeque::new(),
            spare: Vec::new(),
            epoch: 1,
            refused: false,
            last_request: 1,
            welcome: None,
            watching_writes: false,
        })
    }

    fn wait_for_hello_replies(&mut self) -> anyhow::Result<()> {
        let deadline = Instant::now() + HELLO_TIMEOUT;
        while self.sockets.iter().any(|connection| connection.welcome.is_none()) {
            if Instant::now() > deadline {
                bail!("senders got no reply to hello within {} s", HELLO_TIMEOUT.as_secs());
            }
            self.poll_once(POLL_TIMEOUT)?;
        }
        let Some(welcome) = self.sockets[0].welcome.as_ref() else { bail!("the benchmark has no sender connections") };
        self.clock_ahead_ms = welcome.server_time_ms as i64 - now_ms() as i64;
        let frame_bytes = self.load.batch * crate::load::wire::outgoing_bytes_max(self.texts.bytes_max()) + 32;
        if self.load.batch > welcome.batch_messages_max as usize || frame_bytes > welcome.frame_bytes_max as usize {
            bail!(
                "frames of {} messages do not fit the server's limits of {} messages and {} bytes per frame",
                self.load.batch,
                welcome.batch_messages_max,
                welcome.frame_bytes_max
            );
        }
        Ok(())
    }

    /// Sends until the measurement window ends, then waits for the acks. Calls `at_edges` at the start and at the end
    /// of the window. The optional callback `through` returns how many messages have reached all their receivers. If it
    /// is given, a closed-loop sender waits for delivery as well as for acks.
    pub fn run(
        &mut self,
        window: Window,
        mut at_edges: impl FnMut(),
        mut through: Option<&mut dyn FnMut() -> u64>,
    ) -> anyhow::Result<()> {
        self.window = window;
        self.start_schedules();
        let mut edges = [window.from_ns, window.to_ns].into_iter().peekable();
        self.moved = Instant::now();
        loop {
            let now_ns = monotonic_ns();
            if edges.next_if(|&edge| edge <= now_ns).is_some() {
                at_edges();
            }
            let room = through.as_mut().map(|through| self.remaining_frame_allowance(through()));
            self.write_due_frames(now_ns, room.unwrap_or(u64::MAX))?;
            self.counts.unanswered = self.counts.sent - self.counts.acked - self.counts.refused;
            if edges.peek().is_none() && (self.counts.unanswered == 0 || self.moved.elapsed() > ACK_TIMEOUT) {
                return Ok(());
            }
            self.poll_once(if room.is_some() { DELIVERY_POLL_INTERVAL } else { self.next_poll_timeout(now_ns) })?;
        }
    }

    fn start_schedules(&mut self) {
        let (begin_ns, end_ns, connections) = (monotonic_ns(), self.window.to_ns, self.sockets.len());
        self.due = DueQueue::new(connections);
        for at in 0..connections {
            self.sockets[at].arrivals = match self.load.rate {
                Some(rate) => SendSchedule::open(rate / self.load.batch as f64, at, connections, begin_ns, end_ns),
                None => SendSchedule::closed(begin_ns, end_ns),
            };
            self.queue_next_frame(at, begin_ns);
        }
    }

    /// Returns the counters.
    pub fn counts(&self) -> &Counts {
        &self.counts
    }

    /// Returns the latency to the durable ack for messages in the measurement window, measured from the scheduled send
    /// time (open loop) or the actual send time (closed loop).
    pub fn send_to_durable(&self) -> &Latency {
        &self.latency
    }

    /// Returns, for each conversation, the number of acknowledged messages and the highest seq_id.
    pub fn acked(&self) -> &[(u64, u64)] {
        &self.acked
    }

    fn next_poll_timeout(&self, now_ns: u64) -> Duration {
        self.due.next_due_ns().map_or(POLL_TIMEOUT, |due| {
            Duration::from_nanos(due.saturating_sub(now_ns).max(SEND_CHECK_INTERVAL_NS)).min(POLL_TIMEOUT)
        })
    }

    // ---- writing ----------------------------------------------------------------------------------

    /// Returns how many more frames may be written. The argument `through` is the number of messages that have reached
    /// all receivers.
    fn remaining_frame_allowance(&self, through: u64) -> u64 {
        let batch = self.load.batch as u64;
        let undelivered = (self.counts.sent - self.counts.refused).saturating_sub(through);
        (self.load.window_frames as u64 * self.sockets.len() as u64).saturating_sub(undelivered.div_ceil(batch))
    }

    fn write_due_frames(&mut self, now_ns: u64, mut room: u64) -> anyhow::Result<()> {
        self.unix_ms = now_ms().saturating_add_signed(self.clock_ahead_ms);
        while room > 0
            && let Some(at) = self.due.pop_due(now_ns)
        {
            while room > 0 && self.sockets[at].may_write(&self.load) {
                let Some(due_ns) = self.sockets[at].arrivals.take(now_ns) else { break };
                self.write_frame(at, due_ns);
                room -= 1;
            }
            self.flush(at)?;
            self.queue_next_frame(at, now_ns);
        }
        Ok(())
    }

    fn queue_next_frame(&mut self, at: usize, now_ns: u64) {
        let connection = &self.sockets[at];
        if connection.may_write(&self.load)
            && let Some(due_ns) = connection.arrivals.next_due(now_ns)
        {
            self.due.push(at, due_ns);
        }
    }

    fn write_frame(&mut self, at: usize, due_ns: u64) {
        let connection = &mut self.sockets[at];
        connection.last_request = connection.last_request.checked_add(1).unwrap_or(2);
        let request_id = connection.last_request;
        let mut conversations = connection.spare.pop().unwrap_or_default();
        let mut frame = connection.link.outbox.begin_send(request_id, connection.epoch);
        for _ in 0..self.load.batch {
            let conversation = connection.conversations[connection.zipf.draw(&mut self.chance)];
            let number = &mut self.numbers[conversation as usize];
            *number = (*number + 1) % NUMBERS;
            let id = MessageStamp { due_ns, number: *number }.to_id(self.unix_ms);
            frame.push(&self.pairs[conversation as usize].id, &id, self.texts.of(*number));
            conversations.push(conversation);
        }
        frame.finish();
        self.counts.sent += self.load.batch as u64;
        connection.in_flight.push_back(InFlightFrame { request_id, due_ns, conversations });
    }

    fn flush(&mut self, at: usize) -> anyhow::Result<()> {
        let connection = &mut self.sockets[at];
        let left = !connection.link.flush().context("a sender's connection ended")?;
        if left != connection.watching_writes {
            self.poller.watch_writing(connection.link.stream(), at, left)?;
            connection.watching_writes = left;
        }
        Ok(())
    }

    // ---- reading ----------------------------------------------------------------------------------

    fn poll_once(&mut self, wait: Duration) -> anyhow::Result<()> {
        let mut ready = std::mem::take(&mut self.ready);
        self.poller.wait(wait, |token| ready.push(token))?;
        for at in ready.drain(..) {
            self.read(at)?;
        }
        self.ready = ready;
        Ok(())
    }

    fn read(&mut self, at: usize) -> anyhow::Result<()> {
        if self.sockets[at].watching_writes {
            self.flush(at)?;
        }
        self.sockets[at].link.receive().context("a sender's connection ended")?;
        let mut inbox = std::mem::take(&mut self.sockets[at].link.inbox);
        let now_ns = monotonic_ns();
        while let Some((header, body)) = inbox.next_frame()? {
            self.read_frames(at, &header, inbox.body(body), now_ns)?;
        }
        self.sockets[at].link.inbox = inbox;
        self.queue_next_frame(at, now_ns);
        Ok(())
    }

    fn read_frames(&mut self, at: usize, header: &Header, body: &[u8], now_ns: u64) -> anyhow::Result<()> {
        let error = error_of(header, body)?;
        match (Operation::from_number(header.operation), error) {
            (Some(Operation::Send), error) => self.on_ack(at, header.request_id, body, error, now_ns)?,
            (_, Some(error)) => bail!("the server refused a request from a sender connection: {}", error.message),
            (Some(Operation::Hello), None) => self.sockets[at].welcome = Some(decode(body)?),
            (Some(Operation::Closing), None) => bail!("closed: {}", decode::<proto::Error>(body)?.message),
            (Some(Operation::Receipts), None) => self.counts.receipt_frames += u64::from(header.flags & FLAG_PUSH != 0),
            _ => {}
        }
        Ok(())
    }

    fn on_ack(
        &mut self,
        at: usize,
        request_id: u32,
        body: &[u8],
        error: Option<proto::Error>,
        now_ns: u64,
    ) -> anyhow::Result<()> {
        let connection = &mut self.sockets[at];
        let Some(place) = connection.in_flight.iter().position(|flight| flight.request_id == request_id) else {
            return Ok(());
        };
        let Some(mut flight) = connection.in_flight.remove(place) else { return Ok(()) };
        self.moved = Instant::now();
        match error {
            Some(error) => self.record_refusal(at, flight.conversations.len() as u64, Some(error)),
            None => {
                let mut ack = std::mem::take(&mut self.ack);
                ack.read(body)?;
                self.record_ack(at, &flight, &ack, now_ns);
                self.ack = ack;
            }
        }
        flight.conversations.clear();
        let connection = &mut self.sockets[at];
        connection.spare.push(flight.conversations);
        if connection.refused && connection.in_flight.is_empty() {
            connection.refused = false;
            connection.epoch += 1;
        }
        Ok(())
    }

    fn record_ack(&mut self, at: usize, flight: &InFlightFrame, ack: &SendAck, now_ns: u64) {
        let mut stored = 0;
        for (&conversation, &seq_id) in
            flight.conversations.iter().zip(&ack.seq_ids).filter(|(_, seq_id)| **seq_id != 0)
        {
            let (count, highest) = &mut self.acked[conversation as usize];
            // Acks for different frames may arrive out of order, so a seq_id below the highest so far is not an error.
            // Only a repeat of the highest seq_id is counted as a violation here. The receivers check the order.
            self.counts.order_violations += u64::from(seq_id == *highest);
            (*count, *highest) = (*count + 1, seq_id.max(*highest));
            stored += 1;
        }
        let refused = flight.conversations.len() as u64 - stored;
        if refused > 0 {
            self.record_refusal(at, refused, ack.refusals.first().and_then(|refusal| refusal.error.clone()));
        }
        self.counts.acked += stored;
        if self.window.holds(now_ns) {
            self.counts.acked_in_window += stored;
        }
        if self.window.holds(flight.due_ns) {
            self.latency.record_many(now_ns.saturating_sub(flight.due_ns), stored);
        }
    }

    fn record_refusal(&mut self, at: usize, messages: u64, error: Option<proto::Error>) {
        self.sockets[at].refused = true;
        self.counts.refused += messages;
        if self.counts.first_refusal.is_none() {
            self.counts.first_refusal = error.map(|error| Refusal::from(error).to_string());
        }
    }
}

impl SenderConnection {
    fn may_write(&self, load: &LoadParameters) -> bool {
        !self.refused
            && self.in_flight.len() < load.window_frames
            && self.link.outbox.pending_bytes() < OUTBOX_BYTES_MAX
    }
}

fn hello_request(token: &str) -> proto::Hello {
    proto::Hello {
        version: 1,
        token: token.into(),
        device: "bench-sender".into(),
        client: client_name(),
        attach: true,
        ..proto::Hello::default()
    }
}
