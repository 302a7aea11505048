//! The device's registration for push notifications.
//!
//! Invariant: a call ends the earlier one of its kind that still waits, so an old token does not replace a new one.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use super::SkeinClient;
use crate::device::Device;
use crate::error::SkeinError;
use crate::records::{ConnectionState, WebPushProvider};
use crate::runtime::{Cancellation, unless_cancelled};

/// The pause after an attempt that has failed for now.
const RETRY_DELAY: Duration = Duration::from_secs(2);

#[uniffi::export]
impl SkeinClient {
    /// Registers the device for push notifications. Call this at each start, and with each new token. `provider` is a
    /// name in the server's configuration.
    ///
    /// While the client is offline, the call waits. It fails with `Cancelled` if a later one replaces it.
    #[uniffi::method(default(cancellation = None))]
    pub async fn set_push_token(
        &self,
        provider: String,
        token: String,
        cancellation: Option<Arc<Cancellation>>,
    ) -> Result<(), SkeinError> {
        self.register_push_token(&self.push_registration, provider, token, cancellation).await
    }

    /// Like `setPushToken`, for the PushKit token with which an iOS app rings. `provider` is the same name as there.
    #[uniffi::method(default(cancellation = None))]
    pub async fn set_voip_push_token(
        &self,
        provider: String,
        token: String,
        cancellation: Option<Arc<Cancellation>>,
    ) -> Result<(), SkeinError> {
        self.register_push_token(&self.voip_registration, format!("{provider}.voip"), token, cancellation).await
    }

    /// Returns the server's Web Push provider, or null if it has none. A UnifiedPush app registers with its key, and
    /// passes the result of `webPushToken` to `setPushToken`.
    pub async fn web_push(&self) -> Result<Option<WebPushProvider>, SkeinError> {
        self.device.request(|connection| async move { Ok(connection.web_push().map(WebPushProvider::from)) }).await
    }

    /// Stops the device's push notifications. Signing out does that too.
    pub async fn remove_push_token(&self) -> Result<(), SkeinError> {
        replace_registration(&self.push_registration);
        replace_registration(&self.voip_registration);
        let name = self.device.name.clone();
        self.device.request(|connection| async move { connection.remove_device(&name).await }).await
    }
}

/// Makes the token for `setPushToken` from a Web Push subscription: its URL, and its two keys in base64url.
#[uniffi::export]
pub fn web_push_token(endpoint: String, public_key: String, auth_secret: String) -> String {
    serde_json::json!({"endpoint": endpoint, "keys": {"p256dh": public_key, "auth": auth_secret}}).to_string()
}

impl SkeinClient {
    async fn register_push_token(
        &self,
        latest: &Mutex<CancellationToken>,
        provider: String,
        token: String,
        cancellation: Option<Arc<Cancellation>>,
    ) -> Result<(), SkeinError> {
        let replaced = replace_registration(latest);
        let registration = self.device.run(|device| async move {
            let work = unless_cancelled(cancellation, register_when_connected(device, provider, token));
            replaced.run_until_cancelled(Box::pin(work)).await.ok_or_else(SkeinError::cancelled)?
        });
        registration.await
    }
}

/// Cancels the registration that waits, and returns the token that cancels the next.
fn replace_registration(latest: &Mutex<CancellationToken>) -> CancellationToken {
    let mut current = latest.lock();
    std::mem::take(&mut *current).cancel();
    current.clone()
}

async fn register_when_connected(device: Arc<Device>, provider: String, token: String) -> Result<(), SkeinError> {
    loop {
        device.wait_for_state(|state| matches!(state, ConnectionState::Syncing | ConnectionState::Online)).await;
        let outcome = register(&device, &provider, &token).await;
        if !outcome.as_ref().is_err_and(SkeinError::is_temporary) {
            return outcome;
        }
        sleep(RETRY_DELAY).await;
    }
}

async fn register(device: &Device, provider: &str, token: &str) -> Result<(), SkeinError> {
    let connection = device.connection().await?;
    Ok(connection.register_device(&device.name, provider, token).await?)
}
