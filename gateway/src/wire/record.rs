//! A hand-written protobuf encoder for records, which make up every delivery.
//!
//! ```text
//!  0a len  (field 1 of Deliver or HistoryReply: records)
//!    0a 10 conversation[16]   10 seq   18 ordinal   20 kind   29 sender[8]   31 server_msg_id[8]
//!    3a 10 client_msg_id[16]  40 sent_at   4a len content | 52 len membership | 58 01 (removed) | 62 len recalled
//!    6a len extras   72 len edited | 7a len reacted | 82 01 len changes
//!    a2 01 len group   f0 01 expires_at   fa 01 len thread
//! ```
//!
//! The output matches prost's: fields are in order, and zero or empty ones are omitted.

use std::borrow::Cow;

use bytes::{BufMut, BytesMut};
use fanout::service::ThreadSummary;
use fanout::{Changes, Extras};
use logstore::id::{Ordinal, TimeMs, UserId};
use logstore::{BodyPlace, RecordHead, RecordKind};
use prost::Message;
use prost::encoding::{encode_varint, encoded_len_varint};
use sequencer::state::{MembershipBody, RecallBody, SignalBody};

use super::changes;
use super::convert;
use super::group;
use super::proto;
use super::proto::group_edited::What;
use super::reader::{Field, Reader};
use super::writer::Writer;

const RECORDS_TAG: u8 = 1 << 3 | 2;
const CONVERSATION_TAG: u8 = 1 << 3 | 2;
const SEQ_TAG: u8 = 2 << 3;
const ORDINAL_TAG: u8 = 3 << 3;
const KIND_TAG: u8 = 4 << 3;
const SENDER_TAG: u8 = 5 << 3 | 1;
const SERVER_MSG_ID_TAG: u8 = 6 << 3 | 1;
const CLIENT_MSG_ID_TAG: u8 = 7 << 3 | 2;
const SENT_AT_TAG: u8 = 8 << 3;
const CONTENT_TAG: u8 = 9 << 3 | 2;
const MEMBERSHIP_TAG: u8 = 10 << 3 | 2;
const REMOVED_TAG: u8 = 11 << 3;
const RECALLED_TAG: u8 = 12 << 3 | 2;
const EXTRAS_TAG: u8 = 13 << 3 | 2;
const EDITED_TAG: u8 = 14 << 3 | 2;
const REACTED_TAG: u8 = 15 << 3 | 2;
const CHANGES_TAG: u8 = (16 << 3 | 2) as u8;
const GROUP_TAG: u8 = 20 << 3 | 2;
const EXPIRES_AT_TAG: u64 = 30 << 3;
const THREAD_TAG: u8 = 31 << 3 | 2;

/// The former name of [`KindFields`].
#[doc(hidden)]
pub use KindFields as Said;

/// A record's kind-specific fields.
#[derive(Default)]
pub struct KindFields {
    /// Set only if the record is a change of a group's membership.
    pub membership: Option<proto::Membership>,
    /// The details of the recall, if this record recalls a message.
    pub recalled: Option<proto::Recalled>,
    /// The change made to the group, if the record describes one.
    pub group: Option<proto::GroupEdited>,
    /// Set for an edit record.
    pub edited: Option<proto::Edited>,
    /// Set for a reaction record.
    pub reacted: Option<proto::Reacted>,
    /// The edits and reactions that were applied to this message after it was sent.
    pub changes: Option<proto::Changes>,
    /// The replies to this message.
    #[doc(hidden)]
    pub thread: Option<Box<proto::ThreadSummary>>,
}

impl KindFields {
    /// Decodes a record's body if the server defines the body format for this kind of record, as for membership changes
    /// and recalls.
    pub fn of(head: &RecordHead, body: &[u8]) -> KindFields {
        match head.kind {
            RecordKind::MEMBERSHIP => KindFields {
                membership: MembershipBody::decode(body).map(convert::membership),
                ..KindFields::default()
            },
            RecordKind::RECALL => {
                KindFields { recalled: RecallBody::decode(body).map(convert::recalled), ..KindFields::default() }
            }
            RecordKind::GROUP_EDITED => KindFields { group: group::change_of_record(body), ..KindFields::default() },
            RecordKind::EDIT => KindFields { edited: changes::edited(body), ..KindFields::default() },
            RecordKind::REACTED => KindFields { reacted: changes::reacted(body), ..KindFields::default() },
            _ => KindFields::default(),
        }
    }

    /// Whether these fields describe the record's whole body. If so, the record is sent without a `content` field.
    pub fn is_all(&self) -> bool {
        self.membership.is_some() || self.recalled.is_some() || self.group.is_some() || self.reacted.is_some()
    }

    fn encoded_len(&self) -> usize {
        self.membership.as_ref().map_or(0, |membership| length_delimited_field_len(membership.encoded_len()))
            + self.recalled.as_ref().map_or(0, |recalled| length_delimited_field_len(recalled.encoded_len()))
            + self.edited.as_ref().map_or(0, |edited| length_delimited_field_len(edited.encoded_len()))
            + self.reacted.as_ref().map_or(0, |reacted| length_delimited_field_len(reacted.encoded_len()))
            // The protobuf tags of the following fields take two bytes instead of one, hence the extra byte.
            + self.changes.as_ref().map_or(0, |changes| 1 + length_delimited_field_len(changes.encoded_len()))
            + self.group.as_ref().map_or(0, |group| 1 + length_delimited_field_len(group.encoded_len()))
            + self.thread.as_ref().map_or(0, |thread| 1 + length_delimited_field_len(thread.encoded_len()))
    }
}

/// Returns a record's protobuf `content` field, which is normally the record's body. It is empty for record kinds that
/// have their own protobuf fields instead. For a notification in a user's system log, it is an encoded `Signal`.
pub fn content<'a>(head: &RecordHead, body: &'a [u8], fields: &KindFields) -> Cow<'a, [u8]> {
    match head.kind {
        _ if fields.is_all() => Cow::default(),
        RecordKind::SIGNAL | RecordKind::NOTE => {
            let signal = SignalBody::decode(body).map(convert::signal);
            signal.map_or(Cow::default(), |signal| signal.encode_to_vec().into())
        }
        _ => body.into(),
    }
}

/// Reads the ordinal of a record encoded by [`put_element`]. The ordinal is the record's position among the messages
/// that can count as unread. Returns `None` if the record is not a message.
pub fn ordinal_of_message(element: &[u8]) -> Option<Ordinal> {
    let (ordinal, kind) = ordinal_and_kind(element)?;
    kind.is_countable().then_some(ordinal)
}

/// Whether a record encoded by [`put_element`] is a change of a group's members or of a member's nickname or
/// application-defined data.
pub fn is_of_members(element: &[u8]) -> bool {
    match ordinal_and_kind(element).map(|(_, kind)| kind) {
        Some(RecordKind::GROUP_EDITED) => {
            let edit =
                record_byte_range(element).and_then(|(start, end)| GroupFieldOnly::decode(&element[start..end]).ok());
            matches!(edit.and_then(|edit| edit.group?.what), Some(What::Nicknamed(_) | What::MemberExtra(_)))
        }
        kind => kind == Some(RecordKind::MEMBERSHIP),
    }
}

/// A protobuf `Record` reduced to its group change field, so that only that field is decoded.
#[derive(Clone, PartialEq, Message)]
struct GroupFieldOnly {
    #[prost(message, optional, tag = "20")]
    group: Option<proto::GroupEdited>,
}

/// The fields of a `Record` that identify the users it mentions. Decoding into this type allocates nothing for the
/// record's other fields.
#[derive(Clone, PartialEq, Message)]
struct MentionFields {
    #[prost(fixed64, tag = "5")]
    sender: u64,
    #[prost(message, optional, tag = "13")]
    extras: Option<Extras>,
}

/// Whether a record encoded by [`put_element`] mentions or replies to this user. Always false for records that the user
/// sent.
pub fn concerns(element: &[u8], user: UserId) -> bool {
    let mentions = record_byte_range(element).and_then(|(start, end)| MentionFields::decode(&element[start..end]).ok());
    mentions.is_some_and(|MentionFields { sender, extras }| {
        sender != user.0 && extras.is_some_and(|extras| extras.concerns(user))
    })
}

/// Returns the byte range of the encoded `Record` within the output of [`put_element`], after its protobuf key and
/// length.
fn record_byte_range(element: &[u8]) -> Option<(usize, usize)> {
    match Reader::new(element, 0, element.len()).next() {
        Ok(Some(Field::Bytes { start, end, .. })) => Some((start, end)),
        _ => None,
    }
}

fn ordinal_and_kind(element: &[u8]) -> Option<(Ordinal, RecordKind)> {
    let (start, end) = record_byte_range(element)?;
    let (mut fields, mut ordinal) = (Reader::new(element, start, end), Ordinal(0));
    while let Ok(Some(field)) = fields.next() {
        match field {
            Field::Varint { number: 3, value } => ordinal = Ordinal(value),
            Field::Varint { number: 4, value } => return Some((ordinal, RecordKind(u8::try_from(value).ok()?))),
            _ => {}
        }
    }
    None
}

/// Appends a record as an element of field 1 (`Deliver.records`, `HistoryReply.records`).
pub fn put_element(out: &mut BytesMut, head: &RecordHead, body: &[u8]) {
    let is_only_content = (RecordKind::TEXT..=RecordKind::ENCRYPTED).contains(&head.kind);
    if is_only_content && status_fields_len(head) == 0 {
        return put_head_and_content(out, head, body, 0);
    }
    encode_record_with_kind_fields(out, head, body, KindFields::of(head, body));
}

/// Like `put_element`, but encodes a message together with its edits or reactions (`changes`).
pub fn put_changed(out: &mut BytesMut, head: &RecordHead, body: &[u8], changes: &Changes) {
    put_from_history(out, head, body, Some(changes), None);
}

/// Like `put_element`, with what a read of history adds to a message: its edits and reactions, and its replies.
pub(crate) fn put_from_history(
    out: &mut BytesMut,
    head: &RecordHead,
    body: &[u8],
    changes: Option<&Changes>,
    thread: Option<&ThreadSummary>,
) {
    if changes.is_none() && thread.is_none() {
        return put_element(out, head, body);
    }
    let (changes, thread) = (changes.and_then(changes::to_wire), thread.map(convert::thread_summary).map(Box::new));
    encode_record_with_kind_fields(out, head, body, KindFields { changes, thread, ..KindFields::default() });
}

fn encode_record_with_kind_fields(out: &mut BytesMut, head: &RecordHead, body: &[u8], fields: KindFields) {
    let (extras, body) = changes::parts(head, body);
    let content = &*content(head, body, &fields);
    let extras_len = if extras.is_empty() { 0 } else { length_delimited_field_len(extras.len()) };
    put_head_and_content(out, head, content, fields.encoded_len() + extras_len + status_fields_len(head));
    if let Some(membership) = &fields.membership {
        put_message(out, MEMBERSHIP_TAG, membership);
    }
    if head.body == BodyPlace::Removed {
        out.put_slice(&[REMOVED_TAG, 1]);
    }
    if let Some(recalled) = &fields.recalled {
        put_message(out, RECALLED_TAG, recalled);
    }
    if !extras.is_empty() {
        put_bytes(out, EXTRAS_TAG, extras);
    }
    if let Some(edited) = &fields.edited {
        put_message(out, EDITED_TAG, edited);
    }
    if let Some(reacted) = &fields.reacted {
        put_message(out, REACTED_TAG, reacted);
    }
    if let Some(changes) = &fields.changes {
        put_message(out, CHANGES_TAG, changes);
    }
    if let Some(group) = &fields.group {
        put_message(out, GROUP_TAG, group);
    }
    if head.expires != TimeMs(0) {
        encode_varint(EXPIRES_AT_TAG, out);
        encode_varint(head.expires.0, out);
    }
    if let Some(thread) = &fields.thread {
        put_message(out, THREAD_TAG, thread);
    }
}

/// Begins a record with the fields that every message has. The caller adds `more_bytes` of other fields.
#[inline(always)]
fn put_head_and_content(out: &mut BytesMut, head: &RecordHead, content: &[u8], more_bytes: usize) {
    let mut writer = Writer::new();
    writer.id_field(CONVERSATION_TAG, head.conversation.0);
    writer.varint_field(SEQ_TAG, head.seq.0);
    writer.varint_field(ORDINAL_TAG, head.ordinal.0);
    writer.varint_field(KIND_TAG, u64::from(head.kind.plain().0));
    writer.fixed64_field(SENDER_TAG, head.sender.0);
    writer.fixed64_field(SERVER_MSG_ID_TAG, head.server_msg_id.0);
    writer.id_field(CLIENT_MSG_ID_TAG, head.client_msg_id.0);
    writer.varint_field(SENT_AT_TAG, head.sent_at().0);
    writer.varint_field(CONTENT_TAG, content.len() as u64);
    writer.flush_nested(out, RECORDS_TAG, content.len() + more_bytes);
    out.extend_from_slice(content);
}

/// The size of the fields `removed` and `expires_at`. The latter has a two-byte key.
fn status_fields_len(head: &RecordHead) -> usize {
    let removed = if head.body == BodyPlace::Removed { 2 } else { 0 };
    removed + if head.expires == TimeMs(0) { 0 } else { 2 + encoded_len_varint(head.expires.0) }
}

fn put_message(out: &mut BytesMut, key: u8, message: &impl Message) {
    encode_varint(u64::from(key), out);
    encode_varint(message.encoded_len() as u64, out);
    message.encode_raw(out);
}

fn put_bytes(out: &mut BytesMut, key: u8, bytes: &[u8]) {
    out.put_u8(key);
    encode_varint(bytes.len() as u64, out);
    out.put_slice(bytes);
}

fn length_delimited_field_len(length: usize) -> usize {
    1 + encoded_len_varint(length as u64) + length
}
