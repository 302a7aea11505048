//! The one error type of all calls. No field is named `message`, which Kotlin's exceptions already have.

use skein_client::store::StoreError;
use skein_client::{Code, Error};
use tokio::task::JoinError;

use crate::records::SendRefusal;

/// The failure of a call. `reason` is English text for developers and logs.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error, uniffi::Error)]
pub enum SkeinError {
    /// The server refused the request. `code` is the name of its error code, such as `bad_credentials` or `not_member`.
    /// If `retryAfterMs` is not 0, the same request may succeed after that time.
    #[error("{code}: {reason}")]
    Refused { code: String, reason: String, retry_after_ms: i64 },
    /// The call needs the server, which cannot be reached.
    #[error("{reason}")]
    Offline { reason: String },
    /// The connection ended or timed out before the reply. The server may have carried out the request.
    #[error("{reason}")]
    Interrupted { reason: String },
    /// The other side has an untrusted certificate, or does not speak the expected protocol.
    #[error("{reason}")]
    UnexpectedServer { reason: String },
    /// The user must sign in.
    #[error("{reason}")]
    SignedOut { reason: String },
    /// An argument is not valid.
    #[error("{reason}")]
    InvalidArgument { reason: String },
    /// The store or another file cannot be read or written.
    #[error("{reason}")]
    Storage { reason: String },
    /// The send queue has no room for the message. It holds 10,000 messages and 256 MiB of files.
    #[error("{reason}")]
    QueueFull { reason: String },
    /// The application's token storage or token provider has thrown an error of its own.
    #[error("{reason}")]
    CallbackFailed { reason: String },
    /// The application has cancelled the call.
    #[error("{reason}")]
    Cancelled { reason: String },
    /// The client has been shut down, or has stopped for another reason than a sign-out.
    #[error("{reason}")]
    Closed { reason: String },
    /// The library has a bug, or cannot start a thread.
    #[error("{reason}")]
    Internal { reason: String },
}

impl SkeinError {
    pub(crate) fn invalid(argument: &str, problem: impl std::fmt::Display) -> SkeinError {
        SkeinError::InvalidArgument { reason: format!("{argument}: {problem}") }
    }

    pub(crate) fn cancelled() -> SkeinError {
        SkeinError::Cancelled { reason: "the call was cancelled".into() }
    }

    pub(crate) fn shut_down() -> SkeinError {
        SkeinError::Closed { reason: "the client has been shut down".into() }
    }

    /// Whether the same call may succeed later.
    pub(crate) fn is_temporary(&self) -> bool {
        matches!(
            self,
            SkeinError::Offline { .. }
                | SkeinError::Interrupted { .. }
                | SkeinError::Refused { retry_after_ms: 1.., .. }
        )
    }
}

impl From<Error> for SkeinError {
    fn from(error: Error) -> SkeinError {
        let reason = error.to_string();
        match error {
            Error::Refused(refusal) if refusal.code() == Some(Code::SessionOver) => SkeinError::SignedOut { reason },
            Error::Refused(refusal) => {
                let SendRefusal { code, reason, retry_after_ms } = SendRefusal::from(refusal);
                SkeinError::Refused { code, reason, retry_after_ms }
            }
            Error::Unreachable { .. } => SkeinError::Offline { reason },
            Error::Closed { .. } | Error::Timeout { .. } => SkeinError::Interrupted { reason },
            Error::Tls { .. } | Error::SpeaksTls | Error::SpeaksHttp | Error::Protocol(_) => {
                SkeinError::UnexpectedServer { reason }
            }
            Error::TooLarge { .. } => SkeinError::InvalidArgument { reason },
            Error::TokensNotSaved { .. } => SkeinError::Storage { reason },
        }
    }
}

impl From<StoreError> for SkeinError {
    fn from(error: StoreError) -> SkeinError {
        let reason = error.to_string();
        match error {
            StoreError::Client(error) => error.into(),
            StoreError::Offline => SkeinError::Offline { reason },
            StoreError::SignedOut => SkeinError::SignedOut { reason },
            StoreError::BadThumbnail(_) => SkeinError::InvalidArgument { reason },
            StoreError::QueueFull { .. } | StoreError::QueuedFilesFull { .. } => SkeinError::QueueFull { reason },
            _ => SkeinError::Storage { reason },
        }
    }
}

impl From<JoinError> for SkeinError {
    fn from(error: JoinError) -> SkeinError {
        SkeinError::Internal { reason: error.to_string() }
    }
}

/// Without this conversion, an exception in a callback would be a panic.
impl From<uniffi::UnexpectedUniFFICallbackError> for SkeinError {
    fn from(error: uniffi::UnexpectedUniFFICallbackError) -> SkeinError {
        SkeinError::CallbackFailed { reason: error.reason }
    }
}
