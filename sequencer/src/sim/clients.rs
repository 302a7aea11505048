//! Simulated clients that send to groups like real ones: pipelined, through any available node, and with one id per
//! message however often it is resent.

use std::sync::Arc;
use std::time::Duration;

use logstore::RecordKind;
use logstore::id::{ClientMsgId, ConnectionId, ConversationId, NodeId, TimeMs, UserId};
use tokio::sync::mpsc;

use super::cluster::RunningNodes;
use super::invariants::{Ack, body};
use crate::node::{Sequencer, ShardHandle};
use crate::runtime::{self, Simulation, Task};
use crate::{Command, Outcome, PipelineSlot, Proposal, ProposalResult, Refusal, Send, Stored};

/// The number of groups. Each client writes to one.
const GROUP_COUNT: u64 = 3;
/// The number of clients.
pub(crate) const CLIENT_COUNT: u64 = 6;
/// Request timeout. A node that lost power never responds, and any running node responds sooner.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(6);
/// Maximum unanswered messages per client.
const MESSAGES_IN_FLIGHT_MAX: usize = 12;

/// Counts of a client's results.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct ClientStats {
    pub(crate) stored: usize,
    /// The number of messages that were already stored when they were resent.
    pub(crate) repeated: usize,
    /// The number of messages refused because the timestamp in their id was ahead of the shard's log time.
    pub(crate) skewed: usize,
}

/// Starts all clients, which write up to the simulated time `until`.
pub(crate) fn start_clients(open: &Arc<RunningNodes>, until: Duration) -> Vec<Task<ClientStats>> {
    (0..CLIENT_COUNT).map(|number| runtime::spawn(Client::new(number, open.clone()).write(until))).collect()
}

/// A simulated client that sends to one conversation. Whenever a message is not accepted, the client resends it with a
/// higher `epoch` number.
pub(crate) struct Client {
    number: u64,
    open: Arc<RunningNodes>,
    answers: mpsc::UnboundedReceiver<BatchResponse>,
    answered: mpsc::UnboundedSender<BatchResponse>,
    connection: ConnectionId,
    /// The running sequencer to which this client is connected.
    to: Option<Arc<Sequencer>>,
    epoch: u32,
    /// The next message's position among those sent with the current `epoch` number.
    n: u64,
    /// Every message this client has created, each with its acknowledgement if one was received.
    sent: Vec<(ClientMsgId, Option<Stored>)>,
    /// The index in `sent` of the first message not yet sent in the current send epoch.
    next: usize,
    in_flight: usize,
    is_broken: bool,
    written: ClientStats,
}

/// The results for consecutive messages, starting at `first`.
struct BatchResponse {
    first: usize,
    results: ProposalResult,
}

impl Client {
    /// Creates client `number`, out of [`CLIENT_COUNT`].
    pub(crate) fn new(number: u64, open: Arc<RunningNodes>) -> Client {
        let (answered, answers) = mpsc::unbounded_channel();
        Client {
            number,
            open,
            answers,
            answered,
            connection: ConnectionId(1 + number),
            to: None,
            epoch: 1,
            n: 1,
            sent: Vec::new(),
            next: 0,
            in_flight: 0,
            is_broken: false,
            written: ClientStats::default(),
        }
    }

    /// Writes until the deadline, then continues until every message is stored, which happens once faults stop.
    pub(crate) async fn write(self, until: Duration) -> ClientStats {
        self.write_while(move || Simulation::elapsed() < until).await
    }

    /// Like [`Client::write`], for as long as `goes_on` returns true.
    pub(crate) async fn write_while(mut self, goes_on: impl Fn() -> bool) -> ClientStats {
        while goes_on() || self.sent.iter().any(|(_, stored)| stored.is_none()) {
            self.connect();
            while let Ok(answer) = self.answers.try_recv() {
                self.handle_response(answer);
            }
            if goes_on() && self.next == self.sent.len() {
                self.create_messages(1 + (Simulation::draw() % 3) as usize);
            }
            if !self.is_broken && self.in_flight < MESSAGES_IN_FLIGHT_MAX && self.next < self.sent.len() {
                self.send();
            }
            if self.is_broken && self.in_flight == 0 {
                self.start_new_epoch();
            }
            Simulation::sleep(Duration::from_micros(Simulation::draw() % 150_000)).await;
        }
        ClientStats { stored: self.sent.len(), ..self.written }
    }

    fn conversation(&self) -> ConversationId {
        ConversationId::group(1 + self.number % GROUP_COUNT)
    }

    fn sender(&self) -> UserId {
        UserId(1 + self.number)
    }

    /// Reconnects if the node has lost power. Requests that were in flight get no response.
    fn connect(&mut self) {
        let is_up = |to: &Arc<Sequencer>| self.open.all().iter().any(|open| Arc::ptr_eq(open, to));
        if self.to.as_ref().is_some_and(is_up) {
            return;
        }
        (self.answered, self.answers) = mpsc::unbounded_channel();
        (self.to, self.in_flight) = (self.open.any(), 0);
        self.connection = ConnectionId(self.connection.0 + CLIENT_COUNT);
        self.start_new_epoch();
    }

    /// Creates new messages, with ids based on the node's time.
    fn create_messages(&mut self, count: usize) {
        for at in (self.sent.len()..).take(count) {
            self.sent.extend(self.new_id(at).map(|id| (id, None)));
        }
    }

    /// Gives a new id to a message refused for clock skew, as if its user had written it again.
    fn assign_new_message_id(&mut self, at: usize) {
        self.written.skewed += 1;
        self.is_broken = true;
        if let Some(id) = self.new_id(at) {
            self.sent[at].0 = id;
        }
    }

    fn new_id(&self, at: usize) -> Option<ClientMsgId> {
        let now = self.to.as_ref()?.clock().now();
        Some(client_msg_id_at(now, u128::from(self.number << 32 | at as u64)))
    }

    /// Sends the next batch of messages that were not yet sent in the current epoch (the client's current run of
    /// ordered sends).
    fn send(&mut self) {
        let Some(sequencer) = self.to.clone() else { return };
        let first = self.next;
        let end = (first + 3).min(self.sent.len());
        let (mut commands, mut pipeline) = (Vec::new(), Vec::new());
        for at in first..end {
            commands.push(Command::Send(self.build_send_command(at)));
            pipeline.push(PipelineSlot { connection: self.connection, epoch: self.epoch, n: self.n });
            self.n += 1;
        }
        (self.next, self.in_flight) = (end, self.in_flight + (end - first));
        let answered = self.answered.clone();
        let reply = Box::new(move |results| drop(answered.send(BatchResponse { first, results })));
        sequencer.handle_of(self.conversation()).propose(Proposal { commands, pipeline, reply });
    }

    fn build_send_command(&self, at: usize) -> Send {
        let body = body(at);
        Send {
            conversation: self.conversation(),
            sender: self.sender(),
            origin: self.connection,
            client_msg_id: self.sent[at].0,
            kind: RecordKind::TEXT,
            body_hash: Send::hash_of(RecordKind::TEXT, &body),
            checked_upto: 0,
            body,
        }
    }

    fn handle_response(&mut self, answer: BatchResponse) {
        self.in_flight -= answer.results.len();
        for (at, result) in (answer.first..).zip(answer.results) {
            match result {
                Ok(Outcome::Sent(stored)) => self.record_acknowledged_message(at, stored),
                Ok(Outcome::Refused(Refusal::ClockSkew)) => self.assign_new_message_id(at),
                Ok(Outcome::Refused(refusal)) if refusal.may_turn_out_otherwise() => self.is_broken = true,
                Ok(other) => panic!("client {} got an unexpected outcome: {other:?}", self.number),
                Err(_) => self.is_broken = true,
            }
        }
    }

    fn record_acknowledged_message(&mut self, at: usize, stored: Stored) {
        let (id, before) = &mut self.sent[at];
        let id = *id;
        self.written.repeated += usize::from(stored.duplicate && before.is_none());
        *before = Some(stored);
        self.open.record_ack(Ack { conversation: self.conversation(), sender: self.sender(), id, stored });
    }

    /// Raises the send epoch, so that sending resumes at the oldest unacknowledged message.
    fn start_new_epoch(&mut self) {
        self.next = self.sent.iter().position(|(_, stored)| stored.is_none()).unwrap_or(self.sent.len());
        (self.epoch, self.n, self.is_broken) = (self.epoch + 1, 1, false);
    }
}

pub(crate) fn client_msg_id_at(now: TimeMs, unique: u128) -> ClientMsgId {
    ClientMsgId(u128::from(now.0) << 80 | 0x7 << 76 | 0b10 << 62 | unique)
}

/// Proposes a command at any running node, and retries until it gets an outcome.
pub(crate) async fn execute_with_retries(
    open: &RunningNodes,
    shard: impl Fn(&Sequencer) -> Arc<ShardHandle>,
    command: Command,
) -> Outcome {
    loop {
        if let Some(sequencer) = open.any()
            && let Some(Ok(outcome)) =
                runtime::within(REQUEST_TIMEOUT, shard(&sequencer).execute(command.clone())).await
        {
            return outcome;
        }
        Simulation::sleep(Duration::from_millis(50)).await;
    }
}

/// Creates the groups, with every client as a member.
pub(crate) async fn make_groups(open: &RunningNodes) {
    for group in (1..=GROUP_COUNT).map(ConversationId::group) {
        while open.get(NodeId(1)).is_none() {
            Simulation::sleep(Duration::from_millis(50)).await;
        }
        let now = open.get(NodeId(1)).map_or(TimeMs(0), |node| node.clock().now());
        let command = Command::GroupCreate {
            group,
            creator: UserId(1),
            request: client_msg_id_at(now, group.0),
            name: group.to_string(),
            members: (0..CLIENT_COUNT).map(|client| UserId(1 + client)).collect(),
        };
        let made = execute_with_retries(open, |sequencer| sequencer.handle_of(group).clone(), command).await;
        assert!(matches!(made, Outcome::Group { .. }), "{made:?}");
    }
}
