//! Single-request connections without a socket, used for the HTTP API.
//!
//! Invariants:
//!
//! - An HTTP request takes the same path as a request on the client port, with the same rules, limits and queues.
//! - The connection receives its response and no pushes.
//! - The connection is removed as soon as nobody awaits the response.

use std::net::IpAddr;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use bytes::{Bytes, BytesMut};
use fanout::{Code, RequestError};
use skein_protocol::limits::ANSWER_WITHIN;

use super::hello;
use super::request::{self, timeout_error};
use super::send_round::SendRound;
use super::state_machine::{StateMachine, Timeouts, draining_error};
use crate::auth::{Claims, Role};
use crate::backend::{Answer, Caller, SessionCheckBody};
use crate::edge::abuse::Client;
use crate::edge::connection::{Connection, ConnectionIdentity};
use crate::edge::session::{ConnectionGuard, Gateway};
use crate::wire::frame::{self, FLAG_ERROR, FLAG_RESPONSE, Frame, Header, SERVER_FRAME_BYTES_MAX};
use crate::wire::operation::{Operation, Who};
use crate::wire::{convert, proto, send};

/// How long a client is told to wait before retrying, when its request is rejected because the connection limit is
/// reached.
const RETRY_AFTER: Duration = Duration::from_secs(2);

/// An authenticated request that has not started yet.
pub(crate) struct SingleRequest {
    guard: ConnectionGuard,
    client: Arc<Client>,
    claims: Option<Claims>,
    operation: Operation,
    body: Bytes,
}

impl SingleRequest {
    /// Authenticates a request from `address`. For operations open to anybody, the token is ignored.
    pub(crate) async fn open(
        gateway: &Arc<Gateway>,
        address: IpAddr,
        token: &str,
        operation: Operation,
        body: Bytes,
    ) -> Result<SingleRequest, RequestError> {
        let full = || RequestError::later(Code::Busy, "this node has reached its connection limit", RETRY_AFTER);
        let guard = gateway.enter().ok_or_else(full)?;
        let client = Client::new(gateway.limiter(), address, Instant::now());
        guard.connection().set_client(Arc::clone(&client));
        let claims = match operation.about().who {
            Who::Anybody => None,
            _ => Some(
                gateway.authenticate(guard.connection(), token, &SessionCheckBody::default(), ANSWER_WITHIN).await?.0,
            ),
        };
        if let Some(claims) = &claims {
            client.sign_in(claims, Instant::now());
        }
        Ok(SingleRequest { guard, client, claims, operation, body })
    }

    /// Makes a `hello` request fail if its body holds an administrator's token.
    pub(crate) fn refuse_administrators(&self) {
        self.guard.connection().refuse_administrators();
    }

    /// Charges the request to its rate limits, or returns how long to wait before trying again.
    pub(crate) fn charge_or_delay(&self) -> Option<Duration> {
        self.client.charge_or_delay(Some(self.operation), &self.body, Instant::now())
    }

    /// Runs the request and awaits the response.
    pub(crate) async fn run(self) -> Answer {
        let SingleRequest { guard, claims, operation, body, .. } = self;
        let (gateway, connection) = (guard.gateway(), guard.connection());
        if let Err(fault) = begin(gateway, connection, claims.as_ref(), operation, body).await {
            gateway.metrics().count_refusal(fault.code);
            return Err(operation.told(fault));
        }
        let answer = std::future::poll_fn(|cx| poll_answer(connection, cx));
        tokio::time::timeout(ANSWER_WITHIN, answer).await.unwrap_or_else(|_| Err(timeout_error(operation)))
    }
}

async fn begin(
    gateway: &Arc<Gateway>,
    connection: &Arc<Connection>,
    claims: Option<&Claims>,
    operation: Operation,
    body: Bytes,
) -> Result<(), RequestError> {
    let mut machine = StateMachine::new(Timeouts::new(gateway.limits()), connection.id(), Instant::now());
    if let Some(claims) = claims {
        // Do not register the connection with `Gateway::join`. An HTTP request must not count as a device, or it could
        // displace one of the user's connections.
        connection.sign_in(ConnectionIdentity { user: claims.user, attached: false, bodies: false });
        machine.greet(claims);
    }
    // Refuse the request during graceful shutdown, which waits only for connections that existed when it began.
    if gateway.is_stopping() {
        machine.drain();
    }
    machine.admit(operation)?;
    let header = Header { version: frame::VERSION, flags: 0, operation: operation.number(), request_id: 1 };
    if operation == Operation::Hello {
        return hello::greet(gateway, connection, header, body).await.map(drop);
    }
    if operation == Operation::Send {
        audit_send_as_user(gateway, machine.caller(), &body);
    }
    let mut sends = SendRound::new(gateway.clone(), connection.clone());
    sends.set_role(machine.caller().role);
    request::begin(gateway, connection, &mut sends, machine.caller(), operation, header, body)?;
    sends.submit();
    Ok(())
}

/// Audits a send if a service key makes it as a user. Keys work only over HTTP, so the send path needs no such check.
fn audit_send_as_user(gateway: &Gateway, caller: Caller, body: &Bytes) {
    if matches!(caller.role, Role::ActAs(_))
        && let Ok(request) = send::decode(body, gateway.limits().batch_messages as usize)
    {
        gateway.core().audit_send(caller, &request.messages);
    }
}

/// Polls for the first response in the queued output.
fn poll_answer(connection: &Connection, cx: &mut Context<'_>) -> Poll<Answer> {
    connection.register_waker(cx.waker());
    let mut queued = BytesMut::new();
    let orders = connection.collect(&mut queued);
    while let Ok(Some(frame)) = frame::decode(&mut queued, SERVER_FRAME_BYTES_MAX) {
        if frame.header.flags & FLAG_RESPONSE != 0 {
            return Poll::Ready(decode_response(frame));
        }
    }
    if orders.close { Poll::Ready(Err(draining_error())) } else { Poll::Pending }
}

fn decode_response(frame: Frame) -> Answer {
    if frame.header.flags & FLAG_ERROR == 0 {
        return Ok(frame.body);
    }
    let error = <proto::Error as prost::Message>::decode(frame.body);
    Err(convert::fault(error.expect("an error frame encoded by this process can be decoded")))
}
