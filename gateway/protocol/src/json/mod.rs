//! The JSON mapping of protocol messages, for people and HTTP clients. `docs/protocol/json.md` gives the rules.
//!
//! Invariants:
//!
//! - Every message in `proto/client.proto` can be written and read, without any per-message code here.
//! - A bytes field's name determines its JSON encoding, such as hex, text or base64 (see `JsonRepresentation`).
//! - The JSON written for a message parses back to the same message, apart from the fields that exist only in JSON:
//!   an error's `name`, and decoded content (see `decoded`).

mod decoded;
mod fields;
mod read;
#[cfg(test)]
mod tests;
mod write;

use std::borrow::Cow;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use prost::Message;
use prost_reflect::{DynamicMessage, FieldDescriptor, Kind};
use serde_json::{Value as Json, json};
use skein_model::Code;
use uuid::Uuid;

use crate::operation::Operation;
use crate::{proto, schema};

#[doc(hidden)]
pub use decoded::{DecodedField, DecodedValue};
pub use fields::{FieldLine, fields_of};
pub use write::Written;

/// Idempotency key fields. They are generated if the caller omits them.
const IDEMPOTENCY_KEY_FIELDS: [&str; 2] = ["request_id", "client_msg_id"];
/// The fields whose 16-byte ids are written as 32 hexadecimal digits, which is how these ids are displayed elsewhere.
/// Fields whose names end in `_id` are written as UUIDs instead.
const HEX_ID_FIELDS: [&str; 5] = ["conversation", "except", "history", "digest", "import"];
/// The fields of a profile, in the order of their bits in `Profile.keep`.
const PROFILE_FIELDS: [&str; 4] = ["nickname", "avatar", "bio", "extra"];
/// Suffix for the name of a text field that holds non-UTF-8 bytes.
const BASE64_SUFFIX: &str = "_base64";

/// A message body parsed from JSON.
pub struct Body(DynamicMessage);

/// The JSON does not match the expected message type.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{path}{why}")]
pub struct NotABody {
    path: String,
    why: String,
}

impl Body {
    /// Parses an operation's request. `new_id` supplies a UUIDv7 for each omitted idempotency key.
    pub fn request(operation: Operation, json: &Json, new_id: &dyn Fn() -> u128) -> Result<Body, NotABody> {
        let mut body = read::parse_message(&schema::message(operation.about().request), json, new_id)?;
        // Protobuf cannot tell an omitted offset from 0, which asks for a replacement.
        if operation == Operation::FinishStream && json["offset"].is_null() && !body.has_field_by_name("replace") {
            body.set_field_by_name("replace", prost_reflect::Value::Bool(false));
        }
        // Nor can it tell an omitted text from an empty one, which clears a field.
        if operation == Operation::SetProfile && !body.has_field_by_name("keep") {
            let omitted = PROFILE_FIELDS.iter().enumerate().filter(|(_, name)| json[**name].is_null());
            body.set_field_by_name("keep", prost_reflect::Value::U32(omitted.map(|(bit, _)| 1u32 << bit).sum()));
        }
        Ok(Body(body))
    }

    /// The body as a protobuf message, for sending.
    pub fn as_message(&self) -> &impl Message {
        &self.0
    }
}

/// Encodes a message that is sent to other servers, such as a webhook body, as JSON. `name` is its name in
/// `client.proto`.
pub fn to_bytes(name: &str, message: &impl Message) -> Bytes {
    let json = Written::from_encoded(name, message.encode_to_vec().into());
    serde_json::to_vec(&json).expect("a locally encoded message serializes to JSON").into()
}

/// The JSON body of an error response.
pub fn refusal(error: &proto::Error) -> Json {
    let proto::Error { code, message, retry_after_ms, history, account_deleted } = error;
    let history: String = history.iter().map(|byte| format!("{byte:02x}")).collect();
    json!({"error": {
        "code": code,
        "name": code_name(*code),
        "message": message,
        "retry_after_ms": retry_after_ms,
        "history": history,
        "account_deleted": account_deleted,
    }})
}

/// An error code's documented name. A newer server may send codes that are unknown here.
fn code_name(code: u32) -> &'static str {
    Code::from_number(code).map_or("error", Code::name)
}

/// The JSON representation of a field's value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum JsonRepresentation {
    /// The default JSON representation of the field's protobuf type.
    Plain,
    /// A numeric id (`fixed64`). Written as a string, because many programs parse numbers as doubles.
    Number,
    /// 32 hexadecimal digits.
    Hex,
    /// A hyphenated UUID.
    Uuid,
    /// Text. Bytes that are not UTF-8 are written as base64, under the field's name plus `_base64`.
    Text,
    /// Bytes of any other kind, written in JSON as Base64.
    Base64,
}

impl JsonRepresentation {
    /// Returns how a protobuf field is represented in JSON, which is determined by the field's type and name.
    pub fn of(field: &FieldDescriptor) -> JsonRepresentation {
        let name = field.name().trim_end_matches('s');
        match field.kind() {
            Kind::Fixed64 => JsonRepresentation::Number,
            Kind::Bytes if name == "content" => JsonRepresentation::Text,
            Kind::Bytes if name.ends_with("_id") => JsonRepresentation::Uuid,
            Kind::Bytes if HEX_ID_FIELDS.iter().any(|id| name.ends_with(id)) => JsonRepresentation::Hex,
            Kind::Bytes => JsonRepresentation::Base64,
            _ => JsonRepresentation::Plain,
        }
    }

    fn encode_bytes(self, bytes: &[u8]) -> Cow<'_, str> {
        match (self, Uuid::from_slice(bytes)) {
            (JsonRepresentation::Hex, Ok(id)) => id.simple().to_string().into(),
            (JsonRepresentation::Uuid, Ok(id)) => id.hyphenated().to_string().into(),
            (JsonRepresentation::Text, _) => String::from_utf8_lossy(bytes),
            _ => STANDARD.encode(bytes).into(),
        }
    }

    fn decode_bytes(self, text: &str) -> Option<Bytes> {
        match self {
            JsonRepresentation::Text => Some(Bytes::copy_from_slice(text.as_bytes())),
            JsonRepresentation::Hex | JsonRepresentation::Uuid if !text.is_empty() => {
                Uuid::try_parse(text).ok().map(|id| Bytes::copy_from_slice(id.as_bytes()))
            }
            _ => STANDARD.decode(text).ok().map(Bytes::from),
        }
    }
}
