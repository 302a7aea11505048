//! The JSON mapping, in both directions.
//!
//! An input is an operation's number (u16, little-endian), followed by a request in JSON or a response in protobuf.

use bytes::Bytes;
use prost::Message;
use prost_reflect::{FieldDescriptor, Kind, MessageDescriptor};
use serde_json::{Value, json};
use skein_protocol::json::{Body, DecodedField, NotABody, Written, to_bytes};
use skein_protocol::operation::Operation;
use skein_protocol::schema;

/// Valid in every form of a bytes field: as an id, as text and as base64.
const SAMPLE_BYTES: &str = "0123456789abcdef0123456789abcdef";
/// Nesting depth of the sample messages.
const SAMPLE_DEPTH: usize = 3;

/// Checks that an accepted request survives a round trip, and that a response is written as valid JSON or refused.
pub fn check(input: &[u8]) {
    let Some((number, rest)) = input.split_first_chunk::<2>() else { return };
    let Some(operation) = Operation::from_number(u16::from_le_bytes(*number)) else { return };
    if let Ok(written) = serde_json::to_vec(&Written::answer(operation, Bytes::copy_from_slice(rest))) {
        serde_json::from_slice::<Value>(&written).expect("a response is written as JSON");
    }
    let Ok(json) = serde_json::from_slice::<Value>(rest) else { return };
    let Ok(body) = read(operation, &json) else { return };
    let written = to_bytes(operation.about().request, body.as_message());
    let mut json = serde_json::from_slice::<Value>(&written).expect("a serialized request must be valid JSON");
    if !Operation::requests().any(|request| request == operation) {
        remove_json_only_fields(&schema::message(operation.about().request), &mut json);
    }
    let again = read(operation, &json).expect("a serialized request must parse again");
    assert_eq!(again.as_message().encode_to_vec(), body.as_message().encode_to_vec());
}

/// Removes an error's name and decoded content. A push may have them, but they are only written.
fn remove_json_only_fields(of: &MessageDescriptor, json: &mut Value) {
    match json {
        Value::Array(items) => items.iter_mut().for_each(|item| remove_json_only_fields(of, item)),
        Value::Object(object) => {
            let decoded = DecodedField::of(of.name()).map(|field| field.name);
            for name in decoded.chain((of.name() == "Error").then_some("name")) {
                object.remove(name);
            }
            for field in of.fields() {
                if let (Kind::Message(inner), Some(value)) = (field.kind(), object.get_mut(field.name())) {
                    remove_json_only_fields(&inner, value);
                }
            }
        }
        _ => {}
    }
}

/// The fuzzer's seed inputs: each request with every field set, in JSON and in protobuf. The protobuf form is also a
/// starting point for fuzzing responses.
pub fn seeds() -> Vec<Vec<u8>> {
    let both = |operation: Operation| {
        let json = sample_json(operation).to_string().into_bytes();
        let protobuf = sample_request(operation).as_message().encode_to_vec();
        [json, protobuf].map(|body| [&operation.number().to_le_bytes()[..], &body[..]].concat())
    };
    Operation::requests().flat_map(both).collect()
}

/// A request with every field set.
pub(crate) fn sample_request(operation: Operation) -> Body {
    read(operation, &sample_json(operation)).expect("a sample request is valid")
}

fn read(operation: Operation, json: &Value) -> Result<Body, NotABody> {
    Body::request(operation, json, &|| 7)
}

fn sample_json(operation: Operation) -> Value {
    sample_message(&schema::message(operation.about().request), SAMPLE_DEPTH)
}

fn sample_message(of: &MessageDescriptor, depth: usize) -> Value {
    let entry = |field: FieldDescriptor| {
        let value = match field.kind() {
            Kind::Message(inner) => sample_message(&inner, depth.checked_sub(1)?),
            Kind::Bool => json!(true),
            Kind::String => json!("text"),
            Kind::Bytes => json!(SAMPLE_BYTES),
            _ => json!(1),
        };
        Some((field.name().to_owned(), if field.is_list() { json!([value]) } else { value }))
    };
    Value::Object(of.fields().filter_map(entry).collect())
}
