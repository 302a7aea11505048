//! Builds the quote of a reply from the quoted message, as that is now and as the reader sees it.
//!
//! Invariants: only the seq_id of a stored quote is ever served. Its sender and text are ignored, because the reply's
//! sender chose them. The rest of the reply is unchanged.

use std::collections::{BTreeMap, BTreeSet};

use bytes::{BufMut, Bytes, BytesMut};
use logstore::id::{ConversationId, SeqId, TimeMs, UserId};
use logstore::{BodyPlace, RecordKind};
use prost::Message;
use prost::encoding::{DecodeContext, decode_key, message, skip_field};
use sequencer::Record;
use sequencer::state::{ChangesRow, EditBody, StateView, changed_by};

use crate::extras::{Extras, Quote, join, split};
use crate::read::pages::{RecordSource, record_at};
use crate::scheduling::concurrent::try_concurrently;

/// The field number of [`Extras::reply_to`].
const REPLY_TO_FIELD_NUMBER: u32 = 4;

/// A view of [`Extras`] that has only the quote. Decoding it allocates nothing for the other fields.
#[derive(Clone, PartialEq, Eq, Message)]
struct QuoteField {
    #[prost(message, optional, tag = "4")]
    reply_to: Option<Quote>,
}

/// One version of a quoted message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct QuotedVersion {
    pub message: SeqId,
    /// The edit that holds the content, if there is one.
    pub edit: Option<SeqId>,
}

impl QuotedVersion {
    /// The newest version of a message that `reader` sees. `None` if they do not see the message.
    pub fn seen_by(
        state: &StateView<'_>,
        (conversation, reader): (ConversationId, UserId),
        message: SeqId,
        now: TimeMs,
    ) -> Option<QuotedVersion> {
        let (row, viewer) = (state.conversation(conversation)?, state.viewer(conversation, reader, now)?);
        let is_hidden = || {
            viewer.hidden().contains(&message) || !state.paged_hidden(conversation, reader, message, message).is_empty()
        };
        if message < row.floor().before || !viewer.sees(message) || is_hidden() {
            return None;
        }
        let may_have_changed = row.upkeep.as_ref().is_some_and(|upkeep| upkeep.may_have_changed(message));
        let changed = may_have_changed.then(|| state.changes(conversation, ChangesRow::page_of(message))?.get(message));
        let edit = changed.flatten().and_then(|changed| changed.edits.iter().rfind(|edit| viewer.sees_edit(**edit)));
        Some(QuotedVersion { message, edit: edit.copied() })
    }

    /// Reads the quote of this version. Damage to the quoted message costs the reply only its quote's sender and text.
    pub async fn read(self, source: &impl RecordSource, conversation: ConversationId) -> sequencer::Result<Quote> {
        match self.read_unless_gone(source, conversation).await {
            Err(error) if error.is_damage() => {
                tracing::error!(%error, "cannot read a quoted message; serving the reply without the quoted text");
                Ok(Quote::of(self.message))
            }
            read => Ok(read?.unwrap_or_else(|| Quote::of(self.message))),
        }
    }

    async fn read_unless_gone(
        self,
        source: &impl RecordSource,
        conversation: ConversationId,
    ) -> sequencer::Result<Option<Quote>> {
        let is_quotable = |Record { head, .. }: &Record| {
            head.seq == self.message && head.kind.is_message() && !head.has_expired(source.now())
        };
        let Some(message) = record_at(source, conversation, self.message).await?.filter(is_quotable) else {
            return Ok(None);
        };
        let preview = match self.edit {
            _ if message.head.body == BodyPlace::Removed => String::new(),
            None => excerpt_of(message.head.kind, &message.body),
            Some(edit) => {
                let found = record_at(source, conversation, edit).await?;
                let edit = found.as_ref().and_then(|found| EditBody::decode(&found.body));
                edit.map(|edit| excerpt_of(edit.kind, edit.content)).unwrap_or_default()
            }
        };
        Ok(Some(Quote { seq_id: self.message.0, sender: message.head.sender.0, preview }))
    }
}

/// Gives the replies among `records` the quotes that `reader` may see. Reads nothing if there is no reply.
pub(crate) async fn fill_quotes(
    source: &impl RecordSource,
    reader: UserId,
    records: &mut [Record],
) -> sequencer::Result<()> {
    let mut replies: BTreeMap<ConversationId, Vec<&mut Record>> = BTreeMap::new();
    for record in records {
        if stored_quote(record.head.kind, &record.body).is_some() {
            replies.entry(record.head.conversation).or_default().push(record);
        }
    }
    for (conversation, replies) in replies {
        Box::pin(fill_in_conversation(source, (conversation, reader), replies)).await?;
    }
    Ok(())
}

async fn fill_in_conversation(
    source: &impl RecordSource,
    (conversation, reader): (ConversationId, UserId),
    replies: Vec<&mut Record>,
) -> sequencer::Result<()> {
    let quoted_by = |reply: &Record| quoted_message(reply.head.seq, reply.head.kind, &reply.body);
    let quoted = Vec::from_iter(BTreeSet::from_iter(replies.iter().filter_map(|reply| quoted_by(reply))));
    let versions = source.quoted_versions((conversation, reader), &quoted).await?;
    let reads = Vec::from_iter(versions.into_iter().map(|version| version.read(source, conversation)));
    let quotes = try_concurrently(reads).await?;
    for reply in replies {
        let body = match quoted_by(reply).and_then(|seq| quotes.iter().find(|quote| quote.seq_id == seq.0)) {
            Some(quote) => with_quote(reply.head.kind, &reply.body, quote),
            None => with_bare_quote(reply.head.kind, &reply.body),
        };
        if let Some(body) = body {
            reply.body = body;
        }
    }
    Ok(())
}

/// Whether a record of this kind can have a quote.
#[inline]
pub(crate) fn may_quote(kind: RecordKind) -> bool {
    kind.has_extras() || kind == RecordKind::EDIT
}

/// The message that the record `seq` quotes. Only an earlier message can be quoted.
pub(crate) fn quoted_message(seq: SeqId, kind: RecordKind, body: &[u8]) -> Option<SeqId> {
    let quoted = SeqId(stored_quote(kind, body)?.seq_id);
    (quoted < changed_by(kind, body).unwrap_or(seq)).then_some(quoted)
}

/// The quote in the body of a message or an edit.
pub(crate) fn stored_quote(kind: RecordKind, body: &[u8]) -> Option<Quote> {
    let (kind, body) = match kind {
        _ if !may_quote(kind) => return None,
        RecordKind::EDIT => EditBody::decode(body).map(|edit| (edit.kind, edit.content))?,
        kind => (kind, body),
    };
    QuoteField::decode(split(kind, body).0).ok()?.reply_to
}

/// Returns the body with only the seq_id of its quote. `None` if it has no more than that.
pub(crate) fn with_bare_quote(kind: RecordKind, body: &[u8]) -> Option<Bytes> {
    let stored = stored_quote(kind, body)?;
    let bare = Quote::of(SeqId(stored.seq_id));
    if stored == bare { None } else { with_quote(kind, body, &bare) }
}

/// Returns the body of a reply, or of an edit of one, with another quote. `None` if the body is malformed.
pub(crate) fn with_quote(kind: RecordKind, body: &[u8], quote: &Quote) -> Option<Bytes> {
    let replace = |kind: RecordKind, body: &[u8]| {
        let (extras, content) = split(kind, body);
        Some(join(&replace_quote(extras, quote)?, content))
    };
    if kind != RecordKind::EDIT {
        return replace(kind, body);
    }
    let edit = EditBody::decode(body)?;
    Some(EditBody { seq: edit.seq, kind: edit.kind, content: &replace(edit.kind, edit.content)? }.encode())
}

/// Replaces the quote in encoded extras. Fields that this version does not know are preserved.
fn replace_quote(extras: &[u8], quote: &Quote) -> Option<BytesMut> {
    let (mut written, mut rest) = (BytesMut::with_capacity(extras.len()), extras);
    while !rest.is_empty() {
        let field = rest;
        let (number, wire_type) = decode_key(&mut rest).ok()?;
        skip_field(wire_type, number, &mut rest, DecodeContext::default()).ok()?;
        if number != REPLY_TO_FIELD_NUMBER {
            written.put_slice(&field[..field.len() - rest.len()]);
        }
    }
    message::encode(REPLY_TO_FIELD_NUMBER, quote, &mut written);
    Some(written)
}

fn excerpt_of(kind: RecordKind, body: &[u8]) -> String {
    Quote::excerpt(kind, &Extras::of(kind, body), split(kind, body).1)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn reply_extras(quote: Quote) -> Extras {
        Extras { preview: "no".into(), mentions: vec![5, 6], reply_to: Some(quote), ..Extras::default() }
    }

    #[test]
    fn a_bare_quote_keeps_the_seq_id_and_the_rest_of_the_reply() {
        // The extras end with an unknown field, as a newer version might write.
        let kind = RecordKind::TEXT.with_extras();
        let sent = reply_extras(Quote { seq_id: 7, sender: 3, preview: "a secret".into() });
        let body = join(&[&sent.encode_to_vec()[..], &[0xfa, 0x01, 2, b'h', b'i']].concat(), b"never");
        let bare = with_bare_quote(kind, &body).unwrap();
        let (extras, content) = split(kind, &bare);
        assert_eq!((Extras::decode(extras).unwrap(), content), (reply_extras(Quote::of(SeqId(7))), &b"never"[..]));
        assert!(extras.windows(2).any(|two| two == b"hi") && !extras.windows(6).any(|six| six == b"secret"));

        let edit = |content: &[u8]| EditBody { seq: SeqId(8), kind, content }.encode();
        assert_eq!(with_bare_quote(RecordKind::EDIT, &edit(&body)), Some(edit(&bare)));
        assert_eq!(with_bare_quote(kind, &bare), None);
    }

    proptest! {
        #[test]
        fn arbitrary_reply_bodies_never_cause_a_panic(kind: u8, body: Vec<u8>) {
            let _ = (with_bare_quote(RecordKind(kind), &body), excerpt_of(RecordKind(kind), &body));
        }
    }
}
