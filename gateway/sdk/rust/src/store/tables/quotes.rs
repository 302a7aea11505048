//! Keeps the quotes of stored replies equal to what their originals say now.
//!
//! Invariant: a quote without text never gets one here. The user may not see its original, or the conversation is
//! encrypted.

use std::ops::RangeInclusive;

use skein_ids::{ConversationId, SeqId};

use super::codec::decode_record;
use super::{StoreError, Tables};
use crate::Record;

impl Tables<'_> {
    /// Removes a message's text from the replies that quote it.
    pub(super) fn erase_quotes_of(&self, conversation: ConversationId, seq: SeqId) -> Result<(), StoreError> {
        self.replace_quotes(conversation, seq..=seq, "")?;
        self.erase_queued_quotes_of(conversation, seq)
    }

    /// Gives the replies that quote a message the text of `version`: the message, or an edit of it.
    pub(super) fn update_quotes_of(&self, seq: SeqId, version: &Record) -> Result<(), StoreError> {
        self.replace_quotes(version.conversation, seq..=seq, &version.excerpt())
    }

    /// Replaces the text in the stored quotes of some messages.
    pub(super) fn replace_quotes(
        &self,
        conversation: ConversationId,
        quoted: RangeInclusive<SeqId>,
        text: &str,
    ) -> Result<(), StoreError> {
        let sql = "SELECT wire FROM messages WHERE conversation = ?1 AND quoted_seq_id BETWEEN ?2 AND ?3";
        for mut reply in
            self.query_all(sql, (conversation.to_bytes(), quoted.start().0, quoted.end().0), decode_record)?
        {
            if reply.replace_quoted_text(text) {
                self.save_message(&reply)?;
                self.count_removal()?;
            }
        }
        Ok(())
    }

    /// Corrects the quote of a reply that may have been written before the original last changed.
    pub(super) fn correct_quote(&self, reply: &mut Record) -> Result<(), StoreError> {
        if let Some(quote) = &reply.extras.reply_to
            && let Some(original) = self.find_message(reply.conversation, SeqId(quote.seq_id))?
        {
            reply.replace_quoted_text(&original.excerpt());
        }
        Ok(())
    }
}
