//! Removes the quoted text from a reply if the quoted message was recalled, trimmed or has expired. The reference to
//! that message remains.
//!
//! Invariants: the log stores a reply as it was sent, including the quoted text. If the quoted message has been
//! recalled, trimmed or has expired, the quote is removed each time the reply is read. Only a read has the
//! conversation's current state available. The rest of the reply is unchanged.

use bytes::{BufMut, Bytes, BytesMut};
use logstore::id::{SeqId, TimeMs};
use logstore::{Lifetime, RecordKind};
use prost::Message;
use prost::encoding::{DecodeContext, decode_key, message, skip_field};
use sequencer::state::{EditBody, StateView, Upkeep};
use sequencer::{Record, Shard};

use crate::extras::{Quote, join, split};
use crate::read::pages::RecordSource;

/// The field number of [`Extras::reply_to`](crate::Extras::reply_to).
const REPLY_TO_FIELD_NUMBER: u32 = 4;

/// A message's optional metadata (its `Extras`, such as mentions and a quote), reduced to the quote field. Decoding
/// this type allocates nothing for the other fields.
#[derive(Clone, PartialEq, Eq, Message)]
struct QuoteOnlyExtras {
    #[prost(message, optional, tag = "4")]
    reply_to: Option<Quote>,
}

/// Removes the quoted text from replies to messages that no longer exist. `upkeep` is that of the records' conversation.
pub(crate) async fn strip_stale_quotes(
    source: &impl RecordSource,
    answers: &mut [Record],
    upkeep: Option<&Upkeep>,
) -> sequencer::Result<()> {
    let Some(upkeep) = upkeep else { return Ok(()) };
    let mut paged = Vec::new();
    if let Some(set) = upkeep.paged_recalls {
        paged.extend(answers.iter().filter_map(quoted_seq).filter(|seq| set.may_hold(*seq)));
    }
    if !paged.is_empty() {
        paged = Box::pin(source.removed_among(answers[0].head.conversation, &paged)).await?;
    }
    strip_quotes_of_gone_messages(answers, upkeep, &paged, || source.now());
    Ok(())
}

/// `paged` lists the quoted messages whose recall is stored in a page. `now` is called only if the conversation has
/// disappearing messages.
fn strip_quotes_of_gone_messages<'a>(
    answers: impl IntoIterator<Item = &'a mut Record>,
    upkeep: &Upkeep,
    paged: &[SeqId],
    now: impl FnOnce() -> TimeMs,
) {
    let now = if upkeep.lifetimes.is_empty() { TimeMs(0) } else { now() };
    for answer in answers {
        // Use the reply's timestamp to check whether the quoted message has expired. The quoted message is older than
        // the reply, so this can only overestimate its expiry time. If it has expired by this estimate, it has
        // certainly expired.
        let time = answer.head.time;
        let is_gone = |seq| {
            upkeep.has_removed(seq) || paged.contains(&seq) || Lifetime::is_over(&upkeep.lifetimes, seq, time, now)
        };
        if let Some(body) = without_quoted_text(answer.head.kind, &answer.body, &is_gone) {
            answer.body = body;
        }
    }
}

/// Removes the quoted text and its author from a reply to a message before `first`.
pub(super) fn strip_quote_before(answer: &mut Record, first: SeqId) {
    let bare = |quote: Quote| (quote.seq_id < first.0).then(|| Quote { seq_id: quote.seq_id, ..Quote::default() });
    if let Some(body) = with_changed_quote(answer.head.kind, &answer.body, &bare) {
        answer.body = body;
    }
}

/// Like `strip_stale_quotes`, for records that may belong to different conversations of one shard.
pub(crate) async fn strip_stale_quotes_in_shard(shard: &Shard, records: &mut [Record]) -> sequencer::Result<()> {
    let upkeep = |state: &StateView<'_>, record: &Record| state.conversation(record.head.conversation)?.upkeep.clone();
    let all = shard.look(|state, _| records.iter().map(|record| upkeep(state, record)).collect::<Vec<_>>()).await?;
    for (record, upkeep) in records.iter_mut().zip(all) {
        strip_stale_quotes(shard, std::slice::from_mut(record), upkeep.as_deref()).await?;
    }
    Ok(())
}

/// The message whose text a message or an edit quotes.
fn quoted_seq(record: &Record) -> Option<SeqId> {
    let (kind, body) = match record.head.kind {
        RecordKind::EDIT => EditBody::decode(&record.body).map(|edit| (edit.kind, edit.content))?,
        kind => (kind, &record.body[..]),
    };
    let quote = QuoteOnlyExtras::decode(split(kind, body).0).ok()?.reply_to?;
    (!quote.preview.is_empty()).then_some(SeqId(quote.seq_id))
}

/// If the body quotes a message that was removed, returns the body without the quoted text. Returns `None` if the body
/// needs no change.
fn without_quoted_text(kind: RecordKind, body: &[u8], is_gone: &dyn Fn(SeqId) -> bool) -> Option<Bytes> {
    let without_text = |quote: Quote| {
        (!quote.preview.is_empty() && is_gone(SeqId(quote.seq_id))).then(|| Quote { preview: String::new(), ..quote })
    };
    with_changed_quote(kind, body, &without_text)
}

/// Returns the body with the quote that `change` makes of its own, or `None` if there is none.
fn with_changed_quote(kind: RecordKind, body: &[u8], change: &dyn Fn(Quote) -> Option<Quote>) -> Option<Bytes> {
    if kind == RecordKind::EDIT {
        let edit = EditBody::decode(body)?;
        let content = with_changed_quote(edit.kind, edit.content, change)?;
        return Some(EditBody { seq: edit.seq, kind: edit.kind, content: &content }.encode());
    }
    let (extras, content) = split(kind, body);
    let quote = change(QuoteOnlyExtras::decode(extras).ok()?.reply_to?)?;
    Some(join(&replace_quote(extras, &quote)?, content))
}

/// Replaces the quote in a message's encoded metadata (`extras`). Fields that this version does not know are preserved.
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

#[cfg(test)]
mod tests {
    use logstore::id::{ConversationId, UserId};
    use proptest::prelude::*;

    use super::*;
    use crate::Extras;
    use crate::read::pages::tests::record;

    fn reply_extras(preview: &str) -> Extras {
        let reply_to = Some(Quote { seq_id: 7, sender: 3, preview: preview.into() });
        Extras {
            preview: "no".into(),
            mentions: vec![5, 6],
            mentions_all: true,
            reply_to,
            media: vec![9],
            extra: "{}".into(),
            stream: 0,
        }
    }

    #[test]
    fn a_reply_to_a_removed_message_keeps_the_reference_but_not_the_quote() {
        // The extras end with an unknown field, as a newer version might write.
        let kind = RecordKind::TEXT.with_extras();
        let extras = [&reply_extras("a secret").encode_to_vec()[..], &[0xfa, 0x01, 2, b'h', b'i']].concat();
        let body = join(&extras, b"never");
        let told = without_quoted_text(kind, &body, &|seq| seq == SeqId(7)).unwrap();
        let (said, content) = split(kind, &told);
        assert_eq!((Extras::decode(said).unwrap(), content), (reply_extras(""), &b"never"[..]));
        assert!(said.windows(2).any(|two| two == b"hi") && !said.windows(6).any(|six| six == b"secret"));

        let edit = |content: &[u8]| EditBody { seq: SeqId(8), kind, content }.encode();
        assert_eq!(without_quoted_text(RecordKind::EDIT, &edit(&body), &|_| true), Some(edit(&told)));
        assert_eq!(without_quoted_text(kind, &body, &|_| false), None);
        assert_eq!(without_quoted_text(kind, &told, &|_| true), None);
    }

    #[test]
    fn a_quote_disappears_when_its_message_expires() {
        let mut told = record(ConversationId::group(1), 9, UserId(2), 0);
        told.head.kind = RecordKind::TEXT.with_extras();
        told.body = join(&reply_extras("a secret").encode_to_vec(), b"never");
        let lifetimes = [(5, 100), (9, 0)].map(|(from, ms)| Lifetime { from: SeqId(from), ms }).to_vec();
        let upkeep = Upkeep { lifetimes, ..Upkeep::default() };
        let left = [108, 109].map(|now| {
            strip_quotes_of_gone_messages([&mut told], &upkeep, &[], || TimeMs(now));
            Extras::of(told.head.kind, &told.body)
        });
        assert_eq!(left, [reply_extras("a secret"), reply_extras("")]);
    }

    proptest! {
        #[test]
        fn arbitrary_reply_bodies_never_cause_a_panic(kind: u8, body: Vec<u8>) {
            let _ = without_quoted_text(RecordKind(kind), &body, &|_| true);
        }
    }
}
