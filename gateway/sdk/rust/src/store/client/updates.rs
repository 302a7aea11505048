//! The updates with which a client tells the application what has happened.

use std::sync::Arc;

use tokio::sync::mpsc;

use super::{QueueId, StoreError, stopped_error};
use crate::store::changed::{ChangeWatcher, Changed};
use crate::{Error, Event, Record, SendOutcome, TransferProgress};

/// A client's updates, in order.
///
/// The application must keep consuming the updates. While their queue is full, the client reads nothing from the
/// server, not even replies to requests. If the updates are not needed, drop this value.
pub struct Updates {
    pub(super) receiver: mpsc::Receiver<Result<Update, StoreError>>,
    pub(super) changes: Arc<ChangeWatcher>,
}

/// Notifies the application of a change that has already been written to the local store.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
#[expect(clippy::large_enum_variant, reason = "nearly all updates are events, the large variant")]
pub enum Update {
    /// An event of the session. Each record is reported once, and in order within its conversation.
    /// [`Event::Offline`] is also reported for each failed attempt to make the first connection.
    Event(Event),
    /// The server has stored a queued message, or has permanently refused it or one of its files. If the ack was lost,
    /// this update may never be reported, but the stored message still arrives as a record.
    Settled {
        /// The message's id in the local send queue.
        id: QueueId,
        /// The server's answer.
        outcome: SendOutcome,
    },
    /// Contacts, profiles, conversations or messages were read from the server.
    Refreshed,
    /// Messages have expired.
    Expired,
    /// The store was damaged, and has been emptied except for the send queue. The client fills it again as on a new
    /// device, and so reports records that it has reported before.
    Repaired,
    /// These parts of the store have changed, for whatever reason, including the application's own calls. Changes are
    /// merged until the application asks for the next update, and come before the other updates that wait.
    Changed(Changed),
    /// A message that was [waiting](crate::Unreadable::Waiting) for its key has opened, or has turned out never to. Its record
    /// was reported before, without its content.
    Opened(Box<Record>),
    /// The state of the client's `Keys` has changed: the device's status, or the notices for the user.
    KeysChanged,
    /// The files of a queued message are being uploaded.
    Uploading {
        /// The message's id in the local send queue.
        id: QueueId,
        /// The progress of all of the message's files together.
        progress: TransferProgress,
    },
    /// The upload of a queued message's file has failed for now. The client tries again by itself.
    UploadInterrupted {
        /// The message's id in the local send queue.
        id: QueueId,
        /// The cause.
        error: Error,
    },
}

impl Updates {
    /// Returns the next update. Cancelling this call loses no update.
    ///
    /// An error means that the client has stopped; the store can still be read. After [`StoreError::SignedOut`], and
    /// after a refusal with the code `session_over` or `no_such_user`, the user must sign in again. The store then has
    /// at most its send queue, which only [`Client::sign_out`](super::Client::sign_out) and another user delete, unless
    /// [the account is deleted](crate::store::Store::is_account_deleted).
    pub async fn next(&mut self) -> Result<Update, StoreError> {
        tokio::select! {
            biased;
            changed = self.changes.next() => Ok(Update::Changed(changed)),
            update = self.receiver.recv() => update.unwrap_or_else(|| Err(stopped_error())),
        }
    }
}
