//! Request dispatch. Quick requests are answered in order on the connection's task. A request that must wait gets its
//! own task, so that one slow response delays no other. Sends and receipts are most of the load, and wait without a task.

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use fanout::{Code, RequestError};
use futures::future::BoxFuture;
use prost::Message;
use skein_protocol::limits::{ANSWER_BYTES_MAX, ANSWER_WITHIN};
use skein_protocol::operation::Who;

use super::hello;
use super::send_round::SendRound;
use crate::auth::Role;
use crate::backend::{Answer, Caller, RequestId, cursors_reply};
use crate::edge::abuse::PasswordAttempt;
use crate::edge::connection::feed::Interest;
use crate::edge::connection::{Connection, InFlightRequest};
use crate::edge::session::{Gateway, PendingWatch};
use crate::wire::body::{encode, parse};
use crate::wire::frame::Header;
use crate::wire::operation::Operation;
use crate::wire::{convert, proto};

const RESPONSE_BYTES_RESERVED: usize = ANSWER_BYTES_MAX / 8;

/// Starts any admitted request other than `hello`. Its response is queued on the connection. The caller must submit
/// `sends` after the last request of a read.
pub(super) fn begin(
    gateway: &Arc<Gateway>,
    connection: &Arc<Connection>,
    sends: &mut SendRound,
    caller: Caller,
    operation: Operation,
    header: Header,
    body: Bytes,
) -> Result<(), RequestError> {
    // Any other request may depend on the sends before it.
    if !matches!(operation, Operation::Send | Operation::Delivered | Operation::Read) {
        sends.submit();
    }
    match operation {
        Operation::Send => sends.add(caller.user, header, body),
        Operation::Delivered | Operation::Read => store_receipts(gateway, connection, caller, operation, header, body),
        Operation::SetInterest => set_interest(gateway, connection, caller, header, &body),
        // Only an HTTP request can reach this arm. On an open connection, token renewal is handled before this function
        // is called.
        Operation::RenewToken => {
            Err(RequestError::new(Code::BadState, "token.renew needs an open connection: an HTTP request has none"))
        }
        // Likewise, only HTTP requests reach these two arms. They read a room once, and leave no watch to end.
        Operation::WatchGroup => {
            let request = proto::WatchGroup { follow: false, ..parse(body)? };
            forward_to_core(gateway, connection, caller, operation, header, encode(&request).freeze())
        }
        Operation::UnwatchGroup => unwatch(gateway, connection, header, body),
        Operation::Ping => {
            let pong = hello::answer_ping(gateway, &body)?;
            connection.reply(header.operation, header.request_id, |out| out.extend_from_slice(&pong));
            connection.update(|s| s.feed.as_mut().map(|feed| feed.write_skipped_steps(&mut s.out)));
            Ok(())
        }
        // Typing indicators are best-effort and clients repeat them, so under overload they are dropped without an
        // error.
        Operation::Typing if gateway.limiter().overload.should_shed(operation) => {
            connection.reply(header.operation, header.request_id, |_| {});
            Ok(())
        }
        // The request has no fields, and a client must not pose as the gateway's session check.
        Operation::ListSessions => forward_to_core(gateway, connection, caller, operation, header, Bytes::new()),
        _ => forward_to_core(gateway, connection, caller, operation, header, body),
    }
}

/// Starts a watch of a room. The reply is queued before the first push.
pub(super) fn watch(
    gateway: &Arc<Gateway>,
    connection: &Arc<Connection>,
    header: Header,
    body: Bytes,
) -> Result<(), RequestError> {
    let (in_flight, began) = (connection.begin(body.len() + RESPONSE_BYTES_RESERVED), Instant::now());
    let (gateway, watch) = (Arc::clone(gateway), PendingWatch::begin(gateway, connection, header, parse(body)?)?);
    tokio::spawn(async move {
        let started = tokio::time::timeout(ANSWER_WITHIN, watch.start(&gateway)).await;
        gateway.metrics().record_request(Operation::WatchGroup, began.elapsed());
        if let Err(fault) = started.unwrap_or_else(|_| Err(timeout_error(Operation::WatchGroup))) {
            watch.cancel(&gateway);
            complete_request(&gateway, in_flight, header, Err(Operation::WatchGroup.told(fault)));
        }
    });
    Ok(())
}

pub(super) fn unwatch(
    gateway: &Gateway,
    connection: &Connection,
    header: Header,
    body: Bytes,
) -> Result<(), RequestError> {
    let request: proto::UnwatchGroup = parse(body)?;
    gateway.rooms.unwatch(connection.id(), convert::conversation_id(&request.conversation)?);
    connection.reply(header.operation, header.request_id, |_| {});
    Ok(())
}

/// Passes a request that this build does not know to the core node, within the bounds of any other request.
pub(super) fn forward_unknown(
    gateway: &Arc<Gateway>,
    connection: &Arc<Connection>,
    caller: Caller,
    header: Header,
    body: Bytes,
) {
    let in_flight = connection.begin(body.len() + RESPONSE_BYTES_RESERVED);
    let (gateway, answering) =
        (Arc::clone(gateway), Arc::clone(gateway.core()).answer_unknown(caller, header.operation, body));
    tokio::spawn(async move {
        let answered = tokio::time::timeout(ANSWER_WITHIN, answering).await;
        let answer = answered.unwrap_or_else(|_| Err(timeout_of(format_args!("operation {}", header.operation))));
        complete_request(&gateway, in_flight, header, answer.and_then(check_response_size));
    });
}

/// Starts a receipt request. It gets a task only if the core cannot check it from memory.
fn store_receipts(
    gateway: &Arc<Gateway>,
    connection: &Arc<Connection>,
    caller: Caller,
    operation: Operation,
    header: Header,
    body: Bytes,
) -> Result<(), RequestError> {
    let Some(receipts) = gateway.core().check_receipts(caller, operation, &body) else {
        return forward_to_core(gateway, connection, caller, operation, header, body);
    };
    let in_flight = connection.begin(body.len() + response_bytes_reserved(operation, &body));
    // At the limit, reading would pause, and the client's sends would wait for the next batch of receipts.
    let is_urgent = 2 * connection.requests() as u64 > gateway.limits().requests_in_flight;
    let id = RequestId { connection: connection.id(), number: header.request_id };
    let (gateway, began) = (Arc::clone(gateway), Instant::now());
    receipts.store(is_urgent, move |refused| {
        gateway.metrics().record_request(operation, began.elapsed());
        id.log(operation, None);
        in_flight.reply(header.operation, header.request_id, |out| {
            if !refused.is_empty() {
                cursors_reply(operation, refused).encode_raw(out);
            }
        });
    });
    Ok(())
}

/// Forwards a request to the core node, which answers immediately or later.
fn forward_to_core(
    gateway: &Arc<Gateway>,
    connection: &Arc<Connection>,
    caller: Caller,
    operation: Operation,
    header: Header,
    body: Bytes,
) -> Result<(), RequestError> {
    let began = Instant::now();
    let Some(answer) = gateway.core().answer_now(caller, operation, &body) else {
        return spawn(gateway, connection, caller, operation, header, body);
    };
    gateway.metrics().record_request(operation, began.elapsed());
    RequestId { connection: connection.id(), number: header.request_id }.log(operation, answer.as_ref().err());
    let answer = answer?;
    connection.reply(header.operation, header.request_id, |out| out.extend_from_slice(&answer));
    Ok(())
}

/// Answers a request on a separate task. The request counts as in flight until it is answered.
fn spawn(
    gateway: &Arc<Gateway>,
    connection: &Arc<Connection>,
    caller: Caller,
    operation: Operation,
    header: Header,
    body: Bytes,
) -> Result<(), RequestError> {
    let in_flight = connection.begin(body.len() + response_bytes_reserved(operation, &body));
    // Start the request while the connection is still open, so that it is executed even if the client disconnects right
    // after sending it.
    let answering = ask_core_with_throttling(gateway, connection, caller, operation, body)?;
    let (gateway, client) = (Arc::clone(gateway), connection.client().cloned());
    let (id, began) = (RequestId { connection: connection.id(), number: header.request_id }, Instant::now());
    tokio::spawn(async move {
        let result = id.trace(id.span(operation), answer_within_limits(operation, answering)).await;
        gateway.metrics().record_request(operation, began.elapsed());
        if let Some(client) = client.filter(|_| result.is_ok() && operation.about().who == Who::Anybody) {
            client.restart_hello_timeout(Instant::now());
        }
        let has_signed_out = operation == Operation::SignOut && result.is_ok();
        complete_request(&gateway, in_flight, header, result);
        if has_signed_out {
            gateway.close_ended_sessions_of(caller.user);
        }
    });
    Ok(())
}

/// Awaits a response, and fails if it takes too long or is too large.
async fn answer_within_limits(operation: Operation, answering: BoxFuture<'static, Answer>) -> Answer {
    let answered = tokio::time::timeout(ANSWER_WITHIN, answering).await;
    answered.unwrap_or_else(|_| Err(timeout_error(operation))).and_then(check_response_size)
}

/// Sends a request to the core node. Password checks first wait in the password queues, and reads are throttled during
/// overload.
fn ask_core_with_throttling(
    gateway: &Gateway,
    connection: &Connection,
    caller: Caller,
    operation: Operation,
    body: Bytes,
) -> Result<BoxFuture<'static, Answer>, RequestError> {
    let attempt = connection.client().map(|client| PasswordAttempt::begin(client, caller, operation, &body));
    let attempt = attempt.transpose()?.flatten();
    let answering = Arc::clone(gateway.core()).answer(caller, operation, body);
    if let Some(attempt) = attempt {
        return Ok(Box::pin(attempt.run(answering)));
    }
    if caller.role != Role::Admin && gateway.limiter().overload.should_shed(operation) {
        let limiter = Arc::clone(gateway.limiter());
        return Ok(Box::pin(async move { limiter.overload.throttle_read(answering).await }));
    }
    Ok(answering)
}

/// The bytes of the connection's in-flight budget to reserve for a response. Most responses can be as large as a frame,
/// so a few of them use up the budget. Receipts reserve less: they are frequent, must not delay sends, and have small
/// responses.
fn response_bytes_reserved(operation: Operation, body: &Bytes) -> usize {
    match operation {
        Operation::Delivered | Operation::Read => body.len() * 4,
        _ => RESPONSE_BYTES_RESERVED,
    }
}

fn complete_request(gateway: &Gateway, in_flight: InFlightRequest, header: Header, result: Answer) {
    match result {
        Ok(body) => in_flight.reply(header.operation, header.request_id, |out| out.extend_from_slice(&body)),
        Err(fault) => {
            gateway.metrics().count_refusal(fault.code);
            in_flight.refuse(header.operation, header.request_id, &fault);
        }
    }
}

fn check_response_size(body: Bytes) -> Answer {
    if body.len() > ANSWER_BYTES_MAX {
        return Err(RequestError::new(
            Code::TooMany,
            format!("the response is too large ({} bytes): request less at a time", body.len()),
        ));
    }
    Ok(body)
}

pub(super) fn timeout_error(operation: Operation) -> RequestError {
    timeout_of(operation.name())
}

fn timeout_of(request: impl std::fmt::Display) -> RequestError {
    let what = format!("{request} took longer than {} s; its outcome is unknown", ANSWER_WITHIN.as_secs());
    RequestError::later(Code::Timeout, what, Duration::from_secs(1))
}

/// Handles a request that selects the conversations whose messages the connection receives. For the others, it gets
/// only the newest seq_id.
fn set_interest(
    gateway: &Gateway,
    connection: &Arc<Connection>,
    caller: Caller,
    header: Header,
    body: &Bytes,
) -> Result<(), RequestError> {
    let interest = Interest::read(caller.user, &parse(body.clone())?, gateway.limits().interest_conversations)?;
    let changed = connection.update(|shared| {
        let feed = shared.feed.as_mut()?;
        feed.set_interest(interest, &mut shared.out);
        Some(())
    });
    if changed.flatten().is_none() {
        return Err(RequestError::new(
            Code::BadState,
            "this connection is not attached (subscribed to live messages), so it receives no pushes",
        ));
    }
    let reply = encode(&proto::SetInterestReply {});
    connection.reply(header.operation, header.request_id, |out| out.extend_from_slice(&reply));
    Ok(())
}
