//! The client protocol over a WebSocket (RFC 6455), after the HTTP listener has made the handshake.
//!
//! | File | Contents |
//! |---|---|
//! | `stream` | presents a WebSocket as the byte stream of protocol frames that the connection driver expects |
//! | `decoder`, `writer` | WebSocket framing, from and to the client |
//! | `json` | the subprotocol `skein.json.v1`: text messages from and to protocol frames |
//! | `envelope` | finds the `op` and `id` of a JSON request that was refused |
//!
//! Invariants:
//!
//! - The same driver serves WebSocket and TCP connections, so they have the same limits, backpressure and drain.
//! - A binary message is never assembled in a separate buffer. Incoming bytes are unmasked in the connection driver's
//!   read buffer, and outgoing bytes are written from its write buffer. So an idle connection has no WebSocket buffer.

mod decoder;
mod envelope;
mod json;
mod stream;
mod writer;

use std::sync::Arc;

use bytes::Bytes;

use self::stream::FrameStream;
use super::driver::{ClientStream, LargeFrameBuffering, run_connection_until_closed};
use super::session::ConnectionGuard;

/// The name of the JSON subprotocol in `Sec-WebSocket-Protocol`.
pub(crate) const JSON_SUBPROTOCOL: &str = "skein.json.v1";

/// The format in which protocol frames are carried in a WebSocket's messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Encoding {
    /// Binary WebSocket messages carry the frames of the client protocol. Message boundaries need not match frame
    /// boundaries.
    Binary,
    /// Each text message is one request, response or push, as JSON.
    Json,
}

/// Serves a WebSocket until it closes. `early_bytes` arrived on `socket` together with the handshake.
pub(crate) async fn serve<S: ClientStream>(guard: ConnectionGuard, socket: S, early_bytes: Bytes, encoding: Encoding) {
    let (gateway, connection) = (Arc::clone(guard.gateway()), Arc::clone(guard.connection()));
    let large_frames = match encoding {
        Encoding::Binary => LargeFrameBuffering::NeedPermit,
        Encoding::Json => LargeFrameBuffering::AlreadyBuffered,
    };
    // The stream owns the guard, so the connection stays registered until the driver drops the stream. It is boxed,
    // because the task would otherwise reserve room for several copies.
    let stream = Box::new(FrameStream::new(guard, socket, early_bytes, encoding));
    run_connection_until_closed(stream, gateway, connection, large_frames).await;
}
