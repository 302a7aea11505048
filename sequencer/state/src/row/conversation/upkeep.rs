//! Optional state that few conversations need: trims, recalls, edited messages, threads, retention, message lifetimes,
//! import progress, keys, drafts and calls in 1:1 conversations, and data that a group stores for its former members.
//!
//! Invariants: a removal never changes seq_ids or ordinals (the running message counts used for unread totals).
//! Recalled messages are listed in ascending order, and all lie above the trim point (the "floor"). From format level 8,
//! further recalls are stored in pages (`seq_page.rs`). A reader that checks both sees a removal at once, even before
//! compaction has removed the data from files.

use std::hash::{Hash, Hasher};
use std::sync::Arc;

use logstore::Lifetime;
use logstore::id::{LogIndex, Ordinal, SeqId, TimeMs, UserId};
use skein_model::{FIXED_LIMITS, ImportId, Retention};

use crate::row::{DailyCount, DirectRow, Encryption, GroupSettings, OpenCall, PagedSeqs};

/// The optional parts of a conversation's state, such as its trim point, recalled messages and retention policy.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Upkeep {
    /// The conversation's trim point, below which its records have been removed.
    pub floor: Floor,
    /// The recalled messages that have not been trimmed from the conversation, in ascending order. From format
    /// level 8, the list stops growing at 64 messages, and further ones are stored in separate rows.
    pub recalled: Vec<Recalled>,
    /// The conversation's retention policy. `None` selects the cluster's default.
    pub retention: Option<Retention>,
    /// The import that created the conversation, whether in progress or finished.
    pub import: Option<Importing>,
    /// The lowest and highest seq_id among the messages that have an edit or reaction.
    pub changed: Option<(SeqId, SeqId)>,
    /// Message lifetimes, in ascending order of the first record that each applies to. Empty if messages never expire.
    pub lifetimes: Vec<Lifetime>,
    /// The drafts of a 1:1's two users, in ascending user order and never empty strings. Group members' drafts are in
    /// their own rows.
    pub drafts: Vec<(UserId, Arc<str>)>,
    /// The name that a group had before it was first renamed with the shard at format level 3. Members who had left
    /// before that rename still see this name.
    pub first_name: Option<String>,
    /// The former members who left while an invitation that they had sent was pending, in ascending order. They are not
    /// notified of its outcome. Stored only at format level 3 and above.
    pub former_inviters: Vec<UserId>,
    /// The range of the recalled messages that are stored in pages. Only at format level 8 and above.
    #[doc(hidden)]
    pub paged_recalls: Option<PagedSeqs>,
    /// How often a limit was exceeded on one day: that on unread signals in a system log, and that on lifetimes in
    /// other conversations. Only at format level 8 and above.
    #[doc(hidden)]
    pub beyond_limit: DailyCount,
    /// The key of the newest record that a plain import has added, or 0. Only at format level 10 and above.
    #[doc(hidden)]
    pub last_imported_key: u64,
    /// The lowest and highest seq_id among the roots of threads. Only at format level 11 and above.
    #[doc(hidden)]
    pub thread_roots: Option<(SeqId, SeqId)>,
    /// The open call of a 1:1. Only at format level 11 and above.
    #[doc(hidden)]
    pub call: Option<Box<OpenCall>>,
    /// The keys of an encrypted conversation. Only at format level 11 and above.
    #[doc(hidden)]
    pub encryption: Option<Box<Encryption>>,
}

/// Fields added in later format levels are left out of the hash while they are unset. Rows written at earlier levels
/// thus hash to the same state digest in every release.
impl Hash for Upkeep {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        let Upkeep {
            floor,
            recalled,
            retention,
            import,
            changed,
            lifetimes,
            drafts,
            first_name,
            former_inviters,
            paged_recalls,
            beyond_limit,
            last_imported_key,
            thread_roots,
            call,
            encryption,
        } = self;
        (floor, recalled, retention, import, changed, lifetimes, drafts).hash(hasher);
        if self.has_level_3_fields() {
            (first_name, former_inviters).hash(hasher);
        }
        if self.has_outgrown_level_7() {
            (paged_recalls, beyond_limit).hash(hasher);
        }
        if *last_imported_key != 0 {
            last_imported_key.hash(hasher);
        }
        if thread_roots.is_some() {
            thread_roots.hash(hasher);
        }
        if call.is_some() {
            call.hash(hasher);
        }
        if encryption.is_some() {
            encryption.hash(hasher);
        }
    }
}

/// The progress of a conversation's import.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Importing {
    /// The import's id.
    pub import: ImportId,
    /// The index of the log entry that began or ended the import.
    pub at: LogIndex,
    /// Whether the import is complete. Until then, the conversation is hidden.
    pub is_over: bool,
    /// For a 1:1 conversation being imported: who may send in it, as reported by the shards that store the two users'
    /// accounts. These permissions remain if the import is aborted.
    pub before: Option<DirectRow>,
}

/// A conversation's trim point. Records below it have been removed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Floor {
    /// The seq_id of the first record that remains after trimming, or 0 if nothing was trimmed.
    pub before: SeqId,
    /// The last trimmed record's ordinal (its number among the messages that count as unread).
    pub ordinal: Ordinal,
    /// The log time of the last record trimmed.
    pub time: TimeMs,
    /// The index of the log entry that last trimmed the conversation.
    pub trimmed_at: LogIndex,
}

/// A recalled message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Recalled {
    /// The recalled message's seq_id.
    pub seq: SeqId,
    /// The recalled message's number in its conversation, counting only the kinds of message that can be unread.
    pub ordinal: Ordinal,
    /// The recalled message's sender.
    pub sender: UserId,
    /// The index of the log entry that recalled the message.
    pub recalled_at: LogIndex,
}

impl Upkeep {
    /// The maximum number of recalled messages that a conversation's row can list. A full list takes 128 KiB. Below
    /// format level 8, further recalls are refused until old records are trimmed, which removes them from the list.
    pub const RECALLED_MAX: usize = FIXED_LIMITS.recalled_messages;
    /// The share of [`Self::RECALLED_MAX`] available to members who recall their own messages. The rest is reserved for
    /// group admins and operators.
    pub const RECALLED_BY_MEMBERS_MAX: usize = FIXED_LIMITS.recalled_by_members;
    /// Maximum number of one member's messages in a conversation's list of recalled messages, so that one user cannot
    /// fill the whole list.
    pub const RECALLED_OF_ONE_MAX: usize = FIXED_LIMITS.recalled_by_one;
    /// From format level 8, a recall is stored in a page if the list has this many. The list then takes 2 KiB, and most
    /// conversations never need a page.
    #[doc(hidden)]
    pub const RECALLED_BEFORE_PAGING: usize = 64;

    /// Whether the record's body is gone, because the message was recalled or the conversation's oldest records were
    /// trimmed. Only the recalls in [`Upkeep::recalled`] count; [`StateView::has_removed`](crate::state::StateView::has_removed)
    /// knows all of them.
    pub fn has_removed(&self, seq: SeqId) -> bool {
        seq < self.floor.before || self.is_recalled(seq)
    }

    /// Counts the recalled messages that were not sent by `user` and whose ordinal is in `(above, upto]`. A message's
    /// ordinal is its position among the messages that can count as unread.
    pub fn recalled_of_others(&self, user: UserId, above: Ordinal, upto: Ordinal) -> u64 {
        let from = self.recalled.partition_point(|each| each.ordinal <= above);
        let within = self.recalled[from..].iter().take_while(|each| each.ordinal <= upto);
        within.filter(|each| each.sender != user).count() as u64
    }

    /// Whether a message may be the root of a thread. If not, no row needs to be read to find its replies.
    #[doc(hidden)]
    pub fn may_have_replies(&self, seq: SeqId) -> bool {
        self.thread_roots.is_some_and(|(first, last)| (first..=last).contains(&seq))
    }

    /// Whether all of these rarely needed conversation fields have their default values.
    pub fn is_empty(&self) -> bool {
        *self == Upkeep::default()
    }

    /// Whether this is a valid list of former inviters: strictly ascending, and no longer than the limit on pending
    /// invitations.
    pub fn are_former_inviters(users: &[UserId]) -> bool {
        users.len() <= GroupSettings::PENDING_MAX && users.is_sorted_by(|one, next| one < next)
    }

    pub(crate) fn has_level_3_fields(&self) -> bool {
        self.first_name.is_some() || !self.former_inviters.is_empty()
    }

    /// Whether the state needs format level 8, because it exceeds a limit of the earlier levels.
    pub(crate) fn has_outgrown_level_7(&self) -> bool {
        self.paged_recalls.is_some() || self.beyond_limit.count > 0 || self.lifetimes.len() > Self::LIFETIMES_MAX
    }

    pub(crate) fn is_recalled(&self, seq: SeqId) -> bool {
        self.recalled.binary_search_by_key(&seq, |each| each.seq).is_ok()
    }

    /// Whether the list of recalled messages has room for another. Pass `member` when an ordinary member recalls their
    /// own message, because additional limits then apply.
    pub(crate) fn recall_list_has_room(&self, member: Option<UserId>) -> bool {
        let is_below_share = |user: UserId| {
            let own = self.recalled.iter().filter(|each| each.sender == user).count();
            self.recalled.len() < Self::RECALLED_BY_MEMBERS_MAX && own < Self::RECALLED_OF_ONE_MAX
        };
        self.recalled.len() < Self::RECALLED_MAX && member.is_none_or(is_below_share)
    }

    /// Adds a message to the list of recalled messages. It must not be in the list already.
    pub(crate) fn recall(&mut self, recalled: Recalled) {
        let place = self.recalled.partition_point(|each| each.seq < recalled.seq);
        self.recalled.insert(place, recalled);
    }

    /// Records that the conversation's oldest records were removed (trimmed), up to the point that `floor` describes.
    pub(crate) fn trim(&mut self, floor: Floor) {
        let Floor { ordinal, time, .. } = self.floor;
        self.floor = Floor { ordinal: floor.ordinal.max(ordinal), time: floor.time.max(time), ..floor };
        self.recalled.retain(|each| each.seq >= floor.before);
        self.paged_recalls = self.paged_recalls.and_then(|set| set.within(floor.before, set.last));
        let over = self.lifetimes.partition_point(|lifetime| lifetime.from <= floor.before);
        self.lifetimes.drain(..over.saturating_sub(1));
    }
}
