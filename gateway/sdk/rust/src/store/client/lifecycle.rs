//! Tells the client about the application and the network, and sets the subscriptions that outlast a connection.
//!
//! Every call returns at once, and works whether the client is connected, is offline or has never connected.

use skein_ids::{ConversationId, UserId};

use super::{Client, StoreError};
use crate::Interest;

impl Client {
    /// Call this when the application leaves the foreground. The server starts to send push notifications, queued
    /// messages get a short time to leave, and the client goes offline until [`Client::resume`]. It reports
    /// [`Event::Suspended`](crate::Event::Suspended) once the process may be frozen. The store can still be read, and
    /// messages can be queued. See [`SessionControl::suspend`](crate::SessionControl::suspend).
    pub fn suspend(&self) {
        self.shared.control.suspend();
    }

    /// Call this when the application is in the foreground again. A client without a connection connects at once.
    pub fn resume(&self) {
        self.shared.control.resume();
        self.shared.wake_refresh.notify_one();
        self.shared.wake_expire.notify_one();
    }

    /// Like [`Client::resume`], for an application that runs but is not visible, as during a background fetch. The
    /// server sends no push notification for a message that the client receives, so the application must notify.
    pub fn run_in_background(&self) {
        self.shared.control.run_in_background();
        self.shared.wake_refresh.notify_one();
        self.shared.wake_expire.notify_one();
    }

    /// Call this when the device has joined another network. The client connects again at once, unless it is suspended.
    pub fn network_changed(&self) {
        self.shared.control.network_changed();
    }

    /// Replaces [`SessionOptions::interest`](crate::SessionOptions::interest). For a conversation that it does not
    /// include, the store keeps the unread count and the place in the list up to date, but not the messages.
    pub fn set_interest(&self, interest: Interest) {
        self.shared.control.set_interest(interest);
    }

    /// Names the conversation that the user is looking at. Its missed messages are read before all others, even if the
    /// interest does not include it.
    pub fn prefer_conversation(&self, conversation: Option<ConversationId>) {
        self.shared.control.prefer_conversation(conversation);
    }

    /// Replaces the users whose presence arrives as [`Event::Presence`](crate::Event::Presence), on this and every
    /// later connection. See [`SessionControl::watch_presence`](crate::SessionControl::watch_presence).
    pub fn watch_presence(&self, users: &[UserId]) -> Result<(), StoreError> {
        Ok(self.shared.control.watch_presence(users)?)
    }
}
