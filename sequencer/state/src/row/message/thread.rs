//! The index of a thread's replies.
//!
//! ```text
//!   (conversation, root, 0)         the newest replies, and the last seq_id of each earlier page
//!   (conversation, root, 1), ...    the earlier pages, oldest first
//! ```
//!
//! Invariants: replies ascend within a page, and from one page to the next. A row has no text, and only an erasure removes
//! a reply from it. Readers leave out the replies that were recalled, trimmed or have expired. The rows are stored only
//! from format level 11 on.

use logstore::RecordHead;
use logstore::id::{LogIndex, SeqId, TimeMs, UserId};
use skein_model::FIXED_LIMITS;

/// One page of a thread's replies.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
#[doc(hidden)]
pub struct ThreadRow {
    /// In the newest page, the seq_id at which each earlier page ends. Empty in the other pages.
    pub page_ends: Vec<SeqId>,
    pub replies: Vec<ThreadReply>,
}

/// The parts of a reply's header that decide whether a reader sees it, and that a summary shows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[doc(hidden)]
pub struct ThreadReply {
    pub seq: SeqId,
    pub sender: UserId,
    /// The log entry, which decides whether an erasure covers the reply.
    pub index: LogIndex,
    /// The log time, from which the reply's lifetime counts.
    pub time: TimeMs,
    /// The time that readers see. It differs from `time` for an imported reply.
    pub sent_at: TimeMs,
}

impl ThreadRow {
    /// The number of the page to which replies are added.
    pub const NEWEST: u32 = 0;
    /// The number of replies in a full page, which takes 10 KiB.
    pub const PAGE_REPLIES: usize = 256;
    /// Maximum number of replies in a thread. The list of its pages then takes 31 KiB.
    pub const REPLIES_MAX: usize = FIXED_LIMITS.thread_replies;

    /// Adds a reply to the newest page. If that was full, returns its replies as an earlier page, with that page's number.
    pub fn push(&mut self, reply: ThreadReply) -> Option<(u32, ThreadRow)> {
        let end = self.replies.get(Self::PAGE_REPLIES - 1).map(|last| last.seq);
        let earlier = end.map(|end| {
            self.page_ends.push(end);
            let page = ThreadRow { page_ends: Vec::new(), replies: std::mem::take(&mut self.replies) };
            (self.page_ends.len() as u32, page)
        });
        self.replies.push(reply);
        earlier
    }

    /// Whether the thread, whose newest page this is, can take no further reply.
    pub(crate) fn is_at_limit(&self) -> bool {
        self.page_ends.len() * Self::PAGE_REPLIES + self.replies.len() >= Self::REPLIES_MAX
    }

    /// Whether the state machine could have produced the row.
    pub(crate) fn is_sound(&self) -> bool {
        let seqs = self.page_ends.iter().chain(self.replies.iter().map(|reply| &reply.seq));
        self.replies.len() <= Self::PAGE_REPLIES && seqs.is_sorted_by(|one, next| one < next)
    }
}

impl ThreadReply {
    pub fn of(head: &RecordHead) -> ThreadReply {
        ThreadReply { seq: head.seq, sender: head.sender, index: head.index, time: head.time, sent_at: head.sent_at() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_reply_is_in_one_page_up_to_the_limit() {
        let (mut newest, mut paged) = (ThreadRow::default(), 0);
        for seq in (1..=ThreadRow::REPLIES_MAX as u64).map(SeqId) {
            assert!(!newest.is_at_limit());
            let reply = ThreadReply { seq, sender: UserId(1), index: LogIndex(1), time: TimeMs(1), sent_at: TimeMs(1) };
            if let Some((number, page)) = newest.push(reply) {
                assert_eq!(page.replies[0].seq, SeqId(paged as u64 + 1));
                assert_eq!(page.replies.last().unwrap().seq, newest.page_ends[number as usize - 1]);
                paged += page.replies.len();
            }
        }
        assert!(newest.is_at_limit() && newest.is_sound());
        assert_eq!(paged + newest.replies.len(), ThreadRow::REPLIES_MAX);
    }
}
