//! Conversion from an encoded protobuf message to JSON. Every field is written, in order and even if it is zero, so
//! programs can rely on finding it. Only absent messages and optional fields are omitted.
//!
//! A response can hold thousands of messages. For speed, each field's type and format are computed once (`MESSAGE_LAYOUTS`), and
//! values are read directly from the encoded bytes without decoding the message first.

use std::sync::LazyLock;
use std::{io, str};

use bytes::Bytes;
use prost_reflect::{FieldDescriptor, Kind, MessageDescriptor};
use serde::ser::{Error, Serialize, SerializeMap, Serializer};
use smallvec::{SmallVec, smallvec};

use super::decoded::{DecodedField, DecodedValue, NESTING_MAX};
use super::{BASE64_SUFFIX, JsonRepresentation, code_name};
use crate::operation::Operation;
use crate::reader::{Field, Malformed, Reader};
use crate::schema;

/// The largest integer up to which a double represents every integer exactly.
const DOUBLE_EXACT_INTEGER_MAX: u64 = 1 << 53;

/// The precomputed field layout of every message type in the protocol.
static MESSAGE_LAYOUTS: LazyLock<Vec<MessageLayout>> = LazyLock::new(|| {
    let messages: Vec<MessageDescriptor> = schema::messages().collect();
    messages.iter().map(|of| MessageLayout::from_descriptor(of, &messages)).collect()
});

/// An encoded message that serializes as JSON. Malformed bytes cause an error during serialization.
pub struct Written {
    of: &'static MessageLayout,
    bytes: Bytes,
}

impl Written {
    /// Wraps an operation's encoded response for serialization as JSON. For a server push, which has no response type,
    /// the push's message type is used.
    pub fn answer(operation: Operation, bytes: Bytes) -> Written {
        let about = operation.about();
        Written::from_encoded(about.answer.unwrap_or(about.request), bytes)
    }

    /// Wraps the encoded bytes of the protobuf message type `name` for serialization as JSON.
    pub(super) fn from_encoded(name: &str, bytes: Bytes) -> Written {
        let of = MESSAGE_LAYOUTS.iter().find(|shape| shape.name == name);
        Written { of: of.expect("every message type is defined in client.proto"), bytes }
    }
}

impl Serialize for Written {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        MessageRef { of: self.of, bytes: &self.bytes, nesting: 0 }.serialize(serializer)
    }
}

/// The layout of a message type.
struct MessageLayout {
    name: String,
    /// The fields, sorted by field number.
    fields: Vec<FieldLayout>,
    decoded_fields: Vec<DecodedLayout>,
}

struct DecodedLayout {
    field: &'static DecodedField,
    /// The indexes of the selector and of `content` among the message's fields.
    selector: usize,
    content: usize,
    value_type: ValueType,
}

struct FieldLayout {
    number: u32,
    name: String,
    value_type: ValueType,
    is_list: bool,
    /// Whether the protobuf field distinguishes "not set" from its default value (explicit presence). If not, an absent
    /// field means 0 or empty.
    tracks_presence: bool,
}

/// The type of a field's values.
enum ValueType {
    Bool,
    Number,
    /// A numeric id (protobuf type `fixed64`).
    Id,
    Signed,
    /// An error code. The JSON has both its number and its name.
    Code,
    Text,
    Bytes(JsonRepresentation),
    /// A nested message, with the index of its layout in `MESSAGE_LAYOUTS`.
    Message(usize),
}

/// A raw value borrowed from the encoded message.
#[derive(Clone, Copy)]
enum RawValue<'a> {
    Number(u64),
    Bytes(&'a [u8]),
}

/// All values that a protobuf message contains for one field. If the field is not a repeated field, only the last value
/// counts.
type FieldValues<'a> = SmallVec<[RawValue<'a>; 1]>;

impl MessageLayout {
    fn from_descriptor(message: &MessageDescriptor, all: &[MessageDescriptor]) -> MessageLayout {
        let field = |field: FieldDescriptor| FieldLayout {
            number: field.number(),
            name: field.name().to_owned(),
            value_type: ValueType::from_descriptor(&field, all),
            is_list: field.is_list(),
            tracks_presence: field.supports_presence(),
        };
        let fields: Vec<FieldLayout> = message.fields().map(field).collect();
        let decoded_fields =
            DecodedField::of(message.name()).map(|field| DecodedLayout::new(field, &fields, all)).collect();
        MessageLayout { name: message.name().to_owned(), fields, decoded_fields }
    }

    /// Collects the values of all fields, in field order.
    fn read_field_values<'a>(&self, message: &'a [u8]) -> Result<SmallVec<[FieldValues<'a>; 24]>, Malformed> {
        let mut found: SmallVec<[FieldValues<'a>; 24]> = smallvec![FieldValues::new(); self.fields.len()];
        let mut rest = Reader::new(message, 0, message.len());
        while let Some(field) = rest.next()? {
            let (number, value) = match field {
                Field::Varint { number, value } | Field::Fixed64 { number, value } => (number, RawValue::Number(value)),
                Field::Bytes { number, start, end } => (number, RawValue::Bytes(&message[start..end])),
                Field::Unused => continue,
            };
            // Skip unknown fields, which a newer server may send.
            let Ok(index) = self.fields.binary_search_by_key(&number, |field| field.number) else { continue };
            match (value, &self.fields[index].value_type) {
                (RawValue::Bytes(packed), value_type) if value_type.is_number() => {
                    value_type.read_packed_numbers(packed, &mut found[index])?
                }
                (value, _) => found[index].push(value),
            }
        }
        Ok(found)
    }
}

impl DecodedLayout {
    fn new(field: &'static DecodedField, siblings: &[FieldLayout], all: &[MessageDescriptor]) -> DecodedLayout {
        let index_of = |name: &str| {
            let index = siblings.iter().position(|sibling| sibling.name == name);
            index.expect("a decoded field refers to fields of its message")
        };
        let value_type = match field.value {
            DecodedValue::Message(name) => ValueType::of_message(&schema::message(name), all),
            DecodedValue::ConversationId => ValueType::Bytes(JsonRepresentation::Hex),
        };
        DecodedLayout { field, selector: index_of(field.selector), content: index_of("content"), value_type }
    }

    /// Returns a message's content, if the selector chooses this field and the content can be decoded.
    fn find_content<'a>(&self, found: &[FieldValues<'a>]) -> Option<&'a [u8]> {
        match (*found[self.selector].last()?, *found[self.content].last()?) {
            (RawValue::Number(selector), RawValue::Bytes(content)) if self.field.selected.contains(&selector) => {
                self.can_decode(content).then_some(content)
            }
            _ => None,
        }
    }

    /// Content can be malformed, because an import stores whatever bytes it is given.
    fn can_decode(&self, content: &[u8]) -> bool {
        if matches!(self.field.value, DecodedValue::ConversationId) {
            return content.len() == size_of::<u128>();
        }
        // This trial decodes no further content. Nested content gets its own trial when it is written.
        let trial = TypedValue(&self.value_type, RawValue::Bytes(content), NESTING_MAX);
        !content.is_empty() && serde_json::to_writer(io::sink(), &trial).is_ok()
    }
}

impl ValueType {
    fn from_descriptor(field: &FieldDescriptor, all: &[MessageDescriptor]) -> ValueType {
        match field.kind() {
            Kind::Uint32 if field.full_name() == "skein.v1.Error.code" => ValueType::Code,
            Kind::Uint32 | Kind::Uint64 => ValueType::Number,
            Kind::Fixed64 => ValueType::Id,
            Kind::Sint32 | Kind::Sint64 => ValueType::Signed,
            Kind::Bool => ValueType::Bool,
            Kind::String => ValueType::Text,
            Kind::Bytes => ValueType::Bytes(JsonRepresentation::of(field)),
            Kind::Message(inner) => ValueType::of_message(&inner, all),
            _ => unreachable!("unsupported type of protocol field {}", field.full_name()),
        }
    }

    fn of_message(inner: &MessageDescriptor, all: &[MessageDescriptor]) -> ValueType {
        let index = all.iter().position(|message| message == inner);
        ValueType::Message(index.expect("every nested message type must be in the list of message types"))
    }

    fn is_number(&self) -> bool {
        !matches!(self, ValueType::Text | ValueType::Bytes(_) | ValueType::Message(_))
    }

    /// The default value of an absent field.
    fn default_value(&self) -> RawValue<'static> {
        if self.is_number() { RawValue::Number(0) } else { RawValue::Bytes(&[]) }
    }

    /// Reads a packed list of numbers.
    fn read_packed_numbers(&self, packed: &[u8], into: &mut FieldValues<'_>) -> Result<(), Malformed> {
        if !matches!(self, ValueType::Id) {
            return Reader::new(packed, 0, packed.len()).each_varint(|number| into.push(RawValue::Number(number)));
        }
        let (ids, rest) = packed.as_chunks::<8>();
        into.extend(ids.iter().map(|id| RawValue::Number(u64::from_le_bytes(*id))));
        if rest.is_empty() { Ok(()) } else { Err(Malformed) }
    }
}

/// A borrowed protobuf message: its encoded bytes and its field layout. It may be nested in another message.
struct MessageRef<'a> {
    of: &'a MessageLayout,
    bytes: &'a [u8],
    /// The number of decoded fields that enclose the message.
    nesting: usize,
}

impl<'a> MessageRef<'a> {
    /// Returns the decoded field to write, if there is one, and the content that it shows.
    fn find_decoded_field(&self, found: &[FieldValues<'a>]) -> Option<(&'a DecodedLayout, &'a [u8])> {
        let mut candidates = self.of.decoded_fields.iter().filter(|_| self.nesting < NESTING_MAX);
        candidates.find_map(|layout| Some((layout, layout.find_content(found)?)))
    }
}

impl Serialize for MessageRef<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let found = self.of.read_field_values(self.bytes).map_err(|_| malformed_message_error::<S::Error>())?;
        let (decoded, nesting) = (self.find_decoded_field(&found), self.nesting);
        let replaced = decoded.filter(|_| nesting > 0).map(|(layout, _)| layout.content);
        let mut map = serializer.serialize_map(None)?;
        for (index, (field, values)) in self.of.fields.iter().zip(&found).enumerate() {
            let (name, last) = (field.name.as_str(), values.last().copied());
            match (&field.value_type, last.unwrap_or(field.value_type.default_value())) {
                _ if replaced == Some(index) => {}
                (value_type, _) if field.is_list => {
                    map.serialize_entry(name, &TypedValueList(value_type, values, nesting))?
                }
                _ if field.tracks_presence && last.is_none() => {}
                (ValueType::Bytes(JsonRepresentation::Text), RawValue::Bytes(bytes)) => match str::from_utf8(bytes) {
                    Ok(text) => map.serialize_entry(name, text)?,
                    Err(_) => map.serialize_entry(
                        &format!("{name}{BASE64_SUFFIX}"),
                        &JsonRepresentation::Base64.encode_bytes(bytes),
                    )?,
                },
                (ValueType::Code, RawValue::Number(code)) => {
                    map.serialize_entry(name, &code)?;
                    map.serialize_entry("name", code_name(code as u32))?;
                }
                (value_type, value) => map.serialize_entry(name, &TypedValue(value_type, value, nesting))?,
            }
        }
        if let Some((DecodedLayout { field, value_type, .. }, content)) = decoded {
            map.serialize_entry(field.name, &TypedValue(value_type, RawValue::Bytes(content), nesting + 1))?;
        }
        map.end()
    }
}

/// A list of values, with their type and their [`MessageRef::nesting`].
struct TypedValueList<'a>(&'a ValueType, &'a [RawValue<'a>], usize);

impl Serialize for TypedValueList<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(self.1.iter().map(|value| TypedValue(self.0, *value, self.2)))
    }
}

/// A value, with its type and its [`MessageRef::nesting`].
struct TypedValue<'a>(&'a ValueType, RawValue<'a>, usize);

impl Serialize for TypedValue<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match (self.0, self.1) {
            (ValueType::Bool, RawValue::Number(flag)) => serializer.serialize_bool(flag != 0),
            (ValueType::Id, RawValue::Number(id)) => serializer.collect_str(&id),
            (ValueType::Signed, RawValue::Number(zigzag)) => {
                let number = ((zigzag >> 1) as i64) ^ -((zigzag & 1) as i64);
                let is_exact = number.unsigned_abs() <= DOUBLE_EXACT_INTEGER_MAX;
                if is_exact { serializer.serialize_i64(number) } else { serializer.collect_str(&number) }
            }
            (ValueType::Number | ValueType::Code, RawValue::Number(number)) => {
                if number <= DOUBLE_EXACT_INTEGER_MAX {
                    serializer.serialize_u64(number)
                } else {
                    serializer.collect_str(&number)
                }
            }
            (ValueType::Text, RawValue::Bytes(text)) => {
                serializer.serialize_str(str::from_utf8(text).map_err(|_| malformed_message_error::<S::Error>())?)
            }
            (ValueType::Bytes(form), RawValue::Bytes(bytes)) => serializer.serialize_str(&form.encode_bytes(bytes)),
            (ValueType::Message(of), RawValue::Bytes(bytes)) => {
                MessageRef { of: &MESSAGE_LAYOUTS[*of], bytes, nesting: self.2 }.serialize(serializer)
            }
            _ => Err(malformed_message_error()),
        }
    }
}

fn malformed_message_error<E: Error>() -> E {
    E::custom("cannot convert the message to JSON: its protobuf encoding is malformed")
}
