//! Applies recalls, edits and reactions to a copy of a message.

use bytes::Bytes;
use skein_ids::UserId;
use skein_model::{Changes, Extras, Quote, ReactionCount};

use crate::{MessageChange, Record};

impl Record {
    /// Applies a recall, or another removal.
    pub(crate) fn remove_content(&mut self) {
        (self.removed, self.group) = (true, None);
        (self.content, self.extras, self.changes) = (Bytes::new(), Extras::default(), Changes::default());
    }

    /// Applies the edit or the reaction in `record`, for the user `reader`.
    pub(crate) fn apply_change(&mut self, record: &Record, reader: UserId) {
        match &record.change {
            Some(MessageChange::Edited { .. }) => self.apply_edit(record),
            Some(MessageChange::Reacted { by_sender, counts, .. }) => {
                let own_change = by_sender.as_ref().filter(|_| record.sender == reader);
                self.changes.reactions = mark_own_reactions(counts, &self.changes.reactions, own_change);
            }
            None => {}
        }
    }

    /// The text with which a reply quotes this message, or the version that this edit brings.
    pub(crate) fn excerpt(&self) -> String {
        Quote::excerpt(self.content_kind(), &self.extras, &self.content)
    }

    /// Replaces the text of this reply's quote, if it has one. Returns whether that has changed it.
    pub(crate) fn replace_quoted_text(&mut self, text: &str) -> bool {
        let outdated = self.extras.reply_to.as_mut().filter(|quote| !quote.preview.is_empty() && quote.preview != text);
        outdated.map(|quote| quote.preview = text.into()).is_some()
    }

    /// Does nothing if the message already has a later edit, as it may if it was fetched from history.
    fn apply_edit(&mut self, edit: &Record) {
        if edit.sent_at < self.changes.edited_at {
            return;
        }
        let is_applied = edit.sent_at == self.changes.edited_at && edit.content == self.content;
        self.changes.edits += u32::from(!is_applied);
        self.changes.edited_at = edit.sent_at;
        // An encrypted message may open in one version, and not in another.
        if self.unreadable().or(edit.unreadable()).is_some() {
            self.kind = edit.content_kind();
        }
        self.content = edit.content.clone();
        self.extras = edit.extras.clone();
    }
}

/// Returns `counts` with `is_own` filled in, because a record does not say which reactions are this user's.
/// `own_change` is the reaction that the user changed, if any, and whether they removed it. Other reactions keep their
/// `is_own` from `previous`.
fn mark_own_reactions(
    counts: &[ReactionCount],
    previous: &[ReactionCount],
    own_change: Option<&(String, bool)>,
) -> Vec<ReactionCount> {
    let is_own = |text: &str| match own_change {
        Some((reaction, is_removed)) if reaction == text => !is_removed,
        _ => previous.iter().any(|count| count.is_own && count.text == text),
    };
    counts.iter().map(|count| ReactionCount { is_own: is_own(&count.text), ..count.clone() }).collect()
}
