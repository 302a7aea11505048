//! Deletes disappearing messages on time, online or offline. The server does not announce an expiry.

use std::convert::Infallible;
use std::time::Duration;

use super::{Store, StoreError, Update, Worker};

/// The longest wait between checks for expired messages. A limit is needed because timers stop while the device sleeps,
/// but messages keep expiring.
const CHECK_INTERVAL_MAX: Duration = Duration::from_secs(60);

impl Worker {
    pub(super) async fn expire_messages(&self) -> Result<Infallible, StoreError> {
        loop {
            let due_in = self.shared.with_store(Store::next_expiry_in_ms).await?.map(Duration::from_millis);
            let wait = due_in.unwrap_or(Duration::MAX).min(CHECK_INTERVAL_MAX);
            if !wait.is_zero() {
                // Ignore the result: the next check for expired messages follows after either a wake-up or a timeout.
                let _ = tokio::time::timeout(wait, self.shared.wake_expire.notified()).await;
            } else if self.shared.with_store(Store::remove_expired).await? {
                self.report(Update::Expired).await;
            }
        }
    }
}
