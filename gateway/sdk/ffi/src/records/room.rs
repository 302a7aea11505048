//! Rooms: groups that are watched without joining them.

use skein_client::Watching;

use super::ChatMessage;

/// Who may watch a group without being a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, uniffi::Enum)]
pub enum RoomAudience {
    Nobody,
    /// Every signed-in user who is not banned.
    Users,
    /// Also guests, if the server admits them.
    Anyone,
}

/// A room's settings and its newest messages.
#[derive(Clone, Debug, PartialEq, Eq, uniffi::Record)]
pub struct RoomSnapshot {
    pub name: String,
    pub description: String,
    pub watching: RoomAudience,
    /// Whether signed-in watchers may post, unless `onlyAdminsPost` is set.
    pub watchers_can_post: bool,
    pub only_admins_post: bool,
    /// The least time between a user's messages. 0 if there is none.
    pub slow_mode_seconds: i32,
    /// The messages, oldest first.
    pub messages: Vec<ChatMessage>,
    /// The ids of those of their senders who are the group's owner or admins.
    pub admins: Vec<String>,
    /// The number of records that were left out because the room was too fast.
    pub skipped_count: i64,
}

impl From<Watching> for RoomAudience {
    fn from(watching: Watching) -> RoomAudience {
        match watching {
            Watching::Users => RoomAudience::Users,
            Watching::Anyone => RoomAudience::Anyone,
            _ => RoomAudience::Nobody,
        }
    }
}

impl From<RoomAudience> for Watching {
    fn from(audience: RoomAudience) -> Watching {
        match audience {
            RoomAudience::Nobody => Watching::Nobody,
            RoomAudience::Users => Watching::Users,
            RoomAudience::Anyone => Watching::Anyone,
        }
    }
}
