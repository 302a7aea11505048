//! The task that consumes the client's updates, passes them to observers and event streams, and ends the client.
//!
//! Invariants:
//!
//! - The task never waits for the application, so the client keeps receiving whatever the application does.
//! - When the state says that the session has ended, the received data and the tokens are deleted.

use std::sync::Arc;
use std::time::Duration;

use skein_client::store::{StoreError, Update, Updates};
use skein_client::{Code, ConversationName, Error, Event, MessageChange, Receipt, Record, RecordKind, TimeMs, User};
use tokio::time::{Instant, sleep_until};

use super::Device;
use crate::live::{Entry, Topic, Transient};
use crate::records::{ClientEvent, ConnectionState, signed};
use crate::tokens::TokenVault;

impl Device {
    pub(super) async fn pump(self: Arc<Self>, updates: Updates) {
        let _released = self.released.clone().drop_guard();
        let error = self.forward_updates(updates).await;
        if has_session_ended(&error) {
            // Tokens that cannot be deleted now are refused, and deleted, when they are restored.
            let _ = self.vault.call(TokenVault::erase).await;
        }
        self.report_end(ConnectionState::after(&error));
        self.stop.cancelled().await;
        let client = self.client.lock().take();
        // These fail only if the token storage is stuck or closing the store panics, and there is nobody to tell.
        let _ = self.vault.call(TokenVault::release).await;
        let _ = tokio::task::spawn_blocking(move || drop(client)).await;
    }

    /// Returns the reason for which the client has stopped.
    async fn forward_updates(&self, mut updates: Updates) -> StoreError {
        loop {
            let expiry = self.transient.lock().next_typing_expiry();
            tokio::select! {
                update = updates.next() => match update {
                    Ok(update) => self.handle_update(update),
                    Err(error) => return error,
                },
                () = sleep_until(expiry.unwrap_or_else(Instant::now)), if expiry.is_some() => {
                    self.change_transient(|transient| transient.expire_typing(Instant::now()));
                }
            }
        }
    }

    fn handle_update(&self, update: Update) {
        match update {
            Update::Changed(changed) => self.subscriptions.wake_after_store_change(&changed),
            Update::Event(event) => self.handle_event(event),
            Update::Settled { id, outcome } => self.events.publish(match outcome {
                Ok(stored) => ClientEvent::MessageSent { queue_id: id.into(), seq: signed(stored.seq_id.0) },
                Err(refusal) => ClientEvent::SendRefused { queue_id: id.into(), refusal: refusal.into() },
            }),
            Update::KeysChanged => self.subscriptions.wake(&[Topic::Encryption]),
            Update::Opened(record) => self.events.publish(ClientEvent::MessageEdited {
                conversation: record.conversation.to_string(),
                seq: signed(record.seq_id.0),
            }),
            Update::Repaired => self.events.publish_restore(&[]),
            Update::Uploading { id, progress } => {
                self.change_transient(|transient| transient.set_upload(id, progress.into()));
            }
            Update::UploadInterrupted { error, .. } => {
                self.events.publish(ClientEvent::SendDelayed { reason: error.to_string() });
            }
            _ => {}
        }
    }

    fn handle_event(&self, event: Event) {
        match event {
            Event::Record(record) => self.handle_record(record),
            Event::Receipt(receipt) => self.handle_receipt(&receipt),
            Event::Reset { keep, .. } => self.events.publish_restore(&keep),
            Event::Online { user, .. } => self.handle_online(user),
            Event::CaughtUp => self.report_state(ConnectionState::Online),
            Event::Offline { error, retry_in } => self.handle_offline(&error, retry_in),
            Event::Suspended => self.report_state(ConnectionState::Suspended),
            Event::Stalled(refusal) => self.events.publish(ClientEvent::SendDelayed { reason: refusal.to_string() }),
            Event::Signal(signal) => self.events.publish(ClientEvent::SignalReceived { signal: signal.into() }),
            Event::Typing { conversation, user } if self.user.lock().as_ref().is_none_or(|own| own.id != user) => {
                self.change_transient(|transient| transient.start_typing(conversation, user, Instant::now()));
                self.events
                    .publish(ClientEvent::Typing { conversation: conversation.to_string(), user: user.to_string() });
            }
            Event::Presence(presence) => {
                self.change_transient(|transient| transient.set_presence(presence));
                self.events.publish(ClientEvent::PresenceChanged { presence: presence.into() });
            }
            _ => {}
        }
    }

    fn handle_record(&self, record: Record) {
        let is_expired = record.removed && record.expires_at != TimeMs(0);
        let is_about_keys = record.kind == RecordKind::KEYS && !record.begins_encryption();
        if let Some(event) = describe_change(&record) {
            self.events.publish(event);
        } else if !is_expired
            && !is_about_keys
            && !matches!(record.conversation.name(), Some(ConversationName::System(_)))
        {
            self.change_transient(|transient| transient.stop_typing(record.conversation, record.sender));
            self.events.publish(Entry::Message(Arc::new(record)));
        }
    }

    /// Leaves out a receipt that only carries the user's settings.
    fn handle_receipt(&self, receipt: &Receipt) {
        let (delivered_seq, read_seq) = (signed(receipt.delivered.0), signed(receipt.read.0));
        if (delivered_seq, read_seq) != (0, 0) {
            let (conversation, user) = (receipt.conversation.to_string(), receipt.user.to_string());
            self.events.publish(ClientEvent::ReceiptReceived { conversation, user, delivered_seq, read_seq });
        }
    }

    fn handle_online(&self, user: User) {
        let was_unknown = self.user.lock().replace(user).is_none();
        if was_unknown {
            self.subscriptions.wake_all();
        }
        self.report_state(ConnectionState::Syncing);
    }

    fn handle_offline(&self, error: &Error, retry_in: Duration) {
        self.change_transient(Transient::go_offline);
        let retry_in_ms = i64::try_from(retry_in.as_millis()).unwrap_or(i64::MAX);
        let offline = ConnectionState::Offline { reason: error.to_string(), retry_in_ms };
        self.state.send_replace(if retry_in.is_zero() { ConnectionState::Connecting } else { offline.clone() });
        self.events.publish(ClientEvent::ConnectionChanged { state: offline });
    }

    fn report_state(&self, state: ConnectionState) {
        self.state.send_replace(state.clone());
        self.events.publish(ClientEvent::ConnectionChanged { state });
    }

    fn report_end(&self, state: ConnectionState) {
        self.change_transient(Transient::go_offline);
        self.subscriptions.wake_all();
        self.state.send_replace(state.clone());
        self.events.close(ClientEvent::ConnectionChanged { state });
    }

    fn change_transient<T: IntoIterator<Item = Topic>>(&self, change: impl FnOnce(&mut Transient) -> T) {
        let changed = Vec::from_iter(change(&mut self.transient.lock()));
        self.subscriptions.wake(&changed);
    }
}

/// Whether the server has ended the session for good. After a sign-out on this device, the client that has signed out
/// deletes the tokens.
fn has_session_ended(error: &StoreError) -> bool {
    matches!(error, StoreError::Client(error) if matches!(error.code(), Some(Code::SessionOver | Code::NoSuchUser)))
}

/// Returns the event for a record that changes an earlier message.
fn describe_change(record: &Record) -> Option<ClientEvent> {
    let changed =
        record.recalled.map(|recalled| recalled.seq_id).or(record.change.as_ref().map(MessageChange::seq_id))?;
    let (conversation, seq) = (record.conversation.to_string(), signed(changed.0));
    Some(match record.change {
        Some(MessageChange::Edited { .. }) => ClientEvent::MessageEdited { conversation, seq },
        Some(MessageChange::Reacted { .. }) => ClientEvent::ReactionsChanged { conversation, seq },
        None => ClientEvent::MessageRecalled { conversation, seq },
    })
}
