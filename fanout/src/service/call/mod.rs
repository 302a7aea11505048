//! Calls: the signalling between two devices. Their audio and video never pass through the server.
//!
//! ```text
//!   start, answer, end, keep-alive    a command, which the shard's state machine decides    `change`
//!   signals, changes of state         a hint from each replica to its subscribers           `relay`
//!   rings, timeouts                   a job on each replica                                 `sweep`
//!   calls in groups                   LiveKit's rooms are compared with the groups          `participants`
//! ```
//!
//! Invariants:
//!
//! - No node keeps anything about a call that is not in the log, so any node can serve any request at any time.
//! - A signal is relayed only after a linearizable read has shown that the call is answered, and that its sender is one
//!   of the two devices.

mod change;
mod participants;
mod relay;
mod stored;
mod sweep;

use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use logstore::id::{ClientMsgId, ConnectionId, ConversationId, ConversationName, SeqId, UserId};
use sequencer::state::{MemberRow, OpenCalls, StateView};
use sequencer::{CallChange, Command, Level, Outcome, Refusal, StartCall};
use skein_model::{CallInfo, FIXED_LIMITS};

use super::conversation::direct::OpenDirectCache;
use super::message::send::Sender;
use super::message::{check_destination_conversation, check_server_built_message};
use super::rate_limit::{Rate, RateLimiter};
use super::{
    Outgoing, Receipts, Removals, ServiceContext, no_such_conversation, not_member_error, parse_conversation_id,
};
use crate::tail::{CallSignal, CallStatus, Tails};
use crate::{Code, RequestError};
use stored::StoredCall;

/// A device can miss five keep-alives before its call ends.
const KEEP_ALIVES_PER_SILENCE: u32 = 6;
/// Several times a browser's video offer, which has about 6 KB.
const SIGNAL_BYTES_MAX: usize = FIXED_LIMITS.call_signal_bytes;
/// The longest signal as an envelope in base64.
const ENCRYPTED_SIGNAL_BYTES_MAX: usize =
    (SIGNAL_BYTES_MAX + skein_key_formats::ENVELOPE_OVERHEAD_BYTES).div_ceil(3) * 4;

/// The timeouts of calls.
#[derive(Clone, Copy, Debug)]
#[doc(hidden)]
pub struct CallTimeouts {
    /// How long a call rings.
    pub ring: Duration,
    /// How long a call goes on while one of its devices sends nothing.
    pub silence: Duration,
}

impl Default for CallTimeouts {
    fn default() -> CallTimeouts {
        CallTimeouts { ring: Duration::from_secs(60), silence: Duration::from_secs(90) }
    }
}

/// The device that makes a request.
#[derive(Clone, Copy, Debug)]
#[doc(hidden)]
pub struct Endpoint {
    pub user: UserId,
    /// The number that the device has chosen for the call, or 0.
    pub number: u64,
    /// 0 if the request came over HTTP.
    pub connection: ConnectionId,
}

/// A call as one device sees it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[doc(hidden)]
pub struct CallView {
    pub status: CallStatus,
    /// Whether the call is open, and the device is one of its two.
    pub is_here: bool,
}

/// The service for calls.
#[doc(hidden)]
pub struct Calls {
    core: Arc<ServiceContext>,
    sender: Arc<Sender>,
    opens: Arc<OpenDirectCache>,
    receipts: Receipts,
    removals: Removals,
    rings: RateLimiter,
    signals: RateLimiter,
    started: OnceLock<(CallTimeouts, Weak<Tails>)>,
}

impl Calls {
    pub(super) fn new(
        sender: Arc<Sender>,
        opens: Arc<OpenDirectCache>,
        receipts: Receipts,
        removals: Removals,
    ) -> Arc<Calls> {
        let core = Arc::clone(removals.core());
        let limiter = |rate| RateLimiter::new(rate, &core.limits, &core.sequencer, &core.clock);
        let (rings, signals) = (limiter(Rate::UserRings), limiter(Rate::UserCallSignals));
        Arc::new(Calls { core, sender, opens, receipts, removals, rings, signals, started: OnceLock::new() })
    }

    /// Makes this node push calls to its subscribers, and end the calls that time out. Only the first call has an effect.
    pub fn serve(self: &Arc<Self>, timeouts: CallTimeouts, tails: &Arc<Tails>) {
        if self.started.set((timeouts, Arc::downgrade(tails))).is_ok() {
            relay::serve(self);
            tokio::spawn(sweep::ring_and_time_out(Arc::downgrade(self)));
        }
    }

    /// Starts a call, or returns the other user's if that is ringing.
    pub async fn start(
        self: &Arc<Self>,
        from: Endpoint,
        (conversation, request): (ConversationId, ClientMsgId),
        is_video: bool,
    ) -> Result<CallView, RequestError> {
        let Endpoint { user: caller, number: endpoint, connection } = require_number(from)?;
        let ring_ms = self.timeouts().ring.as_millis() as u64;
        let start =
            StartCall { conversation, caller, request, checked_upto: 0, endpoint, connection, is_video, ring_ms };
        let checked = self.check_start(&start).await;
        let command = Command::StartCall(Box::new(start));
        let seq = match checked {
            Ok(()) => self.propose_start(conversation, command).await?,
            Err(fault) => Some(self.core.original_seq_id_of_command(conversation, &command, fault).await?),
        };
        let Some(seq) = seq else { return self.crossing_call(from, conversation).await };
        let view = match self.get(from, conversation, seq).await {
            Err(fault) if fault.code == Code::BadRange => return Err(call_ended()),
            view => view?,
        };
        if view.status.ring_ms > 0 {
            self.announce(view.status);
        }
        Ok(view)
    }

    /// Answers a call. Fails unless `by` is the device whose answer is the first in the log.
    pub async fn answer(
        self: &Arc<Self>,
        by: Endpoint,
        conversation: ConversationId,
        seq: SeqId,
    ) -> Result<CallView, RequestError> {
        let Endpoint { user, number: endpoint, connection } = require_number(by)?;
        let mut call = self.read(user, conversation, require_seq(seq)?).await?;
        if call.status.caller == user {
            return Err(RequestError::new(Code::NotAllowed, "you cannot answer your own call"));
        }
        if call.status.info.state == CallInfo::RINGING {
            call = self.change(user, call, CallChange::Answer { user, endpoint, connection }).await?;
        }
        match self.keep_alive(by, call).await?.view(by) {
            view if view.is_here => Ok(view),
            view if view.status.info.is_open() => {
                Err(RequestError::new(Code::NotAllowed, "the call has been answered on another device"))
            }
            _ => Err(call_ended()),
        }
    }

    /// Keeps a call alive, and relays a signal to the other device once the call is answered.
    pub async fn signal(self: &Arc<Self>, from: Endpoint, signal: CallSignal) -> Result<CallView, RequestError> {
        check_signal_length(&signal, ENCRYPTED_SIGNAL_BYTES_MAX)?;
        self.core.check_user_rate(&self.signals, require_number(from)?.user, "too many call signals").await?;
        if let Err(too_long) = check_signal_length(&signal, SIGNAL_BYTES_MAX) {
            self.core.require_encrypted(signal.conversation, too_long).await?;
        }
        let call = self.read(from.user, signal.conversation, require_seq(signal.seq)?).await?;
        let call = self.keep_alive(from, call).await?;
        match call.peer_of(from) {
            Ok(peer) => self.relay(signal, peer.connection).await,
            Err(fault) if !signal.data.is_empty() => return Err(fault),
            Err(_) => {}
        }
        Ok(call.view(from))
    }

    /// Cancels, declines or hangs up a call. Without `is_forced`, only its own devices can hang up.
    pub async fn end(
        self: &Arc<Self>,
        by: Endpoint,
        (conversation, seq): (ConversationId, SeqId),
        is_forced: bool,
    ) -> Result<CallView, RequestError> {
        let call = self.read(by.user, conversation, require_seq(seq)?).await?;
        if !call.status.info.is_open() {
            return Ok(call.view(by));
        }
        let (endpoint, silence_ms) = ((!is_forced).then_some(by.number), self.timeouts().silence.as_millis() as u64);
        match self.change(by.user, call, CallChange::End { user: by.user, endpoint, silence_ms }).await {
            Err(fault) if fault == Refusal::NotAllowed.into() => {
                Err(RequestError::new(Code::NotAllowed, "the call is on another device: set `force` to end it"))
            }
            ended => Ok(ended?.view(by)),
        }
    }

    /// Returns a call. A `seq` of 0 stands for the conversation's open call.
    pub async fn get(&self, by: Endpoint, conversation: ConversationId, seq: SeqId) -> Result<CallView, RequestError> {
        Ok(self.read(by.user, conversation, seq).await?.view(by))
    }

    /// Checks that a user may have credentials for a call in a conversation. Returns whether they may also speak.
    pub async fn check_access(&self, user: UserId, conversation: ConversationId) -> Result<bool, RequestError> {
        check_destination_conversation(user, conversation).map_or(Ok(()), Err)?;
        parse_conversation_id(conversation)?;
        self.core.shard_of(conversation).read_linearizable(|state| access_in(state, user, conversation)).await?
    }

    /// Applies the rules of a send that the state machine does not know, and opens the conversation.
    async fn check_start(&self, start: &StartCall) -> Result<(), RequestError> {
        let StartCall { conversation, caller, request: client_msg_id, .. } = *start;
        let (kind, body) = (CallInfo::KIND, start.info().to_body());
        let message = Outgoing { conversation, client_msg_id, kind, body, epoch: 0, n: 0 };
        // Clients may not set a call's extras, so the rest is checked on a message without them.
        let plain = Outgoing { kind: kind.plain(), body: Default::default(), ..message.clone() };
        check_server_built_message(&self.core.limits, caller, &plain).map_or(Ok(()), Err)?;
        let callee = match parse_conversation_id(conversation)? {
            ConversationName::Direct(low, high) if low != high => [low, high][usize::from(low == caller)],
            _ => return Err(RequestError::new(Code::NotAllowed, "a call needs a 1:1 conversation with another user")),
        };
        if self.core.sequencer.level() < Level::ELEVENTH {
            return Err(Refusal::NeedsUpgrade.into());
        }
        self.core.check_user_rate(&self.rings, caller, "too many calls started in this minute").await?;
        self.sender.check_rate(conversation).await?;
        self.sender.check_edit(caller, SeqId(0), &message).await?;
        self.opens.open(&self.core, caller, callee).await
    }

    /// Returns the call's seq_id, or `None` if another call is open.
    async fn propose_start(&self, conversation: ConversationId, start: Command) -> Result<Option<SeqId>, RequestError> {
        match self.core.execute(self.core.shard_of(conversation), start).await {
            Ok(Outcome::Sent(stored)) => Ok(Some(stored.seq)),
            Ok(_) => Ok(None),
            Err(fault) if fault.code == Code::LimitReached => Err(RequestError::new(
                fault.code,
                format!("too many open calls: a shard has at most {}", OpenCalls::MAX),
            )),
            Err(fault) => Err(fault),
        }
    }

    /// Returns the call that kept `from` from starting one, if they can answer it instead.
    async fn crossing_call(&self, from: Endpoint, conversation: ConversationId) -> Result<CallView, RequestError> {
        match self.get(from, conversation, SeqId(0)).await {
            Ok(view) if view.status.caller != from.user && view.status.info.state == CallInfo::RINGING => Ok(view),
            Ok(view) => {
                let why =
                    format!("this conversation already has a call, with seq_id {}: end it first", view.status.seq);
                Err(RequestError::new(Code::NotAllowed, why))
            }
            // It has ended since.
            Err(fault) if fault.code == Code::BadRange => Err(Refusal::Retry.into()),
            Err(fault) => Err(fault),
        }
    }

    /// Writes a keep-alive to the log if one is due, or if the device has reconnected or may no longer call.
    async fn keep_alive(self: &Arc<Self>, device: Endpoint, call: StoredCall) -> Result<StoredCall, RequestError> {
        let Endpoint { user, number: endpoint, connection } = device;
        let Some(known) = call.open.and_then(|open| open.device(user, endpoint)) else { return Ok(call) };
        let age_ms = self.core.shard_of(call.status.conversation).now().0.abs_diff(known.heard_at.0);
        let has_moved = ![ConnectionId(0), known.connection].contains(&connection);
        if age_ms < self.keep_alive_ms() / 2 && !has_moved && call.is_allowed {
            return Ok(call);
        }
        self.change(user, call, CallChange::KeepAlive { user, endpoint, connection }).await
    }

    pub(super) fn timeouts(&self) -> CallTimeouts {
        self.started.get().map(|(timeouts, _)| *timeouts).unwrap_or_default()
    }

    fn keep_alive_ms(&self) -> u64 {
        (self.timeouts().silence / KEEP_ALIVES_PER_SILENCE).as_millis() as u64
    }

    fn tails(&self) -> Option<Arc<Tails>> {
        self.started.get()?.1.upgrade()
    }
}

fn require_number(endpoint: Endpoint) -> Result<Endpoint, RequestError> {
    let missing = || RequestError::new(Code::BadField, "endpoint: must be a random number other than 0");
    (endpoint.number != 0).then_some(endpoint).ok_or_else(missing)
}

/// A request that changes a call must name it, so that a late one cannot change the next.
fn require_seq(seq: SeqId) -> Result<SeqId, RequestError> {
    let missing = || RequestError::new(Code::BadField, "seq_id: must be that of the call's message");
    (seq != SeqId(0)).then_some(seq).ok_or_else(missing)
}

/// The error names the limit on the signal's text, also if `most` allows for an envelope.
fn check_signal_length(signal: &CallSignal, most: usize) -> Result<(), RequestError> {
    let why = || format!("the signal is too long: at most {SIGNAL_BYTES_MAX} bytes");
    (signal.data.len() <= most).then_some(()).ok_or_else(|| RequestError::new(Code::TooLong, why()))
}

fn call_ended() -> RequestError {
    RequestError::new(Code::NotAllowed, "the call has ended")
}

/// Checks that a user may be in a conversation's call. Returns whether they may also speak.
fn access_in(state: &StateView<'_>, user: UserId, conversation: ConversationId) -> Result<bool, RequestError> {
    let is_group = matches!(conversation.name(), Some(ConversationName::Group(_)));
    let is_active = state.member(conversation, user).ok_or_else(no_such_conversation).map(MemberRow::is_active);
    // A user who may not write back can still answer.
    let writer = state.conversation(conversation).and_then(|row| row.call()).map_or(user, |call| call.caller.user);
    match state.check_may_write(conversation, writer) {
        _ if is_group && !is_active? => Err(not_member_error()),
        _ if is_group && state.is_encrypted(conversation) => {
            Err(RequestError::new(Code::NotAllowed, "an encrypted group has no calls: LiveKit could listen"))
        }
        Ok(()) => Ok(true),
        Err(Refusal::Muted | Refusal::AdminsPost) => Ok(false),
        Err(refusal) => Err(refusal.into()),
    }
}
