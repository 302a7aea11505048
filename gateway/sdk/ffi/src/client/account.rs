//! The signed-in account: its password, its devices, signing out and deletion.

use std::sync::Arc;

use skein_client::SignOut;

use super::SkeinClient;
use crate::device::Device;
use crate::error::SkeinError;
use crate::options::ClientOptions;
use crate::records::SignedInDevice;
use crate::runtime::{run, run_blocking};
use crate::tokens::TokenVault;

#[uniffi::export]
impl SkeinClient {
    /// The signed-in user's id. It is null only before a new store's first connection with a token provider.
    pub fn user_id(&self) -> Option<String> {
        self.device.user.lock().as_ref().map(|user| user.id.to_string())
    }

    /// Whether the client has closed because the account was deleted. `queuedMessages` then lists the unsent messages
    /// until `shutdown`, which deletes them.
    pub fn is_account_deleted(&self) -> bool {
        self.device.client().is_ok_and(|client| client.store().is_account_deleted())
    }

    /// Changes the password, and signs out the user's other devices.
    pub async fn change_password(&self, old_password: String, new_password: String) -> Result<(), SkeinError> {
        self.device
            .request(|connection| async move { connection.change_password(&old_password, &new_password).await })
            .await
    }

    /// Lists the devices on which the user is signed in, including this one.
    pub async fn devices(&self) -> Result<Vec<SignedInDevice>, SkeinError> {
        let list = self.device.request(|connection| async move {
            let (sessions, connected) = (connection.sessions().await?, connection.connected_devices().await?);
            Ok(sessions.into_iter().map(|session| SignedInDevice::new(session, &connected)).collect())
        });
        list.await
    }

    /// Signs out a device from `devices`, which then deletes the messages that it has received.
    pub async fn sign_out_device(&self, id: String) -> Result<(), SkeinError> {
        let session = id.parse().ok().filter(|&number| number != 0);
        let session = session.ok_or_else(|| SkeinError::invalid("id", format!("{id:?} is not the id of a device")))?;
        self.device.request(move |connection| async move { connection.sign_out(SignOut::Session(session)).await }).await
    }

    /// Signs out all of the user's devices except this one.
    pub async fn sign_out_other_devices(&self) -> Result<(), SkeinError> {
        self.device.request(|connection| async move { connection.sign_out(SignOut::Others).await }).await
    }

    /// Ends the session, deletes its tokens, empties the store with its send queue, and closes the client. Once begun,
    /// it cannot be cancelled. It also deletes the send queue that stays after the server has ended the session.
    ///
    /// A client that is offline, suspended or closed connects once more for this. Returns false if the server still could
    /// not be told. The library then keeps trying while the process runs, and again after `finishSignOut`, `restore` or
    /// the start of another client on this store.
    pub async fn sign_out(&self) -> Result<bool, SkeinError> {
        self.spawn_uncancellable(sign_out(self.device.clone()))?.await?
    }

    /// Deletes the account for good, and then does what `signOut` does. A user without a password passes none, or their
    /// issuer's token. With `erasesMessages`, the messages that the user has sent are erased too.
    #[uniffi::method(default(password = "", erases_messages = false))]
    pub async fn delete_account(&self, password: String, erases_messages: bool) -> Result<(), SkeinError> {
        self.spawn_uncancellable(delete_account(self.device.clone(), password, erases_messages))?.await?
    }
}

/// Tells the server of this store's sign-outs that it has missed, and returns whether none is left. Otherwise the library
/// keeps trying while the process runs. Call it when the app starts without calling `restore` or starting a client.
#[uniffi::export]
pub async fn finish_sign_out(options: ClientOptions) -> Result<bool, SkeinError> {
    run(async move {
        let sign_outs = run_blocking(move || options.to_sign_outs()).await?;
        let is_finished = sign_outs.finish().await.is_ok();
        sign_outs.finish_later().map(|()| is_finished)
    })
    .await
}

async fn delete_account(device: Arc<Device>, password: String, erases_messages: bool) -> Result<(), SkeinError> {
    let connection = device.connection().await?;
    connection.delete_account(&password, erases_messages).await?;
    sign_out(device).await.map(drop)
}

async fn sign_out(device: Arc<Device>) -> Result<bool, SkeinError> {
    let (client, vault) = (device.client()?, device.vault.clone());
    // Give a client that is connecting the time to do so. Signing out also works without a connection.
    let _ = device.connection().await;
    let (sign_outs, user) = (&device.tokens.sign_outs, device.user.lock().clone());
    let provided = device.tokens.take_token_of(user);
    let tokens = vault.call(TokenVault::current).await.ok().flatten().or(provided);
    // The copy comes first, so that the sign-out is finished even if the process dies.
    let kept = match &tokens {
        Some(tokens) => sign_outs.add(tokens.clone()).await,
        None => Ok(()),
    };
    let mut has_told_server = client.sign_out().await;
    // A client that has closed cannot save new tokens, so only the copy can replace an expired one.
    let can_refresh = kept.is_ok() && tokens.as_ref().is_some_and(|tokens| !tokens.refresh_token.is_empty());
    if can_refresh && matches!(has_told_server, Ok(false)) {
        has_told_server = Ok(sign_outs.finish().await.is_ok());
    }
    let settled = match tokens {
        Some(tokens) if matches!(has_told_server, Ok(true)) => sign_outs.remove(tokens.access_token).await,
        _ => kept.and_then(|()| sign_outs.finish_later()),
    };
    // The tokens go last. If the process died without them, the app would look signed out while it had the messages.
    let erased = vault.call(TokenVault::erase).await;
    device.wait_for_state(|_| false).await;
    // A client that had closed before reports no change.
    device.subscriptions.wake_all();
    erased.and(settled)?;
    Ok(has_told_server?)
}
