//! The services behind the backend API, through which an application's own servers use Skein.
//!
//! `keys` manages the credentials, `users` creates and finds accounts, `system_message` writes to one user or group,
//! and `broadcast` writes to everyone. `directory` has the lookups for operators. A backend manages groups and reads
//! conversations through the ordinary services, as [`SYSTEM_USER`](sequencer::state::SYSTEM_USER).
//!
//! Invariant: nothing here checks a caller's permissions. The gateway has checked the key's scopes.

mod broadcast;
mod directory;
mod keys;
mod system_message;
mod users;

use std::sync::Arc;

use sequencer::{BackendStep, Command, Outcome};

use super::ServiceContext;
use crate::{Code, RequestError};

pub use broadcast::BroadcastStatus;
pub use directory::GroupSummary;
pub(in crate::service) use keys::MinterStatus;
pub use keys::is_service_key;
pub use users::{UserPage, UserSummary};

/// The service for service keys, the user directory and system messages.
pub struct Backend {
    core: Arc<ServiceContext>,
}

impl Backend {
    /// Creates the service, and starts the task that sends broadcasts.
    pub(super) fn start(core: Arc<ServiceContext>) -> Backend {
        tokio::spawn(broadcast::send_broadcasts(Arc::downgrade(&core)));
        Backend { core }
    }

    /// Proposes a command that changes the cluster metadata.
    async fn change_metadata(&self, step: BackendStep) -> Result<(), RequestError> {
        match self.core.sequencer.execute_on_metadata_shard(Command::Backend(Box::new(step))).await? {
            Outcome::Refused(refusal) => Err(refusal.into()),
            _ => Ok(()),
        }
    }
}

/// Checks the text of a system message.
fn check_text(text: &str, bytes_max: usize) -> Result<(), RequestError> {
    match text.len() {
        0 => Err(RequestError::new(Code::BadField, "text: a system message needs a text")),
        bytes if bytes > bytes_max => {
            Err(RequestError::new(Code::TooLong, format!("the text has {bytes} bytes, but the limit is {bytes_max}")))
        }
        _ => Ok(()),
    }
}
