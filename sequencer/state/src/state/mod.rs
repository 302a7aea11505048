//! The state of a shard: a pure function of its log. It uses no clock, randomness, file I/O or async code.
//!
//! [`ShardState`] holds the rows and applies entries to them. Each feature adds its commands in a module of its own:
//!
//! | Module | Applies |
//! |---|---|
//! | `account` | Names, accounts, sessions, profiles, and the redactions that follow an erasure |
//! | `bot` | Bots and their API keys |
//! | `cluster` | The cluster map, in the meta shard |
//! | `contact` | Friendships |
//! | `conversation` | Opening a 1:1; message lifetimes |
//! | `group` | Membership changes, settings, links, pins, bans and rooms |
//! | `member` | One member's cursors, settings and drafts |
//! | `message` | Sends, edits, reactions, removals and signals |
//! | `media` | Uploads, and the messages that refer to them |
//! | `moderation` | Reports, and moderators' removals |
//! | `place_index` | The shards on which each user has a conversation |
//! | `push` | Push tokens and log followers |
//! | `split` | The retirement of a shard, and the new table at the other shards |
//! | `import` | Accounts and conversations that keep their original ids, seq_ids and times |
//! | `encryption` | Identities, devices, key logs, and the keys under which messages are accepted |
//! | `engine` | What they share: dispatch, deduplication, effects, read views, sealing and eviction of rows |
//!
//! Invariants: replicas that applied the same entries are equal in everything that the state digest (hash) covers,
//! however often they were restarted. A refused command changes nothing.

mod account;
mod audit;
mod backend;
mod bot;
mod cluster;
mod contact;
mod conversation;
mod encryption;
#[doc(hidden)]
pub mod engine;
mod group;
mod import;
mod media;
mod member;
mod message;
mod metadata_copy;
mod moderation;
mod place_index;
mod plain_import;
mod push;
mod split;

use std::collections::VecDeque;
use std::sync::Arc;

use logstore::id::{
    BodyHash, Bucket, ClientMsgId, ConversationId, HistoryId, LogIndex, MediaId, SeqId, ShardId, TimeMs, UserId,
};

use crate::row::ClusterMap;
use crate::table::Table;
use crate::{Effect, Level, Stored};

pub use crate::command::batch::send_at;
/// The former name of [`AccountStatus`].
#[doc(hidden)]
pub use crate::row::AccountStatus as Standing;
/// The former name of [`ClusterMetadata`].
#[doc(hidden)]
pub use crate::row::ClusterMetadata as Facts;
#[doc(hidden)]
pub use crate::row::ExternalIdRow;
#[doc(hidden)]
pub use crate::row::GroupExtra;
pub use crate::row::LastSeenRow;
pub(crate) use crate::row::MessageKey;
pub use crate::row::SKEW_MS;
#[doc(hidden)]
pub use crate::row::{Access, Credential, SessionDevice, SessionSummary, SessionUse};
pub use crate::row::{
    AccountStatus, AuditLog, AvatarRef, Begun, Bot, BotKey, Bots, Broadcast, BroadcastPosition, Changed, ChangesRow,
    ClusterMetadata, Contact, ConversationRow, DirectRow, EditBody, EndedGeneration, ErasedRow, Erasure, Erasures,
    Figures, Floor, Follower, Followers, Friendship, GroupRow, GroupSettings, Importing, InGroup, InboxRow, Interval,
    JoinLink, Key, Layout, MEMBERS_MAX, MediaRow, MemberRow, MembershipBody, MergedSpan, NameRow, News, OutboxHead,
    OwnRow, Peer, Pending, Person, PersonalRow, PhcMark, Pin, PlaceIndexStage, Profile, PushToken, PushTokensRow,
    Reacted, ReactedBody, Reaction, Reactor, ReactorsRow, RecallBody, Recalled, RedactionTarget, RelationRow,
    RevokedKey, Role, SYSTEM_SIGNAL_NAME, SYSTEM_USER, ServiceKey, SessionRow, ShardRow, SignalBody, Silenced, Trimmed,
    Unfinished, Upkeep, UploadsRow, UserRow, UserShardsRow, WhoMayWrite, WhoSees, name_home,
};
#[doc(hidden)]
pub use crate::row::{Audience, OpenPeriod, Room, WatcherRow};
#[doc(hidden)]
pub use crate::row::{
    Ban, BanRow, LatestReport, Report, ReportKey, ReportLog, ReportQueue, ReportQueueBuilder, ReportRate, ReportRow,
    ReportSubject, ReportedContent,
};
#[doc(hidden)]
pub use crate::row::{CallDevice, OpenCall, OpenCalls};
#[doc(hidden)]
pub use crate::row::{
    DailyCount, MediaPage, MentionsRow, OpenStreams, PagedSeqs, RequestsRow, SeqPage, ThreadReply, ThreadRow,
};
#[doc(hidden)]
pub use crate::row::{
    DeviceKeys, EncryptedFilter, Encryption, EnrolledDevice, IdentityRow, KeyLogItem, KeyLogItemKind, KeyLogRow,
};
pub use crate::row::{LogPosition, TermId, Terms};
use account::redaction::UnsealedRedactions;
#[doc(hidden)]
pub use account::redaction::{greeting_author, redacted_rows, text_hash};
use engine::dedup::Dedup;
#[doc(hidden)]
pub use engine::dedup::WINDOW_MS as DEDUP_WINDOW_MS;
#[doc(hidden)]
pub use engine::dedup::sealed::{IdLookup, SealedIds, SealedIdsBuilder, SharedWindow};
pub use engine::effect::OutboxRow;
#[doc(hidden)]
pub use engine::effect_wait::EffectWait;
#[doc(hidden)]
pub use engine::excerpt::{ExcerptRequest, StateExcerpt};
pub use engine::frozen::FrozenGeneration;
use engine::frozen::NonTableStateSnapshot;
pub use engine::keys::keys;
use engine::member_index::{MemberIndex, direct_conversation_users};
#[doc(hidden)]
pub use engine::memory::StateMemory;
/// The former name of [`prefetch_rows_of`].
#[doc(hidden)]
pub use engine::prefetch_user::prefetch_rows_of as ask_for_rows_of;
pub use engine::prefetch_user::prefetch_rows_of;
pub use engine::rebuild::{Rebuild, WindowPart};
#[doc(hidden)]
pub use engine::source::{NothingSealed, StateSource};
use engine::tables::Tables;
/// The former name of [`StateView`].
#[doc(hidden)]
pub use engine::view::StateView as Look;
pub use engine::view::{Brought, MembersAfter, Missing, StateView};
#[doc(hidden)]
pub use engine::view::{MemberRangeRequest, StoredMembersPage};
#[doc(hidden)]
pub use engine::viewer::Viewer;
pub use group::succession::HeirSearch;
pub use message::body::{changed_by, without_content};
#[doc(hidden)]
pub use message::generated::{RecordHeaderFields, duplicate_or_conflict, head_fields_of};
pub use message::signal::{UNREAD_SIGNALS_FOR_FRIENDS_MAX, UNREAD_SIGNALS_MAX};
#[doc(hidden)]
pub use metadata_copy::{METADATA_SHARD, VersionedMetadata};

/// The state of one shard.
pub struct ShardState {
    own: OwnRow,
    applied: LogIndex,
    dedup: Dedup,
    tables: Tables,
    outboxes: Table<ShardId, OutboxRow>,
    inboxes: Table<ShardId, InboxRow>,
    index: MemberIndex,
    /// The users for whom the entry being applied has created a member row.
    placed: Vec<UserId>,
    figures: Figures,
    facts: ClusterMetadata,
    /// The positions of the log's consumers (push notifications and webhooks). `None` if there has never been one, in
    /// which case no row for them is written to segments.
    followers: Option<Followers>,
    /// The cluster map. Only the meta shard has one.
    cluster_map: Option<Arc<ClusterMap>>,
    /// The redactions (removals of copies of an erased user's text) that have been recorded since the last `Seal`
    /// command.
    redactions: UnsealedRedactions,
    /// The recalls that were stored in pages since the last `Seal` command. They are not part of the state, and are
    /// read only to write the next segment's notes for compaction.
    unsealed_recalls: Vec<(ConversationId, SeqId)>,
    unsealed_bytes: u64,
    /// Snapshots of the state that is not stored in tables, taken at `Seal` commands, oldest first. A snapshot is kept
    /// as long as the rows that its `Seal` made read-only are kept intact.
    at_seals: VecDeque<Arc<NonTableStateSnapshot>>,
    /// The number of the oldest `Seal` command whose changed rows must be kept as they are, because its segment file is
    /// built from them. `u64::MAX` if nothing builds segments.
    kept_from: u64,
    /// The largest number of frozen layers in any table, so that an entry with nothing to merge visits no table.
    frozen_layers: usize,
    below: Arc<dyn StateSource>,
    /// Whether every state row of the shard is in memory, so that none has to be read from disk.
    is_whole: bool,
    /// Rows of journal generations up to this number may have been evicted from memory. A generation is the run of log
    /// entries that is written to one segment file.
    released: u64,
    /// Large structures that are no longer needed. They wait here to be freed elsewhere, so that freeing them does not
    /// delay applying log entries.
    to_drop: Vec<engine::member_index::Layer>,
}

impl ShardState {
    /// Creates the state before the first log entry, with no rows in segment files.
    pub fn new(shard: ShardId) -> ShardState {
        ShardState::above(shard, Arc::new(NothingSealed))
    }

    /// Creates the state before the first entry, with `below` as the source of rows on disk. Applying an entry never
    /// reads from `below`: it asserts that [`Prefetch`](engine::prefetch::Prefetch) has already loaded the rows.
    pub fn above(shard: ShardId, below: Arc<dyn StateSource>) -> ShardState {
        ShardState {
            own: OwnRow::new(shard),
            applied: LogIndex(0),
            dedup: Dedup::new(),
            tables: Tables::new(),
            outboxes: Table::new(1),
            inboxes: Table::new(1),
            index: MemberIndex::new(),
            placed: Vec::new(),
            figures: Figures::default(),
            facts: ClusterMetadata::default(),
            followers: None,
            cluster_map: None,
            redactions: UnsealedRedactions::new(),
            unsealed_recalls: Vec::new(),
            unsealed_bytes: 0,
            at_seals: VecDeque::new(),
            kept_from: u64::MAX,
            frozen_layers: 0,
            is_whole: below.is_empty() || below.generation() == 0,
            released: below.generation(),
            to_drop: Vec::new(),
            below,
        }
    }

    /// The id of this shard.
    pub fn shard(&self) -> ShardId {
        self.own.shard
    }

    /// The index of the last log entry that has been applied to this state.
    pub fn applied(&self) -> LogIndex {
        self.applied
    }

    /// The shard's current time, taken from the timestamps of its log entries. It goes back only when a wrong clock is
    /// corrected.
    pub fn time(&self) -> TimeMs {
        self.own.time
    }

    /// See [`OwnRow::confirmed_time`].
    #[doc(hidden)]
    pub fn confirmed_time(&self) -> TimeMs {
        self.own.confirmed_time()
    }

    /// The shard's metadata row.
    #[doc(hidden)]
    pub fn own_row(&self) -> &OwnRow {
        &self.own
    }

    /// The number of countable messages (those that count as unread) that this shard has ever accepted.
    pub fn stored(&self) -> u64 {
        self.own.stored
    }

    /// The id of the cluster's data timeline, which changes with each restore. `None` until the `Init` command is
    /// applied.
    pub fn history(&self) -> Option<HistoryId> {
        self.own.history
    }

    /// The format level: which commands, effects and rows this shard may write.
    pub fn level(&self) -> Level {
        self.own.level
    }

    /// The incarnation number of this shard's outbox of cross-shard messages. It changes when the messages' numbering
    /// restarts, so that other shards can tell new messages from old ones. 0 before the `Init` command.
    pub fn incarnation(&self) -> u64 {
        self.own.incarnation
    }

    /// The table that maps bucket ranges to shards, preceded by its version, as set by the `Init` command.
    pub fn table(&self) -> (u64, &[(Bucket, Bucket, ShardId)]) {
        (self.own.table_epoch, &self.own.table)
    }

    /// The segment merges that commands in the log have requested.
    pub fn layout(&self) -> &Layout {
        &self.own.layout
    }

    /// The erasures (permanent removals of a user's content) that are in progress.
    pub fn erasures(&self) -> &Erasures {
        &self.own.erasures
    }

    /// The operations that take several commands, and that have begun but not yet finished.
    pub fn unfinished(&self) -> &Unfinished {
        &self.own.unfinished
    }

    /// This shard's counts of trimmed messages (those removed from the start of their conversations).
    pub fn trimmed(&self) -> Trimmed {
        self.own.trimmed
    }

    /// Whether the conversation belongs to this shard, that is, whether the shard owns its hash bucket.
    pub fn owns(&self, conversation: ConversationId) -> bool {
        self.own.owns(conversation.bucket())
    }

    /// How many hash buckets (ranges of conversations and users) this shard owns.
    pub fn buckets_owned(&self) -> u32 {
        self.own.buckets_owned()
    }

    /// The number of conversations that have a state row in this shard.
    pub fn conversation_count(&self) -> u64 {
        self.figures.conversations
    }

    /// The cluster metadata, if this is the shard that stores it.
    pub fn facts(&self) -> &ClusterMetadata {
        &self.facts
    }

    /// A conversation's row.
    pub fn conversation(&self, id: ConversationId) -> Option<&ConversationRow> {
        debug_assert!(self.is_near(&Key::Conversation(id)), "a state row was read before being loaded");
        self.tables.conversations.get(&id)
    }

    /// Which of the two users of a 1:1 conversation may write to it.
    pub fn direct_state(&self, id: ConversationId) -> Option<DirectRow> {
        self.conversation(id)?.direct
    }

    /// A user's relation to a peer, if this shard stores the user's account.
    pub fn relation(&self, user: UserId, peer: UserId) -> Option<&RelationRow> {
        debug_assert!(self.is_near(&Key::Relation(user, peer)), "a state row was read before being loaded");
        self.tables.relations.get(&(user, peer))
    }

    /// A member's row, including that of a former member.
    pub fn member(&self, conversation: ConversationId, user: UserId) -> Option<&MemberRow> {
        debug_assert!(self.is_near(&Key::Member(conversation, user)), "a state row was read before being loaded");
        self.tables.members.get(&(conversation, user)).filter(|row| !row.is_blank())
    }

    /// All member rows of a conversation in user id order, including former members.
    pub fn members(&self, conversation: ConversationId) -> impl Iterator<Item = (UserId, &MemberRow)> {
        debug_assert!(self.is_whole, "the state is not fully in memory: read members through a state view");
        let users =
            direct_conversation_users(conversation).into_iter().flatten().chain(self.index.users_of(conversation));
        users.filter_map(move |user| Some((user, self.member(conversation, user)?)))
    }

    /// All conversations on this shard in which a user has a member row, including those they have left, unordered.
    pub fn conversations_of(&self, user: UserId) -> impl Iterator<Item = (ConversationId, &MemberRow)> {
        debug_assert!(self.is_whole, "the state is not fully in memory: read members through a state view");
        let conversations = self.index.conversations_of(user);
        conversations.filter_map(move |conversation| Some((conversation, self.member(conversation, user)?)))
    }

    /// The users in partition number `class` of the in-memory membership index. A user may appear more than once, but
    /// always in the same partition. Partitions are numbered from 0, and `None` is returned for a number past the last.
    #[doc(hidden)]
    pub fn users_in_index_partition(&self, class: usize) -> Option<impl Iterator<Item = UserId>> {
        self.index.users_in_partition(class)
    }

    /// A user's account row, if this shard stores that user's account.
    pub fn user(&self, id: UserId) -> Option<&UserRow> {
        debug_assert!(self.is_near(&Key::User(id)), "a state row was read before being loaded");
        self.tables.users.get(&id)
    }

    /// The row that records who has claimed a name, if this shard stores that name.
    pub fn name(&self, name: &str) -> Option<&NameRow> {
        debug_assert!(self.is_near(&Key::Name(name.to_owned())), "a state row was read before being loaded");
        self.tables.names.get(name)
    }

    /// An uploaded file's row. Only the shard that stores the account of the file's owner has it.
    pub fn media(&self, id: MediaId) -> Option<&MediaRow> {
        debug_assert!(self.is_near(&Key::Media(id)), "a state row was read before being loaded");
        self.tables.media.get(&id)
    }

    /// A user's upload usage. Only the shard that stores the user's account has it.
    pub fn uploads(&self, user: UserId) -> Option<&UploadsRow> {
        debug_assert!(self.is_near(&Key::Uploads(user)), "a state row was read before being loaded");
        self.tables.uploads.get(&user)
    }

    /// Returns up to `max` effects (cross-shard messages) that wait for delivery to shard `to`. They are preceded by
    /// the epoch of this shard's outbox sequence numbers (its incarnation), and by the first effect's sequence number.
    pub fn outbox(&self, to: ShardId, max: usize) -> Option<(u64, u64, Vec<Effect>)> {
        let row = self.outboxes.get(&to).filter(|row| !row.effects.is_empty())?;
        let effects = row.effects.iter().take(max).map(|effect| Effect::clone(effect));
        Some((self.own.incarnation, row.first, effects.collect()))
    }

    /// The shards for which this shard has undelivered effects (cross-shard messages), ascending.
    pub fn outbox_targets(&self) -> Vec<ShardId> {
        let waiting = self.outboxes.iter().filter(|(_, row)| !row.effects.is_empty());
        let mut targets: Vec<ShardId> = waiting.map(|(&to, _)| to).collect();
        targets.sort_unstable();
        targets
    }

    /// Returns how far this shard has applied the cross-shard messages sent by the shard `from`.
    pub fn inbox(&self, from: ShardId) -> Option<InboxRow> {
        self.inboxes.get(&from).copied()
    }

    /// The number of the current generation: the run of log entries since the last `Seal` command. The next `Seal` ends
    /// it.
    pub fn generation(&self) -> u64 {
        self.dedup.generation()
    }

    /// Total size in bytes of the records accepted since the last `Seal` command (a flush of the journal to a segment).
    pub fn unsealed_bytes(&self) -> u64 {
        self.unsealed_bytes
    }

    /// Whether a message id is too old for the deduplication window (the recently accepted ids) to tell if it was
    /// already accepted. If so, the caller must look the id up with [`ShardState::look_up_old`], and include
    /// [`ShardState::checked_upto`] in its proposal. Both calls must use the same view of the state.
    pub fn needs_look_up(&self, id: ClientMsgId) -> bool {
        !self.dedup.is_inside_window(id) || self.own.clock.may_have_accepted(id.timestamp(), self.own.time)
    }

    /// Returns the stored result of the send with this message id, if the id is still in memory. Every other id is in
    /// a segment, whether or not it has left the deduplication window.
    pub fn look_up_old(
        &self,
        conversation: ConversationId,
        sender: UserId,
        id: ClientMsgId,
    ) -> Option<(Stored, BodyHash)> {
        self.dedup.find_in_memory(&MessageKey { conversation, sender, id })
    }

    /// The number of the last `Seal` command that [`ShardState::look_up_old`] and a search of the segments cover. The
    /// caller puts this value in a command's `checked_upto` field.
    pub fn checked_upto(&self) -> u64 {
        self.dedup.generation() - 1
    }
}

/// The key under which a name is claimed: its first Unicode confusable skeleton (a form shared by look-alike names), or
/// the name itself if `looks` is empty.
pub fn claimed<'a>(name: &'a str, looks: &'a [String]) -> &'a str {
    looks.first().map_or(name, String::as_str)
}
