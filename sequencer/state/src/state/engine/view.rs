//! `StateView`, a read-only view of a shard's applied state. Some of the state's rows may be on disk rather than in
//! memory.
//!
//! ```text
//!   read ──▶ rows are missing ──▶ they are loaded, off the workers ──▶ read again
//! ```
//!
//! Invariants: a view never reads a file. If a row is not in memory, the view lists it as missing and carries on as if
//! it did not exist, so that one attempt finds as many missing rows as possible. The caller must discard the result if
//! any row was missing. Rows loaded from disk are used only while every newer row is still in memory, so a view with no
//! missing rows shows the state at a single log index.

use std::cell::RefCell;
use std::hash::Hash;
use std::ops::Deref;
use std::sync::LazyLock;

use hashbrown::HashMap;
use logstore::id::{BodyHash, ConversationId, LogIndex, MediaId, Ordinal, SeqId, ShardId, TimeMs, UserId};
use smallvec::SmallVec;

use super::member_index::direct_conversation_users;
use super::tables::TableRow;
use crate::row::{
    Ban, BanRow, ChangesRow, ClusterMetadata, ConversationRow, DirectRow, EnrolledDevice, ExternalIdRow, IdentityRow,
    InboxRow, Key, KeyLogRow, MediaPage, MediaRow, MemberRow, MentionsRow, NameRow, PlaceIndexStage, PushToken,
    PushTokensRow, ReactorsRow, RelationRow, ReportKey, ReportRow, Role, SYSTEM_USER, SeqPage, ShardTable, ThreadRow,
    UploadsRow, UserRow, UserShardsRow,
};
use crate::state::ShardState;
use crate::state::engine::row::Row;
use crate::state::group::membership::retried_change_outcome;
use crate::state::message::send::authorise_write;
use crate::table::Table;
use crate::{GroupChange, Level, Outcome, Refusal};

/// The rows loaded from disk for one read of the state.
#[derive(Debug, Default)]
pub struct Brought {
    /// The loaded rows all include the changes up to the `Seal` command (a flush of the journal to a segment) with this
    /// number. It is the highest number for which that holds.
    #[doc(hidden)]
    pub as_of: u64,
    #[doc(hidden)]
    pub rows: HashMap<Key, Option<Row>>,
    #[doc(hidden)]
    pub places: HashMap<UserId, Vec<ConversationId>>,
    #[doc(hidden)]
    pub members: HashMap<MemberRangeRequest, StoredMembersPage>,
    #[doc(hidden)]
    pub bans: HashMap<MemberRangeRequest, StoredMembersPage>,
}

impl Brought {
    /// Whether the loaded rows are likely to be needed again. Rows loaded for a scan of a group's members are not,
    /// because the scan reads each row only once.
    #[doc(hidden)]
    pub fn is_worth_caching(&self) -> bool {
        self.members.is_empty() && (!self.places.is_empty() || self.rows.values().any(Option::is_some))
    }
}

/// A request to read a range of a group's members or bans from disk, in user id order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[doc(hidden)]
pub struct MemberRangeRequest {
    pub(crate) group: ConversationId,
    /// Only users with a greater id are returned.
    pub(crate) after: UserId,
    /// The scan continues until it has at least this many members, or there are no more.
    pub(crate) rows_max: usize,
}

impl MemberRangeRequest {
    /// Builds the requested page from the users whose rows are in memory, and those that were found on disk.
    fn page_of(self, mut users: Vec<UserId>, stored: Option<&StoredMembersPage>) -> MembersAfter {
        let mut upto = None;
        if let Some(stored) = stored {
            users.extend(&stored.users);
            upto = stored.upto;
            users.retain(|user| upto.is_none_or(|upto| *user <= upto));
            // A user whose row was recently written to a segment file is listed both in memory and on disk.
            // Deduplicate, so that a page has the same length as when all rows are in memory.
            users.sort_unstable();
            users.dedup();
        }
        users.retain(|user| *user > self.after);
        if users.len() > self.rows_max {
            // A large group is scanned page by page. To avoid sorting all users for every page, select the lowest ids
            // first and sort only those.
            users.select_nth_unstable(self.rows_max);
            users.truncate(self.rows_max);
            upto = users.iter().max().copied();
        }
        users.sort_unstable();
        MembersAfter { users, next_after: upto }
    }
}

#[derive(Debug, Default)]
#[doc(hidden)]
pub struct StoredMembersPage {
    pub(crate) users: Vec<UserId>,
    /// The member list is complete up to this user id. `None` if the list extends to the group's last member.
    pub(crate) upto: Option<UserId>,
}

/// The rows that a read of the shard's state needed but did not find in memory.
#[derive(Debug, Default)]
pub struct Missing {
    #[doc(hidden)]
    pub rows: Vec<Key>,
    #[doc(hidden)]
    pub places: Vec<UserId>,
    #[doc(hidden)]
    pub members: Vec<MemberRangeRequest>,
    #[doc(hidden)]
    pub bans: Vec<MemberRangeRequest>,
}

impl Missing {
    /// Whether no rows are missing, which means that the read found every state row that it needed in memory.
    pub fn is_empty(&self) -> bool {
        self.rows.is_empty() && self.places.is_empty() && self.members.is_empty() && self.bans.is_empty()
    }
}

/// A page of the users who have a member row in a group, including former members.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MembersAfter {
    /// The user ids, in ascending order.
    pub users: Vec<UserId>,
    /// The cursor for the next page. `None` if there are no more users.
    pub next_after: Option<UserId>,
}

/// A read view of the applied state, together with the rows loaded from disk for this read. Data that always stays in
/// memory is accessed through `Deref` to the state.
pub struct StateView<'a> {
    pub(super) state: &'a ShardState,
    brought: &'a Brought,
    missing: RefCell<Missing>,
    /// `None` for a local replica. For an excerpt of a remote shard, the shards for which it has undelivered effects.
    remote_outbox_targets: Option<&'a [ShardId]>,
}

impl Deref for StateView<'_> {
    type Target = ShardState;

    fn deref(&self) -> &ShardState {
        self.state
    }
}

impl<'a> StateView<'a> {
    /// Creates a view of the state in memory plus the rows in `brought`, which were loaded from disk. The loaded rows
    /// are discarded if they may be stale, that is, if newer versions may have been evicted from memory since the load.
    pub fn new(state: &'a ShardState, brought: &'a mut Brought) -> StateView<'a> {
        if brought.as_of < state.released() {
            *brought = Brought::default();
        }
        StateView { state, brought, missing: RefCell::default(), remote_outbox_targets: None }
    }

    /// Creates a view of an excerpt of a shard on another node. All rows of its tables are in `brought`.
    pub(super) fn of_remote_shard(
        state: &'a ShardState,
        brought: &'a Brought,
        outbox_targets: &'a [ShardId],
    ) -> StateView<'a> {
        StateView { state, brought, missing: RefCell::default(), remote_outbox_targets: Some(outbox_targets) }
    }

    /// Whether all the data requested from this view so far was in memory.
    pub fn is_complete(&self) -> bool {
        self.missing.borrow().is_empty()
    }

    /// Returns the data that callers requested from this view but that was not in memory.
    pub fn into_missing(self) -> Missing {
        self.missing.into_inner()
    }

    /// A conversation's row. `None` while an unfinished import keeps the conversation hidden.
    pub fn conversation(&self, id: ConversationId) -> Option<&'a ConversationRow> {
        self.any_conversation(id).filter(|row| !row.is_hidden())
    }

    /// Returns a conversation's state row, even if the conversation is still being imported.
    pub fn any_conversation(&self, id: ConversationId) -> Option<&'a ConversationRow> {
        self.get(&self.state.tables.conversations, &id)
    }

    /// Returns who may send messages in a 1:1 conversation.
    pub fn direct_state(&self, id: ConversationId) -> Option<DirectRow> {
        self.conversation(id)?.direct
    }

    /// A member's row, including that of a former member.
    pub fn member(&self, conversation: ConversationId, user: UserId) -> Option<&'a MemberRow> {
        let row = self.get(&self.state.tables.members, &(conversation, user));
        row.filter(|row| !row.is_blank())
    }

    /// The member row that determines which of a conversation's records `user` can read. The system user can read every
    /// record.
    pub fn reader(&self, conversation: ConversationId, user: UserId) -> Option<&'a MemberRow> {
        static FULL_ACCESS_MEMBER_ROW: LazyLock<MemberRow> =
            LazyLock::new(|| MemberRow::joined(SeqId(1), Ordinal(0), Role::Member, LogIndex(0)));
        if user == SYSTEM_USER {
            Some(LazyLock::force(&FULL_ACCESS_MEMBER_ROW))
        } else {
            self.member(conversation, user)
        }
    }

    /// Whether a conversation exists and is encrypted.
    #[doc(hidden)]
    pub fn is_encrypted(&self, conversation: ConversationId) -> bool {
        self.conversation(conversation).is_some_and(|row| row.encryption().is_some())
    }

    /// Checks that a message from this sender would be accepted now.
    pub fn check_may_write(&self, conversation: ConversationId, sender: UserId) -> Result<(), Refusal> {
        let row = self.conversation(conversation).ok_or(Refusal::NoSuchConversation)?;
        let now = self.state.time();
        match authorise_write(conversation, sender, row, || self.member(conversation, sender), now) {
            Err(Refusal::NotMember) => {
                row.authorise_watcher(sender, || self.ban(conversation, sender, now).is_some(), now)
            }
            checked => checked,
        }
    }

    /// A user's account row, if this shard stores the user's account.
    pub fn user(&self, id: UserId) -> Option<&'a UserRow> {
        self.get(&self.state.tables.users, &id)
    }

    /// The row that records who has claimed a name, if this shard stores that name.
    pub fn name(&self, name: &str) -> Option<&'a NameRow> {
        self.get(&self.state.tables.names, name)
    }

    /// A user's external id, if they have one and this shard stores their account.
    #[doc(hidden)]
    pub fn external_id(&self, user: UserId) -> Option<&'a str> {
        self.external_id_row(user).map(|row| row.id.as_str()).filter(|id| !id.is_empty())
    }

    fn external_id_row(&self, user: UserId) -> Option<&'a ExternalIdRow> {
        self.get(&self.state.tables.external_ids, &user)
    }

    /// The stored time at which a user was last connected, or 0 if there is none.
    pub fn last_seen(&self, user: UserId) -> TimeMs {
        // A node of an earlier release cannot be asked for this row.
        if self.level() < Level::TWELFTH {
            return TimeMs(0);
        }
        self.get(&self.state.tables.last_seen, &user).map_or(TimeMs(0), |row| row.at)
    }

    /// The state that `user` keeps about their 1:1 conversation with `peer`, if this shard stores the account of
    /// `user`.
    pub fn relation(&self, user: UserId, peer: UserId) -> Option<&'a RelationRow> {
        self.get(&self.state.tables.relations, &(user, peer))
    }

    /// The user's currently active push tokens, oldest first, if this shard stores the user's account.
    pub fn push_tokens(&self, user: UserId) -> Vec<&'a PushToken> {
        let (account, row) = (self.user(user), self.push_tokens_row(ConversationId::system(user)));
        let Some((account, row)) = account.zip(row) else { return Vec::new() };
        row.0.iter().filter(|one| one.is_awake(account, self.state.time())).collect()
    }

    /// The user's open sessions, if this shard stores the user's account.
    #[doc(hidden)]
    pub fn open_sessions(&self, user: UserId, now: TimeMs) -> Vec<crate::row::SessionSummary> {
        let (account, row) = (self.user(user), self.push_tokens_row(ConversationId::system(user)));
        account.map(|account| account.open_sessions(row.map_or(&[], |row| &row.0), now)).unwrap_or_default()
    }

    fn push_tokens_row(&self, place: ConversationId) -> Option<&'a PushTokensRow> {
        self.get(&self.state.tables.tokens, &place)
    }

    /// Returns the edit and reaction state of one page (a fixed range of consecutive seq_ids) of a conversation's
    /// messages.
    pub fn changes(&self, conversation: ConversationId, page: u64) -> Option<&'a ChangesRow> {
        self.get(&self.state.tables.changes, &(conversation, page))
    }

    /// An uploaded file's row. It exists only on the shard that stores the account of the file's owner.
    pub fn media(&self, id: MediaId) -> Option<&'a MediaRow> {
        self.get(&self.state.tables.media, &id)
    }

    /// A page of the older messages that refer to a file.
    #[doc(hidden)]
    pub fn media_page(&self, media: MediaId, page: u32) -> Option<&'a MediaPage> {
        self.get(&self.state.tables.media_pages, &(media, page))
    }

    /// A page of a conversation's recalled messages, or of the records that a member has hidden.
    pub(in crate::state) fn seq_page(
        &self,
        conversation: ConversationId,
        user: UserId,
        page: u32,
    ) -> Option<&'a SeqPage> {
        self.get(&self.state.tables.seq_pages, &(conversation, user, page))
    }

    /// A page of the replies in a thread.
    #[doc(hidden)]
    pub fn thread_page(&self, conversation: ConversationId, root: SeqId, page: u32) -> Option<&'a ThreadRow> {
        self.get(&self.state.tables.threads, &(conversation, root, page))
    }

    /// The newest pages of a conversation that mention `user`, or [`MentionsRow::EVERYONE`], in ascending order.
    #[doc(hidden)]
    pub fn mention_pages(&self, conversation: ConversationId, user: UserId) -> &'a [u64] {
        let row: Option<&'a MentionsRow> = self.get(&self.state.tables.mentions, &(conversation, user));
        row.map_or(&[], |row| &row.pages)
    }

    /// An account's identity and devices, if this shard stores the account.
    #[doc(hidden)]
    pub fn identity(&self, user: UserId) -> Option<&'a IdentityRow> {
        self.get(&self.state.tables.identities, &user)
    }

    /// The device that is bound to the session, or to the session of the minted token, with this id.
    #[doc(hidden)]
    pub fn bound_device(&self, user: UserId, id: u64) -> Option<&'a EnrolledDevice> {
        let (account, row) = (self.user(user), self.identity(user));
        let session = Some(account?.session_of(id)).filter(|session| *session != 0)?;
        row?.devices.iter().find(|device| device.session == session)
    }

    /// An item of a conversation's key log, or with a `piece` above 0 a piece of its data.
    #[doc(hidden)]
    pub fn key_log_row(&self, conversation: ConversationId, number: u64, piece: u8) -> Option<&'a KeyLogRow> {
        self.get(&self.state.tables.key_logs, &(conversation, number, piece))
    }

    /// The users who reacted to a message are stored in several rows. Returns the row with the number `part`.
    pub fn reactors(&self, conversation: ConversationId, seq: SeqId, part: u8) -> Option<&'a ReactorsRow> {
        self.get(&self.state.tables.reactors, &(conversation, seq, part))
    }

    /// A row of the queue of reports, if this shard stores the queue.
    #[doc(hidden)]
    pub fn report_row(&self, key: ReportKey) -> Option<&'a ReportRow> {
        self.get(&self.state.tables.reports, &key)
    }

    /// The row that tracks how much of their upload quota a user has used, if this shard stores the user's account.
    pub fn uploads(&self, user: UserId) -> Option<&'a UploadsRow> {
        self.get(&self.state.tables.uploads, &user)
    }

    /// The shards on which a user has or had a conversation, according to the place index, in ascending order. The list
    /// always includes this shard. `None` unless this shard stores the user's account and the index is in use.
    /// After a split it is also `None` for a remote shard, whose view lacks the shard table.
    pub fn indexed_shards(&self, user: UserId) -> Option<Vec<ShardId>> {
        match self.state.own.table_epoch {
            0 | 1 => self.listed_shards(user),
            _ if self.is_remote() => None,
            _ => self.indexed_shards_in(user, &self.state.shard_table()),
        }
    }

    /// Like [`StateView::indexed_shards`], for a reader's `table` that includes this shard. Each id is live in that table,
    /// or newer than it.
    #[doc(hidden)]
    pub fn indexed_shards_in(&self, user: UserId, table: &ShardTable) -> Option<Vec<ShardId>> {
        Some(self.state.resolve_places(self.listed_shards(user)?, table))
    }

    /// The number of splits that the place index has caught up with.
    #[doc(hidden)]
    pub fn indexed_splits(&self) -> u16 {
        self.state.own.splits.indexed
    }

    fn listed_shards(&self, user: UserId) -> Option<Vec<ShardId>> {
        if self.place_index() < PlaceIndexStage::InUse || !self.owns(ConversationId::system(user)) {
            if !self.is_complete() {
                // The view of a remote shard does not know the stage yet. Fetch the row in the same round trip.
                self.user_shards(user);
            }
            return None;
        }
        let mut shards = self.user_shards(user).map_or_else(Vec::new, |row| row.shards().to_vec());
        shards.insert(shards.partition_point(|other| *other < self.shard()), self.shard());
        Some(shards)
    }

    /// A user's row of the place index, even if the index is not in use yet.
    pub(crate) fn user_shards(&self, user: UserId) -> Option<&'a UserShardsRow> {
        self.get(&self.state.tables.user_shards, &user)
    }

    /// Whether the in-memory membership index lists any conversation for this user on this shard.
    pub fn is_somewhere(&self, user: UserId) -> bool {
        self.state.index.conversations_of(user).next().is_some() || self.is_remote() && !self.places_of(user).is_empty()
    }

    /// Returns, in no order, the conversations on this shard that a user belongs to or has left. Only the membership
    /// index is read, so the result may include conversations from an aborted import.
    pub fn places_of(&self, user: UserId) -> SmallVec<[ConversationId; 4]> {
        let mut conversations: SmallVec<_> = self.state.index.conversations_of(user).collect();
        if !self.state.is_whole() {
            match self
                .state
                .index
                .cached_on_disk_conversations(user)
                .or_else(|| self.brought.places.get(&user).map(Vec::as_slice))
            {
                Some(sealed) => conversations.extend_from_slice(sealed),
                None => self.missing.borrow_mut().places.push(user),
            }
            // A membership that was recently written to a segment is listed both in memory and on disk, so remove
            // duplicates.
            conversations.sort_unstable();
            conversations.dedup();
        }
        conversations
    }

    /// Returns this shard's conversations that a user belongs to or has left, in no particular order. If a member row
    /// must be loaded, the conversation's row is requested too, since the caller is likely to need it next.
    pub fn conversations_of(&self, user: UserId) -> Vec<(ConversationId, &'a MemberRow)> {
        let row = |id: ConversationId| {
            let member = self.member(id, user);
            if member.is_none() {
                self.conversation(id);
            }
            Some((id, member?))
        };
        self.places_of(user).into_iter().filter_map(row).collect()
    }

    /// Lists a conversation's current and former members whose user ids are above `after`. Returns about `rows_max` of
    /// them, starting with the lowest id.
    pub fn members_after(&self, group: ConversationId, after: UserId, rows_max: usize) -> MembersAfter {
        let range = MemberRangeRequest { group, after, rows_max };
        if let Some(both) = direct_conversation_users(group) {
            return range.page_of(both.collect(), None);
        }
        let stored = self.loaded_range(range, &self.brought.members, |missing| &mut missing.members);
        range.page_of(self.state.index.users_with_id_above(group, after), stored)
    }

    /// A user's ban from a group, if it is in force at `now`.
    #[doc(hidden)]
    pub fn ban(&self, group: ConversationId, user: UserId, now: TimeMs) -> Option<&'a Ban> {
        // Below level 8 there are no bans, and a replica on another node may not know their key.
        if self.level() < Level::EIGHTH {
            return None;
        }
        self.ban_row(group, user)?.in_force(now)
    }

    fn ban_row(&self, group: ConversationId, user: UserId) -> Option<&'a BanRow> {
        self.get(&self.state.tables.bans, &(group, user))
    }

    /// Like [`StateView::members_after`], for the users who are or ever were banned from the group. Only for a shard at
    /// format level 8 or above.
    #[doc(hidden)]
    pub fn ban_rows_after(&self, group: ConversationId, after: UserId, rows_max: usize) -> MembersAfter {
        let range = MemberRangeRequest { group, after, rows_max };
        let stored = self.loaded_range(range, &self.brought.bans, |missing| &mut missing.bans);
        let user_of = |((of, user), _): (&(ConversationId, UserId), &BanRow)| (*of == group).then_some(*user);
        let in_memory = match self.state.is_whole() {
            true => self.state.tables.bans.iter().filter_map(user_of).collect(),
            false => self.state.tables.bans.unsealed().filter_map(user_of).collect(),
        };
        range.page_of(in_memory, stored)
    }

    /// Looks up a range among those that were loaded from disk for this read. If it has not been loaded yet, adds it to
    /// the given list of missing ranges.
    fn loaded_range(
        &self,
        range: MemberRangeRequest,
        loaded: &'a HashMap<MemberRangeRequest, StoredMembersPage>,
        list: impl FnOnce(&mut Missing) -> &mut Vec<MemberRangeRequest>,
    ) -> Option<&'a StoredMembersPage> {
        if self.state.is_whole() {
            return None;
        }
        let page = loaded.get(&range);
        if page.is_none() {
            list(&mut self.missing.borrow_mut()).push(range);
        }
        page
    }

    /// Returns the result for a retry of a group membership change that was already accepted as the record `seq`.
    /// `asked` is the hash of the original request.
    #[doc(hidden)]
    pub fn retried_change_outcome(
        &self,
        change: &GroupChange,
        seq: SeqId,
        asked: BodyHash,
    ) -> Result<Outcome, Refusal> {
        retried_change_outcome(change, seq, asked, |user| self.member(change.group, user))
    }

    /// See [`ShardState::facts`].
    pub fn facts(&self) -> &'a ClusterMetadata {
        match self.remote_row(Key::Facts) {
            Some(Row::Facts(facts)) => facts,
            _ => self.state.facts(),
        }
    }

    /// See [`ShardState::inbox`].
    pub fn inbox(&self, from: ShardId) -> Option<InboxRow> {
        match self.remote_row(Key::Inbox(from)) {
            Some(Row::Inbox(inbox)) => Some(*inbox),
            _ => self.state.inbox(from),
        }
    }

    /// See [`ShardState::has_carried`].
    pub fn has_carried(&self, to: ShardId, upto: u64) -> bool {
        match self.remote_row(Key::Outbox(to)) {
            Some(Row::Outbox(head)) => head.first > upto,
            _ => self.state.has_carried(to, upto),
        }
    }

    /// See [`ShardState::last_effect_for`].
    pub fn last_effect_for(&self, to: ShardId) -> u64 {
        match self.remote_row(Key::Outbox(to)) {
            Some(Row::Outbox(head)) => head.first + head.count - 1,
            _ => self.state.last_effect_for(to),
        }
    }

    /// See [`ShardState::outbox_targets`].
    pub fn outbox_targets(&self) -> Vec<ShardId> {
        self.remote_outbox_targets.map_or_else(|| self.state.outbox_targets(), <[ShardId]>::to_vec)
    }

    /// Makes the view incomplete, because it lacks the row of `key`.
    pub(super) fn list_as_missing(&self, key: Key) {
        self.missing.borrow_mut().rows.push(key);
    }

    fn is_remote(&self) -> bool {
        self.remote_outbox_targets.is_some()
    }

    /// Looks up a row that a local replica always has in memory, but that must be fetched from a remote shard. `None`
    /// for a local replica.
    fn remote_row(&self, key: Key) -> Option<&'a Row> {
        if self.is_remote() { self.loaded_row(key) } else { None }
    }

    /// Looks up a row in its table, and then among the rows that were loaded from disk for this read.
    #[inline]
    fn get<V, Q>(&self, table: &'a Table<V::Id, V>, id: &Q) -> Option<&'a V>
    where
        V: TableRow<Id: std::borrow::Borrow<Q>>,
        Q: Hash + Eq + ToOwned<Owned = V::Id> + ?Sized,
    {
        match table.get_in_memory(id) {
            Some(row) => row,
            None => V::of(self.loaded_row(V::key(id.to_owned()))?),
        }
    }

    /// Looks up a key among the rows that were loaded from disk for this read. If the row has not been loaded yet, adds
    /// its key to the list of missing rows.
    pub(super) fn loaded_row(&self, key: Key) -> Option<&'a Row> {
        if self.state.is_whole() {
            return None;
        }
        match self.brought.rows.get(&key) {
            Some(row) => row.as_ref(),
            None => {
                if self.state.below.may_contain(&key) {
                    self.list_as_missing(key);
                }
                None
            }
        }
    }
}
