//! The commands of a shard's state machine, with one module per feature. The `batch` module packs them into log
//! entries.
//!
//! Each type is followed by its layout, from which [`crate::codec`] generates its encoder, decoder and format level. A
//! command's tag is its kind byte. `docs/format.md` documents the bytes and the levels.
//!
//! Invariants:
//!
//! - A command's byte layout never changes. A command that gains a field gets a second layout, with a new tag, in a new
//!   format level.
//! - A shard's format level (the version of its stored formats) is part of its replicated state. It never decreases. A
//!   [`Command::Level`] raises it by one step, and must be the only command in its log entry.
//! - The proposer refuses to append a command that needs a higher format level than the shard has applied, because a
//!   replica of an older release cannot decode the entry that holds it.
//! - The result of applying entries and writing segments depends only on the format level recorded in the log, never on
//!   the running release. At level 1, the bytes written and the digests computed are exactly those of the first
//!   release. Code must check [`ShardState::level`](crate::state::ShardState::level) before it writes a new kind of row
//!   or treats an old command in a new way.
//! - From format level 2 on, an entry that does not decode stops the replica. At level 1 it is skipped.

mod account;
mod backend;
#[doc(hidden)]
pub mod batch;
mod bot;
mod call;
mod cluster;
mod contact;
mod effect;
mod encryption;
mod follower;
mod group;
mod import;
mod media;
mod member;
mod message;
mod moderation;
mod place_index;
mod plain_import;
mod push;
mod redaction;
mod split;

use logstore::id::{
    Bucket, ClientMsgId, ConversationId, HistoryId, LogIndex, Ordinal, SegmentOrdinal, SeqId, ShardId, TimeMs, UserId,
};
use logstore::segment::Level as SegmentLevel;
use skein_model::Retention;

pub use account::{AccountSeed, People, Sessions};
pub use backend::BackendStep;
pub use batch::{Batch, BatchBuilder, encoded_len};
pub use bot::BotStep;
#[doc(hidden)]
pub use call::{CallChange, ChangeCall, StartCall};
pub use cluster::MapStep;
pub use contact::{Befriended, ContactChange};
pub use effect::Effect;
#[doc(hidden)]
pub use encryption::{ChangeKeys, DeviceStep, ItemData, KeysChange};
pub use follower::{Follow, Woken};
pub use group::{BanTerms, GroupBan, GroupChange, GroupEdit, RoomEdit};
pub use import::{Import, ImportedRecord};
pub use media::MediaStep;
pub use member::{CursorMove, Personal, PersonalChange};
pub use message::{CountReactions, Edit, React, Recall, Send};
#[doc(hidden)]
pub use moderation::ModerationStep;
pub use place_index::PlaceIndexStep;
#[doc(hidden)]
pub use plain_import::{PlainContent, PlainRecord, PlainStep};
pub use push::{TokenChange, TokenHeld, TokenOf};
pub use redaction::Redaction;
#[doc(hidden)]
pub use split::SplitStep;

use crate::Level;
use crate::codec::{AlwaysSome, ImpliedValue, NonDefaultFormat, Tagged, layouts};
use crate::row::{MessageName, PhcMark};
use batch::SendFormatPlaceholder;

/// A requested change to a shard's state. Each log entry holds a batch of commands.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Command {
    /// Initializes a shard with the cluster's routing table (hash buckets to shards) and history id. It must be the
    /// shard's first command: other commands are refused before it, and any later `Init` is ignored.
    Init {
        /// The history id, which identifies the timeline of the cluster's data. A restore starts a new timeline.
        history: HistoryId,
        /// The shard's messages to other shards carry sequence numbers, and this is the epoch of that numbering. It
        /// starts at 1. A restore, or an operator forcing a new quorum, increments it.
        incarnation: u64,
        /// The version number of the bucket table in the `table` field.
        table_epoch: u64,
        /// The cluster's bucket table: inclusive ranges of hash buckets, each with the shard that owns it. Where ranges
        /// overlap, the first wins. The table defines which buckets this shard owns, and where its messages to other
        /// shards are routed.
        table: Vec<(Bucket, Bucket, ShardId)>,
    },
    /// Starts a new history (timeline of the cluster's data) from the current state. It is used after all shards have
    /// been restored from one causally consistent snapshot. Ignored if the shard already has that history id.
    BeginHistory {
        /// The id of the new timeline of the cluster's data.
        history: HistoryId,
        /// The new incarnation number of the outboxes (the queues of messages between shards), which is the same for
        /// all shards. If the restored snapshot lacks a message from the previous incarnation, that message is treated
        /// as never sent.
        incarnation: u64,
    },
    /// Raises the shard's format level by one step. It must be the only command in its entry, and is ignored if the
    /// shard is already at or above that level.
    Level(Level),
    /// Appends a message to a conversation.
    Send(Send),
    /// Claims an account name on the shard that stores that name. A cross-shard message then creates the account on the
    /// shard that owns the new user id.
    ClaimName {
        /// The account's name, already normalised and length-checked.
        name: String,
        /// The name's Unicode confusable skeletons (forms shared by look-alike names), if they differ from the name.
        /// This command reserves the first form, so that no other account can take it. `HoldName` commands reserve the
        /// others.
        looks: Vec<String>,
        /// The account's initial data.
        seed: AccountSeed,
        /// The request's idempotency key. A retry with the same key gets the same result.
        request: ClientMsgId,
    },
    /// Opens (or renews) a session, on the shard that stores the account.
    OpenSession {
        /// The account.
        user: UserId,
        /// The session's number, chosen at random by the service.
        session: u64,
        /// Hash of the session's first refresh secret.
        refresh_hash: [u8; 32],
        /// The session's expiry time, unless it is refreshed.
        expires: TimeMs,
        /// Identifies the password that was checked. The command is refused if the password has changed since. `None`
        /// if no password was required.
        password: Option<PhcMark>,
    },
    /// Exchanges a session's refresh secret for a new one. The latest exchange may be retried: below format level 8, only
    /// for a short time. Presenting any other secret ends the session.
    RotateSession {
        /// The account.
        user: UserId,
        /// The session.
        session: u64,
        /// The hash of the refresh secret that the client presented.
        presented: [u8; 32],
        /// Hash of the session's new refresh secret.
        next: [u8; 32],
        /// The session's new expiry time.
        expires: TimeMs,
    },
    /// Opens a 1:1 conversation, on the shard that stores the initiator's account. Cross-shard messages then update the
    /// peer's shard and the conversation's shard.
    OpenDirect {
        /// The requesting user.
        initiator: UserId,
        /// The other user in the 1:1 conversation. Equal to `initiator` if the user is writing notes to themselves.
        peer: UserId,
    },
    /// Creates a group. A retry by the same creator gets the same result.
    GroupCreate {
        /// The group's id: `ConversationId::group(..)` with a number that the service derives from the creator and
        /// request id.
        group: ConversationId,
        /// The user who creates the group and becomes its owner.
        creator: UserId,
        /// Idempotency key.
        request: ClientMsgId,
        /// The group's name. Its length has already been checked.
        name: String,
        /// The initial members. The creator is added if missing.
        members: Vec<UserId>,
    },
    /// Like `GroupCreate`, for a group that has application-defined data from the start.
    #[doc(hidden)]
    GroupCreateWithExtra {
        /// The group's id.
        group: ConversationId,
        /// The user who creates the group and becomes its owner.
        creator: UserId,
        /// Idempotency key.
        request: ClientMsgId,
        /// The group's name.
        name: String,
        /// The initial members.
        members: Vec<UserId>,
        /// The data. Its length has already been checked.
        extra: String,
    },
    /// Changes a group's membership and appends one membership record.
    GroupChange(GroupChange),
    /// Edits a group and appends one record of the edit. It covers every kind of change other than membership changes.
    GroupEdit(Box<GroupEdit>),
    /// Bans users from a group or lifts their bans, and appends one membership record.
    GroupBan(Box<GroupBan>),
    /// Advances members' delivered and read positions, in a batch collected by the gateway. Positions only move
    /// forward. The command is cheap, and appends no record.
    MoveCursors(Vec<CursorMove>),
    /// Applies a batch of effects (cross-shard messages) from another shard's outbox. Their sequence numbers start at
    /// `first`.
    Effects {
        /// The shard that sent the effects.
        from: ShardId,
        /// The epoch that the sending shard's sequence numbers for cross-shard messages belong to. A restore from a
        /// backup starts a new epoch.
        incarnation: u64,
        /// The sequence number of the first cross-shard message in `effects`.
        first: u64,
        /// The cross-shard messages (effects) to apply. Their sequence numbers are consecutive, starting at `first`.
        effects: Vec<Effect>,
    },
    /// Acknowledges that another shard has applied this shard's effects (cross-shard messages) up to a sequence number,
    /// and removes them from the outbox.
    AckEffects {
        /// The shard that applied the effects (cross-shard messages).
        to: ShardId,
        /// The incarnation of this shard's outbox (its queue of messages to another shard) to which the sequence number
        /// `upto` belongs. Each incarnation restarts the sequence numbers.
        incarnation: u64,
        /// The sequence number of the last effect (cross-shard message) applied. It acknowledges all earlier effects
        /// too.
        upto: u64,
    },
    /// Freezes the state rows changed since the previous `Seal`, so that they can be written to a segment file, and
    /// starts collecting changes for the next segment.
    Seal,
    /// Schedules a compaction of consecutive segment files. The inputs hold the data of the `Seal` commands numbered
    /// `first` to `last`, and their compaction level is `level - 1`. Each replica runs the compaction independently.
    Merge {
        /// The start of the range to compact, as the number of a `Seal` command (a flush of the journal to a segment).
        /// Inclusive.
        first: SegmentOrdinal,
        /// The end of the range to compact, as the number of a `Seal` command (a flush of the journal to a segment).
        /// Inclusive.
        last: SegmentOrdinal,
        /// The compaction level of the output segment. If there is only one input segment, the level stays the same,
        /// because the segment is rewritten only to drop data.
        level: SegmentLevel,
        /// The number of a `Seal` command. The compaction drops the data that had been trimmed, recalled or erased by
        /// the time of that command. With 0, nothing is dropped.
        drops: SegmentOrdinal,
    },
    /// A command that changes nothing. Committing it proves that the shard can commit writes.
    Probe,
    /// Sets a named item of cluster metadata, which every node stores. Valid only in the first shard.
    Tell {
        /// The item's name.
        name: String,
        /// The item's new value. `None` deletes the item.
        value: Option<String>,
    },
    /// Permanently removes the records of a conversation whose seq_id is less than `before`. Readers stop seeing them
    /// at once, and compaction later removes them from files. The proposing node fills in the fields `ordinal` and
    /// `time` from stored records, whose values never change.
    Trim {
        /// The conversation.
        conversation: ConversationId,
        /// The seq_id of the first record to keep. Passing the latest seq_id plus one removes all records.
        before: SeqId,
        /// The number of messages that count towards unread totals, up to and including the last record removed.
        ordinal: Ordinal,
        /// The log timestamp of the last record removed. After the trim, a send whose message id the shard does not
        /// recognize is accepted only if the timestamp in that id is later than this.
        time: TimeMs,
    },
    /// Removes one message's body and appends a recall record.
    Recall(Recall),
    /// Replaces a message's content by appending an edit record.
    Edit(Box<Edit>),
    /// Adds or removes a reaction. Appends a record, except in large groups.
    React(Box<React>),
    /// Publishes the reaction counts of a message in a large group.
    CountReactions(CountReactions),
    /// Lists a message that is about to be sent as an open stream. It appends no record.
    #[doc(hidden)]
    BeginStream(MessageName),
    /// Removes a message from the list of open streams. It appends no record.
    #[doc(hidden)]
    EndStream(MessageName),
    /// Starts a call.
    #[doc(hidden)]
    StartCall(Box<StartCall>),
    /// Answers or ends a call, or keeps it alive.
    #[doc(hidden)]
    ChangeCall(Box<ChangeCall>),
    /// Changes the devices that an account has enrolled for encryption.
    #[doc(hidden)]
    Device(Box<DeviceStep>),
    /// Changes a conversation's keys.
    #[doc(hidden)]
    ChangeKeys(Box<ChangeKeys>),
    /// Removes the bodies of all messages that a user sent in this shard before this command.
    Erase {
        /// The user.
        user: UserId,
    },
    /// Records that an [`Command::Erase`] is complete: the erased data can no longer be read on any replica.
    Erased {
        /// The user.
        user: UserId,
        /// The log index of the `Erase` command that is now complete. If the same user was erased again later, that
        /// later erasure stays in progress.
        upto: LogIndex,
    },
    /// Sets a conversation's retention policy. This removes nothing itself: a background job proposes
    /// [`Command::Trim`].
    Retain {
        /// The conversation.
        conversation: ConversationId,
        /// The retention policy. `None` selects the cluster's default.
        retention: Option<Retention>,
    },
    /// One command of a data import, which takes several commands.
    Import(Box<Import>),
    /// An account or contact command.
    People(Box<People>),
    /// Changes a member's own settings for a conversation. Appends no record.
    Personal(Personal),
    /// Records that a member has read the group's announcement. Appends nothing to the conversation.
    Confirm {
        /// The group.
        group: ConversationId,
        /// The member.
        user: UserId,
        /// The seq_id of the record that set the announcement.
        seq: SeqId,
    },
    /// Changes a user's push tokens.
    Token(Box<TokenChange>),
    /// Changes the state of a log consumer (push notifications or a webhook).
    Follow(Follow),
    /// Removes a copy of an erased user's text, such as a quote.
    Redact(Box<Redaction>),
    /// Changes who may watch a group, and appends a group change record.
    #[doc(hidden)]
    RoomEdit(Box<RoomEdit>),
    /// A media command.
    Media(Box<MediaStep>),
    /// A bot command.
    Bot(Box<BotStep>),
    /// A command of the backend API.
    Backend(Box<BackendStep>),
    /// A command of reporting or moderation.
    #[doc(hidden)]
    Moderation(Box<ModerationStep>),
    /// A step in building the place index, which lists the shards on which each user has a conversation.
    PlaceIndex(PlaceIndexStep),
    /// A step in splitting a shard.
    #[doc(hidden)]
    Split(SplitStep),
    /// A change to the cluster map, which lists the cluster's nodes and the shards' voters.
    Map(Box<MapStep>),
    /// Updates the meta shard's copy of the cluster metadata. It is refused unless the copy is still at `after`.
    CopyMetadata {
        /// The index in the first shard's log that the copy had reached when the changes were computed.
        after: LogIndex,
        /// The index in the first shard's log at which the new values were read.
        upto: LogIndex,
        /// The names of the items to delete.
        removed: Vec<String>,
        /// The names and values of the items to set.
        changed: Vec<(String, String)>,
    },
}

layouts! {
    Command;
    since FIRST {
        1 => Command::Send(send: SendFormatPlaceholder);
        2 => Command::Init { history, incarnation, table_epoch, table };
        3 => Command::ClaimName { request, name, seed, looks: ImpliedValue(Vec::new()) } if looks.is_empty();
        18 => Command::ClaimName { request, name, seed, looks: NonDefaultFormat("at least one look-alike name") };
        4 => Command::OpenSession { user, session, refresh_hash, expires, password: ImpliedValue(None) }
            if password.is_none();
        17 => Command::OpenSession { user, session, refresh_hash, expires, password: AlwaysSome };
        5 => Command::RotateSession { user, session, presented, next, expires };
        6 => Command::OpenDirect { initiator, peer };
        7 => Command::GroupCreate { group, creator, request, name, members };
        9 => Command::MoveCursors(moves);
        10 => Command::Effects { from, incarnation, first, effects };
        11 => Command::AckEffects { to, incarnation, upto };
        12 => Command::Seal;
        13 => Command::Probe;
        14 => Command::Merge { first, last, level, drops: ImpliedValue(SegmentOrdinal(0)) } if drops.0 == 0;
        25 => Command::Merge { first, last, level, drops: NonDefaultFormat("a nonzero seal number in the `drops` field of a Merge command") };
        15 => Command::BeginHistory { history, incarnation };
        16 => Command::Tell { name, value };
        19 => Command::Level(level);
        20 => Command::Trim { conversation, before, ordinal, time };
        21 => Command::Recall(recall);
        22 => Command::Erase { user };
        23 => Command::Erased { user, upto };
        24 => Command::Retain { conversation, retention };
        60 => Command::Personal(change);
        61 => Command::Edit(edit);
        62 => Command::React(react);
        63 => Command::CountReactions(count);
        67 => Command::Follow(change);
        81 => Command::Confirm { group, user, seq };
    }
    since SECOND {
        26 => Command::Redact(step);
    }
    since SIXTH {
        161 => Command::CopyMetadata { after, upto, removed, changed };
    }
    since EIGHTH {
        180 => Command::GroupCreateWithExtra { group, creator, request, name, members, extra };
    }
    since TENTH {
        233 => Command::BeginStream(message);
        234 => Command::EndStream(message);
    }
    since ELEVENTH {
        104 => Command::ChangeKeys(change);
        221 => Command::StartCall(start);
        222 => Command::ChangeCall(change);
    }
    nested Backend(Box<BackendStep>);
    nested Bot(Box<BotStep>);
    nested Device(Box<DeviceStep>);
    nested GroupBan(Box<GroupBan>);
    nested GroupChange(GroupChange);
    nested GroupEdit(Box<GroupEdit>);
    nested Import(Box<Import>);
    nested Map(Box<MapStep>);
    nested Media(Box<MediaStep>);
    nested Moderation(Box<ModerationStep>);
    nested People(Box<People>);
    nested PlaceIndex(PlaceIndexStep);
    nested RoomEdit(Box<RoomEdit>);
    nested Split(SplitStep);
    nested Token(Box<TokenChange>);
}

impl Command {
    /// The lowest data format version (level) that a shard must have to accept this command.
    pub fn level(&self) -> Level {
        match self {
            Command::GroupEdit(edit) if edit.is_pin_in_direct() => Level::EIGHTH,
            _ => self.layout_level(),
        }
    }

    /// Whether the command must be the only one in its log entry.
    #[doc(hidden)]
    #[inline]
    pub fn needs_own_entry(&self) -> bool {
        matches!(self, Command::Level(_) | Command::Split(_) | Command::RoomEdit(_))
    }

    /// Returns the fields used to detect a retry of this command: its conversation, and `checked_upto`, the newest
    /// segment file already searched for a duplicate. Only commands that have an idempotency key and append a record
    /// have these fields. Returns `None` for other commands, and also for sends.
    #[doc(hidden)]
    pub fn dedup_fields_mut(&mut self) -> Option<(ConversationId, &mut u64)> {
        match self {
            Command::Recall(recall) => Some((recall.conversation, &mut recall.checked_upto)),
            Command::GroupEdit(edit) => Some((edit.group, &mut edit.checked_upto)),
            Command::GroupBan(ban) => Some((ban.group, &mut ban.checked_upto)),
            Command::RoomEdit(edit) => Some((edit.group, &mut edit.checked_upto)),
            Command::Edit(edit) => Some((edit.conversation, &mut edit.checked_upto)),
            Command::StartCall(start) => Some((start.conversation, &mut start.checked_upto)),
            Command::React(react) => Some((react.conversation, &mut react.checked_upto)),
            Command::CountReactions(count) => Some((count.conversation, &mut count.checked_upto)),
            _ => None,
        }
    }
}
