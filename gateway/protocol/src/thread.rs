//! Protocol messages together with `extras.thread` and `extras.call`.
//!
//! The generated messages hold an [`Extras`], which lacks those fields, so decoding them alone drops them.

use bytes::{Buf, BufMut};
use prost::encoding::{DecodeContext, WireType, message};
use prost::{DecodeError, Message};
use skein_ids::SeqId;
use skein_model::{CallInfo, Extras, ThreadedExtras};

use crate::proto;

/// A protocol message that has a field `extras`.
pub trait HasExtras: Message + Default {
    /// The number of the field.
    const EXTRAS_FIELD_NUMBER: u32;

    /// The field.
    fn extras_mut(&mut self) -> &mut Option<Extras>;
}

macro_rules! has_extras {
    ($($message:ident = $number:literal),*) => {$(
        impl HasExtras for proto::$message {
            const EXTRAS_FIELD_NUMBER: u32 = $number;

            fn extras_mut(&mut self) -> &mut Option<Extras> {
                &mut self.extras
            }
        }
    )*};
}

has_extras!(AskedMessage = 6, EditMessage = 5, OpenStream = 3, Outgoing = 5, Record = 13);

/// The message `M`, which is encoded and decoded with its thread.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Threaded<M> {
    /// The message without its extras.
    rest: M,
    extras: Option<ThreadedExtras>,
}

impl<M: HasExtras> Threaded<M> {
    /// Combines a message with the seq_id of its thread's root, or with 0 if it is in no thread.
    pub fn new(mut message: M, thread: SeqId) -> Threaded<M> {
        let extras = message.extras_mut().take().or_else(|| (thread != SeqId(0)).then(Extras::default));
        Threaded { rest: message, extras: extras.map(|extras| ThreadedExtras::new(extras, thread)) }
    }

    /// Adds the call, if the message is one.
    pub fn with_call(mut self, call: Option<CallInfo>) -> Threaded<M> {
        if call.is_some() {
            self.extras.get_or_insert_default().call = call;
        }
        self
    }

    /// The call, if the message is one.
    pub fn call(&self) -> Option<CallInfo> {
        self.extras.as_ref()?.call
    }

    /// The inverse of [`Threaded::new`].
    pub fn into_parts(self) -> (M, SeqId) {
        let (mut message, thread) = (self.rest, self.extras.as_ref().map_or(SeqId(0), |all| all.thread));
        *message.extras_mut() = self.extras.map(|all| all.extras);
        (message, thread)
    }
}

impl<M: HasExtras> Message for Threaded<M> {
    fn encode_raw(&self, out: &mut impl BufMut) {
        self.rest.encode_raw(out);
        if let Some(extras) = &self.extras {
            message::encode(M::EXTRAS_FIELD_NUMBER, extras, out);
        }
    }

    fn merge_field(
        &mut self,
        number: u32,
        wire_type: WireType,
        input: &mut impl Buf,
        context: DecodeContext,
    ) -> Result<(), DecodeError> {
        if number == M::EXTRAS_FIELD_NUMBER {
            return message::merge(wire_type, self.extras.get_or_insert_default(), input, context);
        }
        self.rest.merge_field(number, wire_type, input, context)
    }

    fn encoded_len(&self) -> usize {
        let extras_len = |extras| message::encoded_len(M::EXTRAS_FIELD_NUMBER, extras);
        self.rest.encoded_len() + self.extras.as_ref().map_or(0, extras_len)
    }

    fn clear(&mut self) {
        *self = Threaded::default();
    }
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::*;
    use crate::json;

    fn assert_matches_the_schema<M: HasExtras + Clone + PartialEq + std::fmt::Debug>(name: &str) {
        let mut message = M::default();
        assert!(Threaded::new(M::default(), SeqId(0)).encode_to_vec().is_empty(), "{name}");
        *message.extras_mut() = Some(Extras { preview: "a duck".into(), ..Extras::default() });
        let threaded = Threaded::new(message.clone(), SeqId(300));
        let shown: Value = serde_json::from_slice(&json::to_bytes(name, &threaded)).unwrap();
        assert_eq!(
            (&shown["extras"]["thread"], &shown["extras"]["preview"]),
            (&300.into(), &"a duck".into()),
            "{name}"
        );
        let bytes = threaded.encode_to_vec();
        assert_eq!(bytes.len(), threaded.encoded_len());
        assert_eq!(M::decode(&bytes[..]).unwrap(), message);
        assert_eq!(Threaded::<M>::decode(&bytes[..]).unwrap().into_parts(), (message, SeqId(300)));
    }

    #[test]
    fn every_message_with_extras_round_trips_with_its_thread() {
        assert_matches_the_schema::<proto::AskedMessage>("AskedMessage");
        assert_matches_the_schema::<proto::EditMessage>("EditMessage");
        assert_matches_the_schema::<proto::OpenStream>("OpenStream");
        assert_matches_the_schema::<proto::Outgoing>("Outgoing");
        assert_matches_the_schema::<proto::Record>("Record");
    }
}
