//! The state of the connection, the application's lifecycle, and the shutdown.

use std::sync::Arc;

use skein_client::store::Client;

use super::SkeinClient;
use crate::error::SkeinError;
use crate::observe::{ConnectionObserver, EventStream};
use crate::records::ConnectionState;
use crate::runtime::{Cancellation, unless_cancelled};

#[uniffi::export]
impl SkeinClient {
    /// The current state of the connection.
    pub fn connection_state(&self) -> ConnectionState {
        self.device.state.borrow().clone()
    }

    /// Follows the state of the connection.
    pub fn observe_connection(&self) -> ConnectionObserver {
        ConnectionObserver::open(&self.device)
    }

    /// Returns a stream of the events from now on. See also the option `keepsEarlyEvents`.
    pub fn events(&self) -> EventStream {
        EventStream::open(&self.device)
    }

    /// Waits until the client is connected and up to date, however long that takes. Fails if the client closes.
    #[uniffi::method(default(cancellation = None))]
    pub async fn wait_until_online(&self, cancellation: Option<Arc<Cancellation>>) -> Result<(), SkeinError> {
        let wait = self.device.run(|device| {
            unless_cancelled(cancellation, async move {
                device.wait_for_state(|state| *state == ConnectionState::Online).await;
                device.running_client().map(drop)
            })
        });
        wait.await
    }

    /// Call this when the application leaves the foreground. The server starts to send push notifications, queued
    /// messages get up to 5 s to leave, and the state becomes `Suspended`.
    pub fn suspend(&self) {
        self.device.control(Client::suspend);
    }

    /// Call this when the application is in the foreground again. The client connects at once.
    pub fn resume(&self) {
        self.device.expect_connection(is_offline_or_suspended);
        self.device.control(Client::resume);
    }

    /// Like `resume`, for an application that runs unseen, as during a background fetch. The server sends no push
    /// notification for a message that the client receives, so the application must notify the user.
    pub fn run_in_background(&self) {
        self.device.expect_connection(is_offline_or_suspended);
        self.device.control(Client::run_in_background);
    }

    /// Call this when the device has joined another network. The client connects again at once, unless it is suspended.
    pub fn network_changed(&self) {
        self.device.expect_connection(|state| matches!(state, ConnectionState::Offline { .. }));
        self.device.control(Client::network_changed);
    }

    /// Stops the client, ends its calls, observers and downloads, and closes the store. The user stays signed in, and
    /// the next client sends the queued messages. Once begun, it cannot be cancelled.
    pub async fn shutdown(&self) -> Result<(), SkeinError> {
        Ok(self.spawn_shutdown()?.await?)
    }
}

fn is_offline_or_suspended(state: &ConnectionState) -> bool {
    matches!(state, ConnectionState::Offline { .. } | ConnectionState::Suspended)
}
