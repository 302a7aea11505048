//! The summaries and pages of threads.

use skein_client::{ConversationId, Record, SeqId, ThreadPage, ThreadSummary};

use super::View;
use crate::error::SkeinError;
use crate::records::{ChatMessage, MessageThread, MessageThreadPage, signed, signed_count};

impl View<'_> {
    /// Returns the root of the thread that a call names by one of its messages.
    pub(crate) fn find_root(&self, conversation: ConversationId, seq: SeqId) -> Result<SeqId, SkeinError> {
        Ok(self.store.thread_root(conversation, seq)?.unwrap_or(seq))
    }

    /// Describes a page that was read newest first.
    pub(crate) fn thread_page(
        &mut self,
        (conversation, root): (ConversationId, SeqId),
        mut page: ThreadPage,
    ) -> Result<MessageThreadPage, SkeinError> {
        page.replies.records.reverse();
        let thread = page.summary.map(|summary| self.describe_thread(conversation, summary)).transpose()?;
        let mut replies = self.messages(&page.replies.records)?;
        replies.iter_mut().for_each(|reply| reply.thread_root = Some(signed(root.0)));
        let root = page.root.map(|root| self.message(&root)).transpose()?;
        Ok(MessageThreadPage {
            root: root.map(|root| ChatMessage { thread: thread.clone(), ..root }),
            replies,
            thread,
            next_before_seq: page.replies.next_from.map(|next| signed(next.next().0)),
        })
    }

    pub(super) fn thread_of(&mut self, root: &Record) -> Result<Option<MessageThread>, SkeinError> {
        let summary = self.store.thread_summary(root.conversation, root.seq_id)?;
        summary.map(|summary| self.describe_thread(root.conversation, summary)).transpose()
    }

    fn describe_thread(
        &mut self,
        conversation: ConversationId,
        summary: ThreadSummary,
    ) -> Result<MessageThread, SkeinError> {
        Ok(MessageThread {
            reply_count: signed_count(summary.count),
            newest_seq: signed(summary.newest.0),
            newest_sender: self.summarize_sender(conversation, summary.newest_sender)?,
            newest_at_ms: signed(summary.newest_at.0),
        })
    }
}
