//! Typing and presence.

use tokio::time::Instant;

use super::SkeinClient;
use crate::convert::{parse_conversation, parse_users};
use crate::error::SkeinError;
use crate::observe::PresenceObserver;
use crate::runtime::spawn;

#[uniffi::export]
impl SkeinClient {
    /// Call this for each key that the user presses. The client tells the other members every few seconds, if it is
    /// connected. They see it in the conversation's `typing`.
    pub fn notify_typing(&self, conversation: String) -> Result<(), SkeinError> {
        let conversation = parse_conversation(&conversation)?;
        let Some(connection) = self.device.client().ok().and_then(|client| client.connection().ok()) else {
            return Ok(());
        };
        let is_due = self.device.transient.lock().must_report_own_typing(conversation, Instant::now());
        if is_due {
            // Nobody waits for the result: the next key repeats a report that was lost.
            spawn(async move { connection.send_typing(conversation).await })?;
        }
        Ok(())
    }

    /// Follows the presence of friends, and of users with whom there is a 1:1 conversation. Other users are left out.
    /// All observers together can follow 1,000 users.
    pub fn observe_presence(&self, users: Vec<String>) -> Result<PresenceObserver, SkeinError> {
        PresenceObserver::open(&self.device, parse_users(&users)?)
    }
}
