//! Reads the conversation list and timelines.

use std::collections::BTreeSet;

use skein_client::{Conversation, ConversationId};

use super::{View, Window};
use crate::error::SkeinError;
use crate::live::Topic;
use crate::records::{ConversationList, ConversationSummary, TimelineSnapshot, signed, signed_count};

impl View<'_> {
    pub(crate) fn conversations(&mut self, limit: u32) -> Result<ConversationList, SkeinError> {
        self.topics.insert(Topic::List);
        let ((stored, unread_total), mut conversations) = (self.read_list(limit.saturating_add(1))?, Vec::new());
        let has_more = stored.len() > limit as usize;
        for conversation in stored.into_iter().take(limit as usize) {
            conversations.push(self.summarize_conversation(conversation)?);
        }
        Ok(ConversationList { conversations, has_more, unread_total })
    }

    /// Reads the rows and the unread total, and once more if the total changed meanwhile, so that the two agree. If it
    /// changes again, the next snapshot is due anyway.
    fn read_list(&self, limit: u32) -> Result<(Vec<Conversation>, i32), SkeinError> {
        let before = self.store.unread_total()?;
        let (rows, total) = (self.store.conversations(limit)?, self.store.unread_total()?);
        Ok((if total == before { rows } else { self.store.conversations(limit)? }, signed_count(total)))
    }

    pub(crate) fn conversation(&mut self, id: ConversationId) -> Result<Option<ConversationSummary>, SkeinError> {
        self.topics.insert(Topic::Conversation(id));
        self.store.conversation(id)?.map(|stored| self.summarize_conversation(stored)).transpose()
    }

    /// Reads the queue before the history. A message that is sent in between is then in both, and never in neither.
    pub(crate) fn timeline(&mut self, window: Window) -> Result<TimelineSnapshot, SkeinError> {
        self.topics.insert(Topic::Timeline(window.conversation));
        let mut queued = self.queued(Some(window.conversation))?;
        let stretch = window.read(self.store)?;
        let mut messages = self.messages(&stretch.records)?;
        let stored: BTreeSet<&str> = messages.iter().map(|message| message.id.as_str()).collect();
        queued.retain(|message| !stretch.has_newer && !stored.contains(message.id.as_str()));
        queued.retain(|message| window.thread.is_none_or(|root| message.thread_root == Some(signed(root.0))));
        messages.append(&mut queued);
        Ok(TimelineSnapshot {
            conversation: self.conversation(window.conversation)?,
            messages,
            has_older: stretch.has_older,
            has_newer: stretch.has_newer,
            gap_before_seq: self.store.first_after_gap(window.conversation)?.map(|seq| signed(seq.0)),
        })
    }

    fn summarize_conversation(&mut self, stored: Conversation) -> Result<ConversationSummary, SkeinError> {
        self.topics.insert(Topic::Typing(stored.conversation));
        let typists = self.transient.lock().typists(stored.conversation);
        let typing = typists
            .into_iter()
            .map(|user| self.summarize_sender(stored.conversation, user))
            .collect::<Result<_, _>>()?;
        let peer = self.summarize_optional_user(stored.peer)?;
        Ok(ConversationSummary {
            id: stored.conversation.to_string(),
            title: peer.as_ref().map_or(stored.title, |peer| peer.display_name.clone()),
            peer,
            is_member: stored.active,
            member_count: signed_count(stored.member_count),
            last_message: stored.last.map(|record| self.message(&record)).transpose()?,
            last_activity_ms: signed(stored.last_time.0),
            unread_count: signed_count(stored.unread),
            mention_count: signed_count(stored.mentions),
            read_seq: signed(stored.read.0),
            is_pinned: stored.marks.pinned,
            is_archived: stored.marks.archived,
            is_marked_unread: stored.marks.unread,
            muted_until_ms: signed(stored.marks.muted_until.0),
            draft: stored.draft,
            message_lifetime_ms: signed(stored.lifetime_ms),
            typing,
            encrypted_from_seq: self.store.encrypted_from(stored.conversation)?.map(|seq| signed(seq.0)),
        })
    }
}
