//! Builds the summary of a conversation as one member sees it, from the shard's state at a single log index.
//!
//! Invariants: everything in a summary is limited to what the member may see, so a former member learns nothing of
//! later events, except that a moderator has removed the group's name. Only current members see the member count.

use std::sync::Arc;

use logstore::Lifetime;
use logstore::id::{ConversationId, ConversationName, LogIndex, Ordinal, SeqId, ShardId, TimeMs, UserId};
use sequencer::state::{ConversationRow, MemberRow, StateView};
use sequencer::{Marks, Record};

use crate::read::hidden::HiddenRecords;
use crate::read::unread::UnreadSpan;
use crate::read::visibility::VisibleRecords;

/// The name that a group gets in place of one that a moderator has removed, because a group must have a name.
pub(crate) const NEUTRAL_GROUP_NAME: &str = "Group";

/// A conversation as one member sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConversationSummary {
    /// The conversation's id.
    pub conversation: ConversationId,
    /// The seq_id of the newest record that this member may see.
    pub head_seq: SeqId,
    /// The ordinal of the record at `head_seq`: the number of messages up to and including that record.
    pub head_ordinal: Ordinal,
    /// The timestamp of the conversation's newest message, or of the member's joining or leaving if that is later.
    pub last_time: TimeMs,
    /// The seq_id of the last record that the member has read.
    pub read_seq: SeqId,
    /// The seq_id up to which messages have been delivered to the member.
    pub delivered_seq: SeqId,
    /// Number of messages from other users after the member's read cursor.
    pub unread: u64,
    /// Number of unread messages that mention this member.
    pub mentions: u64,
    /// Whether the user is currently a member.
    pub active: bool,
    /// The seq_id of the first record that the member may see.
    pub visible_from: SeqId,
    /// The group's name. For a former member, its name when they left.
    pub title: String,
    /// The other user in a 1:1.
    pub peer: UserId,
    /// The conversation's current number of members. Reported as 0 to a user who is no longer a member.
    pub member_count: u32,
    /// The shard's log index at which this summary was read.
    pub as_of: LogIndex,
    /// The conversation's shard.
    pub shard: ShardId,
    /// The record shown as the preview. It is set only in the conversation list. It is boxed to keep summaries small,
    /// because a connection that subscribes is sent thousands of them without a preview.
    pub last: Option<Box<Record>>,
    /// The member's settings for the conversation.
    pub marks: Marks,
    /// The seq_ids of the records that the member has hidden, in ascending order.
    pub hidden: Vec<SeqId>,
    /// Lifetime of new messages, in milliseconds. 0 means forever. For a former member, the lifetime when they left.
    pub lifetime_ms: u64,
    /// The member's draft. Never an empty string.
    pub draft: Option<Arc<str>>,
    /// The record that turned encryption on, or 0 if the member has seen none.
    #[doc(hidden)]
    pub encrypted_from: SeqId,
}

/// A conversation summary whose unread count has not been computed yet, with the inputs for computing it.
pub(crate) struct SummaryWithoutUnreadCounts {
    /// The summary, with all fields filled in except `unread`, `mentions` and `last`.
    pub summary: ConversationSummary,
    /// The records that the member may see.
    pub visible: VisibleRecords,
    /// The range of records after the member's read cursor.
    pub unread: UnreadSpan,
    /// The history of the disappearing-message setting: each lifetime, with the first record that it applies to.
    pub lifetimes: Vec<Lifetime>,
}

/// The newest record that a member may see, ignoring any history they have cleared.
struct NewestVisibleRecord {
    seq: SeqId,
    ordinal: Ordinal,
    time: TimeMs,
}

/// Builds the summary of a conversation as one member sees it. Returns `None` if this shard has no such conversation.
pub(crate) fn build_summary(
    shard: ShardId,
    state: &StateView<'_>,
    id: ConversationId,
    user: UserId,
    member: &MemberRow,
) -> Option<SummaryWithoutUnreadCounts> {
    let conversation = state.conversation(id)?;
    let seen = VisibleRecords::of(member, conversation.last_seq);
    let head = newest_visible_record(conversation, member);
    let floor = conversation.floor();
    let visible = seen.from(floor.before);
    let hidden = HiddenRecords::of(state, id, user, member);
    let unread = UnreadSpan::of(member, &visible, head.ordinal)
        .without_removed_messages(user, conversation.upkeep.as_deref())
        .with_state(state, id, hidden.for_unread_count());
    let visible = visible.without(member.hidden());
    let visible = if hidden.paged.is_empty() { visible } else { visible.without(&hidden.paged) };
    let summary = ConversationSummary {
        conversation: id,
        head_seq: head.seq,
        head_ordinal: head.ordinal,
        last_time: head.time,
        read_seq: member.read,
        delivered_seq: member.delivered,
        unread: 0,
        mentions: 0,
        active: member.is_active(),
        // For a former member, report trimming only up to the last record that they can see. Reporting more would
        // reveal how many records were written after they left.
        visible_from: member.visible_from.max(floor.before.min(head.seq.next())),
        title: visible_title(conversation, member).to_owned(),
        peer: peer_of(id, user),
        member_count: if member.is_active() { member_count(id, conversation) } else { 0 },
        as_of: state.applied(),
        shard,
        last: None,
        marks: member.marks(),
        hidden: hidden.listed,
        lifetime_ms: visible_lifetime_ms(conversation, member, head.seq),
        draft: conversation.draft(user, member).cloned(),
        encrypted_from: conversation
            .encryption()
            .map(|keys| keys.from)
            .filter(|from| *from <= head.seq)
            .unwrap_or_default(),
    };
    let lifetimes = conversation.lifetimes().to_vec();
    Some(SummaryWithoutUnreadCounts { summary, visible, unread, lifetimes })
}

/// The timestamp of the newest record that a member may see. It is an upper bound on the conversation's sort time in
/// the member's list.
pub(crate) fn newest_visible_time(conversation: &ConversationRow, row: &MemberRow) -> TimeMs {
    match row.is_active() {
        // The user may have opened an empty 1:1 later than their peer.
        true if conversation.last_seq == SeqId(0) => conversation.last_time.max(row.left_at.1),
        true => conversation.last_time,
        false => row.left_at.1,
    }
}

/// The index of the last log entry that changed the conversation in a way that is visible to the member.
///
/// A current member can see all records up to the newest. A former member can see records only up to their departure.
/// The departure also updated their member row, so checking that row is enough.
pub(crate) fn last_visible_change(conversation: &ConversationRow, member: &MemberRow) -> LogIndex {
    let conversation_changed = conversation.last_index.max(conversation.floor().trimmed_at);
    if member.is_active() { member.changed_at.max(conversation_changed) } else { member.changed_at }
}

/// The other user of a 1:1, which is the user themselves for notes to self. 0 for groups.
pub(crate) fn peer_of(id: ConversationId, user: UserId) -> UserId {
    match id.name() {
        Some(ConversationName::Direct(low, high)) if low == user => high,
        Some(ConversationName::Direct(low, _)) => low,
        _ => UserId(0),
    }
}

/// The group's name to show to this member. While it is the neutral one, it replaces the name that a former member left
/// with. The state has no other sign that this name was removed.
fn visible_title<'a>(conversation: &'a ConversationRow, member: &'a MemberRow) -> &'a str {
    match &conversation.group {
        Some(group) if group.name == NEUTRAL_GROUP_NAME => NEUTRAL_GROUP_NAME,
        _ => conversation.name_for(member),
    }
}

/// The lifetime of disappearing messages to show to this member. A former member sees the lifetime that applied at
/// `head`, the newest record that they may see.
fn visible_lifetime_ms(conversation: &ConversationRow, member: &MemberRow, head: SeqId) -> u64 {
    if member.is_active() { conversation.lifetime_ms() } else { Lifetime::ms_at(conversation.lifetimes(), head) }
}

fn member_count(id: ConversationId, conversation: &ConversationRow) -> u32 {
    match (id.name(), &conversation.group) {
        (_, Some(group)) => group.member_count,
        (Some(ConversationName::Direct(low, high)), None) if low != high => 2,
        _ => 1,
    }
}

fn newest_visible_record(conversation: &ConversationRow, member: &MemberRow) -> NewestVisibleRecord {
    let seq = VisibleRecords::newest_known_seq(member, conversation.last_seq);
    if seq == conversation.last_seq {
        let time = if seq == SeqId(0) { newest_visible_time(conversation, member) } else { conversation.last_time };
        return NewestVisibleRecord { seq, ordinal: conversation.last_ordinal, time };
    }
    let (ordinal, time) = member.left_at;
    NewestVisibleRecord { seq, ordinal, time }
}
