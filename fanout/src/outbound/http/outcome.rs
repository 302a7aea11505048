//! The outcome of an outbound request.

use std::time::Duration;

use logstore::id::TimeMs;

/// The outcome of a request to a push provider or a webhook receiver.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Pushed {
    /// The provider accepted the request.
    Accepted,
    /// The device is no longer registered, so its token must be dropped.
    Unregistered,
    /// A temporary failure. Retry after the delay.
    Later {
        /// The retry delay that the provider asked for, or a default.
        after: Duration,
    },
    /// A permanent failure. The notification is counted, logged and dropped.
    Refused {
        /// A description of the failure, for operators.
        reason: String,
    },
}

/// The outcome of one request, with the details of the response that determine how the caller proceeds.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct AttemptResult {
    /// The outcome.
    pub outcome: Pushed,
    /// The HTTP status, if it is known.
    pub status: Option<u16>,
    /// Whether a [`Pushed::Later`] outcome is a rate limit on this one device, and not a sign that the provider is
    /// failing.
    pub is_device_throttled: bool,
    /// For [`Pushed::Unregistered`], the time at which the provider found the device token invalid. If the token was
    /// registered again after that time, it stays valid.
    pub unregistered_at: Option<TimeMs>,
}

impl From<Pushed> for AttemptResult {
    fn from(outcome: Pushed) -> AttemptResult {
        AttemptResult { outcome, status: None, is_device_throttled: false, unregistered_at: None }
    }
}
