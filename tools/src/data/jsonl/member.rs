//! Converts conversation members and their per-user settings between JSON lines and state rows.
//!
//! A membership interval whose end is 0 is still open: the user is currently a member.

use std::sync::Arc;

use logstore::id::{LogIndex, Ordinal, SeqId, TimeMs, UserId};
use sequencer::Marks;
use sequencer::state::{InGroup, Interval, MemberRow, PersonalRow, Role};
use serde::{Deserialize, Serialize};

use super::paged::{range_of_row, range_to_row};
use super::value::{Number, is_default};

/// Export line for a current or former member. It belongs to the most recent conversation line.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Member {
    /// The member's user id.
    pub user: Number,
    /// The member's role: owner, admin or member.
    pub role: RoleName,
    /// The seq_id of the first record visible to the member.
    pub visible_from: u64,
    /// The seq_id up to which records were delivered to the member.
    pub delivered: u64,
    /// The seq_id up to which the member has read.
    pub read: u64,
    /// Number of countable messages (those that count as unread) up to the member's read position.
    pub read_ordinal: u64,
    /// The conversation's running message count when the member last joined. It includes only messages that can count
    /// as unread.
    pub join_ordinal: u64,
    /// The number of messages in the conversation when the member last left, including only the kinds of message that
    /// count as unread.
    pub left_ordinal: u64,
    /// When the member last left.
    pub left_ms: u64,
    /// The seq_id ranges during which the user was a member: inclusive start, exclusive end. An end of 0 means that
    /// they still are.
    pub intervals: Vec<(u64, u64)>,
    /// Settings that only this member sees.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub personal: Option<Personal>,
    /// Nickname in the group, or empty.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub nickname: String,
    /// The seq_id of the group announcement that the member has confirmed, or 0 if they have confirmed none.
    #[serde(default, skip_serializing_if = "is_default")]
    pub confirmed: u64,
    /// The group's name when the member left, if it had been renamed by then.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name_at_leave: Option<String>,
    /// Whether the member opened this 1:1 conversation while it still had no messages.
    #[serde(default, skip_serializing_if = "is_default")]
    pub opened: bool,
    /// Application-defined data in the group, or empty.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub extra: String,
}

/// One member's personal settings for a conversation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Personal {
    /// Whether the member has pinned the conversation to the top of their conversation list.
    pub pinned: bool,
    /// Muted until this time; 0 if not muted.
    pub muted_until_ms: u64,
    /// Archived.
    pub archived: bool,
    /// Marked as unread.
    pub unread: bool,
    /// The seq_ids of the records that the member has hidden.
    pub hidden: Vec<u64>,
    /// The conversation is hidden from the member's list until its message count reaches this value. Only the kinds of
    /// message that can be unread are counted.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub hidden_below: Option<u64>,
    /// The member's draft in a group.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub draft: Option<String>,
    /// The first and last seq_id between which `paged` lines list further hidden records.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub paged_hidden: Option<(u64, u64)>,
}

/// A member's role.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RoleName {
    /// May do everything.
    Owner,
    /// May add and remove members.
    Admin,
    /// May send messages.
    Member,
}

impl Member {
    /// Builds the export line from a member row.
    pub fn of(user: UserId, row: &MemberRow) -> Member {
        Member {
            user: Number(user.0),
            role: match row.role {
                Role::Owner => RoleName::Owner,
                Role::Admin => RoleName::Admin,
                Role::Member => RoleName::Member,
            },
            visible_from: row.visible_from.0,
            delivered: row.delivered.0,
            read: row.read.0,
            read_ordinal: row.read_ordinal.0,
            join_ordinal: row.join_ordinal.0,
            left_ordinal: row.left_at.0.0,
            left_ms: row.left_at.1.0,
            intervals: row.intervals.iter().map(|i| (i.join.0, i.end.map_or(0, |end| end.0))).collect(),
            personal: row.personal.as_deref().map(Personal::from_row),
            nickname: row.nickname().to_owned(),
            confirmed: row.confirmed().0,
            name_at_leave: row.name_at_leave().map(str::to_owned),
            opened: row.opened,
            extra: row.extra().to_owned(),
        }
    }

    /// Converts this line to a member row that was last changed at log index `changed_at`.
    pub fn row(&self, changed_at: LogIndex) -> MemberRow {
        let interval = |&(join, end): &(u64, u64)| Interval { join: SeqId(join), end: (end > 0).then_some(SeqId(end)) };
        let (nickname, confirmed) = (self.nickname.clone(), SeqId(self.confirmed));
        let (name_at_leave, extra) = (self.name_at_leave.clone(), self.extra.clone());
        let in_group = InGroup { nickname, confirmed, name_at_leave, extra, ..InGroup::default() };
        MemberRow {
            intervals: self.intervals.iter().map(interval).collect(),
            visible_from: SeqId(self.visible_from),
            role: match self.role {
                RoleName::Owner => Role::Owner,
                RoleName::Admin => Role::Admin,
                RoleName::Member => Role::Member,
            },
            delivered: SeqId(self.delivered),
            read: SeqId(self.read),
            read_ordinal: Ordinal(self.read_ordinal),
            join_ordinal: Ordinal(self.join_ordinal),
            left_at: (Ordinal(self.left_ordinal), TimeMs(self.left_ms)),
            changed_at,
            woken: SeqId(0),
            personal: self.personal.as_ref().map(|personal| Arc::new(personal.to_row(changed_at))),
            in_group: Some(in_group).filter(|kept| *kept != InGroup::default()).map(Arc::new),
            opened: self.opened,
        }
    }

    /// Whether the user is currently a member.
    pub fn is_active(&self) -> bool {
        self.intervals.last().is_some_and(|(_, end)| *end == 0)
    }
}

impl Personal {
    /// Whether these personal settings are valid and non-empty, so that they can be stored in a member row.
    pub fn is_possible(&self) -> bool {
        let ascends = self.hidden.is_sorted_by(|one, next| one < next);
        let is_draft = self.draft.as_deref().is_none_or(is_draft);
        ascends
            && self.hidden.len() <= PersonalRow::HIDDEN_MAX
            && is_draft
            && self.to_row(LogIndex(0)) != PersonalRow::default()
    }

    fn from_row(row: &PersonalRow) -> Personal {
        let Marks { pinned, muted_until, archived, unread, hidden_below } = row.marks;
        let hidden_below = Some(hidden_below.0).filter(|ordinal| *ordinal > 0);
        let hidden = row.hidden.iter().map(|seq| seq.0).collect();
        let draft = row.draft.as_deref().map(str::to_owned);
        let paged_hidden = row.paged_hidden.map(range_of_row);
        Personal { pinned, muted_until_ms: muted_until.0, archived, unread, hidden, hidden_below, draft, paged_hidden }
    }

    fn to_row(&self, changed_at: LogIndex) -> PersonalRow {
        let Personal { pinned, muted_until_ms, archived, unread, .. } = *self;
        let hidden_below = Ordinal(self.hidden_below.unwrap_or(0));
        let marks = Marks { pinned, muted_until: TimeMs(muted_until_ms), archived, unread, hidden_below };
        let draft = self.draft.as_deref().map(Arc::from);
        let paged_hidden = self.paged_hidden.map(|range| range_to_row(range, changed_at));
        PersonalRow { marks, hidden: self.hidden.iter().copied().map(SeqId).collect(), draft, paged_hidden }
    }
}

/// Whether `text` has a valid length for a draft.
pub fn is_draft(text: &str) -> bool {
    (1..=PersonalRow::DRAFT_BYTES_MAX).contains(&text.len())
}
