//! The types of the metadata that the table of protocol operations lists for each operation.

use skein_model::Code;

/// The callers allowed to request an operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Who {
    /// Any client may request the operation, even before the `hello` handshake.
    Anybody,
    /// Any signed-in user, or an administrator, may request the operation.
    User,
    /// The holder of an administrator's token.
    Admin,
    /// No client may request the operation: it is a push, sent only by servers.
    Server,
}

impl Who {
    /// Describes the allowed callers in words, such as "an administrator".
    pub fn words(self) -> &'static str {
        match self {
            Who::Anybody => "anybody",
            Who::User => "a signed-in user",
            Who::Admin => "an administrator",
            Who::Server => "only servers",
        }
    }

    /// The error codes returned to a caller who is not allowed to request the operation.
    pub fn refuses(self) -> &'static [Code] {
        match self {
            Who::Anybody => &[],
            Who::User | Who::Server => &[Code::Unauthenticated, Code::SessionOver, Code::ScopeMissing],
            Who::Admin => &[Code::Unauthenticated, Code::Forbidden, Code::SessionOver],
        }
    }
}

/// Error codes that any operation may return: for a malformed request, temporary unavailability, or a server failure.
pub const ANY_REFUSES: &[Code] = &[
    Code::UnknownOperation,
    Code::BadBody,
    Code::BadField,
    Code::Busy,
    Code::NoSpace,
    Code::Draining,
    Code::Timeout,
    Code::ReadOnly,
    Code::Unavailable,
    Code::Internal,
    Code::Damaged,
];

/// An operation's side effects, which determine whether it can be retried.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Effect {
    /// Read-only. A node in read-only mode also answers it.
    Reads,
    /// Idempotent: the request carries a request id, or it only advances a value such as a read cursor.
    Repeats,
    /// Not idempotent. The caller must find out whether the request took effect before retrying it.
    Once,
}

/// An operation's row in the operation table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct About {
    /// The operation's name in documents, logs and on the command line: `area.verb`.
    pub name: &'static str,
    /// The message type of the request or push.
    pub request: &'static str,
    /// The message type of the response. `None` for a server push, which has no response.
    pub answer: Option<&'static str>,
    /// The callers allowed to request the operation.
    pub who: Who,
    /// The operation's side effects.
    pub effect: Effect,
    /// The error codes that this operation can return, besides those in [`ANY_REFUSES`] (possible for any operation)
    /// and [`Who::refuses`] (for callers without permission), in ascending order. Includes the codes for individual
    /// items of a batch.
    pub refuses: &'static [Code],
    /// The names of the limits that a request can hit. Frame and connection limits apply to every request as well.
    pub limits: &'static [&'static str],
}
