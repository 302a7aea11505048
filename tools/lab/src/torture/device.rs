//! One user's client. It sends, reads, joins and leaves, drops its connection, restarts, and records every event.
//!
//! Invariants: an `invoke` event is recorded before the message is passed to the client library. At most
//! [`UNACKED_MESSAGES_MAX`] messages await an ack, not counting those that a probe client (`ProbeClientState`) sends to measure recovery.
//! A restarted client never learns the outcome of the messages it had in flight, so that outcome is unknown.

use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use gateway::client::{
    Backlog, Error, Event, HistoryQuery, Outgoing, Progress, SendOutcome, Session, SessionOptions, SessionSender,
};
use hashbrown::{HashMap, HashSet};
use logstore::RecordKind;
use logstore::id::{ClientMsgId, ConversationId, SeqId, UserId};
use rand::RngExt;
use rand::rngs::SmallRng;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::action::{Action, MembershipAction, choose};
use super::frames::FrameRecorder;
use super::history::{MembershipChange, Op};
use super::network::Endpoint;
use super::population::{Room, membership_change_of};
use super::probe::{self, ProbeClientState};
use super::recorder::Recorder;

/// Maximum unacknowledged messages. Further sends are skipped.
const UNACKED_MESSAGES_MAX: usize = 64;
/// Maximum requests in flight.
const REQUESTS_IN_FLIGHT_MAX: usize = 8;
/// Delay between retries.
const RETRY_DELAY: Duration = Duration::from_millis(50);
/// How long a client that fails over keeps a new connection before it may drop it on purpose. If it left before catching
/// up, it could wait for a frozen process a second time, and no server would be to blame for that silence.
const CATCH_UP_TIME: Duration = Duration::from_secs(1);
/// An error code below this value means that the request was definitely refused. With any other code, the outcome is
/// unknown.
const DEFINITE_REFUSAL_CODES_END: u32 = 400;

/// The current phase of the run.
#[derive(Clone)]
pub enum Phase {
    /// Generate load.
    Load,
    /// The load is winding down: clients start no new requests, and finish those in flight.
    Settle,
    /// The test has read back all conversations. The map holds the latest seq_id per user and conversation. A client is
    /// done once it has received every record up to these seq_ids.
    Finish(Arc<HashMap<(UserId, ConversationId), SeqId>>),
}

/// A client's configuration and state.
pub struct Device {
    /// The client's user.
    pub user: UserId,
    /// The access token that the client sends in its `hello` request.
    pub token: String,
    /// Addresses that the client may connect to: the nodes, then the standalone gateways.
    pub listen: Vec<SocketAddr>,
    /// Index in `listen` of the address for the client's first connection. It is assigned so that every server process
    /// gets clients. Later connections choose an address at random.
    pub first_entry: Option<usize>,
    /// An address that leads to each of `listen` in turn. If it is set, the client uses no other.
    pub failover: Option<Endpoint>,
    /// If true, the test client never deliberately drops its connection or restarts.
    pub keeps_connection: bool,
    /// Whether the client sends single messages instead of bursts.
    pub sends_singly: bool,
    /// The conversations that this simulated client may send messages to.
    pub rooms: Vec<Room>,
    /// Set if this is a probe client, which writes to every shard after each fault to measure recovery time.
    pub probe: Option<ProbeClientState>,
    /// Mean time between the client's random actions.
    pub pace: Duration,
    /// The client's random number generator.
    pub chance: SmallRng,
    /// Records the events of all clients in one history.
    pub recorder: Arc<Recorder>,
    /// The current phase of the run, shared by all clients.
    pub phase: watch::Receiver<Phase>,
    /// Number of connections that the client closed on purpose. After each, messages in flight may be sent twice.
    pub cuts: Arc<AtomicU64>,
    /// Conversations the user is a member of, according to the last membership change received.
    pub inside: HashSet<ConversationId>,
    /// The client sends its user id here once it has no requests left in flight.
    pub settled: tokio::sync::mpsc::Sender<UserId>,
}

/// The state of a simulated client that lasts from one restart of that client to the next.
struct ClientSession {
    session: Session,
    sender: SessionSender,
    endpoint: Endpoint,
    /// When the latest connection was made.
    connected_at: Instant,
    tickets: FuturesUnordered<BoxedFuture<SendResult>>,
    requests: FuturesUnordered<BoxedFuture<()>>,
    /// Messages that were sent but not yet acknowledged or refused.
    under_way: HashMap<ClientMsgId, ConversationId>,
}

type BoxedFuture<T> = Pin<Box<dyn Future<Output = T> + Send>>;

/// A message with its outcome.
struct SendResult {
    conversation: ConversationId,
    id: ClientMsgId,
    disturbances: u64,
    outcome: Result<SendOutcome, Error>,
}

/// Why a client's session ends: a simulated crash, or the end of the run.
enum SessionEnd {
    Died,
    Done,
}

impl Device {
    /// Runs the client, with its simulated restarts, until the run ends and it has received every record.
    pub async fn run(mut self) -> anyhow::Result<()> {
        let mut progress = Progress::default();
        for pipeline in 1.. {
            let mut life = self.start_session(&progress).await?;
            if let SessionEnd::Done = self.run_session(&mut life, pipeline, &mut progress).await? {
                break;
            }
            // A session that is merely dropped goes on sending. Its reconnects would use up the next session's turns,
            // which could then be led to the same frozen process twice in a row.
            if self.failover.is_some() {
                life.session.close();
            }
            // If this is a probe client (one that measures recovery time), make it write to every shard again.
            // Restarting the client loses the acks of its messages in flight.
            self.probe.iter_mut().for_each(|probe| probe.faults.mark_changed());
        }
        Ok(())
    }

    async fn start_session(&mut self, progress: &Progress) -> anyhow::Result<ClientSession> {
        loop {
            let anywhere = self.first_entry.take().unwrap_or_else(|| self.chance.random_range(0..self.listen.len()));
            let at = self.probe.as_ref().map_or(anywhere, |probe| probe.at);
            let options = SessionOptions {
                device: format!("torture client of user {}", self.user),
                backlog: Backlog::All,
                progress: progress.clone(),
                backoff_base: RETRY_DELAY,
                backoff_max: Duration::from_millis(500),
                ..SessionOptions::default()
            };
            let endpoint = self.failover.clone().unwrap_or_else(|| Endpoint::new(self.listen[at], at));
            let server = endpoint.address.to_string();
            let frames = Box::new(FrameRecorder::new(self.user, endpoint.clone(), self.recorder.clone()));
            match Session::start_observed(&server, options, Arc::new(self.token.clone()), frames).await {
                Ok(session) => {
                    let sender = session.sender();
                    let (tickets, requests) = (FuturesUnordered::new(), FuturesUnordered::new());
                    return Ok(ClientSession {
                        session,
                        sender,
                        endpoint,
                        connected_at: Instant::now(),
                        tickets,
                        requests,
                        under_way: HashMap::new(),
                    });
                }
                Err(error) if error.is_connection_lost() || is_transient(&error) => sleep(RETRY_DELAY).await,
                Err(error) => return Err(error.into()),
            }
        }
    }

    async fn run_session(
        &mut self,
        life: &mut ClientSession,
        pipeline: u32,
        progress: &mut Progress,
    ) -> anyhow::Result<SessionEnd> {
        let mut next_act = Instant::now() + self.next_action_delay();
        let mut phase = self.phase.borrow_and_update().clone();
        let mut told_settled = false;
        loop {
            let is_quiet = life.tickets.is_empty() && life.requests.is_empty();
            match &phase {
                Phase::Settle if is_quiet && !told_settled => {
                    told_settled = true;
                    // An error means that the test driver has stopped waiting for clients, so ignore it.
                    let _ = self.settled.send(self.user).await;
                }
                Phase::Finish(heads) if self.has_received_all_records(heads, progress) => return Ok(SessionEnd::Done),
                _ => {}
            }
            tokio::select! {
                group = life.session.next_group() => self.handle_events(life, group?, progress)?,
                Some(settled) = life.tickets.next(), if !life.tickets.is_empty() => self.record_send_result(&mut life.under_way, settled),
                Some(()) = life.requests.next(), if !life.requests.is_empty() => {}
                changed = self.phase.changed() => {
                    changed?;
                    phase = self.phase.borrow_and_update().clone();
                }
                Some(of_shards) = probe::next_probe(&mut self.probe), if matches!(phase, Phase::Load) => {
                    for conversation in of_shards {
                        self.send(life, pipeline, conversation, 1).await?;
                    }
                }
                () = sleep_until(next_act), if matches!(phase, Phase::Load) => {
                    next_act = Instant::now() + self.next_action_delay();
                    if self.perform_random_action(life, pipeline).await? {
                        self.record_abandoned_sends(life);
                        return Ok(SessionEnd::Died);
                    }
                }
            }
        }
    }

    /// Returns the number of faults and deliberate disconnects so far. If it has changed since a message was sent, a
    /// refusal of that message is not final, because an earlier attempt may still be in flight.
    fn disruption_count(&self) -> u64 {
        disruption_count(&self.recorder, &self.cuts)
    }

    /// Returns a random delay before the next action, between zero and twice the mean delay.
    fn next_action_delay(&mut self) -> Duration {
        self.pace.mul_f64(self.chance.random_range(0.0..2.0))
    }

    fn has_received_all_records(&self, heads: &HashMap<(UserId, ConversationId), SeqId>, progress: &Progress) -> bool {
        self.rooms.iter().all(|room| {
            let head = heads.get(&(self.user, room.conversation));
            head.is_none_or(|&head| progress.last(room.conversation) >= head)
        })
    }

    fn handle_events(
        &mut self,
        life: &mut ClientSession,
        events: Vec<Event>,
        progress: &mut Progress,
    ) -> anyhow::Result<()> {
        for event in events {
            match &event {
                Event::Record(record) => {
                    let change = membership_change_of(record);
                    if let Some(change) = &change {
                        self.apply_membership_change(record.conversation, change);
                    }
                    let op = Op::Deliver(change);
                    self.recorder.note(self.user, record.conversation, record.client_msg_id, record.seq_id, op);
                }
                Event::Online { .. } => life.connected_at = Instant::now(),
                Event::Reset { .. } => {
                    anyhow::bail!("the server reset the session of user {} with a different history id", self.user)
                }
                _ => {}
            }
            progress.note(&event);
        }
        Ok(())
    }

    fn apply_membership_change(&mut self, conversation: ConversationId, change: &MembershipChange) {
        if change.joined.contains(&self.user) {
            self.inside.insert(conversation);
        }
        if change.left.contains(&self.user) {
            self.inside.remove(&conversation);
        }
    }

    fn record_send_result(&self, under_way: &mut HashMap<ClientMsgId, ConversationId>, settled: SendResult) {
        let SendResult { conversation, id, disturbances, outcome } = settled;
        under_way.remove(&id);
        match &outcome {
            Ok(Err(refusal)) if refusal.code() != Some(fanout::Code::NotMember) => {
                self.recorder.record_failed_send(refusal);
            }
            Err(error) => self.recorder.record_failed_send(error),
            Ok(_) => {}
        }
        match outcome {
            Ok(Ok(stored)) => self.recorder.note(self.user, conversation, id, stored.seq_id, Op::Ack),
            Ok(Err(refusal))
                if refusal.number < DEFINITE_REFUSAL_CODES_END && disturbances == self.disruption_count() =>
            {
                self.recorder.note(self.user, conversation, id, SeqId(0), Op::Refuse);
            }
            _ => {}
        }
    }

    fn record_abandoned_sends(&self, life: &mut ClientSession) {
        for (id, conversation) in life.under_way.drain() {
            self.recorder.note(self.user, conversation, id, SeqId(0), Op::Gone);
        }
    }

    /// Makes the simulated device perform a random action. Returns `true` if the action requires its client to restart.
    async fn perform_random_action(&mut self, life: &mut ClientSession, pipeline: u32) -> anyhow::Result<bool> {
        let is_catching_up = self.failover.is_some() && life.connected_at.elapsed() < CATCH_UP_TIME;
        match choose(&mut self.chance, self.user, &self.rooms, |at| self.inside.contains(&at)) {
            Action::Send(conversation, count) if life.tickets.len() + count <= UNACKED_MESSAGES_MAX => {
                self.send(life, pipeline, conversation, if self.sends_singly { 1 } else { count }).await?;
            }
            Action::Read(conversation) if life.requests.len() < REQUESTS_IN_FLIGHT_MAX => {
                life.requests.push(Box::pin(self.read(life, conversation)));
            }
            Action::Change(conversation, who) if life.requests.len() < REQUESTS_IN_FLIGHT_MAX => {
                life.requests.push(Box::pin(self.change_membership(life, conversation, who)));
            }
            Action::Cut | Action::Die if self.keeps_connection || is_catching_up => {}
            Action::Cut => {
                // Close the connection if there is one. The zero timeout avoids waiting for a new one.
                if let Ok(Ok(connection)) = timeout(Duration::ZERO, life.sender.connection()).await {
                    self.cuts.fetch_add(1, Ordering::SeqCst);
                    connection.close();
                }
            }
            Action::Die => return Ok(true),
            // The client has too many messages or requests in flight, so skip the action.
            Action::Send(..) | Action::Read(_) | Action::Change(..) => {}
        }
        Ok(false)
    }

    async fn send(
        &mut self,
        life: &mut ClientSession,
        pipeline: u32,
        conversation: ConversationId,
        count: usize,
    ) -> anyhow::Result<()> {
        let clock = life.sender.clock();
        let mut messages = Vec::with_capacity(count);
        for _ in 0..count {
            let (id, kind) = (clock.id(), RecordKind::TEXT);
            let content = Bytes::from(format!("{:016x}", self.chance.random::<u64>()));
            self.recorder.note(self.user, conversation, id, SeqId(0), Op::Invoke { pipeline });
            messages.push(Outgoing { conversation, client_msg_id: id, kind, content, extras: Default::default() });
        }
        let ids: Vec<ClientMsgId> = messages.iter().map(|message| message.client_msg_id).collect();
        let disturbances = self.disruption_count();
        for (ticket, id) in life.sender.send_all(messages).await?.into_iter().zip(ids) {
            let settled = async move { SendResult { conversation, id, disturbances, outcome: ticket.settled().await } };
            life.under_way.insert(id, conversation);
            life.tickets.push(Box::pin(settled));
        }
        Ok(())
    }

    /// Reads a conversation's newest record, without retrying, and marks it as read. If no response arrives, no event
    /// is recorded.
    fn read(&self, life: &ClientSession, conversation: ConversationId) -> impl Future<Output = ()> + Send + 'static {
        let (recorder, sender, user, endpoint) =
            (self.recorder.clone(), life.sender.clone(), self.user, life.endpoint.clone());
        async move {
            let Ok(connection) = sender.connection().await else { return };
            let (since_ns, replica) = (recorder.now_ns(), endpoint.replica());
            let (from, to) = (SeqId(0), SeqId(0));
            let query = HistoryQuery { conversation, from, to, limit: 1, newest_first: true };
            if let Ok(page) = connection.history(query).await {
                recorder.note(user, conversation, ClientMsgId(0), page.head, Op::Read { since_ns, replica });
                if page.head != SeqId(0) {
                    // Ignore errors: if the read receipt is lost, the record just stays unread.
                    let _ = connection.read(&[(conversation, page.head)]).await;
                }
            }
        }
    }

    /// Changes a group's membership, retrying with the same id until it gets a response.
    fn change_membership(
        &self,
        life: &ClientSession,
        group: ConversationId,
        who: MembershipAction,
    ) -> impl Future<Output = ()> + Send + 'static {
        let (recorder, cuts) = (self.recorder.clone(), self.cuts.clone());
        let (sender, user) = (life.sender.clone(), self.user);
        async move {
            let id = sender.clock().id();
            recorder.note(user, group, id, SeqId(0), Op::Invoke { pipeline: 0 });
            let before = disruption_count(&recorder, &cuts);
            loop {
                let Ok(connection) = sender.connection().await else { return };
                let answer = match who {
                    MembershipAction::Add(other) => connection.add_members(group, &[other], id).await,
                    MembershipAction::Remove(other) => connection.remove_members(group, &[other], id).await,
                    MembershipAction::Leave => connection.leave_group(group, id).await,
                };
                let is_decided = before == disruption_count(&recorder, &cuts);
                match answer {
                    Ok(done) if done.seq_id != SeqId(0) => {
                        return recorder.note(user, group, id, done.seq_id, Op::Ack);
                    }
                    // The request succeeded without changing the group's membership, so no record was stored. The
                    // test's event history records that as a refusal.
                    Ok(_) if is_decided => return recorder.note(user, group, id, SeqId(0), Op::Refuse),
                    Err(Error::Refused(refusal)) if is_decided && refusal.number < DEFINITE_REFUSAL_CODES_END => {
                        return recorder.note(user, group, id, SeqId(0), Op::Refuse);
                    }
                    Err(error) if error.is_connection_lost() || is_transient(&error) => sleep(RETRY_DELAY).await,
                    _ => return,
                }
            }
        }
    }
}

fn disruption_count(recorder: &Recorder, cuts: &AtomicU64) -> u64 {
    recorder.disruption_count() + cuts.load(Ordering::SeqCst)
}

fn is_transient(error: &Error) -> bool {
    matches!(error, Error::Refused(refusal) if refusal.is_of_the_moment())
}
