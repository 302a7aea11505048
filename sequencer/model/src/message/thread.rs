//! The fields `thread` and `call` of a message's extras. Programs can build an [`Extras`] field by field, so that type
//! cannot gain them.

use bytes::{Buf, BufMut};
use prost::encoding::{DecodeContext, WireType, message, uint64};
use prost::{DecodeError, Message};
use skein_ids::{RecordKind, SeqId};

use super::call::{CallField, CallInfo};
use super::extras::{Extras, split};

/// The field number of `Extras.thread` in the client protocol.
const THREAD_FIELD_NUMBER: u32 = 11;
/// The field number of `Extras.call`.
const CALL_FIELD_NUMBER: u32 = 12;

/// A message's extras, including its thread and its call. It matches `Extras` in the client protocol.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub struct ThreadedExtras {
    /// All other fields.
    pub extras: Extras,
    /// The seq_id of the thread's root message. It is 0 unless the message is a reply in a thread.
    pub thread: SeqId,
    /// The call, if the message is one. The server sets it.
    pub call: Option<CallInfo>,
}

/// A view of the extras that has only the thread.
#[derive(Clone, PartialEq, Eq, Message)]
struct ThreadField {
    #[prost(uint64, tag = "11")]
    thread: u64,
}

impl ThreadedExtras {
    /// Combines extras with a thread, which may be 0.
    pub fn new(extras: Extras, thread: SeqId) -> ThreadedExtras {
        ThreadedExtras { extras, thread, call: None }
    }

    /// Decodes the extras of a stored message body. Returns an empty value if they are malformed.
    pub fn of(kind: RecordKind, body: &[u8]) -> ThreadedExtras {
        ThreadedExtras::decode(split(kind, body).0).unwrap_or_default()
    }

    /// Returns the root of the thread in which a stored message is a reply, without allocating.
    pub fn root_of(kind: RecordKind, body: &[u8]) -> Option<SeqId> {
        let ThreadField { thread } = ThreadField::decode(split(kind, body).0).ok()?;
        (thread != 0).then_some(SeqId(thread))
    }
}

impl Message for ThreadedExtras {
    fn encode_raw(&self, out: &mut impl BufMut) {
        self.extras.encode_raw(out);
        ThreadField { thread: self.thread.0 }.encode_raw(out);
        CallField { call: self.call }.encode_raw(out);
    }

    fn merge_field(
        &mut self,
        number: u32,
        wire_type: WireType,
        input: &mut impl Buf,
        context: DecodeContext,
    ) -> Result<(), DecodeError> {
        match number {
            THREAD_FIELD_NUMBER => uint64::merge(wire_type, &mut self.thread.0, input, context),
            CALL_FIELD_NUMBER => message::merge(wire_type, self.call.get_or_insert_default(), input, context),
            _ => self.extras.merge_field(number, wire_type, input, context),
        }
    }

    fn encoded_len(&self) -> usize {
        let (thread, call) = (ThreadField { thread: self.thread.0 }, CallField { call: self.call });
        self.extras.encoded_len() + thread.encoded_len() + call.encoded_len()
    }

    fn clear(&mut self) {
        *self = ThreadedExtras::default();
    }
}
