//! Client error types.

use std::time::Duration;

use bytes::Bytes;
use skein_model::Code;
use skein_protocol::proto;

/// A failed request. Cheap to clone, because every waiter on a closed connection gets a copy.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The server refused the request with an error code.
    #[error(transparent)]
    Refused(#[from] Refusal),
    /// No connection could be made.
    #[error("cannot reach {server}: {reason}")]
    Unreachable {
        /// The server's address.
        server: String,
        /// The underlying error.
        reason: String,
    },
    /// The TLS handshake failed.
    #[error("TLS handshake with {server} failed: {why}")]
    Tls {
        /// The server's address.
        server: String,
        /// The cause of the handshake failure.
        why: TlsProblem,
    },
    /// The server uses TLS, but the client connected without it.
    #[error("the server requires TLS")]
    SpeaksTls,
    /// The address is that of an HTTP server, such as a node's HTTP port.
    #[error("the server answered in HTTP, so this is its HTTP port and not its client port")]
    SpeaksHttp,
    /// The connection ended before a response arrived, so it is unknown whether the server carried out the request.
    #[error("the connection ended: {reason}")]
    Closed {
        /// Why the connection ended, if known.
        reason: String,
    },
    /// The server violated the protocol.
    #[error("the server violated the protocol: {0}")]
    Protocol(String),
    /// The request timed out. It may or may not have been executed.
    #[error("no answer within {} s", .after.as_secs_f64())]
    Timeout {
        /// The timeout that elapsed.
        after: Duration,
    },
    /// The request does not fit into a frame; nothing was sent.
    #[error("the request is {bytes} bytes, more than the frame limit of {limit}")]
    TooLarge {
        /// The size in bytes of the whole frame that the request would need.
        bytes: usize,
        /// The server's limit on the size of a frame, in bytes.
        limit: usize,
    },
    /// The application could not store renewed tokens, so they have not been used yet.
    #[error("cannot save the renewed tokens: {reason}")]
    TokensNotSaved {
        /// The application's error.
        reason: String,
    },
}

impl Error {
    /// The error code, if the server refused the request.
    pub fn code(&self) -> Option<Code> {
        match self {
            Error::Refused(refusal) => refusal.code(),
            _ => None,
        }
    }

    /// Whether the request might succeed on another connection.
    pub fn is_connection_lost(&self) -> bool {
        matches!(self, Error::Unreachable { .. } | Error::Closed { .. } | Error::Timeout { .. })
    }
}

/// The reason why TLS failed although the server was reachable.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TlsProblem {
    /// The server responded with something other than TLS.
    #[error("the server does not speak TLS")]
    NotSpoken,
    /// The client does not trust the server's certificate.
    #[error("the server's certificate is not trusted: {0}")]
    NotTrusted(String),
    /// Any other TLS failure.
    #[error("{0}")]
    Failed(String),
}

/// A typed error returned by the server.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{}: {message}", self.name())]
pub struct Refusal {
    /// The numeric error code. A newer server may send a code that [`Code`] does not list.
    pub number: u32,
    /// A human-readable description.
    pub message: String,
    /// How long to wait before retrying. Zero means the request should not be retried unchanged.
    pub retry_after: Duration,
}

impl Refusal {
    /// Creates the refusal of a request that the client does not send, because the server would refuse it.
    pub(crate) fn local(code: Code, message: String) -> Refusal {
        Refusal { number: code.number(), message, retry_after: Duration::ZERO }
    }

    /// The error code, if this client knows it.
    pub fn code(&self) -> Option<Code> {
        Code::from_number(self.number)
    }

    /// The error code's documented name.
    pub fn name(&self) -> &'static str {
        self.code().map_or("error", Code::name)
    }

    /// Whether the refusal is temporary. If so, the message may be resent with the same id, in a send request with a
    /// higher `epoch` number. A refusal by a group's slow mode does not count as temporary: the user must send a new
    /// message.
    pub fn is_of_the_moment(&self) -> bool {
        (400..500).contains(&self.number) || (!self.retry_after.is_zero() && self.code() != Some(Code::SlowMode))
    }
}

/// The details of a refusal with the code `session_over`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct SessionOver {
    /// The server's present history id, or empty if the server is too old to say. If it differs from the one that the
    /// device has stored, the server was restored from a backup.
    pub history: Bytes,
    /// Whether the account is known to have been deleted or erased.
    pub is_account_deleted: bool,
}

impl SessionOver {
    pub(crate) fn of(error: &proto::Error) -> Option<SessionOver> {
        (error.code == Code::SessionOver.number())
            .then(|| SessionOver { history: error.history.clone(), is_account_deleted: error.account_deleted })
    }
}

impl From<&Refusal> for proto::Error {
    fn from(refusal: &Refusal) -> proto::Error {
        let retry_after_ms = refusal.retry_after.as_millis() as u64;
        proto::Error { code: refusal.number, message: refusal.message.clone(), retry_after_ms, ..Default::default() }
    }
}

impl From<proto::Error> for Refusal {
    fn from(error: proto::Error) -> Refusal {
        Refusal { number: error.code, message: error.message, retry_after: Duration::from_millis(error.retry_after_ms) }
    }
}
