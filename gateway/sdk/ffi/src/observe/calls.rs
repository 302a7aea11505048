//! The stream of a client's call events.

use skein_client::Calls;
use tokio_util::sync::CancellationToken;

use crate::device::Device;
use crate::error::SkeinError;
use crate::records::ChatCallEvent;

/// The rings, changes and signals of the user's calls. Events wait from the client's start until they are read, and
/// each goes to one stream, so read one at a time. A late reader gets only a call's newest state, and its signals.
#[derive(uniffi::Object)]
pub struct CallEventStream {
    calls: Calls,
    stop: CancellationToken,
}

#[uniffi::export]
impl CallEventStream {
    /// Returns the next event. Returns null after `cancel`, and once the client has closed.
    pub async fn next(&self) -> Result<Option<ChatCallEvent>, SkeinError> {
        // This only waits to be woken by the calls' task. A task of its own could take an event and then be aborted.
        while let Some(Ok(event)) = self.stop.run_until_cancelled(self.calls.next()).await {
            if let Some(event) = ChatCallEvent::of(event) {
                return Ok(Some(event));
            }
        }
        Ok(None)
    }

    /// Ends the stream. The calls go on.
    pub fn cancel(&self) {
        self.stop.cancel();
    }
}

impl CallEventStream {
    pub(crate) fn open(device: &Device) -> CallEventStream {
        CallEventStream { calls: device.calls.clone(), stop: device.stop.child_token() }
    }
}
