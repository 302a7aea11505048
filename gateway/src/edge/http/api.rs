//! The HTTP API, `POST /v1/OPERATION`: any protocol operation, with a bearer token and JSON bodies.
//!
//! Invariants:
//!
//! - A request is handled exactly as on the client port ([`SingleRequest`]).
//! - Requests are bounded in number, size and duration. A request does not hold a concurrency permit while its body is
//!   still arriving, or while it waits because of its client's rate limits.
//! - A request that has changed something is never refused for lack of room.
//! - A refusal carries the same error as on the client port, in JSON, with the closest HTTP status ([`status_of`]).

use std::borrow::Cow;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::{Arc, OnceLock, Weak};
use std::time::{Duration, SystemTime};

use axum::extract::{ConnectInfo, Path, Request, State};
use axum::http::header::{AUTHORIZATION, CONTENT_TYPE, RETRY_AFTER, WWW_AUTHENTICATE};
use axum::http::{HeaderMap, HeaderValue, StatusCode};
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use fanout::{Code, RequestError};
use futures::StreamExt;
use prost::Message;
use serde_json::Value as Json;
use skein_protocol::limits::{HTTP_REQUEST_BYTES_MAX, HTTP_REQUEST_TIMEOUT};
use tokio::sync::SemaphorePermit;
use tokio_util::task::TaskTracker;

use super::HttpState;
use super::admin::{NonAdminListenerMarker, is_admin_operation_or_credential};
use super::bodies::hold_until_written;
use super::body_budget::{BodyBudget, BodyCharge};
use super::deadline::{Deadline, GRACE};
use super::forwarded::client_address;
use super::refusal::over_limit;
use crate::backend::Answer;
use crate::client::MessageClock;
use crate::config::HttpLimits;
use crate::edge::abuse::{AdmissionQueue, requires_password_hashing};
use crate::edge::driver::{SingleRequest, draining_error};
use crate::edge::session::{Gateway, count_admin_refusal};
use crate::wire::frame::HEADER_BYTES;
use crate::wire::json::{self, Body, Written};
use crate::wire::operation::{Effect, Operation, Who};
use crate::wire::{convert, proto};

/// Retry delay for rejected requests.
const RETRY_DELAY: Duration = Duration::from_millis(500);
/// How long a request waits for its client's rate limits. It must be answered before its connection counts as stalled.
const RATE_LIMIT_WAIT_MAX: Duration = Duration::from_secs(30);

/// The handler state for HTTP API requests. Requests are served once the node accepts clients.
pub(crate) struct ApiState {
    gateway: OnceLock<Weak<Gateway>>,
    queue: AdmissionQueue,
    queue_timeout: Duration,
    bodies: Arc<BodyBudget>,
    in_flight: TaskTracker,
}

impl ApiState {
    pub(crate) fn new(limits: &HttpLimits) -> ApiState {
        ApiState {
            gateway: OnceLock::new(),
            queue: AdmissionQueue::new(limits.requests as usize, limits.connections as usize),
            queue_timeout: limits.queue_timeout.0,
            bodies: BodyBudget::new(limits.body_bytes.bytes()),
            in_flight: TaskTracker::new(),
        }
    }

    /// Refuses new requests, and waits for those that have begun.
    pub(crate) async fn finish(&self) {
        self.in_flight.close();
        self.in_flight.wait().await;
    }

    async fn wait_for_turn(&self) -> Result<SemaphorePermit<'_>, RequestError> {
        let _queued = self.queue.try_enter().ok_or_else(|| over_limit("requests"))?;
        let turn = tokio::time::timeout(self.queue_timeout, self.queue.acquire_run_permit()).await;
        turn.ok().flatten().ok_or_else(|| over_limit("requests"))
    }

    /// Starts passing requests to this gateway.
    pub(crate) fn set_gateway(&self, gateway: &Arc<Gateway>) {
        let _ = self.gateway.set(Arc::downgrade(gateway));
    }

    pub(super) fn gateway(&self) -> Result<Arc<Gateway>, RequestError> {
        let nobody =
            "the HTTP API is unavailable: this node is starting or stopping, or does not have the gateway role";
        let gateway = self.gateway.get().and_then(Weak::upgrade);
        gateway.ok_or_else(|| RequestError::later(Code::Draining, nobody, RETRY_DELAY))
    }
}

/// Handles one request.
pub(super) async fn call(State(pages): State<HttpState>, Path(name): Path<String>, request: Request) -> Response {
    let bearer = bearer_token(request.headers()).to_owned();
    let mut response = match handle_api_call(&pages.calls, &name, request).await {
        Ok(response) => response,
        Err(fault) => {
            if is_admin_operation_or_credential(&name, &bearer) {
                count_admin_refusal(&fault);
            }
            match pages.calls.gateway() {
                Ok(gateway) => encoded_error_response(fault.code, &convert::client_error(&fault, gateway.history())),
                Err(_) => error_response(&fault),
            }
        }
    };
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
    response
}

async fn handle_api_call(calls: &ApiState, name: &str, request: Request) -> Result<Response, RequestError> {
    let _in_flight = calls.in_flight.token();
    if calls.in_flight.is_closed() {
        return Err(draining_error());
    }
    let operation = Operation::requests().find(|operation| operation.name() == name);
    let unknown = || {
        RequestError::new(Code::UnknownOperation, format!("unknown operation {name:?}: see /openapi.json for the list"))
    };
    let operation = operation.ok_or_else(unknown)?;
    let token = bearer_token(request.headers()).to_owned();
    let act_as = act_as_header(request.headers())?;
    let address = address_of(calls, &request);
    let refuses_administrators = request.extensions().get::<NonAdminListenerMarker>().is_some();
    let mut charge = calls.bodies.empty_charge(address);
    let text = read_body(request, &mut charge).await?;
    let place = calls.wait_for_turn().await?;
    let gateway = calls.gateway()?;
    let body = convert_to_frame_body(&gateway, operation, text).await?;
    let token = match operation.about().who {
        Who::Anybody => token,
        _ => gateway.resolve_bearer(address, &token, act_as.as_deref()).await?,
    };
    let request = SingleRequest::open(&gateway, address, &token, operation, body).await?;
    if refuses_administrators {
        request.refuse_administrators();
    }
    // A request that checks a password releases its concurrency permit here. Such requests wait in their own bounded
    // queues, and their responses are small.
    let place = (!requires_password_hashing(operation)).then_some(place);
    json_response(operation, run_rate_limited(calls, request, place).await?, charge)
}

/// Builds a response that counts against the budget until it is written. Only reads have very large responses.
fn json_response(operation: Operation, answer: Bytes, mut charge: BodyCharge) -> Result<Response, RequestError> {
    let json = serde_json::to_vec(&Written::answer(operation, answer));
    let json = json.map_err(|error| RequestError::new(Code::Internal, error.to_string()))?;
    if operation.about().effect == Effect::Reads {
        charge.grow_to(json.capacity())?;
    }
    Ok(Response::new(hold_until_written(json.into(), charge)))
}

/// Runs a request as soon as its client's rate limits allow it.
async fn run_rate_limited<'a>(
    calls: &'a ApiState,
    request: SingleRequest,
    mut place: Option<SemaphorePermit<'a>>,
) -> Answer {
    let (mut gave_up_place, mut waited) = (false, Duration::ZERO);
    while let Some(wait) = request.charge_or_delay() {
        waited += wait;
        if waited > RATE_LIMIT_WAIT_MAX {
            return Err(RequestError::later(Code::Busy, "this client is over its rate limits; retry later", wait));
        }
        gave_up_place |= place.take().is_some();
        tokio::time::sleep(wait).await;
    }
    let _place = if gave_up_place { Some(calls.wait_for_turn().await?) } else { place };
    request.run().await
}

/// The address of the request's client.
pub(super) fn address_of(calls: &ApiState, request: &Request) -> IpAddr {
    let connection = request.extensions().get::<ConnectInfo<Deadline>>();
    let peer = connection.map_or(Ipv4Addr::UNSPECIFIED.into(), |connection| connection.0.peer());
    let trusted =
        |gateway: Arc<Gateway>| client_address(peer, request.headers(), &gateway.limiter().config.forwarded_for_from);
    calls.gateway().map_or(peer, trusted)
}

/// Extracts the token from `Authorization: Bearer TOKEN`. Empty if there is none.
pub(super) fn bearer_token(headers: &HeaderMap) -> &str {
    let said = headers.get(AUTHORIZATION).and_then(|value| value.to_str().ok()).unwrap_or_default();
    let bearer = said.split_once(' ').filter(|(scheme, _)| scheme.eq_ignore_ascii_case("bearer"));
    bearer.map_or("", |(_, token)| token.trim())
}

/// Reads the `Skein-Act-As` header, which names the user that a service key acts as.
fn act_as_header(headers: &HeaderMap) -> Result<Option<String>, RequestError> {
    let mut values = headers.get_all("skein-act-as").iter();
    let Some(value) = values.next() else { return Ok(None) };
    match std::str::from_utf8(value.as_bytes()) {
        Ok(user) if !user.is_empty() && values.next().is_none() => Ok(Some(user.to_owned())),
        _ => Err(RequestError::new(Code::BadField, "Skein-Act-As: expected one user name in UTF-8, or one user id")),
    }
}

/// Reads a request's body, for a limited time. That time is short if another connection needs this one's place.
async fn read_body(request: Request, charge: &mut BodyCharge) -> Result<Vec<u8>, RequestError> {
    let connection = request.extensions().get::<ConnectInfo<Deadline>>();
    let displaced = connection.map(|connection| connection.0.displaced().clone()).unwrap_or_default();
    tokio::select! {
        biased;
        text = collect_body(request, charge) => text,
        () = async { displaced.cancelled().await; tokio::time::sleep(GRACE).await } => Err(over_limit("connections")),
        () = tokio::time::sleep(HTTP_REQUEST_TIMEOUT) => {
            let message = format!("the request body was not received within {} s", HTTP_REQUEST_TIMEOUT.as_secs());
            Err(RequestError::new(Code::BadBody, message))
        }
    }
}

async fn collect_body(request: Request, charge: &mut BodyCharge) -> Result<Vec<u8>, RequestError> {
    let (mut chunks, mut text) = (request.into_body().into_data_stream(), Vec::new());
    while let Some(chunk) = chunks.next().await {
        let chunk =
            chunk.map_err(|error| RequestError::new(Code::BadBody, format!("cannot read the body: {error}")))?;
        if text.len() + chunk.len() > HTTP_REQUEST_BYTES_MAX {
            return Err(RequestError::new(
                Code::TooLong,
                format!("the JSON body exceeds {HTTP_REQUEST_BYTES_MAX} bytes"),
            ));
        }
        text.extend_from_slice(&chunk);
        charge.grow_to(text.capacity())?;
    }
    Ok(text)
}

async fn convert_to_frame_body(gateway: &Gateway, operation: Operation, text: Vec<u8>) -> Result<Bytes, RequestError> {
    let text = decode_text(&text)?;
    let _memory = gateway.json_memory.reserve(&text).await?;
    encode_frame_body(gateway, operation, &parse_json_body(&text)?)
}

fn decode_text(body: &[u8]) -> Result<Cow<'_, [u8]>, RequestError> {
    skein_input::decode(body, HTTP_REQUEST_BYTES_MAX as u64).map_err(|error| match error.kind() {
        std::io::ErrorKind::FileTooLarge => RequestError::new(Code::TooLong, format!("the JSON body {error}")),
        _ => RequestError::new(Code::BadBody, format!("cannot read the body: {error}")),
    })
}

fn parse_json_body(said: &[u8]) -> Result<Json, RequestError> {
    if said.trim_ascii().is_empty() {
        return Ok(Json::Object(Default::default()));
    }
    serde_json::from_slice(said)
        .map_err(|error| RequestError::new(Code::BadBody, format!("the body is not JSON: {error}")))
}

/// Encodes the request as a frame body, subject to the frame size limit.
fn encode_frame_body(gateway: &Gateway, operation: Operation, json: &Json) -> Result<Bytes, RequestError> {
    let clock = MessageClock::new(gateway.now(), SystemTime::now());
    let body = Body::request(operation, json, &|| clock.id().0);
    let body = body.map_err(|why| RequestError::new(Code::BadField, why.to_string()))?.as_message().encode_to_vec();
    let limit = (gateway.limits().frame_bytes as usize).saturating_sub(HEADER_BYTES);
    if body.len() > limit {
        return Err(RequestError::new(
            Code::TooLong,
            format!("the encoded request is {} bytes, but the limit is {limit}", body.len()),
        ));
    }
    Ok(body.into())
}

pub(super) fn error_response(fault: &RequestError) -> Response {
    encoded_error_response(fault.code, &convert::error(fault))
}

fn encoded_error_response(code: Code, error: &proto::Error) -> Response {
    let status = status_of(code);
    let mut response = (status, json::refusal(error).to_string()).into_response();
    if status == StatusCode::UNAUTHORIZED {
        response.headers_mut().insert(WWW_AUTHENTICATE, HeaderValue::from_static("Bearer"));
    }
    if error.retry_after_ms > 0 {
        let seconds = error.retry_after_ms.div_ceil(1000);
        response.headers_mut().insert(RETRY_AFTER, HeaderValue::from(seconds));
    }
    response
}

/// The HTTP status closest to an error code.
pub(super) fn status_of(code: Code) -> StatusCode {
    StatusCode::from_u16(code.http_status()).expect("the table of codes has only valid statuses")
}

#[cfg(test)]
mod tests {
    use std::io;
    use std::task::{Context, Waker};

    use futures::stream;

    use super::*;

    #[test]
    fn released_codes_keep_their_statuses() {
        let codes_by_status: &[(u16, &[u32])] = &[
            (400, &[101, 102, 103, 104, 105]),
            (401, &[200, 201, 203]),
            (403, &[202, 302, 303, 336, 350]),
            (404, &[100, 300, 301, 335, 340]),
            (409, &[304, 312, 316, 317, 401]),
            (413, &[307, 309]),
            (422, &[305, 306, 308, 310, 311, 313, 314, 315, 320, 321, 322, 330, 331, 332, 333, 341, 355]),
            (429, &[334, 402]),
            (500, &[500, 501]),
            (503, &[356, 400, 403, 404, 406, 407]),
            (504, &[405]),
        ];
        for &(status, numbers) in codes_by_status {
            for code in numbers.iter().map(|number| Code::from_number(*number).unwrap()) {
                assert_eq!(status_of(code), status, "{code:?}");
            }
        }
    }

    #[test]
    fn a_body_may_have_a_byte_order_mark_or_be_utf16() {
        let marked = "\u{feff}{\"names\": [\"Zoë\"]}\r\n";
        let utf16: Vec<u8> = marked.encode_utf16().flat_map(u16::to_le_bytes).collect();
        for body in [marked.as_bytes(), &utf16] {
            assert_eq!(parse_json_body(&decode_text(body).unwrap()).unwrap(), serde_json::json!({ "names": ["Zoë"] }));
        }
        assert_eq!(decode_text(&utf16[..5]).unwrap_err().code, Code::BadBody);
    }

    #[tokio::test]
    async fn a_request_takes_a_permit_only_once_it_has_arrived() {
        let calls = ApiState::new(&HttpLimits { connections: 1, requests: 1, ..HttpLimits::default() });
        let ping = |said: axum::body::Body| Box::pin(handle_api_call(&calls, "ping", Request::new(said)));
        let endless = || axum::body::Body::from_stream(stream::pending::<io::Result<Bytes>>());
        let mut arriving: Vec<_> = (0..4).map(|_| ping(endless())).collect();
        for request in &mut arriving {
            assert!(request.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_pending());
        }
        let there = || ping(axum::body::Body::empty());
        assert_eq!(there().await.unwrap_err().code, Code::Draining, "it had a place, and found no gateway");
    }

    #[test]
    fn requests_wait_for_their_turn_in_a_queue_of_bounded_length_and_time() {
        skein_test_support::with_paused_clock(async {
            let calls = ApiState::new(&HttpLimits { connections: 1, requests: 1, ..HttpLimits::default() });
            let (running, began) = (calls.wait_for_turn().await.unwrap(), tokio::time::Instant::now());
            let refused_after = async || {
                let response = error_response(&calls.wait_for_turn().await.unwrap_err());
                assert!(response.status() == 503 && response.headers()[RETRY_AFTER] == "1");
                began.elapsed().as_secs()
            };
            assert_eq!(tokio::join!(biased; refused_after(), refused_after(), refused_after()), (10, 10, 0));
            assert!(tokio::join!(biased; calls.wait_for_turn(), async { drop(running) }).0.is_ok());
        });
    }
}
