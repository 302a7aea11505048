//! The object that an application calls. Each file exports the methods of one feature, which check their arguments and
//! leave the work to the device.

mod account;
mod call;
mod contacts;
mod conversations;
mod files;
mod groups;
mod lifecycle;
mod members;
mod messages;
mod presence;
mod profiles;
mod push;
mod reports;
mod send;
mod sign_in;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::oneshot;
use tokio_util::sync::CancellationToken;

use crate::device::Device;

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
}

impl SkeinClient {
    fn on(device: Arc<Device>) -> SkeinClient {
        SkeinClient { device, last_send: Mutex::new(None), push_registration: Mutex::default() }
    }
}

impl Drop for SkeinClient {
    fn drop(&mut self) {
        self.device.shut_down();
    }
}
