//! Refusals for lack of room, and replies on connections whose requests will not be parsed.

use std::io::{self, Read};
use std::time::Duration;

use axum::http::StatusCode;
use fanout::{Code, RequestError};
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::wire::{convert, json};

const RETRY_AFTER: Duration = Duration::from_secs(1);
/// How long input is discarded after a refusal. Closing with unread input could make the client lose the reply.
const LINGER_TIMEOUT: Duration = Duration::from_millis(100);

/// Counts and returns the refusal for a key of `[http_limits]`.
pub(super) fn over_limit(limit: &'static str) -> RequestError {
    metrics::counter!("skein_http_refused_total", "limit" => limit).increment(1);
    RequestError::later(
        Code::Busy,
        format!("this node is at its limit (http_limits.{limit}); retry later"),
        RETRY_AFTER,
    )
}

/// Answers whatever request the client sends, and closes the connection.
pub(super) async fn refuse_connection(mut socket: impl AsyncRead + AsyncWrite + Unpin, error: &RequestError) {
    let refusing = async {
        socket.write_all(format_response(error).as_bytes()).await?;
        socket.shutdown().await?;
        tokio::io::copy(&mut socket, &mut tokio::io::sink()).await
    };
    let _ = tokio::time::timeout(LINGER_TIMEOUT, refusing).await;
}

/// Answers a plaintext connection without waiting, because its descriptor is needed back at once.
pub(super) fn refuse_without_descriptors(stream: TcpStream) -> io::Result<()> {
    let error = RequestError::later(Code::Busy, "this node has no file descriptors left for clients", RETRY_AFTER);
    let mut stream = stream.into_std()?;
    io::Write::write_all(&mut stream, format_response(&error).as_bytes())?;
    stream.read(&mut [0; 8 << 10]).map(drop)
}

fn format_response(error: &RequestError) -> String {
    let body = json::refusal(&convert::error(error)).to_string();
    let status = match error.retry_after.as_secs() {
        0 => StatusCode::BAD_REQUEST.to_string(),
        seconds => format!("{}\r\nretry-after: {seconds}", StatusCode::SERVICE_UNAVAILABLE),
    };
    let headers = format!("connection: close\r\ncontent-type: application/json\r\ncontent-length: {}", body.len());
    format!("HTTP/1.1 {status}\r\n{headers}\r\n\r\n{body}")
}
