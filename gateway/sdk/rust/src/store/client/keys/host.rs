//! Lends the client's store and connection to its keyring.

use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use skein_keys::keyring::{Failure, Host, Row};
use skein_model::{Code, RequestError};
use skein_protocol::operation::Operation;
use tokio::time::{Instant, sleep};

use crate::store::client::{SharedClientState, StoreError, is_temporary, stopped_error};
use crate::{Error, Refusal};

/// A request is repeated for this long, which outlasts an election. Received messages wait meanwhile.
const PATIENCE: Duration = Duration::from_secs(8);
const RETRY_DELAY_MIN: Duration = Duration::from_millis(100);

pub(super) struct ClientHost(pub Weak<SharedClientState>);

impl ClientHost {
    fn client(&self) -> Result<Arc<SharedClientState>, String> {
        self.0.upgrade().ok_or_else(|| stopped_error().to_string())
    }
}

impl Host for ClientHost {
    async fn request(&self, operation: Operation, body: Vec<u8>) -> Result<Bytes, RequestError> {
        let deadline = Instant::now() + PATIENCE;
        loop {
            let link = self.0.upgrade().and_then(|client| client.link.borrow().clone());
            let connection = link.ok_or_else(|| unavailable(StoreError::Offline.to_string()))?.connection;
            match connection.call_encoded(operation, body.clone()).await {
                Err(Error::Refused(refusal))
                    if refusal.is_of_the_moment() && Instant::now() + refusal.retry_after < deadline =>
                {
                    sleep(refusal.retry_after.max(RETRY_DELAY_MIN)).await;
                }
                reply => return reply.map_err(to_request_error),
            }
        }
    }

    async fn read(&self, names: Vec<String>) -> Result<Vec<Option<Vec<u8>>>, String> {
        self.client()?.with_store(move |store| store.read_keys(&names)).await.map_err(|error| error.to_string())
    }

    async fn write(&self, expected: Vec<Row>, changes: Vec<Row>) -> Result<bool, String> {
        self.client()?
            .with_store(move |store| store.write_keys(&expected, &changes))
            .await
            .map_err(|error| error.to_string())
    }

    /// Any call can complete an enrolment, which leaves work.
    fn state_changed(&self) {
        if let Ok(client) = self.client() {
            client.keys.changed.notify_one();
            client.keys.wake.notify_one();
        }
    }
}

impl From<Failure> for StoreError {
    fn from(failure: Failure) -> StoreError {
        match failure {
            Failure::Refused(RequestError { code, message, retry_after }) => {
                Error::from(Refusal { number: code.number(), message, retry_after }).into()
            }
            other => StoreError::Database(other.to_string()),
        }
    }
}

fn to_request_error(error: Error) -> RequestError {
    let is_temporary = is_temporary(&error);
    match error {
        Error::Refused(refusal) => {
            let retry_after =
                if refusal.is_of_the_moment() { refusal.retry_after.max(RETRY_DELAY_MIN) } else { refusal.retry_after };
            RequestError::later(refusal.code().unwrap_or(Code::Internal), refusal.message, retry_after)
        }
        other if is_temporary => unavailable(other.to_string()),
        other => RequestError::new(Code::BadBody, other.to_string()),
    }
}

fn unavailable(why: String) -> RequestError {
    RequestError::later(Code::Unavailable, why, RETRY_DELAY_MIN)
}
