//! An immutable snapshot of the state rows that changed between two `Seal` commands (a "frozen generation"). The `Seal`
//! that ends the period writes a segment file, and these rows become that file's state delta.
//!
//! Invariants: each row has the value that it had at the `Seal` command, even if later entries have changed it.
//! Building the delta (the changed rows to write to the segment) takes no lock, because the frozen rows are shared with
//! the live state and never written again.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use logstore::id::{ConversationId, LogIndex, MediaId, SeqId, ShardId, TimeMs, UserId};

use super::member_index::Layer;
use crate::row::codec::StateRow;
use crate::row::{
    BanRow, ChangesRow, ClusterMap, ClusterMetadata, ConversationRow, ErasedRow, ExternalIdRow, Figures, Followers,
    InboxRow, Key, MediaPage, MediaRow, MemberRow, NameRow, OutboxHead, PushTokensRow, ReactorsRow, RelationRow,
    ReportKey, ReportRow, SeqPage, ShardRow, UploadsRow, UserRow, UserShardsRow,
};
use crate::state::engine::row::Row;
use crate::state::engine::row::codec::{
    encode_lifetimes_row, encode_membership_index_row, encode_outbox_page, encode_recall_marker, encode_trim_marker,
};
use crate::state::{OutboxRow, ShardState, UnsealedRedactions};
use crate::table::Sharded;

/// Each `Seal` command turns the rows changed since the previous one into a read-only (frozen) layer. This is how many
/// of the newest layers stay unmerged, unless `keep_frozen` was called.
const DEFAULT_UNMERGED_FROZEN_LAYERS: u64 = 1;

/// A snapshot of the shard state that is not stored in row tables. It is taken when a `Seal` command starts the writing
/// of a segment.
#[derive(Debug)]
pub(in crate::state) struct NonTableStateSnapshot {
    row: ShardRow,
    /// For each outbox (queue of messages to another shard) that has changed, the header that it had at the previous
    /// flush to a segment file.
    outboxes_before: Vec<(ShardId, OutboxHead)>,
    figures: Figures,
    facts: ClusterMetadata,
    followers: Option<Followers>,
    cluster_map: Option<Arc<ClusterMap>>,
    redactions: UnsealedRedactions,
    paged_recalls: Vec<(ConversationId, SeqId)>,
}

/// The state rows that changed between two `Seal` commands (which move log entries to a segment file). The rows stay in
/// memory while this value exists, so drop it once the segment that stores them is published.
#[derive(Clone, Debug)]
pub struct FrozenGeneration {
    at: Arc<NonTableStateSnapshot>,
    conversations: Arc<Sharded<ConversationId, ConversationRow>>,
    members: Arc<Sharded<(ConversationId, UserId), MemberRow>>,
    bans: Arc<Sharded<(ConversationId, UserId), BanRow>>,
    users: Arc<Sharded<UserId, UserRow>>,
    names: Arc<Sharded<String, NameRow>>,
    external_ids: Arc<Sharded<UserId, ExternalIdRow>>,
    relations: Arc<Sharded<(UserId, UserId), RelationRow>>,
    tokens: Arc<Sharded<ConversationId, PushTokensRow>>,
    changes: Arc<Sharded<(ConversationId, u64), ChangesRow>>,
    reactors: Arc<Sharded<(ConversationId, SeqId, u8), ReactorsRow>>,
    media: Arc<Sharded<MediaId, MediaRow>>,
    uploads: Arc<Sharded<UserId, UploadsRow>>,
    user_shards: Arc<Sharded<UserId, UserShardsRow>>,
    seq_pages: Arc<Sharded<(ConversationId, UserId, u32), SeqPage>>,
    media_pages: Arc<Sharded<(MediaId, u32), MediaPage>>,
    reports: Arc<Sharded<ReportKey, ReportRow>>,
    outboxes: Arc<Sharded<ShardId, OutboxRow>>,
    inboxes: Arc<Sharded<ShardId, InboxRow>>,
    index: Arc<Layer>,
}

impl FrozenGeneration {
    /// The sequence number of the `Seal` command that froze these rows for writing to a segment file.
    pub fn generation(&self) -> u64 {
        self.at.row.generation
    }

    /// The log index of the `Seal` command (a flush to a segment file) at which these rows became read-only.
    pub fn sealed_at(&self) -> LogIndex {
        self.at.row.applied
    }

    /// The log timestamp of the `Seal` command that made these rows read-only, so that they can be written to a
    /// segment.
    pub fn time(&self) -> TimeMs {
        self.at.row.own.time
    }

    /// Returns every changed row (the state delta) as an encoded key and value, in ascending key order. A value of
    /// `None` means that the row was deleted. See `docs/format.md` for the encodings. Tables are sorted one at a time,
    /// so sorting needs 32 bytes of memory per row of the largest table.
    pub fn delta(&self) -> impl Iterator<Item = (Bytes, Option<Bytes>)> + '_ {
        let conversations = lazy_iterator(|| sorted_encoded_rows(&self.conversations, Key::Conversation));
        let members = lazy_iterator(|| {
            sorted_encoded_rows(&self.members, |(conversation, user)| Key::Member(conversation, user))
        });
        let bans = lazy_iterator(|| sorted_encoded_rows(&self.bans, |(group, user)| Key::Ban(group, user)));
        let users = lazy_iterator(|| sorted_encoded_rows(&self.users, Key::User));
        let names = lazy_iterator(|| sorted_encoded_rows(&self.names, Key::Name));
        let external_ids = lazy_iterator(|| sorted_encoded_rows(&self.external_ids, Key::ExternalId));
        let relations =
            lazy_iterator(|| sorted_encoded_rows(&self.relations, |(user, peer)| Key::Relation(user, peer)));
        let heads = lazy_iterator(|| sorted_rows_encoded_with(&self.outboxes, Key::Outbox, |row| row.head().encode()));
        let pages = lazy_iterator(|| self.outbox_pages());
        let inboxes = lazy_iterator(|| sorted_encoded_rows(&self.inboxes, Key::Inbox));
        let shard = lazy_iterator(|| [(Key::Shard.encode(), Some(self.at.row.encode()))].into_iter());
        let ids = conversations.chain(members).chain(users).chain(names).chain(relations);
        let notes = lazy_iterator(|| self.removal_marker_rows());
        let places = lazy_iterator(|| self.membership_index_rows());
        let figures = lazy_iterator(|| [(Key::Figures.encode(), Some(self.at.figures.encode()))].into_iter());
        let facts = Some(&self.at.facts).filter(|facts| facts.was_ever_set());
        let facts = facts.map(|facts| (Key::Facts.encode(), Some(facts.encode())));
        let tokens = lazy_iterator(|| sorted_encoded_rows(&self.tokens, Key::PushTokens));
        let followers = self.at.followers.as_ref().map(|row| (Key::Followers.encode(), Some(row.encode())));
        let own = inboxes.chain(shard).chain(notes).chain(places).chain(figures).chain(facts);
        let changes = lazy_iterator(|| {
            sorted_encoded_rows(&self.changes, |(conversation, page)| Key::Changes(conversation, page))
        });
        let reactors = |(conversation, seq, part)| Key::Reactors(conversation, seq, part);
        let changed = changes.chain(lazy_iterator(move || sorted_encoded_rows(&self.reactors, reactors)));
        let media = lazy_iterator(|| sorted_encoded_rows(&self.media, Key::Media));
        let uploads = lazy_iterator(|| sorted_encoded_rows(&self.uploads, Key::Uploads));
        let user_shards = lazy_iterator(|| sorted_encoded_rows(&self.user_shards, Key::UserShards));
        let seq_pages = lazy_iterator(|| {
            sorted_encoded_rows(&self.seq_pages, |(conversation, user, page)| Key::SeqPage(conversation, user, page))
        });
        let media_pages =
            lazy_iterator(|| sorted_encoded_rows(&self.media_pages, |(media, page)| Key::MediaPage(media, page)));
        let reports = lazy_iterator(|| sorted_encoded_rows(&self.reports, Key::Reports));
        let woken = tokens.chain(followers);
        let lifetimes = lazy_iterator(|| self.message_lifetime_rows());
        let files = media.chain(uploads);
        let redactions = self.at.redactions.iter();
        let redactions = redactions.map(|(note, index)| {
            (Key::Redacted(Box::new(note.clone())).encode(), Some(Row::Redacted(*index).encode()))
        });
        let map = self.at.cluster_map.as_deref().map(|map| (Key::ClusterMap.encode(), Some(map.encode())));
        let notes = lifetimes.chain(redactions).chain(map);
        ids.chain(heads)
            .chain(pages)
            .chain(own)
            .chain(changed)
            .chain(woken)
            .chain(files)
            .chain(notes)
            .chain(user_shards)
            .chain(bans)
            .chain(seq_pages)
            .chain(media_pages)
            .chain(reports)
            .chain(external_ids)
    }

    fn membership_index_rows(&self) -> impl Iterator<Item = (Bytes, Option<Bytes>)> + '_ {
        let mut places: Vec<_> = self.index.memberships().collect();
        places.sort_unstable();
        places
            .into_iter()
            .map(|(user, conversation)| (Key::Place(user, conversation).encode(), Some(encode_membership_index_row())))
    }

    /// The marker rows that tell compaction what was trimmed, recalled or erased since the previous `Seal` command.
    fn removal_marker_rows(&self) -> impl Iterator<Item = (Bytes, Option<Bytes>)> + use<> {
        let after = self.at.row.window.last().map_or(LogIndex(0), |ended| ended.after);
        let mut notes = Vec::new();
        for (conversation, row) in self.conversations.iter() {
            let Some(upkeep) = &row.upkeep else { continue };
            if upkeep.floor.trimmed_at > after {
                notes.push((Key::trimmed(*conversation), encode_trim_marker(upkeep.floor.before)));
            }
            let recalled = upkeep.recalled.iter().filter(|each| each.recalled_at > after);
            notes.extend(recalled.map(|each| (Key::recalled(*conversation, each.seq), encode_recall_marker())));
        }
        let paged = self.at.paged_recalls.iter();
        notes.extend(paged.map(|(conversation, seq)| (Key::recalled(*conversation, *seq), encode_recall_marker())));
        for ((conversation, _), row) in self.changes.iter() {
            let recalled = row.messages.iter().filter(|changed| changed.recalled_at > after);
            let edits = recalled.flat_map(|changed| &changed.edits);
            notes.extend(edits.map(|edit| (Key::recalled(*conversation, *edit), encode_recall_marker())));
        }
        let erasures = self.at.row.own.erasures.list().iter().filter(|erasure| erasure.upto > after);
        notes.extend(erasures.map(|erasure| {
            let row = ErasedRow { upto: erasure.upto, asked: erasure.asked };
            (Key::Erased(erasure.user), row.encode())
        }));
        notes.sort_unstable_by(|(one, _), (other, _)| one.cmp(other));
        // Remove duplicates from the rows that list removed records. An edit record can be listed twice: once if it is
        // recalled directly (the state does not know record kinds, so it allows that), and again when its message is
        // recalled.
        notes.dedup();
        notes.into_iter().map(|(key, value)| (key.encode(), Some(value)))
    }

    /// Returns one row of message lifetimes for each changed conversation that has expiring messages. Compaction reads
    /// these rows. A conversation gets a new row in every segment that covers a period in which it was active.
    fn message_lifetime_rows(&self) -> impl Iterator<Item = (Bytes, Option<Bytes>)> + use<> {
        let rows = self.conversations.iter().filter(|(_, row)| !row.lifetimes().is_empty());
        let note = |(id, row): &(ConversationId, ConversationRow)| {
            (Key::Lifetimes(*id).encode(), Some(encode_lifetimes_row(row.lifetimes())))
        };
        let mut notes: Vec<_> = rows.map(note).collect();
        notes.sort_unstable_by(|(one, _), (other, _)| one.cmp(other));
        notes.into_iter()
    }

    /// The rows to write for each changed outbox, one per page of its queued messages. A page that an earlier segment
    /// stored and that is now empty gets a deletion (`None`).
    fn outbox_pages(&self) -> impl Iterator<Item = (Bytes, Option<Bytes>)> + '_ {
        let mut outboxes: Vec<_> = self.outboxes.iter().map(|(to, row)| (*to, row)).collect();
        outboxes.sort_unstable_by_key(|(to, _)| *to);
        outboxes.into_iter().flat_map(move |(to, row)| {
            let (now, before) = (row.head().pages(), self.previously_sealed_outbox_pages(to));
            let gone = before.filter({
                let now = now.clone();
                move |page| !now.contains(page)
            });
            let mut pages: Vec<u64> = now.clone().chain(gone).collect();
            pages.sort_unstable();
            pages.into_iter().map(move |page| {
                let value = now.contains(&page).then(|| encode_outbox_page(row.page(page)));
                (Key::OutboxPage(to, page).encode(), value)
            })
        })
    }

    fn previously_sealed_outbox_pages(&self, to: ShardId) -> Range<u64> {
        let before = self.at.outboxes_before.iter().find(|(shard, _)| *shard == to);
        before.map_or(0..0, |(_, head)| head.pages())
    }
}

impl ShardState {
    /// Each `Seal` command turns the rows changed since the previous one into a read-only (frozen) layer. After this
    /// call, each such layer stays separate until [`ShardState::release_published`] is called. Code that builds
    /// segments must call this before the first entry is applied. Each kept layer costs the memory of its rows, and one
    /// more lookup whenever a row is not found in a newer layer.
    pub fn keep_frozen(&mut self) {
        self.kept_from = self.generation();
    }

    /// The snapshot of changed rows taken at the `Seal` command numbered `generation`. `None` if those rows have
    /// already been merged into the base layer, which holds all older rows.
    pub fn frozen(&self, generation: u64) -> Option<FrozenGeneration> {
        let age = usize::try_from(self.generation().checked_sub(generation.checked_add(1)?)?).ok()?;
        let at = self.at_seals.iter().rev().nth(age)?.clone();
        debug_assert_eq!(
            at.row.generation, generation,
            "the row snapshot must belong to the requested segment, because segments are numbered consecutively"
        );
        Some(FrozenGeneration {
            at,
            conversations: self.conversations.frozen(age)?,
            members: self.members.frozen(age)?,
            bans: self.bans.frozen(age)?,
            users: self.users.frozen(age)?,
            names: self.names.frozen(age)?,
            external_ids: self.external_ids.frozen(age)?,
            relations: self.relations.frozen(age)?,
            tokens: self.tokens.frozen(age)?,
            changes: self.changes.frozen(age)?,
            reactors: self.reactors.frozen(age)?,
            media: self.media.frozen(age)?,
            uploads: self.uploads.frozen(age)?,
            user_shards: self.user_shards.frozen(age)?,
            seq_pages: self.seq_pages.frozen(age)?,
            media_pages: self.media_pages.frozen(age)?,
            reports: self.reports.frozen(age)?,
            outboxes: self.outboxes.frozen(age)?,
            inboxes: self.inboxes.frozen(age)?,
            index: self.index.frozen(age)?,
        })
    }

    /// How many of the newest read-only row layers are kept separate instead of being merged into the base layer. Each
    /// `Seal` command freezes the changed rows into one such layer.
    pub(in crate::state) fn frozen_layers_to_keep(&self) -> usize {
        self.generation().saturating_sub(self.kept_from).max(DEFAULT_UNMERGED_FROZEN_LAYERS) as usize
    }

    pub(in crate::state) fn release_frozen_generations_upto(&mut self, upto: u64) {
        if self.kept_from != u64::MAX {
            self.kept_from = self.kept_from.max(upto.saturating_add(1));
        }
    }

    /// Copies the state that is kept outside the tables, so that it can be written to the next segment file. Called
    /// while a `Seal` command is applied, before the tables' changes are frozen for that segment.
    pub(in crate::state) fn capture_state_at_seal(&mut self) {
        let heads = self.outboxes.rows_written_since_freeze().filter_map(|(to, _, before)| Some((*to, before?.head())));
        let (row, figures, facts) = (self.shard_row(), self.figures, self.facts.clone());
        let (followers, cluster_map) = (self.followers.clone(), self.cluster_map.clone());
        let redactions = std::mem::take(&mut self.redactions);
        let at = NonTableStateSnapshot {
            outboxes_before: heads.collect(),
            row,
            figures,
            facts,
            followers,
            cluster_map,
            redactions,
            paged_recalls: std::mem::take(&mut self.unsealed_recalls),
        };
        self.at_seals.push_back(Arc::new(at));
        while self.at_seals.len() > self.frozen_layers_to_keep() {
            self.at_seals.pop_front();
        }
    }

    fn shard_row(&self) -> ShardRow {
        let (floor, window) = self.dedup.window();
        ShardRow { applied: self.applied, generation: self.generation() - 1, own: self.own.clone(), floor, window }
    }
}

/// The rows of a layer, ascending by key.
fn sorted_encoded_rows<K: Ord + Clone, V: StateRow>(
    layer: &Sharded<K, V>,
    key: impl Fn(K) -> Key,
) -> impl Iterator<Item = (Bytes, Option<Bytes>)> {
    sorted_rows_encoded_with(layer, key, StateRow::encode)
}

fn sorted_rows_encoded_with<K: Ord + Clone, V>(
    layer: &Sharded<K, V>,
    key: impl Fn(K) -> Key,
    encode: impl Fn(&V) -> Bytes,
) -> impl Iterator<Item = (Bytes, Option<Bytes>)> {
    let mut rows: Vec<(K, &V)> = layer.iter().map(|(key, row)| (key.clone(), row)).collect();
    rows.sort_unstable_by(|(one, _), (other, _)| one.cmp(other));
    rows.into_iter().map(move |(id, row)| (key(id).encode(), Some(encode(row))))
}

/// An iterator that calls `begin` only when its first item is requested.
fn lazy_iterator<I: Iterator>(begin: impl FnOnce() -> I) -> impl Iterator<Item = I::Item> {
    std::iter::once_with(begin).flatten()
}
