//! Finds and drops the parts of a record's body that copy a user's text, such as quotes and forwarded messages.
//!
//! Invariants: the input may be any bytes. The result is a valid body of the same kind. Dropping a part is idempotent.
//! Exactly which bytes are dropped is part of the storage format and must not change, because each replica computes a
//! segment's identity (its content hash) from the result.

use std::collections::BTreeSet;

use bytes::Bytes;
use logstore::RecordKind;
use logstore::id::{SeqId, TimeMs, UserId};

use super::protobuf::{
    fields, fields_with_number, integer_field, put_delimited, put_field, read_delimited, without_fields,
};
use crate::GroupEdited;
use crate::state::text_hash;
use crate::state::{EditBody, ReactedBody};

// Field numbers of `Extras`, `Quote`, `Forwarded` and `ForwardedMessage` in `client.proto`.
const EXTRAS_PREVIEW: u64 = 1;
const EXTRAS_REPLY_TO: u64 = 4;
const EXTRAS_MEDIA_FIELD_NUMBER: u64 = 6;
const QUOTE_SEQ_FIELD_NUMBER: u64 = 1;
const QUOTE_SENDER_FIELD_NUMBER: u64 = 2;
const QUOTE_PREVIEW_FIELD: u64 = 3;
const FORWARDED_MESSAGES_FIELD_NUMBER: u64 = 1;
const MESSAGE_SENDER_FIELD_NUMBER: u64 = 1;
const MESSAGE_SENT_AT_FIELD: u64 = 2;
const MESSAGE_KIND_FIELD: u64 = 3;
const MESSAGE_CONTENT: u64 = 4;
const MESSAGE_PREVIEW: u64 = 5;
const MESSAGE_MEDIA_FIELD: u64 = 6;
const MESSAGE_EXTRA: u64 = 9;
/// The fields of a forwarded message that hold what its sender wrote.
const MESSAGE_AUTHORED_FIELDS: [u64; 4] = [MESSAGE_CONTENT, MESSAGE_PREVIEW, MESSAGE_MEDIA_FIELD, MESSAGE_EXTRA];

/// Begins a text that was replaced with its hash.
const HASH_PREFIX: char = '\0';

/// Maximum nesting depth of forwarded messages that is searched. It bounds the recursion.
const NESTING_MAX: usize = 100;

/// A copy of a user's text inside a record's body.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct CopiedText {
    /// The user whom the record's body names as the text's author. It may be 0 for a quote.
    pub(super) author: UserId,
    /// Identifies this piece of text, which was copied from another message, within the body. Pass it to
    /// [`body_without_copied_text`] to remove the text.
    pub(super) part: u64,
    pub(super) source: CopiedTextOrigin,
}

/// The kind of source from which a piece of text in a record body was copied.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum CopiedTextOrigin {
    /// A quote of the message with this seq_id in the same conversation.
    Quote(SeqId),
    /// A copy of a forwarded message. The value is the time at which the original was sent.
    Forward(TimeMs),
    /// Text that a group edit record itself contains, such as an announcement or a nickname.
    GroupEdit,
}

/// Lists the copies of users' text (quotes, forwarded messages, group edit texts) in a record's body. Reaction texts
/// have no author and are not listed.
pub(super) fn find_copied_texts(kind: RecordKind, sender: UserId, body: &[u8]) -> Vec<CopiedText> {
    let mut found = Vec::new();
    match kind.plain() {
        RecordKind::EDIT => {
            let edit = EditBody::decode(body).filter(|edit| edit.kind.is_countable());
            found.extend(edit.into_iter().flat_map(|edit| find_copied_texts(edit.kind, sender, edit.content)));
        }
        RecordKind::GROUP_EDITED => {
            let authors = GroupEdited::decode(body).map(|edit| group_edit_authors(edit, sender)).unwrap_or_default();
            found.extend(authors.into_iter().map(|author| CopiedText {
                author,
                part: 0,
                source: CopiedTextOrigin::GroupEdit,
            }));
        }
        RecordKind::MERGED => collect_forwarded_copies(split_extras_and_content(kind, body).1, NESTING_MAX, &mut found),
        _ => found.extend(find_quote(split_extras_and_content(kind, body).0)),
    }
    found
}

/// Returns a record's body with the copied text numbered `part` removed. `None` if the body has no such part.
pub(crate) fn body_without_copied_text(kind: RecordKind, body: &[u8], part: u64) -> Option<Bytes> {
    match kind.plain() {
        RecordKind::EDIT => {
            let edit = EditBody::decode(body).filter(|edit| edit.kind.is_countable())?;
            Some(EditBody { content: &body_without_copied_text(edit.kind, edit.content, part)?, ..edit }.encode())
        }
        RecordKind::GROUP_EDITED => {
            let mut edit = GroupEdited::decode(body)?;
            let texts = erasable_texts(&mut edit);
            let had_texts = !texts.is_empty();
            texts.into_iter().for_each(String::clear);
            had_texts.then(|| edit.encode())
        }
        RecordKind::REACTED => {
            let mut reacted = ReactedBody::decode(body)?;
            let dropped = reacted.counts.extract_if(.., |reaction| text_hash(&reaction.text) == part).count();
            (dropped > 0).then(|| reacted.encode())
        }
        RecordKind::MERGED => body_without_forwards_from(kind, body, UserId(part)),
        _ => without_quote(kind, body),
    }
}

/// Returns the body of a reply, or of an edit of one, without the text of its quote. `None` if it has no such text.
pub fn without_quoted_text(kind: RecordKind, body: &[u8]) -> Option<Bytes> {
    if kind != RecordKind::EDIT {
        return kind.has_extras().then(|| without_quote(kind, body))?;
    }
    let edit = EditBody::decode(body)?;
    Some(EditBody { content: &without_quote(edit.kind, edit.content)?, ..edit }.encode())
}

/// Replaces each text of a hidden group edit with its hash, by which an erasure of its author still finds the text in
/// the group's rows. `None` if no text is left to replace.
pub(super) fn group_edit_with_hashed_texts(body: &[u8]) -> Option<Bytes> {
    let mut edit = GroupEdited::decode(body)?;
    let original = edit.clone();
    let replace = |text: &mut String| *text = format!("{HASH_PREFIX}{:016x}", original_text_hash(text));
    erasable_texts(&mut edit).into_iter().for_each(replace);
    if let GroupEdited::Set(set) = &mut edit {
        set.name.iter_mut().for_each(replace);
    }
    (edit != original).then(|| edit.encode())
}

/// The hash of a group edit's text as its author wrote it.
pub(super) fn original_text_hash(text: &str) -> u64 {
    let stored = text.strip_prefix(HASH_PREFIX).and_then(|digits| u64::from_str_radix(digits, 16).ok());
    stored.unwrap_or_else(|| text_hash(text))
}

/// The text fields of a group edit that an erasure clears. The group's name is not among them.
pub(super) fn erasable_texts(edit: &mut GroupEdited) -> Vec<&mut String> {
    let mut texts = match edit {
        GroupEdited::Set(set) => set.description.iter_mut().chain(&mut set.avatar).chain(&mut set.extra).collect(),
        GroupEdited::MemberExtra { extra, .. } => vec![extra],
        GroupEdited::Announced(text) | GroupEdited::Nicknamed { name: text, .. } => vec![text],
        _ => Vec::new(),
    };
    texts.retain(|text| !text.is_empty());
    texts
}

/// Returns the users to whom the text of a group edit belongs. Erasing any of these users clears the text. They are the
/// edit's sender and, for a member's nickname or application-defined data, also that member.
fn group_edit_authors(mut edit: GroupEdited, sender: UserId) -> Vec<UserId> {
    if erasable_texts(&mut edit).is_empty() {
        return Vec::new();
    }
    match edit {
        GroupEdited::Nicknamed { user, .. } | GroupEdited::MemberExtra { user, .. } if user != sender => {
            vec![sender, user]
        }
        _ => vec![sender],
    }
}

/// Splits a message body into its extras (protobuf metadata such as a quote) and its content.
fn split_extras_and_content(kind: RecordKind, body: &[u8]) -> (&[u8], &[u8]) {
    let mut content = body;
    let extras = if kind.has_extras() { read_delimited(&mut content) } else { None };
    extras.map_or((&[][..], body), |extras| (extras, content))
}

fn join_extras_and_content(extras: &[u8], content: &[u8]) -> Bytes {
    let mut body = Vec::new();
    put_delimited(&mut body, extras);
    body.extend_from_slice(content);
    body.into()
}

fn find_quote(extras: &[u8]) -> Option<CopiedText> {
    // Concatenate all occurrences of the quote field, because protobuf merges repeated occurrences in the same way.
    let quote: Vec<u8> = fields_with_number(extras, EXTRAS_REPLY_TO).flat_map(|field| field.bytes).copied().collect();
    let has_words = fields_with_number(&quote, QUOTE_PREVIEW_FIELD).any(|preview| !preview.bytes.is_empty());
    let (author, seq) = (
        UserId(integer_field(&quote, QUOTE_SENDER_FIELD_NUMBER)),
        SeqId(integer_field(&quote, QUOTE_SEQ_FIELD_NUMBER)),
    );
    has_words.then_some(CopiedText { author, part: 0, source: CopiedTextOrigin::Quote(seq) })
}

fn without_quote(kind: RecordKind, body: &[u8]) -> Option<Bytes> {
    let (extras, content) = split_extras_and_content(kind, body);
    find_quote(extras)?;
    let mut left = Vec::new();
    for field in fields(extras) {
        match field.number {
            EXTRAS_REPLY_TO => {
                put_field(&mut left, EXTRAS_REPLY_TO, &without_fields(field.bytes, &[QUOTE_PREVIEW_FIELD]))
            }
            _ => left.extend_from_slice(field.raw),
        }
    }
    Some(join_extras_and_content(&left, content))
}

fn collect_forwarded_copies(forwarded: &[u8], depth_left: usize, found: &mut Vec<CopiedText>) {
    for message in fields_with_number(forwarded, FORWARDED_MESSAGES_FIELD_NUMBER)
        .map(|field| field.bytes)
        .filter(|bytes| has_content(bytes))
    {
        let (sender, sent_at) = (
            integer_field(message, MESSAGE_SENDER_FIELD_NUMBER),
            TimeMs(integer_field(message, MESSAGE_SENT_AT_FIELD)),
        );
        found.push(CopiedText { author: UserId(sender), part: sender, source: CopiedTextOrigin::Forward(sent_at) });
        if let Some(nested) = nested_forward_content(message, depth_left) {
            collect_forwarded_copies(nested, depth_left - 1, found);
        }
    }
}

fn has_content(message: &[u8]) -> bool {
    fields(message).any(|field| MESSAGE_AUTHORED_FIELDS.contains(&field.number))
}

/// Returns the content of a forwarded message if that message is itself a merged forward (a bundle of messages).
fn nested_forward_content(message: &[u8], depth_left: usize) -> Option<&[u8]> {
    let is_merged = depth_left > 0 && integer_field(message, MESSAGE_KIND_FIELD) == u64::from(RecordKind::MERGED.0);
    fields_with_number(message, MESSAGE_CONTENT).last().filter(|_| is_merged).map(|field| field.bytes)
}

/// Returns a merged forward (a bundle of messages) without one sender's messages. The preview is dropped too, because
/// it summarizes them.
fn body_without_forwards_from(kind: RecordKind, body: &[u8], sender: UserId) -> Option<Bytes> {
    let (extras, content) = split_extras_and_content(kind, body);
    let content = strip_messages_from_sender(content, sender, NESTING_MAX)?;
    if extras.is_empty() {
        return Some(content.into());
    }
    let mut extras = without_fields(extras, &[EXTRAS_PREVIEW, EXTRAS_MEDIA_FIELD_NUMBER]);
    // A message's encoded metadata (its `Extras`) must not be zero bytes long, so write a preview field with an empty
    // value.
    put_field(&mut extras, EXTRAS_PREVIEW, &[]);
    put_media(&mut extras, EXTRAS_MEDIA_FIELD_NUMBER, &content);
    Some(join_extras_and_content(&extras, &content))
}

/// Removes the content of the forwarded messages that `sender` wrote, keeping only their sender, time and kind. Returns
/// `None` if nothing changes.
fn strip_messages_from_sender(forwarded: &[u8], sender: UserId, depth_left: usize) -> Option<Vec<u8>> {
    let (mut left, mut is_changed) = (Vec::new(), false);
    for field in fields(forwarded) {
        let message =
            Some(field.bytes).filter(|message| field.number == FORWARDED_MESSAGES_FIELD_NUMBER && has_content(message));
        match message.and_then(|message| strip_message_from_sender(message, sender, depth_left)) {
            Some(message) => {
                put_field(&mut left, FORWARDED_MESSAGES_FIELD_NUMBER, &message);
                is_changed = true;
            }
            None => left.extend_from_slice(field.raw),
        }
    }
    is_changed.then_some(left)
}

fn strip_message_from_sender(message: &[u8], sender: UserId, depth_left: usize) -> Option<Vec<u8>> {
    let head = || without_fields(message, &MESSAGE_AUTHORED_FIELDS);
    if integer_field(message, MESSAGE_SENDER_FIELD_NUMBER) == sender.0 {
        return Some(head());
    }
    let nested = strip_messages_from_sender(nested_forward_content(message, depth_left)?, sender, depth_left - 1)?;
    let mut left = head();
    put_field(&mut left, MESSAGE_CONTENT, &nested);
    put_media(&mut left, MESSAGE_MEDIA_FIELD, &nested);
    Some(left)
}

/// Appends a packed protobuf field that lists the uploaded files to which the forwarded messages still refer. A
/// background job later releases the references to files that are no longer listed.
fn put_media(out: &mut Vec<u8>, number: u64, forwarded: &[u8]) {
    let lists = fields_with_number(forwarded, FORWARDED_MESSAGES_FIELD_NUMBER)
        .flat_map(|message| fields_with_number(message.bytes, MESSAGE_MEDIA_FIELD));
    let media: BTreeSet<u64> =
        lists.flat_map(|list| list.bytes.as_chunks::<8>().0).copied().map(u64::from_le_bytes).collect();
    if !media.is_empty() {
        put_field(out, number, &media.into_iter().flat_map(u64::to_le_bytes).collect::<Vec<_>>());
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn encode_forwarded_message(sender: u64, kind: RecordKind, content: &[u8], media: &[u64]) -> Vec<u8> {
        let mut message = [&[0x09][..], &sender.to_le_bytes(), &[0x10, 7, 0x18, kind.0]].concat();
        if !content.is_empty() {
            put_field(&mut message, MESSAGE_CONTENT, content);
        }
        if !media.is_empty() {
            put_field(
                &mut message,
                MESSAGE_MEDIA_FIELD,
                &media.iter().flat_map(|id| id.to_le_bytes()).collect::<Vec<_>>(),
            );
        }
        let mut field = Vec::new();
        put_field(&mut field, FORWARDED_MESSAGES_FIELD_NUMBER, &message);
        field
    }

    /// Builds the body of a forward that contains another forward, in which user 3 forwarded messages of users 1 and 2.
    /// Each message with a non-empty text also refers to an uploaded file.
    fn nested_forward_body(texts: [&[u8]; 2], preview: &[u8]) -> Bytes {
        let media: Vec<u64> = (1..=2).filter(|user| !texts[*user as usize - 1].is_empty()).collect();
        let of = |user: u64| {
            let own: Vec<u64> = media.iter().copied().filter(|id| *id == user).collect();
            encode_forwarded_message(user, RecordKind::TEXT, texts[user as usize - 1], &own)
        };
        let content = encode_forwarded_message(3, RecordKind::MERGED, &[of(1), of(2)].concat(), &media);
        let mut extras = Vec::new();
        put_field(&mut extras, EXTRAS_PREVIEW, preview);
        put_media(&mut extras, EXTRAS_MEDIA_FIELD_NUMBER, &content);
        join_extras_and_content(&extras, &content)
    }

    #[test]
    fn a_nested_forward_loses_one_senders_text_and_uploads_in_any_order() {
        let (kind, whole) = (RecordKind::MERGED.with_extras(), nested_forward_body([b"one", b"two"], b"one, two"));
        let authors: Vec<u64> = find_copied_texts(kind, UserId(4), &whole).iter().map(|copy| copy.author.0).collect();
        assert_eq!(authors, [3, 1, 2]);
        let [without_1, without_2] = [1, 2].map(|user| body_without_copied_text(kind, &whole, user).unwrap());
        assert_eq!(
            (&without_1, &without_2),
            (&nested_forward_body([b"", b"two"], b""), &nested_forward_body([b"one", b""], b""))
        );
        assert_eq!(body_without_copied_text(kind, &without_1, 2), Some(nested_forward_body([b"", b""], b"")));
        assert_eq!(body_without_copied_text(kind, &without_2, 1), Some(nested_forward_body([b"", b""], b"")));
        assert_eq!(body_without_copied_text(kind, &without_1, 1), None);
    }

    #[test]
    fn a_quote_that_is_split_over_two_fields_loses_its_text_and_unknown_fields_stay() {
        let reply = |preview: &[u8]| {
            let mut extras = vec![0xf8, 0x01, 5];
            put_field(&mut extras, EXTRAS_REPLY_TO, preview);
            put_field(&mut extras, EXTRAS_REPLY_TO, &[0x08, 9]);
            join_extras_and_content(&extras, b"reply")
        };
        let (kind, body) = (RecordKind::TEXT.with_extras(), reply(b"\x1a\x05words"));
        assert_eq!(
            find_copied_texts(kind, UserId(4), &body),
            [CopiedText { author: UserId(0), part: 0, source: CopiedTextOrigin::Quote(SeqId(9)) }]
        );
        assert_eq!(body_without_copied_text(kind, &body, 0), Some(reply(b"")));
    }

    proptest! {
        #[test]
        fn arbitrary_bodies_never_cause_a_panic(kind: u8, body in prop::collection::vec(0..48u8, 0..64), part in 0..2u64) {
            let _ = find_copied_texts(RecordKind(kind), UserId(1), &body);
            let _ = body_without_copied_text(RecordKind(kind), &body, part);
        }
    }
}
