//! `GET /v1/ws`: the WebSocket handshake.
//!
//! Invariants:
//!
//! - The handshake succeeds only if the client port would accept a connection from the same address.
//! - An open WebSocket is one of the gateway's client connections, and no longer an HTTP connection.

use std::time::Instant;

use axum::extract::{Request, State};
use axum::http::header::{
    CONNECTION, SEC_WEBSOCKET_ACCEPT, SEC_WEBSOCKET_KEY, SEC_WEBSOCKET_PROTOCOL, SEC_WEBSOCKET_VERSION, UPGRADE,
};
use axum::http::{HeaderMap, HeaderName, Method, StatusCode, Version};
use axum::response::{IntoResponse, Response};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use fanout::{Code, RequestError};
use hyper::upgrade::OnUpgrade;
use hyper_util::rt::TokioIo;
use hyper_util::server::conn::auto::upgrade::downcast;
use ring::digest;

use super::HttpState;
use super::api::address_of;
use super::media::json_error_response;
use super::server::Socket;
use crate::edge::abuse::Client;
use crate::edge::descriptors::DescriptorPressure;
use crate::edge::driver::{SMALL_FRAME_BYTES, draining_error};
use crate::edge::session::ConnectionGuard;
use crate::edge::websocket::{self, Encoding, JSON_SUBPROTOCOL};

/// The only version of the WebSocket protocol.
const WEBSOCKET_VERSION: &str = "13";
/// The constant that RFC 6455 appends to the client's key.
const WEBSOCKET_ACCEPT_GUID: &str = "258EAFA5-E914-47DA-95CA-C5AB0DC85B11";

/// Answers a handshake, and serves the WebSocket on a task of its own.
pub(super) async fn open_websocket(State(state): State<HttpState>, mut request: Request) -> Response {
    if !is_websocket_upgrade(&request) {
        let message = "/v1/ws is a WebSocket: connect with a WebSocket client (version 13, over HTTP/1.1)";
        let headers = [(UPGRADE, "websocket"), (SEC_WEBSOCKET_VERSION, WEBSOCKET_VERSION)];
        let body = json_error_response(&RequestError::new(Code::BadField, message));
        return (StatusCode::UPGRADE_REQUIRED, headers, body).into_response();
    }
    // A refused client tries again with a new socket, which may find a descriptor outside the reserve.
    let refuse = |error| ([(CONNECTION, "close")], json_error_response(&error)).into_response();
    accept_handshake(&state, &mut request).unwrap_or_else(refuse)
}

fn is_websocket_upgrade(request: &Request) -> bool {
    let lists = |name, value: &str| {
        comma_separated_header_items(request.headers(), name).any(|item| item.eq_ignore_ascii_case(value))
    };
    request.method() == Method::GET
        && request.version() == Version::HTTP_11
        && lists(CONNECTION, "upgrade")
        && lists(UPGRADE, "websocket")
        && lists(SEC_WEBSOCKET_VERSION, WEBSOCKET_VERSION)
}

fn accept_handshake(state: &HttpState, request: &mut Request) -> Result<Response, RequestError> {
    let (accept, encoding) = (derive_accept_key(request.headers())?, choose_encoding(request.headers())?);
    let guard = register_connection(state, request)?;
    tokio::spawn(take_over_socket(hyper::upgrade::on(request), guard, encoding));
    let upgrade = [(CONNECTION, "upgrade"), (UPGRADE, "websocket")];
    let subprotocol = (encoding == Encoding::Json).then_some([(SEC_WEBSOCKET_PROTOCOL, JSON_SUBPROTOCOL)]);
    Ok((StatusCode::SWITCHING_PROTOCOLS, upgrade, [(SEC_WEBSOCKET_ACCEPT, accept)], subprotocol, ()).into_response())
}

/// Registers a new connection, unless it would exceed the gateway's connection limit or the limits for the client's IP
/// address.
fn register_connection(state: &HttpState, request: &Request) -> Result<ConnectionGuard, RequestError> {
    let gateway = state.calls.gateway()?;
    let guard = gateway.admit_socket(request.extensions().get().copied().unwrap_or(DescriptorPressure::None))?;
    // Check for shutdown only after registering the connection, because a graceful shutdown closes only the connections
    // that were registered when it began.
    if gateway.is_stopping() {
        return Err(draining_error());
    }
    let client = Client::connect(gateway.limiter(), address_of(&state.calls, request), Instant::now())?;
    guard.connection().set_client(client);
    if state.has_admin_listener {
        guard.connection().refuse_administrators();
    }
    Ok(guard)
}

/// Takes the socket from the HTTP connection once the response is written, which frees that connection's buffers.
async fn take_over_socket(upgrade: OnUpgrade, guard: ConnectionGuard, encoding: Encoding) {
    let Ok(Ok(parts)) = upgrade.await.map(downcast::<TokioIo<Socket>>) else { return };
    // A client should wait for the upgrade response before it sends messages. Tolerate a few early bytes, but drop the
    // connection if there are more.
    if parts.read_buf.len() <= SMALL_FRAME_BYTES {
        // Copy the bytes that were read past the end of the HTTP request, because even an empty slice of the HTTP read
        // buffer could keep that buffer allocated.
        let early_bytes = Bytes::copy_from_slice(&parts.read_buf);
        tokio::spawn(websocket::serve(guard, parts.io.into_inner(), early_bytes, encoding));
    }
}

/// Computes `Sec-WebSocket-Accept`, which proves to the client that the server has understood the handshake.
fn derive_accept_key(headers: &HeaderMap) -> Result<String, RequestError> {
    let is_nonce = |key: &&str| STANDARD.decode(key).is_ok_and(|nonce| nonce.len() == 16);
    let key = comma_separated_header_items(headers, SEC_WEBSOCKET_KEY).next().filter(is_nonce);
    let key = key.ok_or_else(|| RequestError::new(Code::BadField, "sec-websocket-key: must be 16 bytes in base64"))?;
    Ok(STANDARD
        .encode(digest::digest(&digest::SHA1_FOR_LEGACY_USE_ONLY, format!("{key}{WEBSOCKET_ACCEPT_GUID}").as_bytes())))
}

fn choose_encoding(headers: &HeaderMap) -> Result<Encoding, RequestError> {
    let offered = || comma_separated_header_items(headers, SEC_WEBSOCKET_PROTOCOL);
    if offered().any(|name| name == JSON_SUBPROTOCOL) {
        return Ok(Encoding::Json);
    }
    if offered().next().is_some() {
        let message = format!("sec-websocket-protocol: must be {JSON_SUBPROTOCOL}, or absent for binary frames");
        return Err(RequestError::new(Code::BadField, message));
    }
    Ok(Encoding::Binary)
}

/// The items of a header whose value is a comma-separated list.
pub(super) fn comma_separated_header_items(headers: &HeaderMap, name: HeaderName) -> impl Iterator<Item = &str> {
    let lines = headers.get_all(name).into_iter().filter_map(|line| line.to_str().ok());
    lines.flat_map(|line| line.split(',')).map(str::trim).filter(|item| !item.is_empty())
}
