//! A hand-written codec for the `message.send` request and reply, which are most of a gateway's work.
//!
//! It decodes and encodes as prost would, and tests compare the two. Message contents are slices of the frame, so they
//! are not copied.

use bytes::{Bytes, BytesMut};
use fanout::service::{Outgoing, SendOutcome};
use fanout::{Code, RequestError, extras};
use logstore::RecordKind;
use logstore::id::{ClientMsgId, ConversationId};
use prost::encoding::encoded_len_varint;

use super::convert;
use super::proto;
use super::reader::{Field, Malformed, Reader};
use super::writer::Writer;

/// A decoded send request. The `n` field of each message, its position in the connection's send order, is 0 at this
/// point and is assigned later.
#[derive(Clone, Debug, Default)]
pub struct SendBody {
    /// The request's epoch: a number that the client raises to resume sending after a temporary refusal. Each message
    /// holds a copy.
    pub epoch: u32,
    /// Whether the client asked for an `accepted` push frame for this request, in addition to the response.
    pub want_accepted: bool,
    /// The messages, in request order.
    pub messages: Vec<Outgoing>,
}

/// Decodes a send request, which may contain at most `messages_max` messages.
pub fn decode(body: &Bytes, messages_max: usize) -> Result<SendBody, RequestError> {
    let mut send = SendBody::default();
    decode_into(body, messages_max, &mut send)?;
    Ok(send)
}

/// Like [`decode`], but overwrites `send` and reuses its list.
pub(crate) fn decode_into(body: &Bytes, messages_max: usize, send: &mut SendBody) -> Result<(), RequestError> {
    (send.epoch, send.want_accepted) = (0, false);
    send.messages.clear();
    let mut fields = Reader::new(body, 0, body.len());
    while let Some(field) = fields.next().map_err(malformed)? {
        match field {
            Field::Varint { number: 1, value } => send.epoch = value as u32,
            Field::Varint { number: 3, value } => send.want_accepted = value != 0,
            Field::Bytes { number: 2, start, end } => {
                if send.messages.len() == messages_max {
                    let what = format!("more than {messages_max} messages in one send request");
                    return Err(RequestError::new(Code::TooMany, what));
                }
                if send.messages.len() == send.messages.capacity() {
                    // Most clients send messages of similar size, so the list usually grows only once.
                    send.messages.reserve(((body.len() - start) / (end - start + 2) + 1).min(messages_max));
                }
                match decode_usual_message(body, start, end) {
                    Some(message) => send.messages.push(message),
                    None => send.messages.push(decode_message(body, start, end)?),
                }
            }
            Field::Varint { number: 2, .. } | Field::Bytes { number: 1 | 3, .. } => return Err(malformed(Malformed)),
            _ => {}
        }
    }
    send.messages.iter_mut().for_each(|message| message.epoch = send.epoch);
    Ok(())
}

/// Counts the messages in a send request without decoding them, up to the first malformed field.
pub(crate) fn count_messages(body: &[u8]) -> u64 {
    let (mut fields, mut count) = (Reader::new(body, 0, body.len()), 0);
    while let Ok(Some(field)) = fields.next() {
        count += u64::from(matches!(field, Field::Bytes { number: 2, .. }));
    }
    count
}

/// Decodes a message as encoders usually write it: two ids, a kind and the content, in this order, and nothing else.
#[inline(always)]
fn decode_usual_message(body: &Bytes, start: usize, end: usize) -> Option<Outgoing> {
    let (conversation, rest) = body[start..end].strip_prefix(&[1 << 3 | 2, 16])?.split_first_chunk()?;
    let (client_msg_id, rest) = rest.strip_prefix(&[2 << 3 | 2, 16])?.split_first_chunk()?;
    let (&kind, rest) = rest.strip_prefix(&[3 << 3])?.split_first()?;
    let Ok(Some(Field::Bytes { number: 4, start, end: content_end })) = Reader::new(body, end - rest.len(), end).next()
    else {
        return None;
    };
    if content_end != end || kind > RecordKind::FORWARD.0 {
        return None;
    }
    Some(Outgoing {
        conversation: ConversationId::from_bytes(*conversation),
        client_msg_id: ClientMsgId(u128::from_be_bytes(*client_msg_id)),
        kind: RecordKind(kind),
        body: body.slice(start..end),
        epoch: 0,
        n: 0,
    })
}

#[inline(never)]
fn decode_message(body: &Bytes, start: usize, end: usize) -> Result<Outgoing, RequestError> {
    let (mut conversation, mut client_msg_id, mut kind, mut content) = ((0, 0), (0, 0), 0u64, (0, 0));
    let mut extras = (0, 0);
    let mut fields = Reader::new(body, start, end);
    while let Some(field) = fields.next().map_err(malformed)? {
        match field {
            Field::Bytes { number: 1, start, end } => conversation = (start, end),
            Field::Bytes { number: 2, start, end } => client_msg_id = (start, end),
            Field::Varint { number: 3, value } => kind = value,
            Field::Bytes { number: 4, start, end } => content = (start, end),
            // prost would merge two occurrences of the `extras` field. No client sends it twice, so a second occurrence
            // is rejected.
            Field::Bytes { number: 5, start, end } if extras == (0, 0) => extras = (start, end),
            Field::Varint { number: 1 | 2 | 4 | 5, .. } | Field::Bytes { number: 3 | 5, .. } => {
                return Err(malformed(Malformed));
            }
            _ => {}
        }
    }
    let plain = u8::try_from(kind).ok().map(RecordKind).filter(|kind| !kind.has_extras());
    let plain = plain.ok_or_else(|| RequestError::new(Code::BadField, format!("unknown message kind {kind}")))?;
    let (kind, body_of_it) = if extras.0 == extras.1 {
        (plain, body.slice(content.0..content.1))
    } else {
        (plain.with_extras(), extras::join(&body[extras.0..extras.1], &body[content.0..content.1]))
    };
    Ok(Outgoing {
        conversation: ConversationId(convert::id16(&body[conversation.0..conversation.1], "conversation")?),
        client_msg_id: ClientMsgId(convert::id16(&body[client_msg_id.0..client_msg_id.1], "client_msg_id")?),
        kind,
        body: body_of_it,
        epoch: 0,
        n: 0,
    })
}

fn malformed(_: Malformed) -> RequestError {
    RequestError::new(Code::BadBody, "the body of the send request cannot be decoded")
}

/// Appends a `SendReply` for these outcomes.
pub fn encode_reply(out: &mut BytesMut, outcomes: &[SendOutcome]) {
    let stored = |outcome: &SendOutcome| outcome.as_ref().map_or((0, 0, 0), |s| (s.seq.0, s.server_msg_id.0, s.time.0));
    let mut writer = Writer::new();
    put_packed(&mut writer, out, 1, outcomes.iter().map(|o| stored(o).0));
    writer.varint_field(2 << 3 | 2, 8 * outcomes.len() as u64);
    for outcome in outcomes {
        writer.bytes(stored(outcome).1.to_le_bytes());
        writer.flush_if_full(out);
    }
    put_packed(&mut writer, out, 3, outcomes.iter().map(|o| stored(o).2));
    writer.flush(out);
    for (position, outcome) in outcomes.iter().enumerate() {
        if let Err(fault) = outcome {
            let refusal = convert::refusal(position as u32, fault);
            prost::encoding::message::encode(4, &refusal, out);
        }
    }
    let duplicates = outcomes.iter().zip(0u64..).filter(|(o, _)| o.as_ref().is_ok_and(|s| s.duplicate));
    if duplicates.clone().next().is_some() {
        put_packed(&mut writer, out, 5, duplicates.map(|(_, position)| position));
        writer.flush(out);
    }
}

/// Appends a packed field of varints.
#[inline(always)]
fn put_packed(writer: &mut Writer, out: &mut BytesMut, number: u8, values: impl Iterator<Item = u64> + Clone) {
    let length: usize = values.clone().map(encoded_len_varint).sum();
    writer.varint_field(number << 3 | 2, length as u64);
    for value in values {
        writer.varint(value);
        writer.flush_if_full(out);
    }
}

/// Appends the `accepted` push frame for a send request.
pub fn encode_accepted(out: &mut BytesMut, request_id: u32, messages: usize) {
    let accepted = proto::Accepted { request_id, messages: messages as u32 };
    super::frame::encode(out, super::frame::FLAG_PUSH, super::operation::Operation::Accepted.number(), 0, &accepted);
}
