//! Gives stored and queued messages one form, with their senders, quotes and delivery states.

use skein_client::store::{QueueId, QueuedFile, QueuedMessage};
use skein_client::{ConversationId, Quote, Record, SeqId, ServerMsgId, Stored, UserId};
use skein_model::extras::PREVIEW_BYTES_MAX;

use super::View;
use crate::error::SkeinError;
use crate::live::Topic;
use crate::records::{
    ChatMessage, DeliveryStatus, FileAttachment, FileProgress, MessageCall, MessageKind, MessageReaction,
    MessageStreamState, PendingFile, QuotedMessage, SendRefusal, UnreadableReason, optional_time, signed, to_strings,
};

impl View<'_> {
    pub(crate) fn messages(&mut self, records: &[Record]) -> Result<Vec<ChatMessage>, SkeinError> {
        records.iter().map(|record| self.message(record)).collect()
    }

    pub(crate) fn message(&mut self, record: &Record) -> Result<ChatMessage, SkeinError> {
        let is_own = Some(record.sender) == self.own_id();
        self.describe_message(record, is_own)
    }

    /// Returns a stored message that a call names.
    pub(crate) fn require_record(&self, (conversation, seq): (ConversationId, SeqId)) -> Result<Record, SkeinError> {
        let missing = || SkeinError::invalid("seq", format!("the store has no message {seq} in {conversation}"));
        self.store.message(conversation, seq)?.ok_or_else(missing)
    }

    /// Lists the queued and refused messages, of one conversation or of all.
    pub(crate) fn queued(&mut self, within: Option<ConversationId>) -> Result<Vec<ChatMessage>, SkeinError> {
        self.topics.insert(within.map_or(Topic::Queue, Topic::Timeline));
        self.store.queued(within)?.into_iter().map(|queued| self.queued_message(queued)).collect()
    }

    /// Whether any queued message is still to be sent.
    pub(crate) fn has_unsent(&mut self) -> Result<bool, SkeinError> {
        self.topics.insert(Topic::Queue);
        Ok(self.store.queued(None)?.iter().any(|queued| queued.refusal.is_none()))
    }

    fn queued_message(&mut self, queued: QueuedMessage) -> Result<ChatMessage, SkeinError> {
        let unstored =
            Stored { seq_id: SeqId(0), server_msg_id: ServerMsgId(0), time: queued.queued_at, duplicate: false };
        let record = Record::of_own(&queued.message, unstored, self.own_id().unwrap_or_default());
        let message = self.describe_message(&record, true)?;
        let is_lost = queued.is_lost();
        let describe =
            |refusal: SendRefusal| if is_lost { SendRefusal { code: "lost".into(), ..refusal } } else { refusal };
        Ok(ChatMessage {
            status: if queued.refusal.is_some() { DeliveryStatus::Refused } else { DeliveryStatus::Queued },
            queue_id: Some(queued.id.into()),
            upload: self.upload(queued.id, &queued.files),
            refusal: queued.refusal.map(SendRefusal::from).map(describe),
            can_change_queued: queued.is_editable,
            edit_of: queued.edit_of.map(|seq| signed(seq.0)),
            thread_root: queued.thread.map(|root| signed(root.0)),
            pending_files: PendingFile::pair(queued.files),
            ..message
        })
    }

    fn describe_message(&mut self, record: &Record, is_own: bool) -> Result<ChatMessage, SkeinError> {
        let (kind, text, extras) = (MessageKind::from(record.kind), text_of(record), &record.extras);
        let unreadable = record.unreadable().map(UnreadableReason::from);
        let has_data =
            text.is_none() && kind != MessageKind::Notice && unreadable.is_none() && !record.content.is_empty();
        let (sender, files) = (
            record.membership.as_ref().map_or(record.sender, |change| change.actor),
            FileAttachment::described_in(extras),
        );
        let call = self.store.call(record.conversation, record.seq_id)?.map(MessageCall::from);
        Ok(ChatMessage {
            id: key_of(record, is_own),
            conversation: record.conversation.to_string(),
            seq: signed(record.seq_id.0),
            sender: self.summarize_sender(record.conversation, sender)?,
            is_own,
            sent_at_ms: signed(record.sent_at.0),
            kind,
            text: text.unwrap_or_default().into(),
            data: has_data.then(|| record.content.to_vec()),
            preview: preview_of(record),
            notice: (kind == MessageKind::Notice).then(|| self.notice(record)).transpose()?,
            reply_to: extras.reply_to.as_ref().map(|quote| self.quote(record.conversation, quote)).transpose()?,
            mentions: to_strings(&extras.mentions),
            mentions_all: extras.mentions_all,
            media: to_strings(&extras.media),
            extra: if files.is_some() || unreadable.is_some() { String::new() } else { extras.extra.clone() },
            reactions: record.changes.reactions.iter().cloned().map(MessageReaction::from).collect(),
            edited_at_ms: optional_time(record.changes.edited_at).filter(|_| record.is_edited() && call.is_none()),
            expires_at_ms: optional_time(record.expires_at),
            is_removed: record.removed,
            status: if is_own { self.delivery_status(record)? } else { DeliveryStatus::Sent },
            queue_id: None,
            refusal: None,
            pending_files: Vec::new(),
            upload: None,
            stream: record.stream_state().map(MessageStreamState::from),
            is_imported: record.client_msg_id.is_imported(),
            files: files.unwrap_or_default(),
            can_change_queued: false,
            edit_of: None,
            thread_root: self.store.thread_root(record.conversation, record.seq_id)?.map(|root| signed(root.0)),
            thread: self.thread_of(record)?,
            call,
            unreadable,
            begins_encryption: record.begins_encryption(),
        })
    }

    /// Prefers the stored original, because the quote of a queued or encrypted reply is not the server's.
    fn quote(&mut self, conversation: ConversationId, quote: &Quote) -> Result<QuotedMessage, SkeinError> {
        let (sender, preview) = match self.store.message(conversation, SeqId(quote.seq_id))? {
            Some(original) => (original.sender, preview_of(&original)),
            None => (UserId(quote.sender), quote.preview.clone()),
        };
        Ok(QuotedMessage { seq: signed(quote.seq_id), sender: self.summarize_sender(conversation, sender)?, preview })
    }

    fn delivery_status(&mut self, record: &Record) -> Result<DeliveryStatus, SkeinError> {
        Ok(match self.furthest_receipts(record.conversation)? {
            (_, read) if record.seq_id <= read => DeliveryStatus::Read,
            (delivered, _) if record.seq_id <= delivered => DeliveryStatus::Delivered,
            _ => DeliveryStatus::Sent,
        })
    }

    fn furthest_receipts(&mut self, conversation: ConversationId) -> Result<(SeqId, SeqId), SkeinError> {
        if let Some(&known) = self.receipts.get(&conversation) {
            return Ok(known);
        }
        self.topics.insert(Topic::Receipts(conversation));
        let mut furthest = (SeqId(0), SeqId(0));
        for receipt in self.store.receipts(conversation)? {
            furthest = (furthest.0.max(receipt.delivered), furthest.1.max(receipt.read));
        }
        self.receipts.insert(conversation, furthest);
        Ok(furthest)
    }

    fn upload(&mut self, message: QueueId, files: &[QueuedFile]) -> Option<FileProgress> {
        if files.is_empty() {
            return None;
        }
        self.topics.insert(Topic::Upload(message));
        let uploaded: i64 = files.iter().filter(|file| file.media.is_some()).map(|file| signed(file.size)).sum();
        let total: i64 = files.iter().map(|file| signed(file.size)).sum();
        let reported = self.transient.lock().upload(message).map_or(0, |progress| progress.transferred);
        Some(FileProgress { transferred: reported.max(uploaded).min(total), total })
    }
}

/// The text that stands for a message in a list or a quote.
pub(crate) fn preview_of(record: &Record) -> String {
    let kind = MessageKind::from(record.kind);
    let is_readable = !matches!(kind, MessageKind::Custom | MessageKind::Location | MessageKind::Card);
    match text_of(record) {
        Some(text) if record.extras.stream == skein_client::Extras::STREAM_INTERRUPTED => {
            shorten(&format!("(Interrupted) {text}"))
        }
        Some(text) if is_readable && record.extras.preview.is_empty() => shorten(text),
        _ => record.extras.preview.clone(),
    }
}

/// Cuts a text to the size of a preview.
pub(crate) fn shorten(text: &str) -> String {
    text[..text.floor_char_boundary(PREVIEW_BYTES_MAX)].to_owned()
}

/// The content, if a client has written it and it is UTF-8.
fn text_of(record: &Record) -> Option<&str> {
    MessageKind::from(record.kind).to_sendable().and_then(|_| std::str::from_utf8(&record.content).ok())
}

/// An own message is known by the id that it had in the queue. Other users choose their ids, which need not be unique.
fn key_of(record: &Record, is_own: bool) -> String {
    if is_own && record.kind.is_countable() && record.client_msg_id.0 != 0 {
        format!("{}:{:032x}", record.conversation, record.client_msg_id.0)
    } else {
        format!("{}:{}", record.conversation, record.seq_id)
    }
}

#[cfg(test)]
mod tests {
    use parking_lot::Mutex;
    use skein_client::store::Page;
    use skein_client::{Event, Receipt};

    use super::*;
    use crate::samples::{ALICE, BOB, chat, store_with, text};

    #[test]
    fn a_message_shows_the_stored_original_of_its_quote_and_how_far_it_has_come() {
        let mut reply = text(chat(), 4, BOB);
        reply.extras.reply_to = Some(Quote { seq_id: 1, sender: BOB.0, preview: "made up".into() });
        let store = store_with((1..=3).map(|seq| text(chat(), seq, ALICE)).chain([reply]));
        let receipt = Receipt { conversation: chat(), user: BOB, delivered: SeqId(2), read: SeqId(1), kept: None };
        store.apply(&[Event::Receipt(receipt)]).unwrap();

        let transient = Mutex::default();
        let mut view = View::new(&store, &transient, None).unwrap();
        let messages = view.messages(&store.messages(chat(), Page::Newest, 10).unwrap()).unwrap();
        let statuses: Vec<DeliveryStatus> = messages.iter().map(|message| message.status).collect();
        assert_eq!(statuses[..3], [DeliveryStatus::Read, DeliveryStatus::Delivered, DeliveryStatus::Sent]);
        let quote = messages[3].reply_to.as_ref().unwrap();
        assert_eq!((quote.sender.display_name.as_str(), quote.preview.as_str()), ("alice", "m1"));
        assert_eq!(messages[3].sender.display_name, "", "Bob's profile is not stored");
        assert!(view.take_topics().is_superset(&[Topic::Profile(BOB), Topic::Receipts(chat())].into()));
    }
}
