//! A connection's send path. A batch's messages are numbered and forwarded to the core node, and its requests are
//! answered once each message is durable or refused. Messages with an unknown outcome are resent from here
//! ([`super::resend`]).
//!
//! Invariant: messages are numbered and forwarded under one lock, so shards receive them in the order of their numbers.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Instant;

use bytes::{Bytes, BytesMut};
use fanout::service::{Outgoing, SendOutcome, check_message};
use fanout::{Code, RequestError};
use logstore::id::UserId;
use parking_lot::Mutex;
use tracing::Span;

use super::resend::{Batch, ResendActions, ResendTracker, ResendableRequest, ScheduledResend};
use crate::backend::{RequestId, merge_refusals};
use crate::edge::connection::feed::SendNumber;
use crate::edge::connection::{Connection, InFlightRequest, SharedState};
use crate::edge::session::Gateway;
use crate::wire::frame::{self, FLAG_RESPONSE};
use crate::wire::operation::Operation;
use crate::wire::send::{self, SendBody};

/// To detect overload, a connection measures the latency of one batch out of this many.
const SAMPLE_INTERVAL: u8 = 8;

/// The send state of one connection.
pub(super) struct ConnectionSendState {
    pub(super) gateway: Arc<Gateway>,
    pub(super) connection: Arc<Connection>,
    pub(super) is_bot: AtomicBool,
    /// The lock that keeps messages in order. It must be taken before the `resends` lock, and is held while messages
    /// are forwarded. The value inside counts sends, so that the latency of one in every [`SAMPLE_INTERVAL`] is
    /// sampled.
    order: Mutex<u8>,
    /// Tracks the unanswered send requests. This lock is never held while messages are forwarded, because their
    /// responses may be handled synchronously.
    resends: Mutex<ResendTracker<PendingSend>>,
}

/// Send requests that are submitted and answered together.
pub(super) struct RequestBatch {
    pub(super) sender: UserId,
    pub(super) requests: Vec<SendRequest>,
    /// The messages of all the requests, in order.
    pub(super) messages: Vec<Outgoing>,
    pub(super) in_flight: InFlightRequest,
}

/// One of a batch's requests.
pub(super) struct SendRequest {
    pub(super) id: u32,
    /// The request's body, from which its messages can be decoded again.
    pub(super) body: Bytes,
    /// The number of its messages.
    pub(super) count: usize,
    pub(super) wants_accepted: bool,
    pub(super) span: Span,
}

/// A batch that has been submitted, and is not answered yet.
struct PendingSend {
    requests: Vec<SendRequest>,
    /// The messages that were refused before they got a number in the connection's send order, each with its position
    /// in the batch.
    refused: Vec<(usize, RequestError)>,
    /// Identifies this send in the connection's delivery state. Set only if the connection receives live messages.
    number: Option<SendNumber>,
    in_flight: InFlightRequest,
    began: Instant,
    /// Whether the batch's latency is reported to the overload detector.
    is_sampled: bool,
}

impl ConnectionSendState {
    pub(super) fn new(gateway: Arc<Gateway>, connection: Arc<Connection>) -> Arc<ConnectionSendState> {
        Arc::new(ConnectionSendState {
            gateway,
            connection,
            is_bot: false.into(),
            order: Mutex::default(),
            resends: Mutex::default(),
        })
    }

    /// Switches to the client's send epoch. Fails if that epoch has ended.
    pub(super) fn enter_epoch(self: &Arc<Self>, epoch: u32) -> Result<(), RequestError> {
        let _in_order = self.order.lock();
        let given_up = self.resends.lock().enter_epoch(epoch)?;
        self.execute_actions(given_up);
        Ok(())
    }

    /// Forwards a batch's messages to the core node. The responses are queued once each message is durable or refused.
    /// This function neither waits nor spawns a task.
    pub(super) fn submit(self: &Arc<Self>, batch: RequestBatch) {
        let RequestBatch { sender, requests, mut messages, in_flight } = batch;
        let mut in_order = self.order.lock();
        let (began, is_sampled) = (Instant::now(), *in_order == 0);
        *in_order = (*in_order + 1) % SAMPLE_INTERVAL;
        let mut resends = self.resends.lock();
        let refused = self.number_messages(sender, &mut messages, &mut resends);
        let number = self.register_send(&requests, &refused);
        // A remote core node logs a batch under its first request.
        let (id, span) = (self.request_id(&requests[0]), requests[0].span.clone());
        let sending = PendingSend { requests, refused, number, in_flight, began, is_sampled };
        if messages.is_empty() {
            drop(resends);
            return self.answer(sending, Vec::new());
        }
        let number = resends.begin(sending, &mut messages);
        drop(resends);
        id.scope(&span, || self.forward_batch(sender, Batch { number, messages }));
    }

    /// Checks and numbers the messages. Removes those that are refused, and returns their positions and errors.
    fn number_messages(
        &self,
        sender: UserId,
        messages: &mut Vec<Outgoing>,
        resends: &mut ResendTracker<PendingSend>,
    ) -> Vec<(usize, RequestError)> {
        let (limits, mut refused, mut position) = (self.gateway.limits(), Vec::new(), 0);
        messages.retain_mut(|message| {
            let placed = check_message(limits, sender, message).map_or_else(|| resends.assign_position(message), Err);
            position += 1;
            placed.map_err(|fault| refused.push((position - 1, fault))).is_ok()
        });
        refused
    }

    fn request_id(&self, request: &SendRequest) -> RequestId {
        RequestId { connection: self.connection.id(), number: request.id }
    }

    /// Registers a batch with the connection's delivery state. Sends an `accepted` frame for each request that asked for
    /// early confirmation.
    fn register_send(&self, requests: &[SendRequest], refused: &[(usize, RequestError)]) -> Option<SendNumber> {
        let begun = self.connection.update(|shared| {
            for (request, positions) in with_positions(requests).filter(|(request, _)| request.wants_accepted) {
                let refused = refused.iter().filter(|(at, _)| positions.contains(at)).count();
                send::encode_accepted(&mut shared.out, request.id, request.count - refused);
            }
            shared.feed.as_mut().map(|feed| feed.send_begun())
        });
        begun.flatten()
    }

    fn forward_batch(self: &Arc<Self>, sender: UserId, Batch { number, messages }: Batch) {
        if messages.is_empty() {
            return;
        }
        let sends = self.clone();
        let done = move |outcomes| {
            let todo = sends.resends.lock().answered(number, outcomes, Instant::now());
            sends.execute_actions(todo);
        };
        let (core, origin, done) = (self.gateway.core(), self.connection.id(), Box::new(done));
        if self.is_bot.load(Ordering::Relaxed) {
            return core.send_as_bot(sender, origin, messages, done);
        }
        core.send(sender, origin, messages, done);
    }

    fn execute_actions(self: &Arc<Self>, todo: ResendActions<PendingSend>) {
        for (sending, outcomes) in todo.settled {
            self.answer(sending, outcomes);
        }
        for (due, after) in todo.due {
            let sends = self.clone();
            self.gateway.spawn(async move {
                tokio::time::sleep(after).await;
                sends.run_resend(due);
            });
        }
    }

    /// Runs a scheduled resend, unless the connection has closed. In that case the client resends on another
    /// connection.
    fn run_resend(self: &Arc<Self>, due: ScheduledResend) {
        let Some(who) = self.connection.identity().filter(|_| self.connection.update(|_| ()).is_some()) else { return };
        let _in_order = self.order.lock();
        let batches = self.resends.lock().run_resend(due);
        metrics::counter!("skein_sends_repeated_total")
            .increment(batches.iter().map(|b| b.messages.len() as u64).sum());
        batches.into_iter().for_each(|batch| self.forward_batch(who.user, batch));
    }

    fn answer(&self, sending: PendingSend, outcomes: Vec<SendOutcome>) {
        let PendingSend { requests, refused, number, in_flight, began, is_sampled } = sending;
        let now = Instant::now();
        if is_sampled {
            self.gateway.limiter().overload.observe(&outcomes, began, now);
        }
        let outcomes = if refused.is_empty() { outcomes } else { merge_refusals(outcomes, refused) };
        self.gateway.metrics().record_send(requests.len(), &outcomes, now.saturating_duration_since(began));
        for (request, positions) in with_positions(&requests) {
            self.request_id(request).log_send(&request.span, &outcomes[positions]);
        }
        let outcomes = to_client_outcomes(outcomes);
        #[cfg(feature = "plants")]
        let outcomes = restore_outcome_order(&requests[0], outcomes);
        in_flight.finish(|shared| answer(shared, &requests, &outcomes, number));
    }
}

impl ResendableRequest for PendingSend {
    fn messages(&self) -> Vec<Outgoing> {
        let messages = self.requests.iter().flat_map(|request| {
            let mut decoded = SendBody::default();
            parse_send_body(&request.body, usize::MAX, &mut decoded).expect("this body was parsed before");
            decoded.messages
        });
        let is_refused = |position| self.refused.iter().any(|(at, _)| *at == position);
        messages.enumerate().filter(|(position, _)| !is_refused(*position)).map(|(_, message)| message).collect()
    }
}

/// Pairs each of a batch's requests with the positions of its messages in the batch.
fn with_positions(requests: &[SendRequest]) -> impl Iterator<Item = (&SendRequest, Range<usize>)> {
    requests.iter().scan(0, |end, request| {
        *end += request.count;
        Some((request, *end - request.count..*end))
    })
}

pub(super) fn parse_send_body(body: &Bytes, messages_max: usize, request: &mut SendBody) -> Result<(), RequestError> {
    send::decode_into(body, messages_max, request)?;
    #[cfg(feature = "plants")]
    if should_inject_reordering(request.messages.len()) {
        request.messages.swap(0, 1);
    }
    Ok(())
}

/// Whether to swap the first two messages of a request that has this many messages. The swap is a deliberate bug,
/// injected only for testing.
#[cfg(feature = "plants")]
fn should_inject_reordering(messages: usize) -> bool {
    logstore::plants::is_planted(logstore::plants::Plant::ReorderPipeline) && messages > 1
}

/// Tests can inject a bug that swaps the first two messages of a request. This function swaps the outcomes of those two
/// messages back, so that the outcomes are in request order.
#[cfg(feature = "plants")]
fn restore_outcome_order(first: &SendRequest, mut outcomes: Vec<SendOutcome>) -> Vec<SendOutcome> {
    if should_inject_reordering(first.count) {
        outcomes.swap(0, 1);
    }
    outcomes
}

/// Prepares send outcomes for the client. In debug builds, an error code that the operation table does not list for
/// sends becomes an internal error. See [`Operation::told`].
fn to_client_outcomes(outcomes: Vec<SendOutcome>) -> Vec<SendOutcome> {
    if !cfg!(debug_assertions) {
        return outcomes;
    }
    outcomes.into_iter().map(|outcome| outcome.map_err(|fault| Operation::Send.told(fault))).collect()
}

/// Queues the responses to a batch's requests, and lets the client's sync cursor advance past their messages.
fn answer(shared: &mut SharedState, requests: &[SendRequest], outcomes: &[SendOutcome], number: Option<SendNumber>) {
    for (request, positions) in with_positions(requests) {
        let reply = |out: &mut BytesMut| send::encode_reply(out, &outcomes[positions]);
        frame::encode_with(&mut shared.out, FLAG_RESPONSE, Operation::Send.number(), request.id, reply);
    }
    let (Some(feed), Some(number)) = (&mut shared.feed, number) else { return };
    if outcomes.iter().any(has_unknown_outcome) {
        feed.send_left_open(number);
    } else {
        feed.on_send_answered(number, &mut shared.out);
    }
}

/// Whether a message may be in the log even though its outcome is an error.
fn has_unknown_outcome(outcome: &SendOutcome) -> bool {
    let codes = [Code::Draining, Code::Unavailable, Code::Timeout, Code::Internal];
    outcome.as_ref().is_err_and(|fault| codes.contains(&fault.code))
}
