//! A conversation's row.

pub(super) mod call;
pub(super) mod daily_count;
pub(super) mod upkeep;

use std::sync::Arc;

use logstore::id::{BodyHash, ClientMsgId, LogIndex, Ordinal, SeqId, TimeMs, UserId};

use crate::Level;
use crate::row::{GroupSettings, PagedSeqs, Room, Upkeep};

/// A conversation's state in its shard.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct ConversationRow {
    /// The seq_id of the conversation's newest record, or 0 if it has none.
    pub last_seq: SeqId,
    /// The number of countable messages (those that count as unread) in the conversation.
    pub last_ordinal: Ordinal,
    /// The index of the last log entry that changed the conversation's newest seq_id.
    pub last_index: LogIndex,
    /// The log time of the conversation's newest record.
    pub last_time: TimeMs,
    /// The write permissions of a 1:1 conversation. `None` for other conversations.
    pub direct: Option<DirectRow>,
    /// The name, owner and member count of a group. `None` for other conversations.
    pub group: Option<Box<GroupRow>>,
    /// State that few conversations need. It is present if, for example, messages were removed from the conversation or
    /// it has its own retention policy. It is in an `Arc` so that versions of the row can share it.
    pub upkeep: Option<Arc<Upkeep>>,
    /// The group's settings, if it has any besides its name. They are here rather than in `group`, so that sending a
    /// message needs only one `Option` check to see that no setting restricts it. The `Arc` lets versions of the row
    /// share them. From format level 8, a 1:1 has settings while it has pinned messages.
    pub settings: Option<Arc<GroupSettings>>,
}

impl ConversationRow {
    /// The lowest data format version (level) in which this row can be stored.
    pub(crate) fn level(&self) -> Level {
        let has_room_or_threads = self.thread_roots().is_some() || self.stored_room().is_some();
        if has_room_or_threads || self.call().is_some() || self.encryption().is_some() {
            return Level::ELEVENTH;
        }
        if self.last_imported_key() != 0 {
            return Level::TENTH;
        }
        let needs_level_8 = |settings: &Arc<GroupSettings>| {
            settings.extra.author().is_some() || (self.direct.is_some() && !settings.pins.is_empty())
        };
        if self.settings.as_ref().is_some_and(needs_level_8) {
            return Level::EIGHTH;
        }
        match &self.upkeep {
            Some(upkeep) if upkeep.has_outgrown_level_7() => Level::EIGHTH,
            Some(upkeep) if upkeep.has_level_3_fields() => Level::THIRD,
            _ => Level::FIRST,
        }
    }

    /// The lowest format level at which this row can be imported.
    pub(crate) fn import_level(&self) -> Level {
        let has_silent_user = self.direct.is_some_and(|direct| (direct.low | direct.high) & DirectRow::SILENT != 0);
        if has_silent_user { self.level().max(Level::TWELFTH) } else { self.level() }
    }

    /// The group's settings for watchers, unless it has never had any.
    pub(crate) fn stored_room(&self) -> Option<&Room> {
        Some(&self.settings.as_ref()?.room).filter(|room| **room != Room::default())
    }

    /// See [`Upkeep::thread_roots`].
    pub(crate) fn thread_roots(&self) -> Option<(SeqId, SeqId)> {
        self.upkeep.as_ref()?.thread_roots
    }

    /// The range of the recalled messages that are stored in pages instead of this row.
    #[doc(hidden)]
    pub fn paged_recalls(&self) -> Option<PagedSeqs> {
        self.upkeep.as_ref()?.paged_recalls
    }

    /// The key of the newest record that a plain import has added, or 0.
    #[doc(hidden)]
    pub fn last_imported_key(&self) -> u64 {
        self.upkeep.as_ref().map_or(0, |upkeep| upkeep.last_imported_key)
    }

    /// See [`Upkeep::beyond_limit`].
    pub(crate) fn beyond_limit_today(&self, now: TimeMs) -> u64 {
        self.upkeep.as_ref().map_or(0, |upkeep| upkeep.beyond_limit.today(now))
    }
}

/// Who may send in a 1:1 conversation. Each field has two bits. Bit 0 is set by the shard that stores the account of
/// the user with the lower id (that user's home shard), and bit 1 by the other user's home shard.
///
/// From format level 12, `low` and `high` have two more bits until that user's first message. They share the byte with
/// the permissions so that a send checks all of them with one comparison.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct DirectRow {
    /// Two flag bits, one for each user of the 1:1 conversation. A user's bit is set once the shard that stores their
    /// account has reported who may send.
    pub heard: u8,
    /// Whether each of the 1:1 conversation's two users exists. There is one bit per user, set once the shard that
    /// holds the user's account has reported that the user exists.
    pub exists: u8,
    /// Whether the user with the lower id may send. There is one bit for each of the two shards that hold the users'
    /// accounts, set if that shard allows it.
    pub low: u8,
    /// Whether the 1:1 conversation's user with the higher id may send messages. There is one bit for each of the two
    /// users, set if the shard that holds that user's account allows the sending.
    pub high: u8,
}

impl DirectRow {
    /// Set while the user has sent no message in the conversation.
    pub(crate) const SILENT: u8 = 4;
    /// Set while a silent user is the other's friend.
    pub(crate) const FRIEND: u8 = 8;

    /// Whether `bits` is a possible value of `low` or `high`.
    pub fn is_valid_side(bits: u8) -> bool {
        [0, DirectRow::SILENT, DirectRow::SILENT | DirectRow::FRIEND].contains(&(bits & !3))
    }

    /// Whether the other user is a stranger to this one, who is not their friend and has never written to them. This one
    /// is the user with the lower id if `of_lower` is true.
    pub fn is_with_stranger(&self, of_lower: bool) -> bool {
        let bits = if of_lower { self.low } else { self.high };
        bits & !3 == DirectRow::SILENT
    }

    /// Whether the 1:1 conversation is open: both users exist, and the shards that store their accounts have both
    /// reported the write permissions.
    pub fn is_open(&self) -> bool {
        self.heard == 3 && self.exists == 3
    }

    /// Whether one user of the 1:1 conversation lets the other write, as reported by the shard that stores the first
    /// user's account. The first user is the one with the lower id if `of_lower` is true, and otherwise the one with
    /// the higher id.
    pub fn admits_other(&self, of_lower: bool) -> bool {
        let bits = if of_lower { self.high & 1 } else { self.low & 2 };
        bits != 0
    }
}

/// The part of a conversation's row that only groups have.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct GroupRow {
    /// The group's name.
    pub name: String,
    /// The group's owner.
    pub owner: UserId,
    /// The user who created the group.
    pub creator: UserId,
    /// The id of the request that created the group.
    pub request: ClientMsgId,
    /// Hash of the creation request's content, which a retry must match.
    pub asked: BodyHash,
    /// The current number of members.
    pub member_count: u32,
    /// When the group was created, by the timestamps of the shard's log.
    pub created: TimeMs,
}
