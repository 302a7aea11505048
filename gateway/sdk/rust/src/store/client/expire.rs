//! Deletes disappearing messages on time, online or offline. The server does not announce an expiry. Also
//! finishes taking removed data out of the files, if another process was in the way.

use std::convert::Infallible;
use std::time::Duration;

use super::{Store, StoreError, Update, Worker};

/// The longest wait between checks for expired messages. A limit is needed because timers stop while the device sleeps,
/// but messages keep expiring.
const CHECK_INTERVAL_MAX: Duration = Duration::from_secs(60);
/// The pause before another attempt to take removed data out of the files.
const SCRUB_RETRY_INTERVAL: Duration = Duration::from_secs(1);

impl Worker {
    pub(super) async fn expire_messages(&self) -> Result<Infallible, StoreError> {
        loop {
            let due_in = self.shared.with_store(Store::next_expiry_in_ms).await?.map(Duration::from_millis);
            let is_scrubbed = self.shared.with_store(|store| store.scrub(Duration::ZERO)).await?;
            let wait_max = if is_scrubbed { CHECK_INTERVAL_MAX } else { SCRUB_RETRY_INTERVAL };
            let wait = due_in.unwrap_or(Duration::MAX).min(wait_max);
            if !wait.is_zero() {
                // Ignore the result: the next check for expired messages follows after either a wake-up or a timeout.
                let _ = tokio::time::timeout(wait, self.shared.wake_expire.notified()).await;
            } else if self.shared.with_store(Store::remove_expired).await? {
                self.report(Update::Expired).await;
            }
        }
    }
}
