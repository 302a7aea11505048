//! The plain values that cross the boundary, each with its conversion from the Rust SDK's type. No I/O.
//!
//! Invariant: no name is that of a common type of Kotlin, Android, Swift, Foundation or SwiftUI.

mod call;
mod conversation;
mod device;
mod encryption;
mod event;
mod file;
mod group;
mod message;
mod people;
mod room;
mod search;
mod state;
mod thread;

pub use call::{CallCredentials, ChatCall, ChatCallEvent, MessageCall};
pub use conversation::{ConversationList, ConversationSummary, TimelineSnapshot};
pub use device::{DeviceKind, SignedInDevice, WebPushProvider};
pub use encryption::{
    EncryptionDevice, EncryptionNotice, EncryptionState, MessageProvenance, PeerSafetyNumber, UnreadableReason,
};
pub use event::{ClientEvent, UserSignalPage};
pub use file::{FileAttachment, FileProgress, OutgoingFile, PendingFile};
pub use group::{GroupBanPage, GroupChanges, GroupDetails, GroupMember, GroupNotice, GroupRole};
pub use message::{
    ChatMessage, DeliveryStatus, MessageKind, MessageReaction, MessageReaders, MessageStreamState, OutgoingMessage,
    QueueChange, QuotedMessage, SendRefusal,
};
pub use people::{ContactEntry, NamedUsers, UserPresence, UserProfile, UserSummary};
pub use room::{RoomAudience, RoomSnapshot};
pub use search::{MessageSearchHit, MessageSearchPage};
pub use state::ConnectionState;
pub use thread::{MessageThread, MessageThreadPage};

use skein_client::{TimeMs, avatar_media};

/// Converts a seq_id, a size or a time. Real ones are far below the limit.
pub(crate) fn signed(number: u64) -> i64 {
    i64::try_from(number).unwrap_or(i64::MAX)
}

pub(crate) fn signed_count(count: impl Into<u64>) -> i32 {
    let count: u64 = count.into();
    i32::try_from(count).unwrap_or(i32::MAX)
}

/// Converts a time of which 0 means "never" or "unknown".
pub(crate) fn optional_time(time: TimeMs) -> Option<i64> {
    (time.0 != 0).then_some(signed(time.0))
}

pub(crate) fn to_strings(ids: &[impl ToString]) -> Vec<String> {
    ids.iter().map(ToString::to_string).collect()
}

/// The media id in the avatar of a user or a group, unless that is the application's own text.
fn media_of_avatar(avatar: &str) -> Option<String> {
    avatar_media(avatar).map(|media| media.to_string())
}
