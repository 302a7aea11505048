//! Indexes the replies in threads. A reply is an ordinary message whose extras name its root, whichever command
//! appends it.
//!
//! Invariants: a command names only the newest page of a thread. An earlier page is written whole, so it need not be
//! loaded. Whether the sender may use the root is checked before the command is proposed.

use logstore::RecordHead;
use logstore::id::{ConversationId, SeqId};

use crate::row::{Key, ThreadReply, ThreadRow};
use crate::state::ShardState;
use crate::{Level, Refusal};

impl ShardState {
    /// Checks that the conversation's next record can be a reply to `root`.
    pub(in crate::state) fn check_thread(&self, conversation: ConversationId, root: SeqId) -> Result<(), Refusal> {
        if self.own.level < Level::ELEVENTH {
            return Ok(());
        }
        if root > self.conversation(conversation).ok_or(Refusal::NoSuchConversation)?.last_seq {
            return Err(Refusal::NoSuchRecord);
        }
        let is_at_limit = self.newest_replies(conversation, root).is_some_and(ThreadRow::is_at_limit);
        if is_at_limit { Err(Refusal::LimitReached) } else { Ok(()) }
    }

    /// Adds the record that was just appended to the thread of `root`. Does nothing below format level 11, where an
    /// earlier release stores the field without knowing it.
    pub(in crate::state) fn add_reply(&mut self, root: SeqId, head: &RecordHead) {
        if self.own.level < Level::ELEVENTH {
            return;
        }
        let conversation = head.conversation;
        let key = (conversation, root, ThreadRow::NEWEST);
        if self.newest_replies(conversation, root).is_none() {
            self.tables.threads.insert(key, ThreadRow::default());
            self.extend_thread_roots(conversation, root);
        }
        let newest = self.tables.threads.get_mut(&key).expect("the page was just inserted if it was absent");
        if let Some((number, mut earlier)) = newest.push(ThreadReply::of(head)) {
            // An erasure in progress may have searched the rows already, and would miss this one.
            earlier.replies.retain(|reply| !self.own.erasures.has_removed(reply.sender, reply.index));
            self.tables.threads.insert((conversation, root, number), earlier);
        }
    }

    fn newest_replies(&self, conversation: ConversationId, root: SeqId) -> Option<&ThreadRow> {
        debug_assert!(self.is_near(&Key::thread(conversation, root)), "a state row was read before being loaded");
        self.tables.threads.get(&(conversation, root, ThreadRow::NEWEST))
    }

    fn extend_thread_roots(&mut self, conversation: ConversationId, root: SeqId) {
        let row = self.tables.conversations.get_mut(&conversation).expect("a record was just appended to it");
        let (first, last) = row.thread_roots().unwrap_or((root, root));
        row.optional_state_mut().thread_roots = Some((first.min(root), last.max(root)));
    }
}
