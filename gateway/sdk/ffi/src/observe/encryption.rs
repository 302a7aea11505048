//! The observer of the state of encryption.

use std::sync::Arc;

use tokio::runtime::Handle;

use super::Feed;
use crate::device::Device;
use crate::error::SkeinError;
use crate::live::Topic;
use crate::records::EncryptionState;

/// Follows the device's status for encryption, and the notices for the user.
#[derive(uniffi::Object)]
pub struct EncryptionObserver {
    feed: Feed<EncryptionState>,
}

#[uniffi::export]
impl EncryptionObserver {
    /// Returns the state at once, and from then on when it has changed. Returns null after `cancel` or a shutdown.
    pub async fn next(&self) -> Result<Option<EncryptionState>, SkeinError> {
        self.feed.next().await
    }

    /// Ends the observation.
    pub fn cancel(&self) {
        self.feed.cancel();
    }
}

impl EncryptionObserver {
    pub(crate) fn open(device: &Arc<Device>) -> EncryptionObserver {
        let owner = device.clone();
        let feed = Feed::new(device, None, move |view| {
            view.follow(Topic::Encryption);
            Ok(Handle::current().block_on(owner.client()?.keys().state())?.into())
        });
        EncryptionObserver { feed }
    }
}
