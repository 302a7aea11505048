//! One replayed user's connection: queued messages, frames in flight and pending requests.
//!
//! Invariants: a conversation's messages are sent in order, even after a refusal or a reconnect. A resent message keeps
//! its original id. Everything sent is kept until the server has answered it.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use bytes::Bytes;
use gateway::wire::operation::Operation;
use gateway::wire::proto;

use crate::load::accounts::{Account, client_name};
use crate::load::chat::Chat;
use crate::load::ids::MessageIds;
use crate::load::wire::{Id, Link, outgoing_bytes_max};

/// Maximum send frames in flight per connection.
const SEND_FRAMES_IN_FLIGHT_MAX: usize = 16;
/// Maximum number of non-send requests (group creation, history) in flight per connection.
const OTHER_REQUESTS_IN_FLIGHT_MAX: usize = 16;
/// Maximum bytes buffered for the socket. Further messages stay queued.
const OUTBOX_BYTES_MAX: usize = 256 << 10;
/// Records in a page of history.
const RECORDS_PER_HISTORY_PAGE: u32 = 500;
/// Initial and maximum reconnect delay.
const RECONNECT_DELAY_RANGE: (Duration, Duration) = (Duration::from_millis(50), Duration::from_secs(2));

/// A request that the replay makes for something other than sending a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NonSendRequest {
    /// Create the group for the conversation with this index.
    Create(u32),
    /// Fetch from history the messages that one member has missed in a conversation. The value is the index of their
    /// `MemberView`.
    Fill(u32),
    /// Read a conversation's history to compare it with the chat file. The fields are the conversation's index and the
    /// first seq_id to read.
    ReadBack(u32, u64),
}

/// Connection state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConnectionState {
    /// The connection is down, and should be opened at the given time.
    Down(Instant),
    /// The `hello` request was sent, and the server has not responded yet.
    Greeting,
    /// Ready to send.
    Ready,
}

/// The server's limits on the size of a frame and on the number of messages in a batch.
#[derive(Clone, Copy, Debug)]
pub struct ServerLimits {
    frame_bytes: usize,
    batch_messages: usize,
}

impl ServerLimits {
    /// Reads the limits from the response to hello.
    pub fn from_hello(reply: &proto::HelloReply) -> ServerLimits {
        let frame_bytes = (reply.frame_bytes_max as usize).clamp(1 << 10, 1 << 20);
        ServerLimits { frame_bytes, batch_messages: (reply.batch_messages_max as usize).clamp(1, 4096) }
    }
}

/// Shared replay state that a `ReplayedUser` (one user's connection) needs to build frames.
pub struct SharedState<'a> {
    /// The parsed chat file.
    pub chat: &'a Chat,
    /// The server-side group that represents each conversation of the chat file.
    pub groups: &'a [Group],
    /// The id of each message, chosen at its first attempt.
    pub ids: &'a mut [Option<Id>],
    /// The time at which each message was first sent. A resend does not overwrite it.
    pub sent_ns: &'a mut [u64],
    /// Looks up a `MemberView` (what one member has received in one conversation) by its index. Returns the
    /// conversation, and the index of the first message that the member is missing.
    pub lacks: &'a dyn Fn(u32) -> (u32, u32),
    /// The account of each user.
    pub accounts: &'a [Account],
    /// Generator of message ids.
    pub fresh: &'a mut MessageIds,
    /// Name prefix for this run's groups.
    pub run: &'a str,
    /// Nanoseconds since the start of the replay.
    pub now_ns: u64,
}

/// The group created for a conversation.
#[derive(Clone, Copy, Debug, Default)]
pub struct Group {
    /// The group's conversation id; zero until the group is created.
    pub id: Id,
    /// The seq_id of the group's creation record. Message i has seq_id `base + 1 + i`.
    pub base: u64,
    /// The id of the creation request. A retry with this id does not create a duplicate.
    pub request: Id,
}

/// A frame with a send request that the server has not answered yet.
struct InFlightFrame {
    request_id: u32,
    messages: Vec<u32>,
}

/// One replayed user and their connection.
pub struct ReplayedUser {
    /// The user's account.
    pub account: Account,
    /// The connection.
    pub link: Option<Link>,
    /// Connection state.
    pub standing: ConnectionState,
    /// Whether the poller is watching this simulated client's socket for becoming writable.
    pub watching_writes: bool,
    /// Whether the player has output waiting to be written to its socket.
    pub dirty: bool,
    /// Whether this connection has finished catching up and now receives live deliveries.
    pub caught_up: bool,
    /// When the connection last sent anything.
    pub quiet_since: Instant,
    /// The conversations for which the server reported new records, as indexes of the replay's per-member views of
    /// them. Kept until the connection has caught up.
    pub news: Vec<u32>,
    queue: VecDeque<u32>,
    in_flight: VecDeque<InFlightFrame>,
    refused: Vec<u32>,
    side_requests: VecDeque<NonSendRequest>,
    doing: Vec<(u32, NonSendRequest)>,
    spare: Vec<Vec<u32>>,
    epoch: u32,
    last_request: u32,
    not_before: Option<Instant>,
    back_off: Duration,
    accepts: ServerLimits,
    history: Bytes,
    steps: Vec<(u32, u64)>,
    was_caught_up: bool,
}

impl ReplayedUser {
    /// Creates the state of a user who has not connected yet.
    pub fn new(account: Account, now: Instant) -> ReplayedUser {
        ReplayedUser {
            account,
            link: None,
            standing: ConnectionState::Down(now),
            watching_writes: false,
            dirty: false,
            caught_up: false,
            quiet_since: now,
            news: Vec::new(),
            queue: VecDeque::new(),
            in_flight: VecDeque::new(),
            refused: Vec::new(),
            side_requests: VecDeque::new(),
            doing: Vec::new(),
            spare: Vec::new(),
            epoch: 1,
            last_request: 0,
            not_before: None,
            back_off: RECONNECT_DELAY_RANGE.0,
            accepts: ServerLimits { frame_bytes: 64 << 10, batch_messages: 256 },
            history: Bytes::new(),
            steps: Vec::new(),
            was_caught_up: false,
        }
    }

    // ---- the connection ---------------------------------------------------------------------------

    /// Starts using a new connection, and sends the `hello` request on it.
    pub fn greet(&mut self, mut link: Link) {
        let request_id = self.next_request_id();
        let steps = self.steps.iter().map(|&(slot, value)| proto::CursorStep { slot, value }).collect();
        let hello = proto::Hello {
            version: 1,
            capabilities: Vec::new(),
            token: self.account.token.clone(),
            device: "replay".into(),
            cursor: (!self.history.is_empty()).then(|| proto::Cursor { history: self.history.clone(), steps }),
            client: client_name(),
            attach: true,
            // Request message bodies only on a reconnect, to get the missed messages. The first connection only needs
            // to learn which older conversations exist.
            bodies: self.was_caught_up,
            ..proto::Hello::default()
        };
        link.outbox.put(Operation::Hello, request_id, &hello);
        self.link = Some(link);
        self.standing = ConnectionState::Greeting;
    }

    /// Handles the response to hello. Sending may begin.
    pub fn on_hello_reply(&mut self, reply: &proto::HelloReply) {
        if self.history != reply.history {
            self.history = reply.history.clone();
            self.steps.clear();
        }
        self.accepts = ServerLimits::from_hello(reply);
        self.standing = ConnectionState::Ready;
        self.back_off = RECONNECT_DELAY_RANGE.0;
    }

    /// Handles a lost connection: requeues all unanswered messages and requests in order.
    pub fn disconnected(&mut self, now: Instant) {
        self.link = None;
        self.watching_writes = false;
        self.caught_up = false;
        self.standing = ConnectionState::Down(now + self.back_off);
        self.back_off = (self.back_off * 2).min(RECONNECT_DELAY_RANGE.1);
        for flight in std::mem::take(&mut self.in_flight) {
            self.refused.extend(flight.messages);
        }
        self.requeue_refused_messages();
        self.not_before = None;
        let asked = std::mem::take(&mut self.doing);
        for (_, side_request) in asked.into_iter().rev() {
            self.side_requests.push_front(side_request);
        }
        // Drop the requests for missed messages: the catch-up after the reconnect determines again which are missing.
        self.side_requests.retain(|side_request| !matches!(side_request, NonSendRequest::Fill(_)));
    }

    /// Advances the client's sync cursor for the shard numbered `slot` to the position `value`.
    pub fn advance_cursor(&mut self, (slot, value): (u32, u64)) {
        match self.steps.iter_mut().find(|(known, _)| *known == slot) {
            Some((_, told)) => *told = value.max(*told),
            None => self.steps.push((slot, value)),
        }
    }

    /// Records that the connection has finished catching up.
    pub fn set_caught_up(&mut self) {
        self.caught_up = true;
        self.was_caught_up = true;
    }

    /// Clears the sync cursor, because the server's history id has changed (as after a restore).
    pub fn forget_cursor(&mut self) {
        self.steps.clear();
    }

    // ---- sending ----------------------------------------------------------------------------------

    /// Adds the message with this index to the user's send queue.
    pub fn release(&mut self, message: u32) {
        self.queue.push_back(message);
    }

    /// Queues a request.
    pub fn queue_request(&mut self, side_request: NonSendRequest) {
        self.side_requests.push_back(side_request);
    }

    /// Whether any message or request is queued.
    pub fn has_more(&self) -> bool {
        !(self.queue.is_empty() && self.side_requests.is_empty())
    }

    /// Returns the time at which sending may resume, if it was paused because the server temporarily refused a message.
    pub fn backoff_until(&self) -> Option<Instant> {
        self.not_before
    }

    /// Counts unanswered messages and requests.
    pub fn outstanding(&self) -> usize {
        let flying: usize = self.in_flight.iter().map(|flight| flight.messages.len()).sum();
        self.queue.len() + flying + self.refused.len() + self.side_requests.len() + self.doing.len()
    }

    /// Encodes all queued messages and requests that may be sent now into the connection's send buffer.
    pub fn pump(&mut self, now: Instant, shared: &mut SharedState<'_>) {
        if self.standing != ConnectionState::Ready || self.not_before.is_some_and(|until| now < until) {
            return;
        }
        self.not_before = None;
        while !self.side_requests.is_empty() && self.doing.len() < OTHER_REQUESTS_IN_FLIGHT_MAX {
            self.write_queued_request(shared);
        }
        while self.may_send() {
            self.write_send_frame(shared);
        }
    }

    /// Whether another send frame may be written. After a temporary refusal, nothing new is sent until all frames in
    /// flight are answered. The refused messages are then resent in order, with an incremented send epoch.
    fn may_send(&self) -> bool {
        let room = self.link.as_ref().is_some_and(|link| link.outbox.pending_bytes() < OUTBOX_BYTES_MAX);
        room && self.refused.is_empty() && !self.queue.is_empty() && self.in_flight.len() < SEND_FRAMES_IN_FLIGHT_MAX
    }

    fn write_send_frame(&mut self, shared: &mut SharedState<'_>) {
        let request_id = self.next_request_id();
        let mut messages = self.spare.pop().unwrap_or_default();
        let Some(link) = &mut self.link else { return };
        let mut frame = link.outbox.begin_send(request_id, self.epoch);
        shared.fresh.refresh_time();
        while let Some(&message) = self.queue.front() {
            let text = shared.chat.text(message);
            let full = frame.bytes() + outgoing_bytes_max(text.len()) > self.accepts.frame_bytes;
            if messages.len() == self.accepts.batch_messages || (full && !messages.is_empty()) {
                break;
            }
            let at = message as usize;
            let id = *shared.ids[at].get_or_insert_with(|| shared.fresh.id());
            frame.push(&shared.groups[shared.chat.messages[at].conversation as usize].id, &id, text.as_bytes());
            if shared.sent_ns[at] == 0 {
                shared.sent_ns[at] = shared.now_ns;
            }
            messages.push(message);
            self.queue.pop_front();
        }
        frame.finish();
        self.in_flight.push_back(InFlightFrame { request_id, messages });
    }

    fn write_queued_request(&mut self, shared: &mut SharedState<'_>) {
        let Some(side_request) = self.side_requests.pop_front() else { return };
        let request_id = self.next_request_id();
        let Some(link) = &mut self.link else { return };
        match side_request {
            NonSendRequest::Create(conversation) => {
                link.outbox.put(Operation::CreateGroup, request_id, &create_group_request(shared, conversation));
            }
            NonSendRequest::Fill(view) => {
                let (conversation, lacks) = (shared.lacks)(view);
                let group = &shared.groups[conversation as usize];
                let from = group.base + 1 + u64::from(lacks);
                link.outbox.put(Operation::History, request_id, &history_request(group, from));
            }
            NonSendRequest::ReadBack(conversation, from) => {
                link.outbox.put(
                    Operation::History,
                    request_id,
                    &history_request(&shared.groups[conversation as usize], from),
                );
            }
        }
        self.doing.push((request_id, side_request));
    }

    /// Sends a ping to keep the connection alive.
    pub fn ping(&mut self) {
        let request_id = self.next_request_id();
        if let Some(link) = &mut self.link {
            link.outbox.put(Operation::Ping, request_id, &proto::Ping { echo: 0 });
        }
    }

    // ---- responses ----------------------------------------------------------------------------------

    /// Stops tracking the send request `request_id`, which the server has answered, and returns the messages that it
    /// carried.
    pub fn take_answered_frame(&mut self, request_id: u32) -> Option<Vec<u32>> {
        let at = self.in_flight.iter().position(|flight| flight.request_id == request_id)?;
        self.in_flight.remove(at).map(|flight| flight.messages)
    }

    /// Returns the message list of a send frame to the buffer pool, once the server has answered that frame.
    pub fn recycle(&mut self, mut messages: Vec<u32>) {
        messages.clear();
        self.spare.push(messages);
    }

    /// Records that the server temporarily refused a message, and pauses sending until `retry_at`.
    pub fn record_refusal(&mut self, message: u32, retry_at: Instant) {
        self.refused.push(message);
        self.extend_pause_until(retry_at);
    }

    /// Once every sent frame has been answered, moves the messages that the server refused back to the front of the
    /// send queue.
    pub fn resume_if_drained(&mut self) {
        if !self.refused.is_empty() && self.in_flight.is_empty() {
            self.requeue_refused_messages();
        }
    }

    fn requeue_refused_messages(&mut self) {
        // Message indexes follow file order, so sorting restores the order within each conversation. All messages still
        // in the queue come after the refused ones.
        self.refused.sort_unstable();
        for message in self.refused.drain(..).rev() {
            self.queue.push_front(message);
        }
        self.epoch += 1;
    }

    /// Removes and returns the request with this id.
    pub fn take_request(&mut self, request_id: u32) -> Option<NonSendRequest> {
        let at = self.doing.iter().position(|(id, _)| *id == request_id)?;
        Some(self.doing.swap_remove(at).1)
    }

    /// Schedules a request for a retry.
    pub fn retry_request(&mut self, side_request: NonSendRequest, retry_at: Instant) {
        self.side_requests.push_front(side_request);
        self.extend_pause_until(retry_at);
    }

    /// Pauses sending until `at`.
    pub fn pause_until(&mut self, at: Instant) {
        self.extend_pause_until(at);
    }

    fn extend_pause_until(&mut self, at: Instant) {
        self.not_before = Some(self.not_before.map_or(at, |until| until.max(at)));
    }

    fn next_request_id(&mut self) -> u32 {
        // Skip request id 0 on wraparound, because it is reserved for server pushes.
        self.last_request = self.last_request.checked_add(1).unwrap_or(1);
        self.last_request
    }
}

fn create_group_request(shared: &SharedState<'_>, conversation: u32) -> proto::CreateGroup {
    let planned = &shared.chat.conversations[conversation as usize];
    proto::CreateGroup {
        name: format!("{}{}", shared.run, planned.id),
        members: planned.members[1..].iter().map(|&user| shared.accounts[user as usize].user).collect(),
        request_id: Bytes::copy_from_slice(&shared.groups[conversation as usize].request),
        extra: String::new(),
    }
}

fn history_request(group: &Group, from_seq: u64) -> proto::History {
    let conversation = Bytes::copy_from_slice(&group.id);
    proto::History { conversation, from_seq, limit: RECORDS_PER_HISTORY_PAGE, ..proto::History::default() }
}
