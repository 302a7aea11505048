//! Mentions of everyone in a large group, whose members are scanned one page at a time. [`MemberScans`] does no I/O.
//!
//! Invariants:
//!
//! - A group has at most one scan in progress and one waiting, in which newer mentions replace older ones. Memory
//!   therefore depends neither on the group's size nor on the number of mentions.
//! - Groups take turns, one page each.
//! - [`MemberScans::finished_log_index`] never reaches the log index of a mention whose scan is unfinished. A new
//!   leader scans again, and skips the members who were notified.

use std::collections::VecDeque;

use hashbrown::HashMap;
use logstore::id::{ConversationId, LogIndex, SeqId, UserId};
use sequencer::state::{Role, SYSTEM_USER, StateView};

/// Whether a mention of everyone by `sender` notifies the members of a large group. It is judged by the sender's
/// current role.
pub(in crate::service) fn may_notify_everyone(state: &StateView<'_>, group: ConversationId, sender: UserId) -> bool {
    sender == SYSTEM_USER || state.member(group, sender).is_some_and(|row| row.is_active() && row.role != Role::Member)
}

/// One or more mentions of everyone in one group. `M` describes the newest.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct MentionOfAll<M> {
    pub group: ConversationId,
    pub message: M,
    /// The seq_id of the newest mention.
    pub seq: SeqId,
    /// The seq_id of the oldest mention.
    pub oldest: SeqId,
    /// The index of the log entry that holds the oldest mention.
    pub first: LogIndex,
}

struct Scan<M> {
    mention: MentionOfAll<M>,
    /// The members up to this id have been scanned.
    after: UserId,
    /// The mentions that arrived after the scan began.
    next: Option<MentionOfAll<M>>,
}

/// The unfinished member scans of one shard.
pub(super) struct MemberScans<M> {
    scans: HashMap<ConversationId, Scan<M>>,
    /// The groups that wait for their next page. A group whose page is being read is not listed.
    turns: VecDeque<ConversationId>,
}

impl<M: Clone> MemberScans<M> {
    pub fn new() -> MemberScans<M> {
        MemberScans { scans: HashMap::new(), turns: VecDeque::new() }
    }

    /// Adds a mention, unless it is no newer than one that is known. The log may be read twice.
    pub fn add(&mut self, mention: MentionOfAll<M>) {
        let Some(scan) = self.scans.get_mut(&mention.group) else {
            self.turns.push_back(mention.group);
            self.scans.insert(mention.group, Scan { mention, after: UserId(0), next: None });
            return;
        };
        if mention.seq > scan.next.as_ref().unwrap_or(&scan.mention).seq {
            scan.next = Some(match scan.next.take() {
                Some(older) => MentionOfAll { oldest: older.oldest, first: older.first, ..mention },
                None => mention,
            });
        }
    }

    /// Returns the mention whose turn it is, and the id after which its next page of members starts.
    pub fn begin_page(&mut self) -> Option<(MentionOfAll<M>, UserId)> {
        let scan = self.scans.get(&self.turns.pop_front()?)?;
        Some((scan.mention.clone(), scan.after))
    }

    /// Records that the notifications of a group's page are queued. `next_after` is `None` after the last page.
    pub fn finish_page(&mut self, group: ConversationId, next_after: Option<UserId>) {
        let Some(scan) = self.scans.remove(&group) else { return };
        let rest = match next_after {
            Some(after) => Some(Scan { after, ..scan }),
            None => scan.next.map(|mention| Scan { mention, after: UserId(0), next: None }),
        };
        if let Some(rest) = rest {
            self.scans.insert(group, rest);
            self.turns.push_back(group);
        }
    }

    /// The number of groups with an unfinished scan.
    pub fn len(&self) -> usize {
        self.scans.len()
    }

    /// Returns the log index up to which no scan is unfinished. `read` is the index up to which the log has been read.
    pub fn finished_log_index(&self, read: LogIndex) -> LogIndex {
        self.scans.values().map(|scan| LogIndex(scan.mention.first.0.saturating_sub(1))).fold(read, LogIndex::min)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const READ: LogIndex = LogIndex(1000);

    /// A mention whose log index is ten times its seq_id.
    fn mention(group: ConversationId, seq: u64) -> MentionOfAll<()> {
        MentionOfAll { group, message: (), seq: SeqId(seq), oldest: SeqId(seq), first: LogIndex(seq * 10) }
    }

    #[test]
    fn groups_take_turns_and_hold_back_the_log_position_until_their_last_page() {
        let (mut scans, one, other) = (MemberScans::new(), ConversationId::group(1), ConversationId::group(2));
        scans.add(mention(one, 1));
        scans.add(mention(other, 2));
        for (group, seq, after, next_after, finished) in
            [(one, 1, 0, Some(UserId(500)), 9), (other, 2, 0, None, 9), (one, 1, 500, None, READ.0)]
        {
            assert_eq!(scans.begin_page(), Some((mention(group, seq), UserId(after))));
            scans.finish_page(group, next_after);
            assert_eq!(scans.finished_log_index(READ), LogIndex(finished));
        }
        assert_eq!((scans.begin_page(), scans.len()), (None, 0));
    }

    #[test]
    fn any_number_of_mentions_during_a_scan_cause_one_more_scan() {
        let (mut scans, group) = (MemberScans::new(), ConversationId::group(1));
        scans.add(mention(group, 1));
        assert_eq!(scans.begin_page(), Some((mention(group, 1), UserId(0))));
        (1..=50).chain(1..=20).for_each(|seq| scans.add(mention(group, seq)));
        assert_eq!((scans.begin_page(), scans.len()), (None, 1), "the group's page is still being read");
        scans.finish_page(group, None);
        assert_eq!(scans.finished_log_index(READ), LogIndex(19));
        assert_eq!(scans.begin_page(), Some((MentionOfAll { seq: SeqId(50), ..mention(group, 2) }, UserId(0))));
        scans.finish_page(group, None);
        assert_eq!(scans.len(), 0);
    }
}
