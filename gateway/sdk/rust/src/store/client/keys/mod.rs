//! End-to-end encryption: the application's calls, and the loop that keeps the device's keys up to date.
//!
//! `skein-keys` has the rules. `host` lends it the store and the connection, and `messages`, `files` and `signals` pass the
//! client's data through it.

mod files;
mod host;
mod messages;
mod signals;

use std::convert::Infallible;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use skein_ids::{ConversationId, SeqId, UserId};
use skein_keys::keyring::{EnrolledDevice, Keyring, Notice, Provenance, SafetyNumber, State};
use skein_keys::{DeviceId, RecoveryKey};
use tokio::sync::Notify;

use super::{Client, SharedClientState, Store, StoreError, Update, Worker};
use crate::Backoff;
use host::ClientHost;

const RETRY_DELAY_MIN: Duration = Duration::from_secs(1);
const RETRY_DELAY_MAX: Duration = Duration::from_secs(600);

/// A client's end-to-end encryption. `docs/encryption.md` is its manual. All calls but `state`, `provenance` and `dismiss`
/// need a connection.
///
/// ```no_run
/// # async fn example(client: skein_client::store::Client, chat: skein_client::ConversationId) -> Result<(), Box<dyn std::error::Error>> {
/// use skein_client::store::RecoveryKey;
///
/// let key = RecoveryKey::generate();
/// println!("Keep this: {}", key.to_text());
/// client.keys().enroll(&key).await?;
/// client.keys().encrypt(chat).await?;
/// client.send_text(chat, "only for us").await?;
/// # Ok(())
/// # }
/// ```
#[derive(Clone)]
pub struct Keys {
    client: Client,
}

/// The part of a client's state that is about its keys.
#[derive(Default)]
pub(super) struct KeysState {
    keyring: OnceLock<Keyring<ClientHost>>,
    has_new_connection: AtomicBool,
    wake: Notify,
    changed: Notify,
}

impl Client {
    /// The client's end-to-end encryption.
    pub fn keys(&self) -> Keys {
        Keys { client: self.clone() }
    }
}

impl Keys {
    /// Returns the stored state. [`Update::KeysChanged`] says when it changes.
    pub async fn state(&self) -> Result<State, StoreError> {
        match self.keyring().await {
            Err(StoreError::Offline) => Ok(State::default()),
            keyring => Ok(keyring?.state().await?),
        }
    }

    /// Asks the server whether the account has an identity and this device, and returns the new state.
    pub async fn refresh(&self) -> Result<State, StoreError> {
        self.keyring().await?.refresh().await?;
        self.state().await
    }

    /// Sets this device up. The first device of an account brings a new key, which the user must keep. Each later one needs
    /// that key, and fails with `bad_credentials` for any other. The client then reads the user's earlier messages.
    pub async fn enroll(&self, key: &RecoveryKey) -> Result<(), StoreError> {
        self.enroll_with(key, None).await
    }

    /// Gives a user who has lost their recovery key a new identity. Their other devices need the new key, earlier messages
    /// open only where they already have, and their peers are told. `password` is empty for a user who has none.
    pub async fn replace_identity(&self, key: &RecoveryKey, password: &str) -> Result<(), StoreError> {
        self.enroll_with(key, Some(password)).await
    }

    /// Turns encryption on for a 1:1 or a group, for good. Every member must have set it up.
    pub async fn encrypt(&self, conversation: ConversationId) -> Result<(), StoreError> {
        let from = self.keyring().await?.encrypt(conversation).await?;
        self.client.shared.mark_encrypted([(conversation, from)].into()).await
    }

    /// Lists the users who can read the messages that this device sends now. Unlike the server's list, it cannot hide one.
    pub async fn readers(&self, conversation: ConversationId) -> Result<Vec<UserId>, StoreError> {
        Ok(self.keyring().await?.readers(conversation).await?)
    }

    /// Says who is known to have written a message.
    pub async fn provenance(&self, conversation: ConversationId, seq: SeqId) -> Result<Provenance, StoreError> {
        Ok(self.keyring().await?.provenance(conversation, seq).await?)
    }

    /// Returns the digits that the user compares with another.
    pub async fn safety_number(&self, user: UserId) -> Result<SafetyNumber, StoreError> {
        Ok(self.keyring().await?.safety_number(user).await?)
    }

    /// Marks another user's safety number as compared or not. Either way, the user accepts their present identity.
    pub async fn set_verified(&self, user: UserId, digits: &str, is_verified: bool) -> Result<(), StoreError> {
        Ok(self.keyring().await?.set_verified(user, digits, is_verified).await?)
    }

    /// Removes a notice that the user has seen.
    pub async fn dismiss(&self, notice: Notice) -> Result<(), StoreError> {
        Ok(self.keyring().await?.dismiss(notice).await?)
    }

    /// Lists the user's devices that can read their encrypted messages.
    pub async fn devices(&self) -> Result<Vec<EnrolledDevice>, StoreError> {
        Ok(self.keyring().await?.devices().await?)
    }

    /// Removes one of those devices. It can read no later message.
    pub async fn remove_device(&self, id: DeviceId) -> Result<(), StoreError> {
        Ok(self.keyring().await?.remove_device(id).await?)
    }

    async fn enroll_with(&self, key: &RecoveryKey, replace: Option<&str>) -> Result<(), StoreError> {
        let enrolled = self.keyring().await?.enroll(key, replace).await;
        self.client.shared.keys.wake.notify_one();
        Ok(enrolled?)
    }

    async fn keyring(&self) -> Result<&Keyring<ClientHost>, StoreError> {
        self.client.shared.keyring().await
    }
}

impl KeysState {
    pub(super) fn connected(&self) {
        self.has_new_connection.store(true, Ordering::Relaxed);
        self.wake.notify_one();
    }
}

impl SharedClientState {
    /// Tells the keyring that the server has lost data but kept its history id.
    pub(super) async fn roll_back_keys(&self) -> Result<(), StoreError> {
        Ok(self.keyring().await?.rolled_back().await?)
    }

    /// Fails until the store has an owner.
    async fn keyring(&self) -> Result<&Keyring<ClientHost>, StoreError> {
        if let Some(keyring) = self.keys.keyring.get() {
            return Ok(keyring);
        }
        let user = self.with_store(Store::user).await?.ok_or(StoreError::Offline)?;
        Ok(self.keys.keyring.get_or_init(|| Keyring::new(ClientHost(self.this.clone()), user.id)))
    }
}

impl Worker {
    pub(super) async fn maintain_keys(&self) -> Result<Infallible, StoreError> {
        tokio::select! {
            ended = self.maintain_when_woken() => ended,
            never = self.report_changes_of_keys() => never,
        }
    }

    async fn maintain_when_woken(&self) -> Result<Infallible, StoreError> {
        let mut backoff = Backoff::new(RETRY_DELAY_MIN, RETRY_DELAY_MAX);
        loop {
            self.shared.wait_for_link().await;
            let woken = self.wait_for_work();
            match self.maintain_once().await {
                Ok(true) => {
                    backoff.reset();
                    woken.await;
                }
                Ok(false) | Err(StoreError::Client(_)) => wait_to_retry(&mut backoff, woken).await,
                Err(error) => return Err(error),
            }
        }
    }

    async fn wait_for_work(&self) {
        tokio::select! {
            () = self.shared.keys.wake.notified() => {}
            () = self.shared.store.next_waiting_message() => {}
        }
    }

    /// Returns whether nothing is left to try again.
    async fn maintain_once(&self) -> Result<bool, StoreError> {
        let (keyring, is_new) = (self.shared.keyring().await?, &self.shared.keys.has_new_connection);
        if is_new.swap(false, Ordering::Relaxed) {
            let history = self.shared.wait_for_link().await.connection.history_id();
            keyring.connected(&history).await.inspect_err(|_| is_new.store(true, Ordering::Relaxed))?;
        }
        let maintained = keyring.maintain().await;
        let has_opened_all = self.open_waiting_messages().await?;
        Ok(maintained.map(|()| has_opened_all)?)
    }

    async fn report_changes_of_keys(&self) -> Result<Infallible, StoreError> {
        loop {
            self.shared.keys.changed.notified().await;
            self.report(Update::KeysChanged).await;
        }
    }
}

/// Waits for the next delay, or until `woken`. Only a delay that has passed lengthens the next, so a burst of messages does not.
async fn wait_to_retry(backoff: &mut Backoff, woken: impl Future<Output = ()>) {
    let mut longer = *backoff;
    if tokio::time::timeout(longer.next(rand::random()), woken).await.is_err() {
        *backoff = longer;
    }
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_a_delay_that_has_passed_lengthens_the_next() {
        let mut backoff = Backoff::new(RETRY_DELAY_MIN, RETRY_DELAY_MAX);
        for _ in 0..20 {
            wait_to_retry(&mut backoff, ready(())).await;
        }
        wait_to_retry(&mut backoff, pending()).await;
        assert_eq!(backoff.next(1.0), 2 * RETRY_DELAY_MIN);
    }
}
