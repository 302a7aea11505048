//! Makes a writer's requests, all of which are safe to repeat.

use std::time::Duration;

use prost::Message;
use skein_protocol::operation::Operation;
use tokio::time::{Instant, sleep_until, timeout};

use crate::session::is_retryable;
use crate::{Backoff, Connection, Error, SessionSender};

/// The time for which a request is repeated. By then, the server has interrupted the stream.
const GIVE_UP_AFTER: Duration = Duration::from_secs(60);

/// The source of a writer's connections.
pub(super) enum Link {
    Connection(Connection),
    Session(SessionSender),
}

impl Link {
    /// Makes a request, and repeats it while its failures are temporary.
    pub(super) async fn call<T: Message + Default>(
        &self,
        operation: Operation,
        body: &impl Message,
    ) -> Result<T, Error> {
        let mut backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(2));
        let deadline = Instant::now() + GIVE_UP_AFTER;
        loop {
            let connection = self.connection().await?;
            let error = match connection.call(operation, body).await {
                Err(error) if is_retryable(&error) => error,
                result => return result,
            };
            let asked = if let Error::Refused(refusal) = &error { refusal.retry_after } else { Duration::ZERO };
            let retry_at = Instant::now() + backoff.next(rand::random()).max(asked).min(GIVE_UP_AFTER);
            if retry_at >= deadline || self.is_closed() {
                return Err(error);
            }
            sleep_until(retry_at).await;
        }
    }

    /// Returns the connection. Waits while a session reconnects.
    pub(super) async fn connection(&self) -> Result<Connection, Error> {
        match self {
            Link::Connection(connection) => Ok(connection.clone()),
            Link::Session(sender) => timeout(GIVE_UP_AFTER, sender.connection())
                .await
                .unwrap_or(Err(Error::Timeout { after: GIVE_UP_AFTER })),
        }
    }

    fn is_closed(&self) -> bool {
        match self {
            Link::Connection(connection) => connection.is_closed(),
            Link::Session(sender) => sender.has_ended(),
        }
    }
}
