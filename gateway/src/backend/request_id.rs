//! The id that links the log events of one client request, on its gateway and on the core node.
//!
//! An id consists of the connection's id and the number that the client gave the request's frame, such as `8162-7`.
//! Events carry it as a field of the span `request`. A gateway sends the number to a remote core node with the request.
//!
//! Invariant: this module logs only ids, operation names, error codes and the text of internal errors. It never logs a
//! request's body or the text of other errors, because they may contain a user's secrets or message text.

use std::fmt;

use fanout::service::SendOutcome;
use fanout::{Code, RequestError};
use logstore::id::ConnectionId;
use tracing::{Instrument, Level, Span};

use super::core::Answer;
use crate::wire::operation::Operation;

tokio::task_local! {
    /// The number of the request that the current task is handling.
    static CURRENT_NUMBER: u32;
}

/// Identifies a client's request in logs.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RequestId {
    pub(crate) connection: ConnectionId,
    /// The `request_id` in the header of the client's frame.
    pub(crate) number: u32,
}

impl RequestId {
    /// The number of the client request that is being handled, or 0 for a request that the gateway makes on its own
    /// behalf.
    pub(crate) fn current_number() -> u32 {
        CURRENT_NUMBER.try_with(|number| *number).unwrap_or(0)
    }

    /// Calls `work` inside `span`, with this request set as the current request.
    pub(crate) fn scope<T>(self, span: &Span, work: impl FnOnce() -> T) -> T {
        span.in_scope(|| CURRENT_NUMBER.sync_scope(self.number, work))
    }

    /// Awaits the future `answering`, which computes this request's response, and logs the outcome.
    pub(crate) async fn trace(self, span: Span, answering: impl Future<Output = Answer>) -> Answer {
        let logged = async move {
            let answer = answering.await;
            log_outcome(answer.as_ref().err());
            answer
        };
        CURRENT_NUMBER.scope(self.number, logged).instrument(span).await
    }

    /// Logs the outcome of a request that was answered outside [`RequestId::trace`].
    pub(crate) fn log(self, operation: Operation, error: Option<&RequestError>) {
        if error.is_some_and(|error| error.code == Code::Internal) || tracing::enabled!(Level::DEBUG) {
            self.span(operation).in_scope(|| log_outcome(error));
        }
    }

    /// Logs the outcome of a send request: that of its first refused message, if there is one.
    pub(crate) fn log_send(self, span: &Span, outcomes: &[SendOutcome]) {
        let error = outcomes.iter().find_map(|outcome| outcome.as_ref().err());
        if span.is_none() { self.log(Operation::Send, error) } else { span.in_scope(|| log_outcome(error)) }
    }

    /// The tracing span of a send request. Sends are most of the load, so they get a span only in a build that exports
    /// traces.
    pub(crate) fn send_span(self) -> Span {
        if cfg!(feature = "otlp") { self.span(Operation::Send) } else { Span::none() }
    }

    /// The request's tracing span. It has the `error` level, so that it is always enabled and events carry the request
    /// id whatever `log.level` is.
    pub(crate) fn span(self, operation: Operation) -> Span {
        tracing::error_span!("request", request_id = %self, operation = operation.name())
    }
}

impl fmt::Display for RequestId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.connection, self.number)
    }
}

/// Logs internal errors at error level, because the operator must see them. Other outcomes matter only to the client,
/// and are logged at debug level.
fn log_outcome(error: Option<&RequestError>) {
    match error {
        Some(fault) if fault.code == Code::Internal => tracing::error!(%fault, "request failed"),
        Some(fault) => tracing::debug!(code = fault.code.name(), "request refused"),
        None => tracing::debug!("request answered"),
    }
}
