//! The interface of a push provider. The caller decides what to send, to whom and when; the provider only carries the
//! notification to a phone.

use bytes::Bytes;
use futures::future::BoxFuture;
use logstore::id::{ConversationId, SeqId, TimeMs, UserId};

use crate::outbound::http::outcome::{AttemptResult, Pushed};
use crate::outbound::http::redaction::redact;

/// A device's push address: a configured provider, and that provider's token for the device.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct PushTarget {
    /// The provider's name in the configuration.
    pub provider: String,
    /// The provider's token for the device. It comes from a client, so its format is unchecked.
    pub token: String,
}

/// One push notification for one device.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Notification {
    /// The destination.
    pub target: PushTarget,
    /// The device's owner.
    pub user: UserId,
    /// On the phone, a newer notification replaces older ones with this id. There is one id per conversation.
    pub collapse_id: String,
    /// The notification's title. If both it and `body` are empty, the notification only updates the unread count on the
    /// app's icon.
    pub title: String,
    /// The text below the title.
    pub body: String,
    /// The unread count across all conversations.
    pub badge: u32,
    /// The message's conversation.
    pub conversation: ConversationId,
    /// The message's seq_id.
    pub seq: SeqId,
    /// Whether the message mentions the user.
    pub is_mention: bool,
    /// Time to live in seconds: how long the provider may store the notification while the phone is offline.
    pub keep_secs: u32,
    /// The message's application-defined data. Empty if there is none, or if notifications show no content.
    pub extra: String,
}

/// A call that is ringing. It goes with a [`Notification`] whose time to live ends with the ring.
#[doc(hidden)]
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct Ring {
    /// The user who calls.
    pub caller: UserId,
    /// Whether they asked for video.
    pub is_video: bool,
    /// When the call stops ringing, at the latest.
    pub expires: TimeMs,
}

/// An instruction to close a notification that a user's device may still show.
#[doc(hidden)]
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct Retraction {
    /// The user who was notified.
    pub user: UserId,
    /// The notification's conversation.
    pub conversation: ConversationId,
    /// The recalled message, or the last one that was read.
    pub seq: SeqId,
    /// Why the notification is outdated.
    pub cause: RetractionCause,
    /// The unread count across all conversations, if it could be read.
    pub badge: Option<u32>,
    /// As in [`Notification`].
    pub keep_secs: u32,
}

/// Why a notification is closed.
#[doc(hidden)]
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum RetractionCause {
    /// The user has read the message on another device.
    Read,
    /// The message was recalled.
    Recalled,
}

/// A push notification provider.
pub trait Provider: Send + Sync {
    /// Sends one notification. Must finish in bounded time, whatever the remote server does. A notification may be sent
    /// twice, and the phone shows it once thanks to its `collapse_id`.
    fn push<'a>(&'a self, notice: &'a Notification) -> BoxFuture<'a, Pushed>;

    /// Like `push`, but also returns the details of the response. Override it if the provider's responses have such
    /// details.
    fn attempt<'a>(&'a self, notice: &'a Notification) -> BoxFuture<'a, AttemptResult> {
        Box::pin(async move { AttemptResult::from(self.push(notice).await) })
    }

    /// Whether a notification without title and body silently updates the app's badge. If `false`, no badge-only
    /// notifications are sent to this provider.
    fn changes_badge(&self) -> bool {
        false
    }

    /// The key with which clients subscribe, if this is a Web Push provider.
    #[doc(hidden)]
    fn public_key(&self) -> Option<Bytes> {
        None
    }

    /// Returns a token in the one form in which it is stored, or the reason why nothing could ever be sent to it.
    #[doc(hidden)]
    fn normalize_token(&self, token: &str) -> Result<String, String> {
        Ok(token.to_owned())
    }

    /// The server that gets a device's notifications, if that depends on the device. Outages are counted for each.
    #[doc(hidden)]
    fn host_of(&self, _token: &str) -> Option<String> {
        None
    }

    /// Whether the provider implements [`Provider::retract`].
    #[doc(hidden)]
    fn can_retract(&self) -> bool {
        false
    }

    /// Closes a notification on the device with this token. Must finish in bounded time.
    #[doc(hidden)]
    fn retract<'a>(&'a self, _token: &'a str, _retraction: &'a Retraction) -> BoxFuture<'a, AttemptResult> {
        Box::pin(async { Pushed::Refused { reason: "the provider cannot close notifications".into() }.into() })
    }

    /// Whether devices can register a second token, under the provider's name and `.voip`, which only rings.
    #[doc(hidden)]
    fn has_voip(&self) -> bool {
        false
    }

    /// Rings a device. Must finish in bounded time. By default, the ring is an ordinary notification.
    #[doc(hidden)]
    fn ring<'a>(&'a self, notice: &'a Notification, _ring: Ring) -> BoxFuture<'a, AttemptResult> {
        self.attempt(notice)
    }

    /// Whether the provider implements [`Provider::end_ring`].
    #[doc(hidden)]
    fn can_end_ring(&self) -> bool {
        false
    }

    /// Tells a device that the call of `notice` no longer rings. Must finish in bounded time.
    #[doc(hidden)]
    fn end_ring<'a>(&'a self, _notice: &'a Notification) -> BoxFuture<'a, AttemptResult> {
        Box::pin(async { Pushed::Refused { reason: "the provider cannot end a ring".into() }.into() })
    }
}

/// Redacts a notification's device token and texts from the reason of a `Pushed::Refused` outcome.
pub(super) fn redact_notification(notice: &Notification, pushed: Pushed) -> Pushed {
    redact(&[&notice.target.token, &notice.title, &notice.body, &notice.extra], pushed)
}
