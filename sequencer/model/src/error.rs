//! The errors with which a request can fail, and their protocol error codes.

use std::time::Duration;

macro_rules! codes {
    ($($(#[$doc:meta])* $item:ident = $value:literal, $text:literal, http $status:literal;)*) => {
        /// A stable error code that clients can act on. Numbers are never reused.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
        #[repr(u32)]
        #[non_exhaustive]
        pub enum Code { $($(#[$doc])* $item = $value,)* }

        impl Code {
            /// Every code.
            pub const ALL: &'static [Code] = &[$(Code::$item,)*];

            /// Returns the error code with this number, or `None` if the number is unknown.
            #[inline]
            pub fn from_number(number: u32) -> Option<Code> {
                match number { $($value => Some(Code::$item),)* _ => None }
            }

            /// The error code's number on the wire.
            #[inline]
            pub fn number(self) -> u32 {
                self as u32
            }

            /// The error code's name in documentation and logs.
            #[inline]
            pub fn name(self) -> &'static str {
                match self { $(Code::$item => $text,)* }
            }

            /// The status with which the HTTP API reports this error code.
            #[doc(hidden)]
            pub fn http_status(self) -> u16 {
                match self { $(Code::$item => $status,)* }
            }
        }

        const _: () = { $(assert!(matches!($status, 400..600), "an error needs an HTTP error status");)* };
    };
}

codes! {
    // 1xx: the frame or body violates the protocol.
    /// No such operation.
    UnknownOperation = 100, "unknown_operation", http 404;
    /// The body does not parse.
    BadBody = 101, "bad_body", http 400;
    /// A field has an invalid value.
    BadField = 102, "bad_field", http 400;
    /// The protocol version is not supported.
    BadVersion = 103, "bad_version", http 400;
    /// Framing is broken; the connection closes.
    BadFrame = 104, "bad_frame", http 400;
    /// The operation is not valid in the current state: for example, it needs a `hello` first, or `hello` was sent
    /// twice.
    BadState = 105, "bad_state", http 400;
    // 2xx: authentication and authorization.
    /// The token is missing, expired, forged, or from another server.
    Unauthenticated = 200, "unauthenticated", http 401;
    /// Wrong name or password.
    BadCredentials = 201, "bad_credentials", http 401;
    /// The token's role does not allow this.
    Forbidden = 202, "forbidden", http 403;
    /// The session has ended. Sign in again.
    SessionOver = 203, "session_over", http 401;
    // 3xx: the request cannot be carried out as given.
    /// No such account.
    NoSuchUser = 300, "no_such_user", http 404;
    /// The conversation does not exist or is not visible to you.
    NoSuchConversation = 301, "no_such_conversation", http 404;
    /// You are not a member.
    NotMember = 302, "not_member", http 403;
    /// You are not allowed to perform this action on this target.
    NotAllowed = 303, "not_allowed", http 403;
    /// The name is taken.
    NameTaken = 304, "name_taken", http 409;
    /// The name is empty, too long, or contains characters that are not allowed.
    BadName = 305, "bad_name", http 422;
    /// The password is too short or too long.
    BadPassword = 306, "bad_password", http 422;
    /// The text is too long.
    TooLong = 307, "too_long", http 413;
    /// Text that is not UTF-8.
    NotUtf8 = 308, "not_utf8", http 422;
    /// The request contains too many items.
    TooMany = 309, "too_many", http 413;
    /// The requested range ends before it starts, or is far too large.
    BadRange = 310, "bad_range", http 422;
    /// The sync cursor in the request is ahead of the server's newest record.
    CursorAhead = 311, "cursor_ahead", http 422;
    /// The client_msg_id was already used with a different body.
    IdempotencyConflict = 312, "idempotency_conflict", http 409;
    /// The timestamp in the client_msg_id is ahead of the server's clock. Correct the client's clock using the reply to
    /// `hello`.
    ClockSkew = 313, "clock_skew", http 422;
    /// The client_msg_id is too old to be checked for duplicates.
    Expired = 314, "expired", http 422;
    /// A limit on the number of stored items has been reached.
    LimitReached = 315, "limit_reached", http 422;
    /// The conversation is being imported, and is unavailable until that finishes.
    Importing = 316, "importing", http 409;
    /// The conversation already has records, so nothing can be imported into it.
    NotEmpty = 317, "not_empty", http 409;
    /// An administrator has disabled the account.
    AccountDisabled = 320, "account_disabled", http 422;
    /// Registration requires an invite code, and this one is wrong.
    BadInvite = 321, "bad_invite", http 422;
    /// There is no pending friend request.
    NoRequest = 322, "no_request", http 422;
    /// You, or all members, are muted for now.
    Muted = 330, "muted", http 422;
    /// Only the group's owner and admins may send messages to it.
    AdminsPost = 331, "admins_post", http 422;
    /// The group is dissolved.
    Dissolved = 332, "dissolved", http 422;
    /// The user has no pending invitation to the group and no pending request to join it.
    NotPending = 333, "not_pending", http 422;
    /// The group is in slow mode and you wrote too recently. Send a new message after `retry_after_ms`.
    SlowMode = 334, "slow_mode", http 429;
    /// The invite link is expired, used up, revoked or unknown.
    NoSuchLink = 335, "no_such_link", http 404;
    /// The user is banned from the group. The message tells that user until when.
    Banned = 336, "banned", http 403;
    /// The media does not exist or is not visible to you.
    NoSuchMedia = 340, "no_such_media", http 404;
    /// The media has been created but not yet uploaded.
    NotUploaded = 341, "not_uploaded", http 422;
    /// The bot's key lacks the required scope.
    ScopeMissing = 350, "scope_missing", http 403;
    /// The pre-send hook rejected the message. The error text is the hook's reason.
    Declined = 355, "declined", http 422;
    /// The pre-send hook did not respond in time, and the server is configured to refuse messages that the hook has not
    /// checked.
    Unchecked = 356, "unchecked", http 503;
    /// The request was made for other members, devices or keys than there are now. Read them again.
    StaleKey = 360, "stale_key", http 409;
    /// No enrolled device is bound to the session.
    UnboundDevice = 361, "unbound_device", http 403;
    // 4xx: temporary conditions.
    /// A queue is full: try again after `retry_after_ms`.
    Busy = 400, "busy", http 503;
    /// An earlier message in the same run of ordered sends was not accepted. Resend the messages in order, with a
    /// higher `epoch` in the send request.
    PredecessorFailed = 401, "predecessor_failed", http 409;
    /// Too many requests.
    RateLimited = 402, "rate_limited", http 429;
    /// Writes lack disk space or file descriptors; the message says which. Reads still work.
    NoSpace = 403, "no_space", http 503;
    /// The server is stopping, so the client should reconnect.
    Draining = 404, "draining", http 503;
    /// The shard did not respond in time. The outcome is unknown: retry with the same id.
    Timeout = 405, "timeout", http 504;
    /// This node's log is corrupt. It serves the intact data and accepts no writes.
    ReadOnly = 406, "read_only", http 503;
    /// The shard has no leader, or a majority of its nodes cannot be reached. The outcome is unknown: retry under the same id after
    /// `retry_after_ms`.
    Unavailable = 407, "unavailable", http 503;
    /// An internal server error.
    Internal = 500, "internal", http 500;
    /// The requested data is in a corrupt part of the log. Other data is still served.
    Damaged = 501, "damaged", http 500;
}

/// A typed request error.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{}: {message}", code.name())]
pub struct RequestError {
    /// The error code.
    pub code: Code,
    /// A human-readable description.
    pub message: String,
    /// How long to wait before retrying. Zero means the request should not be retried unchanged.
    pub retry_after: Duration,
}

impl RequestError {
    /// Creates a permanent error.
    #[inline]
    pub fn new(code: Code, message: impl Into<String>) -> RequestError {
        RequestError { code, message: message.into(), retry_after: Duration::ZERO }
    }

    /// Creates a temporary error with a retry delay.
    #[inline]
    pub fn later(code: Code, message: impl Into<String>, retry_after: Duration) -> RequestError {
        RequestError { code, message: message.into(), retry_after }
    }

    /// Whether the error is temporary, so that the same message may be accepted on a retry. Until then, later messages
    /// must not be accepted ahead of it. A rejection by a group's slow mode is not temporary in this sense, because the
    /// user must send a new message.
    #[inline]
    pub fn is_of_the_moment(&self) -> bool {
        !self.retry_after.is_zero() && self.code != Code::SlowMode
    }
}
