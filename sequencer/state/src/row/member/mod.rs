//! A member's row.

pub(super) mod in_group;
pub(super) mod settings;

use std::hash::{Hash, Hasher};
use std::sync::Arc;

use logstore::id::{LogIndex, Ordinal, SeqId, TimeMs};
use skein_model::FIXED_LIMITS;
use smallvec::{SmallVec, smallvec};

use crate::Level;
use crate::row::{InGroup, PersonalRow};

/// A membership interval, `[join, end)` in seq_ids. `end` is the leave record's seq_id + 1, so the leave record is the
/// last one that a departing member receives.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Interval {
    /// The seq_id of the record that made the user a member.
    pub join: SeqId,
    /// The first seq_id after the membership ended. `None` while the user is still a member.
    pub end: Option<SeqId>,
}

impl Interval {
    /// Whether the record with this seq_id lies within the membership interval.
    pub fn holds(&self, seq: SeqId) -> bool {
        self.join <= seq && self.end.is_none_or(|end| seq < end)
    }
}

/// A member's role, which determines their permissions.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Role {
    /// May do everything.
    Owner,
    /// A group admin, who may add and remove members.
    Admin,
    /// May send messages.
    Member,
}

/// One user's state in a conversation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberRow {
    /// The ranges of seq_ids during which the user was a member. Ended ranges are kept, and the last range may still be
    /// open.
    pub intervals: SmallVec<[Interval; 1]>,
    /// Records before this seq_id are hidden from the member, even within their membership intervals.
    pub visible_from: SeqId,
    /// The user's role in the group. It applies only while they are a member.
    pub role: Role,
    /// The seq_id up to which messages were delivered to the member.
    pub delivered: SeqId,
    /// The seq_id up to which the member has read.
    pub read: SeqId,
    /// The conversation's ordinal (its running count of messages that count as unread) at seq_id `read`.
    pub read_ordinal: Ordinal,
    /// The conversation's ordinal just before the member last joined. The ordinal is the running count of messages of
    /// the kinds that can be unread. If the member has cleared the conversation since joining, this is the ordinal of
    /// the last cleared record.
    pub join_ordinal: Ordinal,
    /// The conversation's running message count (its ordinal) and the log timestamp at the moment when the user last
    /// left. Both are 0 if they never left. After leaving, the user's conversation list shows nothing newer than this
    /// for the conversation. Nobody leaves a 1:1, and there the timestamp can be when the user opened it.
    pub left_at: (Ordinal, TimeMs),
    /// The index of the log entry that last changed this row.
    pub changed_at: LogIndex,
    /// The seq_id up to which push notifications were sent to the member, so that the next leader does not repeat them.
    pub woken: SeqId,
    /// The member's private settings for the conversation. `None` means the defaults. In an `Arc`, so that versions of
    /// the row share them.
    pub personal: Option<Arc<PersonalRow>>,
    /// The member's group-specific data other than their role, if any. In an `Arc`, so that versions of the row share
    /// it.
    pub in_group: Option<Arc<InGroup>>,
    /// Whether the user opened this 1:1 conversation before it had any message. If so, they see it even while it is
    /// empty. Stored only at format level 3 and above.
    pub opened: bool,
}

impl MemberRow {
    /// Maximum number of a user's membership intervals in one conversation. It is bounded because each record is checked
    /// against all of them. From format level 8, a further join makes room; below it, the join is refused.
    pub const INTERVALS_MAX: usize = FIXED_LIMITS.member_returns;

    /// The member row of a user who joins for the first time, at record `seq`. Earlier records are hidden from them.
    pub(crate) fn joined(seq: SeqId, ordinal: Ordinal, role: Role, index: LogIndex) -> MemberRow {
        MemberRow {
            intervals: smallvec![Interval { join: seq, end: None }],
            visible_from: seq,
            role,
            delivered: SeqId(0),
            read: SeqId(0),
            read_ordinal: Ordinal(0),
            join_ordinal: ordinal,
            left_at: (Ordinal(0), TimeMs(0)),
            changed_at: index,
            woken: SeqId(0),
            personal: None,
            in_group: None,
            opened: false,
        }
    }

    /// Creates a member row with no membership intervals, for a user who was never a member. An aborted import leaves
    /// such rows behind.
    pub fn blank() -> MemberRow {
        MemberRow { intervals: SmallVec::new(), ..MemberRow::joined(SeqId(0), Ordinal(0), Role::Member, LogIndex(0)) }
    }

    /// Whether the user has never been a member of the conversation.
    pub fn is_blank(&self) -> bool {
        self.intervals.is_empty()
    }

    /// Whether the user is a member now.
    pub fn is_active(&self) -> bool {
        self.intervals.last().is_some_and(|i| i.end.is_none())
    }

    /// Whether the user may see a record.
    pub fn sees(&self, seq: SeqId) -> bool {
        seq >= self.visible_from && self.intervals.iter().any(|i| i.holds(seq))
    }

    /// Brings the intervals back within their limit after a join. Two that touch become one; failing that, the shortest
    /// is forgotten, so the user never comes to see more than before. The latest leave and join are kept as they are,
    /// because they answer retries.
    pub(crate) fn limit_intervals(&mut self) {
        if self.intervals.len() <= Self::INTERVALS_MAX {
            return;
        }
        let older = &self.intervals[..self.intervals.len() - 2];
        if let Some(at) = older.windows(2).position(|pair| pair[0].end == Some(pair[1].join)) {
            let next = self.intervals.remove(at + 1);
            self.intervals[at].end = next.end;
            return;
        }
        let length = |interval: &Interval| interval.end.map_or(u64::MAX, |end| end.0.saturating_sub(interval.join.0));
        let Some((shortest, _)) = older.iter().enumerate().min_by_key(|(_, interval)| length(interval)) else { return };
        // A cleared history is recognized by a `visible_from` above the first join, so that has to stay true.
        let has_cleared = self.visible_from > self.intervals[0].join;
        self.intervals.remove(shortest);
        if has_cleared {
            self.visible_from = self.visible_from.max(self.intervals[0].join.next());
        }
    }

    /// The lowest format level that can store this row.
    pub(crate) fn level(&self) -> Level {
        if !self.extra().is_empty() || self.paged_hidden().is_some() {
            return Level::EIGHTH;
        }
        if self.opened || self.name_at_leave().is_some() { Level::THIRD } else { Level::FIRST }
    }
}

/// The field `opened` is left out of the hash while it is false. Rows written at format levels 1 and 2 thus hash to the
/// same state digest in every release.
impl Hash for MemberRow {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        (&self.intervals, self.visible_from, self.role, self.delivered, self.read, self.read_ordinal).hash(hasher);
        (self.join_ordinal, self.left_at, self.changed_at, self.woken, &self.personal, &self.in_group).hash(hasher);
        if self.opened {
            self.opened.hash(hasher);
        }
    }
}
