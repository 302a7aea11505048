//! The replay's event loop, which drives all connections on one thread.
//!
//! Each iteration queues the messages that are due to be sent, opens connections, writes, waits for events and reads.
//!
//! Invariants: an iteration reads all available input before the next write, so that related messages are batched. The
//! loop ends after [`STALL_TIMEOUT`] without progress.

use std::time::{Duration, Instant};

use hashbrown::HashMap;

use super::member_view::MemberView;
use super::player::{ConnectionState, Group, NonSendRequest, ReplayedUser, SharedState};
use super::report::Counters;
use super::schedule::{Pacer, Schedule};
use crate::common::exit::Failure;
use crate::load::accounts::Account;
use crate::load::chat::Chat;
use crate::load::endpoint::Endpoint;
use crate::load::ids::MessageIds;
use crate::load::poll::Poller;
use crate::load::wire::{Id, Link, Malformed, SendAck};

/// The replay gives up after this long without progress.
const STALL_TIMEOUT: Duration = Duration::from_secs(120);
/// Timeout for opening a connection. The event loop is blocked while it connects.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum new connections per event loop iteration.
const CONNECTS_PER_ITERATION: usize = 64;
/// Maximum wait for an event.
const POLL_TIMEOUT: Duration = Duration::from_millis(50);
/// Idle time before a ping. By default, servers close idle connections after 90 s.
const PING_INTERVAL: Duration = Duration::from_secs(20);

/// Phases of a replay.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Phase {
    /// All users connect.
    Connecting,
    /// The groups of the chat file are being created.
    Creating,
    /// The main phase, in which the chat file's messages are sent and received.
    Playing,
    /// Every conversation's history is read back and compared with the chat file.
    Reading,
    /// Verification is complete.
    Done,
}

/// The reason a replay failed.
#[derive(Debug, thiserror::Error)]
pub enum DriverError {
    /// The server refused a request permanently.
    #[error("{what}: the server answered {number}: {message}")]
    Refused {
        /// A description of the refused request.
        what: String,
        /// The error code.
        number: u32,
        /// The error message.
        message: String,
    },
    /// The server sent malformed data.
    #[error(transparent)]
    Malformed(#[from] Malformed),
    /// An I/O error.
    #[error(transparent)]
    Io(#[from] std::io::Error),
    /// The replay made no progress for `STALL_TIMEOUT`.
    #[error("no progress for {} s while {phase:?}: {outstanding} requests and messages unanswered, {deliveries} deliveries missing{last}", STALL_TIMEOUT.as_secs())]
    Stalled {
        /// The phase that stalled.
        phase: Phase,
        /// Number of unanswered messages and requests.
        outstanding: usize,
        /// The number of expected message deliveries that have not arrived.
        deliveries: u64,
        /// The most recent connection error, formatted for the error message.
        last: String,
    },
}

impl DriverError {
    /// Converts to a failure with the matching exit code.
    pub fn into_failure(self) -> Failure {
        match self {
            DriverError::Refused { .. } => Failure::Refused(self.into()),
            DriverError::Stalled { .. } => Failure::Unreachable(self.into()),
            _ => Failure::Failed(self.into()),
        }
    }
}

/// Observer of progress.
pub trait ProgressObserver {
    /// Called when a phase begins.
    fn phase(&mut self, phase: Phase, driver: &ReplayDriver);
    /// Reports progress within `phase`. `done` is the number of steps completed, and the parameter `of` is the total
    /// number of steps.
    fn progress(&mut self, phase: Phase, done: u64, of: u64);
}

/// The state of a replay.
pub struct ReplayDriver {
    pub(super) chat: Chat,
    pub(super) players: Vec<ReplayedUser>,
    pub(super) groups: Vec<Group>,
    pub(super) conversations: HashMap<Id, u32>,
    pub(super) views: Vec<MemberView>,
    /// For each conversation, the index in `views` of its first member's `MemberView`. The other members' views follow
    /// in member order.
    pub(super) first_view: Vec<u32>,
    pub(super) schedule: Schedule,
    pub(super) pace: Option<Pacer>,
    /// For each message, the client message id chosen at its first send attempt.
    pub(super) ids: Vec<Option<Id>>,
    /// For each message, its send time in ns since the replay began, or 0 if it is not sent yet. With `--rate`, this is
    /// the first moment at which both the rate and the conversation's message order allowed it to be sent.
    pub(super) sent_ns: Vec<u64>,
    pub(super) acked: Vec<bool>,
    pub(super) tally: Counters,
    pub(super) fresh: MessageIds,
    pub(super) dirty: Vec<u32>,
    pub(super) ack: SendAck,
    pub(super) last_error: String,
    pub(super) now: Instant,
    pub(super) begun: Instant,
    pub(super) moved: Instant,
    accounts: Vec<Account>,
    phase: Phase,
    play_begun: Instant,
    server: Endpoint,
    run: String,
    poller: Poller,
    ready: Vec<usize>,
    swept: Instant,
}

impl ReplayDriver {
    /// Prepares a replay. `run` is the name prefix of the groups that it creates, and `rate` limits the messages per
    /// second.
    pub fn new(
        chat: Chat,
        accounts: Vec<Account>,
        server: Endpoint,
        run: String,
        rate: Option<f64>,
    ) -> Result<ReplayDriver, DriverError> {
        let now = Instant::now();
        let (views, first_view) = build_member_views(&chat);
        let mut fresh = MessageIds::new();
        let requests = chat.conversations.iter().map(|_| Group { request: fresh.id(), ..Group::default() });
        Ok(ReplayDriver {
            groups: requests.collect(),
            players: accounts.iter().map(|account| ReplayedUser::new(account.clone(), now)).collect(),
            conversations: HashMap::with_capacity(chat.conversations.len()),
            schedule: Schedule::new(&chat),
            pace: rate.map(Pacer::new),
            ids: vec![None; chat.messages.len()],
            sent_ns: vec![0; chat.messages.len()],
            acked: vec![false; chat.messages.len()],
            tally: Counters::new(&chat),
            dirty: Vec::new(),
            ack: SendAck::default(),
            last_error: String::new(),
            now,
            begun: now,
            moved: now,
            phase: Phase::Connecting,
            play_begun: now,
            poller: Poller::new()?,
            ready: Vec::new(),
            swept: now,
            chat,
            accounts,
            views,
            first_view,
            fresh,
            server,
            run,
        })
    }

    /// Runs the replay to completion.
    pub fn play(mut self, audience: &mut dyn ProgressObserver) -> Result<Counters, DriverError> {
        audience.phase(self.phase, &self);
        while self.phase != Phase::Done {
            self.poll_once()?;
            if self.now - self.moved > STALL_TIMEOUT {
                return Err(self.stall_error());
            }
            let (done, of) = self.progress();
            audience.progress(self.phase, done, of);
            if done == of {
                self.advance_replay_phase();
                audience.phase(self.phase, &self);
            }
        }
        Ok(self.tally)
    }

    /// Returns the parsed chat file.
    pub fn chat(&self) -> &Chat {
        &self.chat
    }

    /// Returns the group that was created on the server for each conversation of the chat file.
    pub fn groups(&self) -> &[Group] {
        &self.groups
    }

    // ---- phases -----------------------------------------------------------------------------------

    /// Returns the completed and total steps of the current phase.
    fn progress(&self) -> (u64, u64) {
        match self.phase {
            Phase::Connecting => (self.tally.attached, self.players.len() as u64),
            Phase::Creating => (self.conversations.len() as u64, self.groups.len() as u64),
            Phase::Playing => {
                let of = self.tally.messages + self.tally.deliveries_expected;
                (self.tally.acked + self.tally.delivered, of)
            }
            Phase::Reading => (self.tally.conversations_read, self.groups.len() as u64),
            Phase::Done => (1, 1),
        }
    }

    fn advance_replay_phase(&mut self) {
        self.phase = match self.phase {
            Phase::Connecting => {
                self.queue_request_per_conversation(NonSendRequest::Create);
                Phase::Creating
            }
            Phase::Creating => {
                self.start_sending_messages();
                Phase::Playing
            }
            Phase::Playing => {
                self.tally.played = self.now - self.play_begun;
                self.queue_verification_reads();
                Phase::Reading
            }
            Phase::Reading | Phase::Done => Phase::Done,
        };
    }

    fn queue_request_per_conversation(&mut self, side_request: fn(u32) -> NonSendRequest) {
        for conversation in 0..self.groups.len() as u32 {
            let first = self.chat.conversations[conversation as usize].members[0];
            self.queue_request(first, side_request(conversation));
        }
    }

    /// Queues a history read of every conversation for verification. The reader is the last user in the conversation's
    /// member list, because other users sent most of the messages that this user sees.
    fn queue_verification_reads(&mut self) {
        for conversation in 0..self.groups.len() as u32 {
            let members = &self.chat.conversations[conversation as usize].members;
            let reader = members[members.len() - 1];
            self.queue_request(reader, NonSendRequest::ReadBack(conversation, 1));
        }
    }

    fn start_sending_messages(&mut self) {
        self.now = Instant::now();
        self.play_begun = self.now;
        for conversation in 0..self.groups.len() as u32 {
            let run = self.schedule.begin(&self.chat, conversation);
            self.allow_sending_messages(conversation, run);
        }
    }

    /// Allows the conversation's messages in the range `run` to be sent. Each is queued once its scheduled time
    /// arrives.
    pub(super) fn allow_sending_messages(&mut self, conversation: u32, run: std::ops::Range<u32>) {
        for index in run {
            let message = self.chat.conversations[conversation as usize].messages[index as usize];
            match &mut self.pace {
                Some(pace) => {
                    self.sent_ns[message as usize] = (self.now - self.begun).as_nanos() as u64;
                    pace.hold(message);
                }
                None => self.enqueue(message),
            }
        }
    }

    fn enqueue_due_messages(&mut self) {
        let (play_begun, now) = (self.play_begun, self.now);
        let offset_ns = (play_begun - self.begun).as_nanos() as u64;
        while let Some(pace) = &mut self.pace {
            let Some(message) = pace.take_due(now - play_begun) else { return };
            // Latency is measured from the message's scheduled time or from when its sender was allowed to send it,
            // whichever is later. Any delay in this loop counts as latency.
            let due_ns = offset_ns + pace.due(message).as_nanos() as u64;
            let sent = &mut self.sent_ns[message as usize];
            *sent = due_ns.max(*sent);
            self.enqueue(message);
        }
    }

    fn enqueue(&mut self, message: u32) {
        let sender = self.chat.messages[message as usize].sender;
        self.players[sender as usize].release(message);
        self.mark_needs_write(sender);
    }

    pub(super) fn queue_request(&mut self, user: u32, side_request: NonSendRequest) {
        self.players[user as usize].queue_request(side_request);
        self.mark_needs_write(user);
    }

    pub(super) fn mark_needs_write(&mut self, user: u32) {
        let player = &mut self.players[user as usize];
        if !player.dirty {
            player.dirty = true;
            self.dirty.push(user);
        }
    }

    // ---- event loop ---------------------------------------------------------------------------------

    fn poll_once(&mut self) -> Result<(), DriverError> {
        self.now = Instant::now();
        self.enqueue_due_messages();
        self.maintain_connections()?;
        self.write_pending_connections();
        let mut ready = std::mem::take(&mut self.ready);
        self.poller.wait(self.next_poll_timeout(), |token| ready.push(token))?;
        self.now = Instant::now();
        for token in ready.drain(..) {
            self.read_connection(token as u32)?;
        }
        self.ready = ready;
        Ok(())
    }

    fn next_poll_timeout(&self) -> Duration {
        let due = self.pace.as_ref().and_then(Pacer::next_due);
        due.map_or(POLL_TIMEOUT, |due| {
            (self.play_begun + due).saturating_duration_since(Instant::now()).min(POLL_TIMEOUT)
        })
    }

    /// Periodically opens connections, pings idle ones and ends expired pauses.
    fn maintain_connections(&mut self) -> Result<(), DriverError> {
        if self.now - self.swept < Duration::from_millis(10) {
            return Ok(());
        }
        self.swept = self.now;
        let mut connects = 0;
        for user in 0..self.players.len() as u32 {
            let player = &mut self.players[user as usize];
            match player.standing {
                ConnectionState::Down(at) if at <= self.now && connects < CONNECTS_PER_ITERATION => {
                    connects += 1;
                    self.connect(user)?;
                }
                ConnectionState::Ready if player.backoff_until().is_some_and(|until| until <= self.now) => {
                    self.mark_needs_write(user)
                }
                ConnectionState::Ready if self.now - player.quiet_since > PING_INTERVAL => {
                    player.ping();
                    self.mark_needs_write(user);
                }
                _ => {}
            }
        }
        Ok(())
    }

    fn connect(&mut self, user: u32) -> Result<(), DriverError> {
        let player = &mut self.players[user as usize];
        match Link::connect(&self.server, CONNECT_TIMEOUT) {
            Ok(link) => {
                self.poller.add(link.stream(), user as usize)?;
                player.greet(link);
                self.mark_needs_write(user);
            }
            Err(error) => self.on_connection_lost(user, &error),
        }
        Ok(())
    }

    /// Handles a lost connection. The user reconnects later.
    pub(super) fn on_connection_lost(&mut self, user: u32, why: &dyn std::fmt::Display) {
        self.last_error = why.to_string();
        let player = &mut self.players[user as usize];
        let had_one = player.link.is_some();
        player.disconnected(self.now);
        if had_one {
            player.news.clear();
            self.tally.connections_lost += 1;
            self.reset_push_tracking(user);
        }
    }

    fn write_pending_connections(&mut self) {
        let mut dirty = std::mem::take(&mut self.dirty);
        for user in dirty.drain(..) {
            self.players[user as usize].dirty = false;
            if let Err(error) = self.write_connection(user) {
                self.on_connection_lost(user, &error);
            }
        }
        if self.dirty.is_empty() {
            self.dirty = dirty;
        }
    }

    fn write_connection(&mut self, user: u32) -> std::io::Result<()> {
        let views = &self.views;
        let mut shared = SharedState {
            chat: &self.chat,
            groups: &self.groups,
            ids: &mut self.ids,
            sent_ns: &mut self.sent_ns,
            lacks: &|view| (views[view as usize].conversation, views[view as usize].next),
            accounts: &self.accounts,
            fresh: &mut self.fresh,
            run: &self.run,
            now_ns: (self.now - self.begun).as_nanos() as u64,
        };
        let player = &mut self.players[user as usize];
        player.pump(self.now, &mut shared);
        let Some(link) = &mut player.link else { return Ok(()) };
        if link.outbox.pending_bytes() == 0 && !player.watching_writes {
            return Ok(());
        }
        player.quiet_since = self.now;
        let left = !link.flush()?;
        if left != player.watching_writes {
            self.poller.watch_writing(link.stream(), user as usize, left)?;
            player.watching_writes = left;
        }
        Ok(())
    }

    /// Reads and handles all available frames.
    fn read_connection(&mut self, user: u32) -> Result<(), DriverError> {
        let Some(link) = &mut self.players[user as usize].link else { return Ok(()) };
        let ended = link.receive().err();
        let mut inbox = std::mem::take(&mut link.inbox);
        while let Some((header, at)) = inbox.next_frame()? {
            self.handle_frame(user, &header, inbox.body(at))?;
        }
        let player = &mut self.players[user as usize];
        if let Some(link) = &mut player.link {
            link.inbox = inbox;
        }
        if player.watching_writes || player.has_more() {
            self.mark_needs_write(user);
        }
        if let Some(error) = ended {
            self.on_connection_lost(user, &error);
        }
        Ok(())
    }

    fn stall_error(&self) -> DriverError {
        let last =
            if self.last_error.is_empty() { String::new() } else { format!(" (last error: {})", self.last_error) };
        DriverError::Stalled {
            phase: self.phase,
            outstanding: self.players.iter().map(ReplayedUser::outstanding).sum(),
            deliveries: self.tally.deliveries_expected - self.tally.delivered,
            last,
        }
    }
}

fn build_member_views(chat: &Chat) -> (Vec<MemberView>, Vec<u32>) {
    let (mut views, mut first_view) = (Vec::new(), Vec::with_capacity(chat.conversations.len()));
    for (conversation, planned) in chat.conversations.iter().enumerate() {
        first_view.push(views.len() as u32);
        views.extend(planned.members.iter().map(|&user| MemberView::new(user, conversation as u32)));
    }
    (views, first_view)
}
