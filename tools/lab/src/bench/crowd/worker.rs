//! A benchmark worker process: a single thread with thousands of simulated clients that connect, receive messages and
//! check them.
//!
//! Invariants: connections share one large read buffer instead of having one each. Each record counts once per client,
//! in order. Redelivery after a reconnect is not a fault, because a client's session cursor may lag behind what it
//! received.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::sync::mpsc::{Receiver, TryRecvError};
use std::time::{Duration, Instant};

use anyhow::{Context, bail};
use bytes::Bytes;
use gateway::wire::frame::Header;
use gateway::wire::operation::Operation;
use gateway::wire::proto;

use super::member::{ConnectionState, Member};
use super::plan::{ConnectParams, ConnectProgress, CrowdPlan, CrowdReport, WorkerCommand, WorkerMessage};
use super::tally::DeliveryTracker;
use super::viewers::Viewers;
use crate::bench::check::Checker;
use crate::bench::helper::{listen, reply};
use crate::bench::priority;
use crate::bench::send::plan::{MessageTexts, Window};
use crate::bench::stamp::MessageStamp;
use crate::load::endpoint::Endpoint;
use crate::load::latency::Latency;
use crate::load::link::ReceiveBuffer;
use crate::load::poll::{Poller, monotonic_ns};
use crate::load::wire::{Malformed, RecordView, decode, error_of, for_each_record, parse_step};

/// After sending ends, missing records count as lost once nothing has arrived for this long.
const DELIVERY_TIMEOUT: Duration = Duration::from_secs(10);
/// Number of sockets to read before yielding the CPU. Without yielding, even an idle-priority thread keeps a CPU for a
/// whole time slice.
const READS_BEFORE_YIELD: usize = 4;
/// Maximum wait for an event.
const POLL_TIMEOUT: Duration = Duration::from_millis(20);
/// Polling interval while members are waiting to connect.
const CONNECT_POLL_INTERVAL: Duration = Duration::from_millis(1);
/// Each member sends a heartbeat once every `TICKS_PER_HEARTBEAT` ticks of `HEARTBEAT_TICK`. A server closes connections after 90 s of silence.
const HEARTBEAT_TICK: Duration = Duration::from_millis(250);
const TICKS_PER_HEARTBEAT: usize = 80;
/// Minimum interval between reports of how many records have reached every member.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(1);

/// Runs a worker process. Its plan and commands arrive on stdin.
pub fn run() -> anyhow::Result<()> {
    let (plan, orders) = listen()?;
    priority::apply_to_thread();
    Worker::new(plan)?.run_event_loop(&orders)
}

/// Does nothing until the parent process exits.
fn wait_for_parent(orders: &Receiver<WorkerCommand>) -> anyhow::Result<()> {
    while orders.recv().is_ok() {}
    Ok(())
}

struct Worker {
    plan: CrowdPlan,
    poller: Poller,
    ready: Vec<usize>,
    members: Vec<Member>,
    /// Read buffer shared by all connections.
    inbox: ReceiveBuffer,
    /// Members waiting to connect, by due time.
    connect_queue: BinaryHeap<Reverse<(u64, usize)>>,
    coming: usize,
    at_once: usize,
    arrival: (Latency, ConnectProgress),
    /// Disconnected members reconnect within this many milliseconds. With `None`, a disconnect is an error.
    back_within_ms: Option<u64>,
    history: Bytes,
    checker: Checker,
    /// Present if the clients watch a room. Its findings go into those of `checker`.
    viewers: Option<Viewers>,
    texts: MessageTexts,
    tally: DeliveryTracker,
    window: Option<Window>,
    receive: Latency,
    in_window: u64,
    repeated: u64,
    now_ns: u64,
}

impl Worker {
    fn new(plan: CrowdPlan) -> anyhow::Result<Worker> {
        let head = plan.group.map_or(0, |(_, head)| head);
        let mut inbox = ReceiveBuffer::default();
        inbox.reserve_large();
        let viewers = |owner| anyhow::Ok(Viewers::new(plan.members.len(), owner, head, MessageTexts::open(None)?));
        Ok(Worker {
            poller: Poller::new()?,
            ready: Vec::new(),
            members: plan.members.iter().map(|_| Member::default()).collect(),
            inbox,
            connect_queue: BinaryHeap::new(),
            coming: 0,
            at_once: 1,
            arrival: (Latency::new(), ConnectProgress::default()),
            back_within_ms: None,
            history: Bytes::new(),
            checker: Checker::new(plan.members.iter().map(|_| head)),
            viewers: plan.room_owner.map(viewers).transpose()?,
            texts: MessageTexts::open(None)?,
            tally: DeliveryTracker::new(plan.members.len()),
            window: None,
            receive: Latency::new(),
            in_window: 0,
            repeated: 0,
            now_ns: monotonic_ns(),
            plan,
        })
    }

    fn run_event_loop(mut self, orders: &Receiver<WorkerCommand>) -> anyhow::Result<()> {
        let (mut beaten, mut beat, mut reported_at, mut said) = (Instant::now(), 0, Instant::now(), 0);
        let (mut finish, mut moved, mut received) = (None, Instant::now(), 0);
        loop {
            self.poll_once()?;
            match orders.try_recv() {
                Ok(WorkerCommand::Finish(records)) => (finish, moved) = (Some(records), Instant::now()),
                Ok(WorkerCommand::StopReading) => return wait_for_parent(orders),
                Ok(order) => self.handle_command(order)?,
                Err(TryRecvError::Empty) => {}
                // The parent process has exited.
                Err(TryRecvError::Disconnected) => return Ok(()),
            }
            if beaten.elapsed() >= HEARTBEAT_TICK {
                (beaten, beat) = (Instant::now(), beat + 1);
                self.send_heartbeats(beat % TICKS_PER_HEARTBEAT)?;
            }
            if self.tally.fully_delivered() > said && reported_at.elapsed() >= PROGRESS_INTERVAL {
                (reported_at, said) = (Instant::now(), self.tally.fully_delivered());
                reply(&WorkerMessage::Through(said))?;
            }
            if self.checker.findings.received != received {
                (received, moved) = (self.checker.findings.received, Instant::now());
            }
            if let Some(records) = finish
                && (self.tally.fully_delivered() >= records || moved.elapsed() > DELIVERY_TIMEOUT)
            {
                finish = None;
                reply(&WorkerMessage::Report(self.build_report(records)))?;
            }
        }
    }

    fn handle_command(&mut self, order: WorkerCommand) -> anyhow::Result<()> {
        match order {
            WorkerCommand::Connect(ConnectParams { upto, at_once }) => {
                self.at_once = at_once.max(1);
                let now_ns = monotonic_ns();
                let away = self
                    .members
                    .iter()
                    .enumerate()
                    .take(upto)
                    .filter(|(_, member)| member.place == ConnectionState::Away);
                self.connect_queue.extend(away.map(|(at, _)| Reverse((now_ns, at))));
                if self.connect_queue.is_empty() { self.report_connect_stats()? } else { self.connect_due_members()? }
            }
            WorkerCommand::Leave => self.members.iter_mut().for_each(Member::leave),
            WorkerCommand::ComeBack { servers, within_ms } => {
                self.plan.servers = servers;
                (self.back_within_ms, self.at_once) = (Some(within_ms), self.members.len().max(1));
            }
            WorkerCommand::Begin(window) => self.window = Some(window),
            // Handled in `run_event_loop`.
            WorkerCommand::Finish(_) | WorkerCommand::StopReading => {}
        }
        Ok(())
    }

    fn build_report(&mut self, records: u64) -> CrowdReport {
        match &self.viewers {
            Some(viewers) => self.checker.findings.lost = viewers.lost(records),
            None => self.checker.finish(&vec![(records, 0); self.members.len()]),
        }
        CrowdReport {
            findings: self.checker.findings,
            repeated: self.repeated,
            viewers: self.viewers.as_ref().map(|viewers| viewers.counts).unwrap_or_default(),
            in_window: self.in_window,
            receive: self.receive.counts(),
            last: self.tally.last(),
        }
    }

    fn poll_once(&mut self) -> anyhow::Result<()> {
        let mut ready = std::mem::take(&mut self.ready);
        self.poller
            .wait(if self.connect_queue.is_empty() { POLL_TIMEOUT } else { CONNECT_POLL_INTERVAL }, |token| {
                ready.push(token)
            })?;
        for (read, at) in ready.drain(..).enumerate() {
            if read % READS_BEFORE_YIELD == 0 {
                priority::yield_to_server();
            }
            if let Err(error) = self.handle_socket_event(at) {
                self.on_connection_lost(at, error)?;
            }
        }
        self.ready = ready;
        self.connect_due_members()
    }

    // ---- connecting and disconnecting ---------------------------------------------------------------

    /// Starts the connections that are due, up to the concurrency limit.
    fn connect_due_members(&mut self) -> anyhow::Result<()> {
        self.now_ns = monotonic_ns();
        while self.coming < self.at_once
            && let Some(&Reverse((due_ns, at))) = self.connect_queue.peek()
            && due_ns <= self.now_ns
        {
            self.connect_queue.pop();
            // For a scheduled reconnect, latency is measured from the scheduled time. For any other connect it is
            // measured from now, so that time spent in the connect queue does not count.
            let due_ns = if self.back_within_ms.is_some() { due_ns } else { self.now_ns };
            self.connect_member(at, due_ns)?;
            priority::yield_to_server();
        }
        Ok(())
    }

    fn connect_member(&mut self, at: usize, due_ns: u64) -> anyhow::Result<()> {
        let server = self.server_for_member(at)?;
        let member = &mut self.members[at];
        let hello = member.hello(&self.plan.members[at].token, &self.history);
        let hello = proto::Hello { attach: self.viewers.is_none(), ..hello };
        (member.place, self.coming) = (ConnectionState::Coming(due_ns), self.coming + 1);
        let link = member.begin(&server, self.plan.before + at, self.plan.far, &hello).context("cannot connect")?;
        if self.plan.websocket {
            link.upgrade_to_websocket().context("cannot connect")?;
        }
        self.poller.add(link.stream(), at)?;
        Ok(self.poller.watch_writing(link.stream(), at, true)?)
    }

    fn server_for_member(&self, at: usize) -> anyhow::Result<Endpoint> {
        let servers = &self.plan.servers;
        servers.get(at % servers.len().max(1)).cloned().context("there is no server to connect to")
    }

    /// Records that the simulated member at index `at` has caught up on the messages that it missed while disconnected.
    fn mark_caught_up(&mut self, at: usize) -> anyhow::Result<()> {
        let member = &mut self.members[at];
        let ConnectionState::Coming(due_ns) = member.place else { return Ok(()) };
        (member.place, member.returns, self.coming) = (ConnectionState::Here, false, self.coming - 1);
        let (took, arrival) = &mut self.arrival;
        took.record(self.now_ns.saturating_sub(due_ns));
        (arrival.members, arrival.last_ns) = (arrival.members + 1, self.now_ns);
        self.report_connect_stats()
    }

    /// Sends the connect statistics to the parent process once no client is still connecting.
    fn report_connect_stats(&mut self) -> anyhow::Result<()> {
        if self.coming > 0 || !self.connect_queue.is_empty() {
            return Ok(());
        }
        let (took, arrival) = std::mem::take(&mut self.arrival);
        reply(&WorkerMessage::Here(ConnectProgress { took: took.counts(), ..arrival }))
    }

    /// Handles a lost connection. The member reconnects if disconnects are expected.
    fn on_connection_lost(&mut self, at: usize, error: anyhow::Error) -> anyhow::Result<()> {
        let Some(within_ms) = self.back_within_ms else { return Err(error) };
        self.coming -= usize::from(matches!(self.members[at].place, ConnectionState::Coming(_)));
        self.members[at].leave();
        let due_ns = monotonic_ns() + rand::random_range(0..=within_ms * 1_000_000);
        self.connect_queue.push(Reverse((due_ns, at)));
        Ok(())
    }

    /// Sends heartbeats for a fraction of the simulated clients: one in every `TICKS_PER_HEARTBEAT`.
    fn send_heartbeats(&mut self, beat: usize) -> anyhow::Result<()> {
        for at in (beat..self.members.len()).step_by(TICKS_PER_HEARTBEAT) {
            let member = &mut self.members[at];
            if let (ConnectionState::Here, Some(link)) = (member.place, &mut member.link) {
                link.outbox.put(Operation::Ping, 2, &proto::Ping { echo: 0 });
                if let Err(error) = self.flush_member_output(at) {
                    self.on_connection_lost(at, error)?;
                }
            }
        }
        Ok(())
    }

    // ---- reading ----------------------------------------------------------------------------------

    fn flush_member_output(&mut self, at: usize) -> anyhow::Result<()> {
        let member = &mut self.members[at];
        let Some(link) = &mut member.link else { return Ok(()) };
        let left = !link.flush().context("cannot write to a simulated client's connection")?;
        if left != member.watching_writes {
            self.poller.watch_writing(link.stream(), at, left)?;
            member.watching_writes = left;
        }
        Ok(())
    }

    fn handle_socket_event(&mut self, at: usize) -> anyhow::Result<()> {
        if self.members[at].watching_writes {
            self.flush_member_output(at)?;
        }
        let Some(link) = &mut self.members[at].link else { return Ok(()) };
        link.receive_into_shared(&mut self.inbox).context("cannot read from a simulated client's connection")?;
        self.now_ns = monotonic_ns();
        let mut inbox = std::mem::take(&mut self.inbox);
        let heard = self.process_buffered_frames(at, &mut inbox);
        if let Some(link) = &mut self.members[at].link {
            inbox.hand_over(&mut link.inbox);
        }
        self.inbox = inbox;
        heard
    }

    fn process_buffered_frames(&mut self, at: usize, inbox: &mut ReceiveBuffer) -> anyhow::Result<()> {
        while let Some((header, body)) = inbox.next_frame()? {
            self.read_frames(at, &header, inbox.body(body))?;
        }
        Ok(())
    }

    fn read_frames(&mut self, at: usize, header: &Header, body: &[u8]) -> anyhow::Result<()> {
        if let Some(error) = error_of(header, body)? {
            bail!("the server refused a simulated client: {}", error.message);
        }
        match Operation::from_number(header.operation) {
            Some(Operation::Deliver) => {
                for_each_record(body, |record| {
                    self.on_record(at, &record);
                    Ok::<(), Malformed>(())
                })?;
                parse_step(body, 2)?.into_iter().for_each(|step| self.members[at].advance_cursor(step));
            }
            Some(Operation::CaughtUp) => {
                parse_step(body, 1)?.into_iter().for_each(|step| self.members[at].advance_cursor(step));
                if decode::<proto::CaughtUp>(body)?.all {
                    self.mark_caught_up(at)?;
                }
            }
            Some(Operation::Hello) => {
                self.history = decode::<proto::HelloReply>(body)?.history;
                self.watch_room(at)?;
            }
            Some(Operation::WatchGroup) => self.mark_caught_up(at)?,
            Some(Operation::Watched) => {
                let viewers = self.viewers.as_mut().context("a client that watches no room got a room's records")?;
                viewers.check_push((at, self.now_ns), body, &mut self.checker.findings, &mut self.tally)?;
                self.in_window += u64::from(self.window.is_some_and(|window| window.holds(self.now_ns)));
            }
            Some(Operation::Closing) => bail!("closed: {}", decode::<proto::Error>(body)?.message),
            _ => {}
        }
        Ok(())
    }

    /// Asks to watch the room, if the clients are viewers.
    fn watch_room(&mut self, at: usize) -> anyhow::Result<()> {
        let (Some((room, _)), Some(_), Some(link)) = (self.plan.group, &self.viewers, &mut self.members[at].link)
        else {
            return Ok(());
        };
        let request = proto::WatchGroup { conversation: room.to_vec().into(), ..Default::default() };
        link.outbox.put(Operation::WatchGroup, 3, &request);
        self.flush_member_output(at)
    }

    fn on_record(&mut self, at: usize, record: &RecordView<'_>) {
        let Some((group, head)) = self.plan.group else { return };
        if record.conversation != group || record.seq_id <= head {
            return;
        }
        if self.members[at].returns && record.seq_id <= self.checker.seq_id(at) {
            self.repeated += 1;
            return;
        }
        let stamp = MessageStamp::of_id(&record.client_msg_id);
        let intact = record.content == self.texts.of(stamp.number);
        if !self.checker.observe(at, record.seq_id, stamp.number, intact) {
            return;
        }
        self.tally.record_delivery(record.seq_id - head, stamp.due_ns, self.now_ns);
        if let Some(window) = &self.window {
            self.in_window += u64::from(window.holds(self.now_ns));
            if window.holds(stamp.due_ns) {
                self.receive.record(self.now_ns.saturating_sub(stamp.due_ns));
            }
        }
    }
}
