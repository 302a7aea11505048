//! The subprotocol `skein.json.v1`: converts text messages to request frames, and response and push frames to text
//! messages.
//!
//! ```text
//! request    {"op": "ping", "id": 1, "body": {"echo": 7}}
//! response   {"op": "ping", "id": 1, "body": {"echo": 7, "server_time_ms": 1800000000000}}
//! refusal    {"op": "ping", "id": 1, "error": {"code": 102, "name": "bad_field", ...}}
//! push       {"op": "push.deliver", "id": 0, "body": {...}}
//! ```
//!
//! Invariants:
//!
//! - A message that is not a valid request is refused, and the connection stays open.
//! - Before `hello`, a connection buffers at most [`SMALL_FRAME_BYTES`] of text, unless it holds a memory permit.

use std::io;
use std::task::{Context, Poll, ready};
use std::time::SystemTime;

use bytes::{Buf, BytesMut};
use fanout::{Code, RequestError};
use futures::future::BoxFuture;
use prost::Message;
use serde::{Deserialize, Serialize};
use serde_json::Value as Json;
use tokio::io::ReadBuf;
use tungstenite::protocol::frame::coding::CloseCode;

use super::decoder::ProtocolViolation;
use crate::client::MessageClock;
use crate::edge::abuse::LargeFramePermit;
use crate::edge::connection::Connection;
use crate::edge::driver::SMALL_FRAME_BYTES;
use crate::edge::session::{ConnectionGuard, Gateway};
use crate::wire::frame::{self, CLIENT_FRAME_BYTES_MAX, FLAG_ERROR, HEADER_BYTES};
use crate::wire::json::{self, Body, Written};
use crate::wire::operation::Operation;
use crate::wire::proto;

/// Maximum size of a WebSocket message before the `hello` handshake. It equals the maximum size of a protocol frame, so
/// that one memory reservation is enough for either a message or a frame.
const PRE_HELLO_MESSAGE_BYTES_MAX: usize = CLIENT_FRAME_BYTES_MAX;
/// The operation number to put in the error response when a request names an unknown operation. No real operation has
/// this number.
const NO_OPERATION: u16 = 0;
/// Maximum length of an error message. Longer messages, which can result from quoting the request, are truncated.
const ERROR_BYTES_MAX: usize = 1 << 10;

/// The requests that are arriving on one connection.
#[derive(Default)]
pub(super) struct JsonRequests {
    /// The bytes received so far of an incomplete JSON message.
    text: Vec<u8>,
    /// The request frames that were converted from JSON, and that the connection's task has not read yet.
    frames: BytesMut,
    permit: Option<LargeFramePermit>,
    awaited_permit: Option<BoxFuture<'static, LargeFramePermit>>,
}

/// The result of converting a complete JSON message to a request frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum JsonConversionOutcome {
    /// The JSON message was converted to a binary request frame of this many bytes.
    Frame(usize),
    /// The JSON message did not become a request frame, and was answered with an error.
    Refused,
}

impl JsonRequests {
    /// Moves the request frames that were converted from JSON into the connection's read buffer. Returns `false` if
    /// there are none.
    pub(super) fn read_frames(&mut self, into: &mut ReadBuf<'_>) -> bool {
        let count = self.frames.len().min(into.remaining());
        into.put_slice(&self.frames[..count]);
        self.frames.advance(count);
        if self.frames.is_empty() {
            self.frames = BytesMut::new();
            self.permit.take_if(|_| self.text.len() < SMALL_FRAME_BYTES);
        }
        count > 0
    }

    /// Waits until there is room to buffer more text. Returns the number of bytes that fit, from 1 to
    /// [`SMALL_FRAME_BYTES`].
    pub(super) fn poll_buffer_capacity(&mut self, connection: &Connection, cx: &mut Context<'_>) -> Poll<usize> {
        let needs_permit = connection.identity().is_none() && self.permit.is_none();
        let Some(client) = connection.client().filter(|_| needs_permit) else { return Poll::Ready(SMALL_FRAME_BYTES) };
        if self.text.len() < SMALL_FRAME_BYTES {
            return Poll::Ready(SMALL_FRAME_BYTES - self.text.len());
        }
        let awaited = self.awaited_permit.get_or_insert_with(|| {
            let client = client.clone();
            Box::pin(async move { client.large_frame_permit(PRE_HELLO_MESSAGE_BYTES_MAX as u32).await })
        });
        self.permit = Some(ready!(awaited.as_mut().poll(cx)));
        self.awaited_permit = None;
        Poll::Ready(SMALL_FRAME_BYTES)
    }

    /// Appends `text` to the WebSocket message that is still being received.
    pub(super) fn append_text(&mut self, connection: &Connection, text: &[u8]) -> Result<(), ProtocolViolation> {
        if connection.identity().is_none() && self.text.len() + text.len() > PRE_HELLO_MESSAGE_BYTES_MAX {
            let reason =
                format!("a WebSocket message before hello exceeds the limit of {PRE_HELLO_MESSAGE_BYTES_MAX} bytes");
            return Err(ProtocolViolation::new(CloseCode::Size, reason));
        }
        self.text.extend_from_slice(text);
        Ok(())
    }

    /// Converts the WebSocket text message that has just been fully received to a request frame, or refuses the
    /// message.
    pub(super) fn finish_message(
        &mut self,
        guard: &ConnectionGuard,
    ) -> Result<JsonConversionOutcome, ProtocolViolation> {
        let not_utf8 = |_| ProtocolViolation::new(CloseCode::Invalid, "a WebSocket text message is not UTF-8");
        let text = String::from_utf8(std::mem::take(&mut self.text)).map_err(not_utf8)?;
        match encode_request(guard.gateway(), &text, &mut self.frames) {
            Ok(frame_bytes) => Ok(JsonConversionOutcome::Frame(frame_bytes)),
            Err(InvalidRequest { operation, id, mut error }) => {
                error.message.truncate(error.message.floor_char_boundary(ERROR_BYTES_MAX));
                guard.gateway().metrics().count_refusal(error.code);
                guard.connection().refuse(operation.map_or(NO_OPERATION, Operation::number), id, &error);
                Ok(JsonConversionOutcome::Refused)
            }
        }
    }
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Request {
    op: String,
    #[serde(default)]
    id: u32,
    body: Option<Json>,
}

/// The error for a message that is not a valid request, and what is known about that request.
struct InvalidRequest {
    operation: Option<Operation>,
    id: u32,
    error: RequestError,
}

/// Appends the frame for a request to `out`, and returns the frame's size.
fn encode_request(gateway: &Gateway, text: &str, out: &mut BytesMut) -> Result<usize, InvalidRequest> {
    let _memory = gateway.json_memory.try_reserve(text.as_bytes()).map_err(|error| refuse_unparsed(text, error))?;
    let Request { op, id, body } = parse_request(text)?;
    let operation = Operation::requests().find(|operation| operation.name() == op);
    let refuse = |code, message: String| InvalidRequest { operation, id, error: RequestError::new(code, message) };
    let operation = operation.ok_or_else(|| refuse(Code::UnknownOperation, format!("unknown operation {op:?}")))?;
    let clock = MessageClock::new(gateway.now(), SystemTime::now());
    let body = Body::request(operation, &body.unwrap_or_else(|| Json::Object(Default::default())), &|| clock.id().0);
    let body = body.map_err(|why| refuse(Code::BadField, why.to_string()))?;
    let (bytes, limit) = (HEADER_BYTES + body.as_message().encoded_len(), gateway.limits().frame_bytes as usize);
    if bytes > limit {
        return Err(refuse(Code::TooLong, format!("the encoded request is {bytes} bytes, but the limit is {limit}")));
    }
    frame::encode(out, 0, operation.number(), id, body.as_message());
    Ok(bytes)
}

/// Finds a refused request's operation and id without allocating memory for its body.
fn refuse_unparsed(text: &str, error: RequestError) -> InvalidRequest {
    #[derive(Default, Deserialize)]
    #[serde(default)]
    struct Envelope {
        op: String,
        id: u32,
    }
    let Envelope { op, id } = serde_json::from_str(text).unwrap_or_default();
    InvalidRequest { operation: Operation::from_name(&op), id, error }
}

fn parse_request(text: &str) -> Result<Request, InvalidRequest> {
    let refuse =
        |id, message: String| InvalidRequest { operation: None, id, error: RequestError::new(Code::BadBody, message) };
    let json: Json = serde_json::from_str(text).map_err(|why| refuse(0, format!("the message is not JSON: {why}")))?;
    let id = json["id"].as_u64().and_then(|id| u32::try_from(id).ok()).unwrap_or(0);
    let expected = r#"expected {"op": NAME, "id": NUMBER, "body": OBJECT}"#;
    if !json.is_object() {
        return Err(refuse(id, expected.to_owned()));
    }
    serde_json::from_value(json).map_err(|why| refuse(id, format!("{expected}: {why}")))
}

/// A response or push.
#[derive(Serialize)]
struct ServerMessage {
    op: Option<&'static str>,
    id: u32,
    #[serde(skip_serializing_if = "Option::is_none")]
    body: Option<Written>,
    #[serde(skip_serializing_if = "Option::is_none")]
    error: Option<Json>,
}

/// Converts a binary response or push frame to the JSON text of a WebSocket message.
pub(super) fn encode_message(frame: &[u8]) -> io::Result<Vec<u8>> {
    let decoded = frame::decode(&mut BytesMut::from(frame), frame.len()).map_err(io::Error::other)?;
    let frame::Frame { header, body } = decoded.ok_or(io::ErrorKind::UnexpectedEof)?;
    let operation = Operation::from_number(header.operation);
    let (body, error) = if header.flags & FLAG_ERROR == 0 {
        (operation.map(|operation| Written::answer(operation, body)), None)
    } else {
        let error = proto::Error::decode(body).map_err(io::Error::other)?;
        (None, Some(json::refusal(&error)["error"].take()))
    };
    Ok(serde_json::to_vec(&ServerMessage { op: operation.map(Operation::name), id: header.request_id, body, error })?)
}
