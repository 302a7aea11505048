//! The object that an application calls. Each file exports the methods of one feature, which check their arguments and
//! leave the work to the device.

mod account;
mod call;
mod calls;
mod contacts;
mod conversations;
mod encryption;
mod files;
mod groups;
mod lifecycle;
mod members;
mod messages;
mod presence;
mod profiles;
mod push;
mod reports;
mod rooms;
mod search;
mod send;
mod sign_in;
mod streams;
#[cfg(test)]
mod tests;
mod threads;

use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::oneshot;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::device::Device;
use crate::error::SkeinError;
use crate::runtime::spawn;

/// One user on one device, with a local store that it keeps in sync. It can be used from any thread, and no call
/// blocks.
///
/// Reading, searching, sending and marking as read work offline. Other calls wait up to 10 s for a client that is
/// connecting, and fail with `Offline` if there is no connection.
///
/// Users, conversations and files are named by their ids, and times are milliseconds since 1970. The client runs until
/// `shutdown` is called or this object is released.
#[derive(uniffi::Object)]
pub struct SkeinClient {
    device: Arc<Device>,
    /// Ends when the latest call of `send` has queued its message or failed.
    last_send: Mutex<Option<oneshot::Receiver<()>>>,
    /// Cancels the latest call of `set_push_token`.
    push_registration: Mutex<CancellationToken>,
    /// The same for `set_voip_push_token`.
    voip_registration: Mutex<CancellationToken>,
    // The calls that a shutdown waits for. It is closed when a shutdown is requested.
    uncancellable_calls: TaskTracker,
}

impl SkeinClient {
    fn on(device: Arc<Device>) -> SkeinClient {
        SkeinClient {
            device,
            last_send: Mutex::new(None),
            push_registration: Mutex::default(),
            voip_registration: Mutex::default(),
            uncancellable_calls: TaskTracker::new(),
        }
    }

    /// Starts a call that runs to its end, even if the client is shut down or released meanwhile.
    fn spawn_uncancellable<T: Send + 'static>(
        &self,
        call: impl Future<Output = T> + Send + 'static,
    ) -> Result<JoinHandle<T>, SkeinError> {
        // Tracking comes first, so that a concurrent shutdown either refuses the call or waits for it.
        let call = self.uncancellable_calls.track_future(call);
        if self.uncancellable_calls.is_closed() {
            return Err(SkeinError::shut_down());
        }
        spawn(call)
    }

    /// Starts a task that shuts the device down after the uncancellable calls, and ends when the store is closed.
    fn spawn_shutdown(&self) -> Result<JoinHandle<()>, SkeinError> {
        let (device, calls) = (self.device.clone(), self.uncancellable_calls.clone());
        calls.close();
        spawn(async move {
            calls.wait().await;
            device.shut_down();
            device.released.cancelled().await;
        })
    }
}

impl Drop for SkeinClient {
    fn drop(&mut self) {
        if self.uncancellable_calls.is_empty() || self.spawn_shutdown().is_err() {
            self.device.shut_down();
        }
    }
}
