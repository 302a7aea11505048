//! The values that a room yields.

use std::collections::BTreeMap;

use skein_ids::{SeqId, UserId};
use skein_model::Watching;
use skein_protocol::convert::group::room_from_wire;
use skein_protocol::proto;

use crate::{Record, ThreadRoots};

/// A room's next records.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct RoomBatch {
    /// The records, oldest first, with the edits and reactions that they had when they were read.
    pub records: Vec<Record>,
    /// The records' senders. One is missing if the account was deleted, or cannot be read just now.
    pub senders: BTreeMap<UserId, RoomSender>,
    /// The roots of the replies among the records.
    pub roots: ThreadRoots,
    /// The number of records that were left out since the previous batch. Recalls, edits, bans, changes to the group
    /// and admins' messages never are.
    pub skipped: u64,
    /// The records of earlier batches that an erasure or a moderator has removed since.
    pub removed: Vec<SeqId>,
    /// Whether the records are the newest ones, and replace all earlier batches. The first batch has this set.
    pub restarted: bool,
    /// The room's settings after these records.
    pub settings: RoomSettings,
}

/// The names of a record's sender.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct RoomSender {
    /// The account name.
    pub name: String,
    /// The nickname in this group, or else that of the profile. It can be empty, and anybody can choose any.
    pub nickname: String,
    /// Whether the sender is the group's owner or one of its admins.
    pub is_admin: bool,
    /// Whether the sender is a bot.
    pub is_bot: bool,
}

/// The settings of a group that its watchers see.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct RoomSettings {
    /// The group's name.
    pub name: String,
    /// The group's description.
    pub description: String,
    /// Who may watch.
    pub watching: Watching,
    /// Whether signed-in watchers may post.
    pub watchers_post: bool,
    /// Whether only the owner and admins may post, whatever `watchers_post` says.
    pub admins_post: bool,
    /// The minimum time between a user's messages, or 0.
    pub slow_seconds: u32,
}

impl RoomSettings {
    /// Takes the settings that `set` has.
    pub(super) fn update(&mut self, set: &proto::GroupSet) {
        if let Some(name) = &set.name {
            self.name.clone_from(name);
        }
        if let Some(description) = &set.description {
            self.description.clone_from(description);
        }
        self.watching = room_from_wire(set).ok().and_then(|room| room.watching).unwrap_or(self.watching);
        self.watchers_post = set.watchers_post.unwrap_or(self.watchers_post);
        self.admins_post = set.admins_post.unwrap_or(self.admins_post);
        self.slow_seconds = set.slow_seconds.unwrap_or(self.slow_seconds);
    }
}

impl RoomSender {
    pub(super) fn from_wire(wire: proto::RoomSender) -> (UserId, RoomSender) {
        let proto::RoomSender { user, name, nickname, admin, bot } = wire;
        (UserId(user), RoomSender { name, nickname, is_admin: admin, is_bot: bot })
    }
}
