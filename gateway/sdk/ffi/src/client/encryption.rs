//! End-to-end encryption. Once a conversation is encrypted, the other methods encrypt and decrypt by themselves.

use skein_client::store::{Keys, Notice, RecoveryKey, StoreError};

use super::SkeinClient;
use crate::convert::{parse_conversation, parse_device, parse_position, parse_user};
use crate::error::SkeinError;
use crate::observe::EncryptionObserver;
use crate::records::{
    EncryptionDevice, EncryptionNotice, EncryptionState, MessageProvenance, PeerSafetyNumber, to_strings,
};

/// Returns a new recovery key. Whoever loses it and their devices loses their encrypted messages.
#[uniffi::export]
pub fn create_recovery_key() -> String {
    RecoveryKey::generate().to_text()
}

#[uniffi::export]
impl SkeinClient {
    /// Follows the device's status for encryption, and the notices for the user.
    pub fn observe_encryption(&self) -> EncryptionObserver {
        EncryptionObserver::open(&self.device)
    }

    /// Asks the server whether the account has an identity and this device.
    pub async fn refresh_encryption(&self) -> Result<EncryptionState, SkeinError> {
        self.with_keys(|keys| async move { keys.refresh().await }).await.map(EncryptionState::from)
    }

    /// Sets this device up. The first device of an account brings a new key, which the user must keep. Each later one
    /// needs that key, and is refused with `bad_credentials` for any other. It then reads the user's earlier messages.
    pub async fn enroll(&self, recovery_key: String) -> Result<(), SkeinError> {
        let key = parse_recovery_key(&recovery_key)?;
        self.with_keys(|keys| async move { keys.enroll(&key).await }).await
    }

    /// Gives a user who has lost their recovery key a new identity. Their other devices need the new key, earlier
    /// messages open only where they already have, and their peers are told. `password` is empty for a user who has none.
    pub async fn replace_identity(&self, recovery_key: String, password: String) -> Result<(), SkeinError> {
        let key = parse_recovery_key(&recovery_key)?;
        self.with_keys(|keys| async move { keys.replace_identity(&key, &password).await }).await
    }

    /// Turns encryption on for a 1:1 or a group, for good. Every member must have set it up.
    pub async fn encrypt(&self, conversation: String) -> Result<(), SkeinError> {
        let conversation = parse_conversation(&conversation)?;
        self.with_keys(move |keys| async move { keys.encrypt(conversation).await }).await
    }

    /// Lists the users who can read what this device sends now. Unlike the server's list of members, it cannot hide one.
    pub async fn encryption_readers(&self, conversation: String) -> Result<Vec<String>, SkeinError> {
        let conversation = parse_conversation(&conversation)?;
        Ok(to_strings(&self.with_keys(move |keys| async move { keys.readers(conversation).await }).await?))
    }

    /// Says who is known to have written a stored message. Works offline.
    pub async fn provenance(&self, conversation: String, seq: i64) -> Result<MessageProvenance, SkeinError> {
        let ((conversation, seq), keys) = (parse_position(&conversation, seq)?, self.device.client()?.keys());
        self.device.run(|_| async move { Ok(keys.provenance(conversation, seq).await?.into()) }).await
    }

    /// Returns the digits that the user compares with another.
    pub async fn safety_number(&self, user: String) -> Result<PeerSafetyNumber, SkeinError> {
        let user = parse_user(&user)?;
        self.with_keys(move |keys| async move { keys.safety_number(user).await }).await.map(PeerSafetyNumber::from)
    }

    /// Marks another user's safety number as compared or not. Either way, the user accepts their present identity.
    pub async fn set_verified(&self, user: String, digits: String, is_verified: bool) -> Result<(), SkeinError> {
        let user = parse_user(&user)?;
        self.with_keys(move |keys| async move { keys.set_verified(user, &digits, is_verified).await }).await
    }

    /// Removes a notice that the user has seen. Works offline.
    pub async fn dismiss_encryption_notice(&self, notice: EncryptionNotice) -> Result<(), SkeinError> {
        let notice =
            Notice::new(notice.notice_kind(), parse_user(&notice.user)?, parse_conversation(&notice.conversation)?);
        let keys = self.device.running_client()?.keys();
        self.device.run(|_| async move { Ok(keys.dismiss(notice).await?) }).await
    }

    /// Lists the user's devices that can read their encrypted messages.
    pub async fn encryption_devices(&self) -> Result<Vec<EncryptionDevice>, SkeinError> {
        let devices = self.with_keys(|keys| async move { keys.devices().await }).await?;
        Ok(devices.into_iter().map(EncryptionDevice::from).collect())
    }

    /// Removes one of those devices. It can read no later message. Signing a device out removes it too.
    pub async fn remove_encryption_device(&self, device: String) -> Result<(), SkeinError> {
        let device = parse_device(&device)?;
        self.with_keys(move |keys| async move { keys.remove_device(device).await }).await
    }
}

impl SkeinClient {
    async fn with_keys<T, F>(&self, call: impl FnOnce(Keys) -> F + Send + 'static) -> Result<T, SkeinError>
    where
        T: Send + 'static,
        F: Future<Output = Result<T, StoreError>> + Send + 'static,
    {
        self.device.request_through_client(|client| call(client.keys())).await
    }
}

fn parse_recovery_key(text: &str) -> Result<RecoveryKey, SkeinError> {
    text.parse().map_err(|error| SkeinError::invalid("recoveryKey", error))
}
