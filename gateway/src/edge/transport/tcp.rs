//! Accepts and rejects plain TCP connections.

use std::time::Duration;

use bytes::BytesMut;
use fanout::{Code, RequestError};
use tokio::net::{TcpListener, TcpStream};
use tokio_util::sync::CancellationToken;

use crate::wire::convert;
use crate::wire::frame::{self, FLAG_PUSH};
use crate::wire::operation::Operation;

/// Delay after a failed accept, as when the system is out of file descriptors.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(50);
/// How long a client is told to wait before retrying, when it is rejected because the connection limit is reached.
const RETRY_AFTER: Duration = Duration::from_secs(2);

/// Accepts the next socket. Returns `None` once the gateway is stopping.
pub(super) async fn next(listener: &TcpListener, stopping: &CancellationToken) -> Option<TcpStream> {
    loop {
        let accepted = tokio::select! {
            () = stopping.cancelled() => return None,
            accepted = listener.accept() => accepted,
        };
        match accepted {
            Ok((stream, _)) => {
                // Disable Nagle's algorithm: frames are written whole, so it would only delay them. If disabling it
                // fails, the socket is slower but still correct.
                let _ = stream.set_nodelay(true);
                return Some(stream);
            }
            Err(error) => {
                tracing::warn!(%error, "cannot accept a TCP connection");
                tokio::time::sleep(ACCEPT_RETRY_DELAY).await;
            }
        }
    }
}

pub(super) fn descriptor_limit_error() -> RequestError {
    RequestError::later(Code::Busy, "this node has no file descriptors left for clients", RETRY_AFTER)
}

pub(super) fn connection_limit_error() -> RequestError {
    RequestError::later(Code::Busy, "this node has reached its connection limit", RETRY_AFTER)
}

/// Sends a client the error for which its connection is about to be closed. Best effort: it never waits for the socket.
pub(super) fn refuse(stream: &TcpStream, fault: &RequestError) {
    let mut out = BytesMut::new();
    frame::encode(&mut out, FLAG_PUSH, Operation::Closing.number(), 0, &convert::error(fault));
    // A new socket's send buffer has room for the error frame. If the write fails anyway, the client just sees the
    // connection close.
    let _ = stream.try_write(&out);
}
