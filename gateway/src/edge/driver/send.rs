//! A connection's send path. Messages are decoded, numbered and forwarded to the core node, and the request is answered
//! once each message is durable or refused. Messages with an unknown outcome are resent from here ([`super::resend`]).
//!
//! Invariant: messages are numbered and forwarded under one lock, so shards receive them in the order of their numbers.

use std::sync::Arc;
use std::time::Instant;

use bytes::{Bytes, BytesMut};
use fanout::service::{Outgoing, SendOutcome, check_count, check_message};
use fanout::{Code, RequestError};
use logstore::id::UserId;
use parking_lot::Mutex;
use tracing::Span;

use super::resend::{Batch, ResendActions, ResendTracker, ResendableRequest, ScheduledResend};
use crate::backend::{Caller, RequestId, merge_refusals};
use crate::edge::connection::feed::SendNumber;
use crate::edge::connection::{Connection, InFlightRequest, SharedState};
use crate::edge::session::Gateway;
use crate::wire::frame::{self, FLAG_RESPONSE, Header};
use crate::wire::operation::Operation;
use crate::wire::send;

/// To detect overload, a connection measures the latency of one send request out of this many.
const SAMPLE_INTERVAL: u8 = 8;

/// The send state of one connection.
pub(super) struct ConnectionSendState {
    gateway: Arc<Gateway>,
    connection: Arc<Connection>,
    /// The lock that keeps messages in order. It must be taken before the `resends` lock, and is held while messages
    /// are forwarded. The value inside counts sends, so that the latency of one in every [`SAMPLE_INTERVAL`] is
    /// sampled.
    order: Mutex<u8>,
    /// Tracks the unanswered send requests. This lock is never held while messages are forwarded, because their
    /// responses may be handled synchronously.
    resends: Mutex<ResendTracker<PendingSend>>,
}

/// An unanswered send request.
struct PendingSend {
    header: Header,
    /// The request's body, from which its messages can be decoded again.
    body: Bytes,
    /// The messages that were refused before they got a number in the connection's send order, each with its position
    /// in the request.
    refused: Vec<(usize, RequestError)>,
    /// Identifies this send in the connection's delivery state. Set only if the connection receives live messages.
    number: Option<SendNumber>,
    in_flight: InFlightRequest,
    began: Instant,
    /// Whether the request's latency is reported to the overload detector.
    is_sampled: bool,
    span: Span,
}

impl ConnectionSendState {
    pub(super) fn new(gateway: Arc<Gateway>, connection: Arc<Connection>) -> Arc<ConnectionSendState> {
        Arc::new(ConnectionSendState { gateway, connection, order: Mutex::default(), resends: Mutex::default() })
    }

    /// Forwards a request's messages to the core node. The response is queued once each message is durable or refused.
    /// This function neither waits nor spawns a task.
    pub(super) fn send(self: &Arc<Self>, caller: Caller, header: Header, body: Bytes) -> Result<(), RequestError> {
        let limits = self.gateway.limits();
        let mut request = parse_send_body(&body, limits.batch_messages as usize)?;
        if let Some(fault) = check_count(limits, request.messages.len()) {
            return Err(fault);
        }
        let mut in_order = self.order.lock();
        let (began, is_sampled) = (Instant::now(), *in_order == 0);
        *in_order = (*in_order + 1) % SAMPLE_INTERVAL;
        let mut resends = self.resends.lock();
        let given_up = resends.enter_epoch(request.epoch)?;
        let (count, in_flight) = (request.messages.len(), self.connection.begin(body.len()));
        let mut refused = Vec::new();
        let mut position = 0;
        request.messages.retain_mut(|message| {
            let fault = check_message(limits, caller.user, message);
            let placed = fault.map_or_else(|| resends.assign_position(message), Err);
            position += 1;
            placed.map_err(|fault| refused.push((position - 1, fault))).is_ok()
        });
        let number = self.register_send(header, request.want_accepted.then_some(count - refused.len()));
        let span = self.request_id(header).send_span();
        let sending = PendingSend { header, body, refused, number, in_flight, began, is_sampled, span: span.clone() };
        if request.messages.is_empty() {
            drop(resends);
            self.answer(sending, Vec::new());
        } else {
            let number = resends.begin(sending, &mut request.messages);
            drop(resends);
            let batch = Batch { number, messages: request.messages };
            self.request_id(header).scope(&span, || self.forward_batch(caller.user, batch));
        }
        self.execute_actions(given_up);
        Ok(())
    }

    fn request_id(&self, header: Header) -> RequestId {
        RequestId { connection: self.connection.id(), number: header.request_id }
    }

    /// Registers a send request with the connection's delivery state. If the client asked for early confirmation, also
    /// sends it an `accepted` frame.
    fn register_send(&self, header: Header, accepted: Option<usize>) -> Option<SendNumber> {
        let begun = self.connection.update(|shared| {
            if let Some(messages) = accepted {
                send::encode_accepted(&mut shared.out, header.request_id, messages);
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
        self.gateway.core().send(sender, self.connection.id(), messages, Box::new(done));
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
        let PendingSend { header, refused, number, in_flight, began, is_sampled, span, .. } = sending;
        let now = Instant::now();
        if is_sampled {
            self.gateway.limiter().overload.observe(&outcomes, began, now);
        }
        let outcomes = if refused.is_empty() { outcomes } else { merge_refusals(outcomes, refused) };
        self.gateway.metrics().record_send(&outcomes, now.saturating_duration_since(began));
        self.request_id(header).log_send(span, &outcomes);
        let outcomes = to_client_outcomes(outcomes);
        #[cfg(feature = "plants")]
        let outcomes = restore_outcome_order(outcomes);
        in_flight.finish(|shared| answer(shared, header, &outcomes, number));
    }
}

impl ResendableRequest for PendingSend {
    fn messages(&self) -> Vec<Outgoing> {
        let request =
            parse_send_body(&self.body, usize::MAX).expect("parsing cannot fail, because this body was parsed before");
        let is_refused = |position| self.refused.iter().any(|(at, _)| *at == position);
        let messages = request.messages.into_iter().enumerate();
        messages.filter(|(position, _)| !is_refused(*position)).map(|(_, message)| message).collect()
    }
}

fn parse_send_body(body: &Bytes, messages_max: usize) -> Result<send::SendBody, RequestError> {
    #[cfg_attr(not(feature = "plants"), expect(unused_mut, reason = "only an injected bug mutates it"))]
    let mut request = send::decode(body, messages_max)?;
    #[cfg(feature = "plants")]
    if should_inject_reordering(request.messages.len()) {
        request.messages.swap(0, 1);
    }
    Ok(request)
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
fn restore_outcome_order(mut outcomes: Vec<SendOutcome>) -> Vec<SendOutcome> {
    if should_inject_reordering(outcomes.len()) {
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

/// Queues the response to a send request, and lets the client's sync cursor advance past that request's messages.
fn answer(shared: &mut SharedState, header: Header, outcomes: &[SendOutcome], number: Option<SendNumber>) {
    let reply = |out: &mut BytesMut| send::encode_reply(out, outcomes);
    frame::encode_with(&mut shared.out, FLAG_RESPONSE, header.operation, header.request_id, reply);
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
