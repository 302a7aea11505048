//! Parses client protocol bodies in place, without allocating per message.
//!
//! The client library returns owned values, which a load generator cannot afford.
//!
//! Invariants: every length from the peer is checked. A body that does not parse yields [`Malformed`], never a panic.

use gateway::wire::frame::{FLAG_ERROR, Header};
use gateway::wire::proto;

pub use super::link::{Link, outgoing_bytes_max};

/// The peer sent data that violates the protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the server violated the protocol: {0}")]
pub struct Malformed(pub(super) &'static str);

/// A 16-byte conversation or message id.
pub type Id = [u8; 16];

fn take_varint(bytes: &mut &[u8]) -> Result<u64, Malformed> {
    let mut value = 0u64;
    for shift in (0..64).step_by(7) {
        let (&byte, rest) = bytes.split_first().ok_or(Malformed("truncated varint"))?;
        *bytes = rest;
        value |= u64::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return Ok(value);
        }
    }
    Err(Malformed("varint is too long"))
}

/// The value of one field of a protobuf message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Value<'a> {
    /// The value of a protobuf field that is encoded as a varint or a fixed-width number.
    Number(u64),
    /// Bytes, a string, a message, or packed numbers.
    Bytes(&'a [u8]),
}

impl<'a> Value<'a> {
    fn number(self) -> Result<u64, Malformed> {
        match self {
            Value::Number(number) => Ok(number),
            Value::Bytes(_) => Err(Malformed("expected a number, found bytes")),
        }
    }

    fn bytes(self) -> Result<&'a [u8], Malformed> {
        match self {
            Value::Bytes(bytes) => Ok(bytes),
            Value::Number(_) => Err(Malformed("expected bytes, found a number")),
        }
    }

    fn id(self) -> Result<Id, Malformed> {
        self.bytes()?.try_into().map_err(|_| Malformed("id is not 16 bytes long"))
    }
}

/// The fields of a protobuf body, in order.
pub struct Fields<'a>(pub &'a [u8]);

impl<'a> Fields<'a> {
    /// Returns the next field as (field number, value), or `None` at the end of the body.
    pub fn next_field(&mut self) -> Result<Option<(u32, Value<'a>)>, Malformed> {
        if self.0.is_empty() {
            return Ok(None);
        }
        let tag = take_varint(&mut self.0)?;
        let value = match tag & 7 {
            0 => Value::Number(take_varint(&mut self.0)?),
            1 => Value::Number(u64::from_le_bytes(self.take_array()?)),
            2 => {
                let length = take_varint(&mut self.0)? as usize;
                Value::Bytes(self.take_bytes(length)?)
            }
            5 => Value::Number(u32::from_le_bytes(self.take_array()?).into()),
            _ => return Err(Malformed("unknown protobuf wire type")),
        };
        Ok(Some(((tag >> 3) as u32, value)))
    }

    fn take_bytes(&mut self, length: usize) -> Result<&'a [u8], Malformed> {
        let (head, rest) = self.0.split_at_checked(length).ok_or(Malformed("truncated protobuf field"))?;
        self.0 = rest;
        Ok(head)
    }

    fn take_array<const N: usize>(&mut self) -> Result<[u8; N], Malformed> {
        self.take_bytes(N)?.try_into().map_err(|_| Malformed("truncated protobuf field"))
    }
}

/// A borrowed view of a record.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RecordView<'a> {
    /// The conversation id.
    pub conversation: Id,
    /// The record's position in the conversation.
    pub seq_id: u64,
    /// The record kind: 1 text, 2 custom, 128 membership.
    pub kind: u64,
    /// User id of the sender.
    pub sender: u64,
    /// The message id chosen by the sender.
    pub client_msg_id: Id,
    /// The record's body.
    pub content: &'a [u8],
}

impl<'a> RecordView<'a> {
    /// Reads a `Record`.
    pub fn parse(body: &'a [u8]) -> Result<RecordView<'a>, Malformed> {
        let mut record = RecordView::default();
        let mut fields = Fields(body);
        while let Some((field, value)) = fields.next_field()? {
            match field {
                1 => record.conversation = value.id()?,
                2 => record.seq_id = value.number()?,
                4 => record.kind = value.number()?,
                5 => record.sender = value.number()?,
                7 if value.bytes()?.len() == 16 => record.client_msg_id = value.id()?,
                9 => record.content = value.bytes()?,
                _ => {}
            }
        }
        Ok(record)
    }
}

/// Calls `each` for every record of a `Deliver` or a `HistoryReply` (both store their records in protobuf field 1).
pub fn for_each_record<'a, E: From<Malformed>>(
    body: &'a [u8],
    mut each: impl FnMut(RecordView<'a>) -> Result<(), E>,
) -> Result<(), E> {
    let mut fields = Fields(body);
    while let Some((field, value)) = fields.next_field()? {
        if field == 1 {
            each(RecordView::parse(value.bytes()?)?)?;
        }
    }
    Ok(())
}

/// Parses the sync cursor update in a frame body. `step_field` is its field number: 2 in `Deliver`, 1 in `CaughtUp`.
/// Returns the shard's number and its new position.
pub fn parse_step(body: &[u8], step_field: u32) -> Result<Option<(u32, u64)>, Malformed> {
    let mut fields = Fields(body);
    let mut step = None;
    while let Some((field, value)) = fields.next_field()? {
        if field == step_field {
            step = Some(parse_sync_cursor_update(value.bytes()?)?);
        }
    }
    Ok(step)
}

fn parse_sync_cursor_update(body: &[u8]) -> Result<(u32, u64), Malformed> {
    let (mut slot, mut told) = (0, 0);
    let mut fields = Fields(body);
    while let Some((field, value)) = fields.next_field()? {
        match field {
            1 => slot = value.number()? as u32,
            2 => told = value.number()?,
            _ => {}
        }
    }
    Ok((slot, told))
}

/// A durable ack: one seq_id per message in sending order (0 if refused), and the reasons for refusals.
#[derive(Default)]
pub struct SendAck {
    /// The seq_id assigned to each message of the frame, or 0 if the message was refused.
    pub seq_ids: Vec<u64>,
    /// The refused messages.
    pub refusals: Vec<proto::SendRefusal>,
}

impl SendAck {
    /// Parses a `SendReply`, reusing this value's buffers.
    pub fn read(&mut self, body: &[u8]) -> Result<(), Malformed> {
        self.seq_ids.clear();
        self.refusals.clear();
        let mut fields = Fields(body);
        while let Some((field, value)) = fields.next_field()? {
            match (field, value) {
                (1, Value::Bytes(mut packed)) => {
                    while !packed.is_empty() {
                        self.seq_ids.push(take_varint(&mut packed)?);
                    }
                }
                (1, Value::Number(seq_id)) => self.seq_ids.push(seq_id),
                (4, value) => self.refusals.push(decode(value.bytes()?)?),
                _ => {}
            }
        }
        Ok(())
    }
}

/// Decodes a body into an owned message. Used for frames that are too rare to be worth parsing in place.
pub fn decode<M: prost::Message + Default>(body: &[u8]) -> Result<M, Malformed> {
    M::decode(body).map_err(|_| Malformed("frame body does not parse"))
}

/// Returns the error in a frame, or `None` if it is not an error frame.
pub fn error_of(header: &Header, body: &[u8]) -> Result<Option<proto::Error>, Malformed> {
    if header.flags & FLAG_ERROR == 0 { Ok(None) } else { decode(body).map(Some) }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use proptest::prelude::*;
    use prost::Message;

    use super::*;

    proptest! {
        #[test]
        fn arbitrary_bytes_parse_as_a_body_or_an_error(bytes in prop::collection::vec(any::<u8>(), 0..200)) {
            let _ = RecordView::parse(&bytes);
            let _ = SendAck::default().read(&bytes);
            let _ = parse_step(&bytes, 2);
        }
    }

    #[test]
    fn a_record_round_trips() {
        let record = proto::Record {
            conversation: Bytes::copy_from_slice(&[7; 16]),
            seq_id: 300,
            ordinal: 299,
            kind: 1,
            sender: u64::MAX,
            server_msg_id: 5,
            client_msg_id: Bytes::copy_from_slice(&[9; 16]),
            sent_at_ms: 1,
            content: Bytes::from_static("שלום".as_bytes()),
            membership: None,
            removed: false,
            recalled: None,
            group: None,
            extras: None,
            edited: None,
            reacted: None,
            changes: None,
            expires_at_ms: 0,
            thread: None,
        };
        let deliver = proto::Deliver {
            records: vec![record.clone(), record],
            step: Some(proto::CursorStep { slot: 3, value: 1 << 40 }),
        };
        let body = deliver.encode_to_vec();
        let mut seen = 0;
        for_each_record(&body, |view| {
            seen += 1;
            assert_eq!((view.conversation, view.seq_id, view.kind, view.sender), ([7; 16], 300, 1, u64::MAX));
            assert_eq!((view.client_msg_id, view.content), ([9; 16], "שלום".as_bytes()));
            Ok::<(), Malformed>(())
        })
        .unwrap();
        assert_eq!(seen, 2);
        assert_eq!(parse_step(&body, 2).unwrap(), Some((3, 1 << 40)));
    }

    #[test]
    fn an_ack_buffer_can_be_reused() {
        let mut ack = SendAck::default();
        for seq_ids in [vec![1, 0, u64::MAX], vec![5]] {
            let refusals = vec![proto::SendRefusal { position: 1, error: None }];
            let reply = proto::SendReply { seq_ids: seq_ids.clone(), refusals: refusals.clone(), ..Default::default() };
            ack.read(&reply.encode_to_vec()).unwrap();
            assert_eq!((&ack.seq_ids, &ack.refusals), (&seq_ids, &refusals));
        }
    }
}
