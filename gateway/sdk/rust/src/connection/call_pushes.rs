//! Passes the pushes about calls to their readers.
//!
//! Invariant: the connection never waits for a reader. One that falls behind misses pushes, as the protocol allows.

use std::sync::Arc;

use skein_protocol::frame::Frame;
use skein_protocol::operation::Operation;
use skein_protocol::proto;
use tokio::sync::broadcast::{self, error::RecvError};

use super::push::decode_body;
use super::{Connection, ConnectionState};
use crate::{CallPush, Error};

/// Maximum number of pushes that are kept for a slow reader. It is above what the other device can send in a second.
const QUEUED_PUSHES_MAX: usize = 64;

/// A connection's pushes about calls. It does not keep the connection open.
pub struct CallPushes {
    shared: Arc<ConnectionState>,
    pushes: broadcast::Receiver<CallPush>,
}

impl Connection {
    /// Returns the pushes about calls from now on. They need a `hello` with `attach`, and the connection's other
    /// [`Pushes`](crate::Pushes) must be consumed or dropped.
    pub fn call_pushes(&self) -> CallPushes {
        let shared = self.handle.shared.clone();
        let pushes = shared.call_pushes.get_or_init(|| broadcast::Sender::new(QUEUED_PUSHES_MAX)).subscribe();
        CallPushes { shared, pushes }
    }
}

impl CallPushes {
    /// Returns the next push, or `None` once the connection has closed.
    pub async fn next(&mut self) -> Option<CallPush> {
        loop {
            tokio::select! {
                biased;
                push = self.pushes.recv() => if !matches!(push, Err(RecvError::Lagged(_))) { return push.ok() },
                () = self.shared.stop.cancelled() => return None,
            }
        }
    }
}

pub(super) fn is_about_call(frame: &Frame) -> bool {
    [Operation::CallHint.number(), Operation::CallSignalHint.number()].contains(&frame.header.operation)
}

pub(super) fn forward(shared: &ConnectionState, frame: Frame) -> Result<(), Error> {
    let Some(readers) = shared.call_pushes.get() else { return Ok(()) };
    let push = if frame.header.operation == Operation::CallHint.number() {
        CallPush::Call(decode_body::<proto::Call>(frame.body)?.try_into()?)
    } else {
        CallPush::Signal(decode_body::<proto::CallSignal>(frame.body)?.try_into()?)
    };
    // Sending fails only without a reader.
    let _ = readers.send(push);
    Ok(())
}
