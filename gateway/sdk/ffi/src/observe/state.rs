//! The observer of the connection's state.

use std::sync::Arc;

use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

use crate::device::Device;
use crate::error::SkeinError;
use crate::records::ConnectionState;
use crate::runtime::run;

/// Follows the state of the connection. A slow reader skips states, but always gets the last.
#[derive(uniffi::Object)]
pub struct ConnectionObserver {
    device: Arc<Device>,
    delivered: Mutex<Option<ConnectionState>>,
    stop: CancellationToken,
}

#[uniffi::export]
impl ConnectionObserver {
    /// Returns the state at once, and from then on when it has changed. Returns null after `Closed` or `cancel`.
    pub async fn next(&self) -> Result<Option<ConnectionState>, SkeinError> {
        let (device, stop, previous) = (self.device.clone(), self.stop.clone(), self.delivered.lock().clone());
        if previous.as_ref().is_some_and(ConnectionState::is_closed) {
            return Ok(None);
        }
        let state = run(async move {
            let changed = device.wait_for_state(move |state| previous.as_ref() != Some(state));
            Ok(stop.run_until_cancelled(changed).await)
        });
        let state = state.await?;
        self.delivered.lock().clone_from(&state);
        Ok(state)
    }

    /// Ends the observation.
    pub fn cancel(&self) {
        self.stop.cancel();
    }
}

impl ConnectionObserver {
    pub(crate) fn open(device: &Arc<Device>) -> ConnectionObserver {
        ConnectionObserver { device: device.clone(), delivered: Mutex::new(None), stop: CancellationToken::new() }
    }
}
