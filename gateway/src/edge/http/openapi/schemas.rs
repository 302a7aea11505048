//! The JSON schemas of the protocol's messages.
//!
//! A message has different schemas in the two directions: a request may omit most fields and must not have unknown
//! ones, whereas a response has almost every field and may gain new ones. A message that travels both ways is `NAME` in
//! responses and `NAMEInput` in requests.
//!
//! Invariants:
//!
//! - Everything that the server writes matches its response schema.
//! - A request schema describes each value as the server would write it. The server also accepts other spellings, such
//!   as `null` for an omitted field, which would only weaken a generated client's types.

use std::collections::BTreeSet;

use prost_reflect::{FieldDescriptor, Kind, MessageDescriptor};
use serde_json::{Map, Value as Json, json};

use super::enums::{ENUMS, ERROR_NAME, NamedEnum};
use super::required::is_required_in_requests;
use crate::wire::bounds::limit_of;
use crate::wire::json::{DecodedField, DecodedValue, JsonRepresentation};
use crate::wire::operation::Operation;
use crate::wire::schema;

/// The largest magnitude that is written as a JSON number. Larger integers are written as decimal strings, because a
/// double would round them.
const JSON_NUMBER_MAX: i64 = 1 << 53;
const DECIMAL_PATTERN: &str = "^[0-9]{1,20}$";
const OPTIONAL_UUID_PATTERN: &str = "^([0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12})?$";

/// The schemas of the protocol's messages, grouped by whether they appear in requests or in responses.
pub(super) struct Schemas {
    in_requests: BTreeSet<String>,
    in_responses: BTreeSet<String>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Direction {
    Request,
    /// A schema for a body that the server sends: a response, a push or a webhook request.
    Response,
}

impl Schemas {
    /// Uses the operation table to work out which message types appear in requests and which in responses.
    pub(super) fn new() -> Schemas {
        let in_requests =
            collect_nested_message_names(Operation::requests().map(|it| schema::message(it.about().request)));
        let written = Operation::ALL.iter().map(|it| it.about()).map(|about| about.answer.unwrap_or(about.request));
        let others = schema::messages().filter(|message| !in_requests.contains(message.name()));
        let in_responses = collect_nested_message_names(written.map(schema::message).chain(others));
        Schemas { in_requests, in_responses }
    }

    /// Builds the schemas of all messages and enums, by name.
    pub(super) fn build_components(&self) -> Map<String, Json> {
        let mut components: Map<_, _> = ENUMS.iter().map(|named| (named.name.to_owned(), named.schema())).collect();
        for (direction, names) in [(Direction::Request, &self.in_requests), (Direction::Response, &self.in_responses)] {
            for name in names {
                let schema = self.message_schema(&schema::message(name), direction);
                let replaced = components.insert(self.schema_name(name, direction), schema);
                debug_assert!(replaced.is_none(), "the schema name of the message {name} is already in use");
            }
        }
        components
    }

    /// Builds an operation's `requestBody`. The body may be omitted if none of its fields is required.
    pub(super) fn request_body(&self, message: &str) -> Json {
        let is_required = schema::message(message).fields().any(|field| is_required_in_requests(&field));
        let schema = schema_ref(&self.schema_name(message, Direction::Request));
        json!({"required": is_required, "content": json_content(schema)})
    }

    fn schema_name(&self, message: &str, direction: Direction) -> String {
        let needs_suffix = direction == Direction::Request && self.in_responses.contains(message);
        if needs_suffix { format!("{message}Input") } else { message.to_owned() }
    }

    fn message_schema(&self, message: &MessageDescriptor, direction: Direction) -> Json {
        let mut properties = Map::new();
        for field in message.fields() {
            properties
                .insert(field.name().into(), self.field_schema(&field, JsonRepresentation::of(&field), direction));
            if JsonRepresentation::of(&field) == JsonRepresentation::Text {
                let mut encoded = self.field_schema(&field, JsonRepresentation::Base64, direction);
                encoded["description"] = format!("Replaces `{}` if the bytes are not UTF-8", field.name()).into();
                properties.insert(format!("{}_base64", field.name()), encoded);
            }
        }
        properties.extend(DecodedField::of(message.name()).map(|field| (field.name.to_owned(), decoded_schema(field))));
        let required = message.fields().filter(|field| is_required(field, direction));
        let mut required: Vec<String> = required.map(|field| field.name().to_owned()).collect();
        if message.name() == "Error" {
            properties.insert("name".into(), schema_ref(ERROR_NAME));
            required.push("name".into());
        }
        let mut schema = json!({"type": "object", "properties": properties, "required": required});
        if direction == Direction::Request {
            schema["additionalProperties"] = false.into();
        }
        set_schema_key_unless_empty(&mut schema, "description", schema::words(message.path()));
        schema
    }

    fn field_schema(&self, field: &FieldDescriptor, form: JsonRepresentation, direction: Direction) -> Json {
        let value = match (field.kind(), NamedEnum::of(field)) {
            (Kind::Message(message), _) => schema_ref(&self.schema_name(message.name(), direction)),
            (_, Some(named)) => schema_ref(named.name),
            (Kind::Bytes, None) => bytes_schema(form, direction),
            (kind, None) => scalar_schema(&kind),
        };
        let mut schema = if field.is_list() { json!({"type": "array", "items": value}) } else { value };
        set_schema_key_unless_empty(&mut schema, "description", schema::words(field.path()));
        if direction == Direction::Request {
            set_schema_key_unless_empty(&mut schema, "x-limit", limit_of(field).unwrap_or_default());
        }
        schema
    }
}

pub(super) fn schema_ref(name: &str) -> Json {
    json!({"$ref": format!("#/components/schemas/{name}")})
}

pub(super) fn json_content(schema: Json) -> Json {
    json!({"application/json": {"schema": schema}})
}

/// Collects the names of these messages and of all messages nested in them.
fn collect_nested_message_names(messages: impl Iterator<Item = MessageDescriptor>) -> BTreeSet<String> {
    let (mut pending, mut names) = (Vec::from_iter(messages), BTreeSet::new());
    while let Some(message) = pending.pop() {
        if names.insert(message.name().to_owned()) {
            pending.extend(message.fields().filter_map(|field| field.kind().as_message().cloned()));
        }
    }
    names
}

fn is_required(field: &FieldDescriptor, direction: Direction) -> bool {
    match direction {
        Direction::Request => is_required_in_requests(field),
        // A text field is not required in a response, because its base64 form may replace it.
        Direction::Response => !field.supports_presence() && JsonRepresentation::of(field) != JsonRepresentation::Text,
    }
}

/// The schema of a field that exists only in the JSON of responses.
fn decoded_schema(field: &DecodedField) -> Json {
    let mut schema = match field.value {
        DecodedValue::Message(name) => schema_ref(name),
        _ => bytes_schema(JsonRepresentation::Hex, Direction::Response),
    };
    schema["description"] = field.description.into();
    schema
}

/// The schema of a `bytes` value. The server writes an id that is not set as an empty string.
fn bytes_schema(form: JsonRepresentation, direction: Direction) -> Json {
    match (form, direction) {
        (JsonRepresentation::Hex, Direction::Request) => json!({"type": "string", "pattern": "^[0-9a-f]{32}$"}),
        (JsonRepresentation::Hex, Direction::Response) => json!({"type": "string", "pattern": "^([0-9a-f]{32})?$"}),
        (JsonRepresentation::Uuid, Direction::Request) => json!({"type": "string", "format": "uuid"}),
        (JsonRepresentation::Uuid, Direction::Response) => json!({"type": "string", "pattern": OPTIONAL_UUID_PATTERN}),
        (JsonRepresentation::Text, _) => json!({"type": "string"}),
        _ => json!({"type": "string", "format": "byte", "contentEncoding": "base64"}),
    }
}

fn scalar_schema(kind: &Kind) -> Json {
    let either = ["integer", "string"];
    match kind {
        Kind::Bool => json!({"type": "boolean"}),
        Kind::String => json!({"type": "string"}),
        // Use the format `int64`, because `int32` is signed and cannot hold every `u32`.
        Kind::Uint32 => json!({"type": "integer", "format": "int64", "minimum": 0, "maximum": u32::MAX}),
        Kind::Sint32 => json!({"type": "integer", "format": "int32", "minimum": i32::MIN, "maximum": i32::MAX}),
        Kind::Fixed64 => json!({"type": "string", "pattern": DECIMAL_PATTERN}),
        Kind::Uint64 => json!({"type": either, "minimum": 0, "maximum": JSON_NUMBER_MAX, "pattern": DECIMAL_PATTERN}),
        Kind::Sint64 => json!({
            "type": either, "minimum": -JSON_NUMBER_MAX, "maximum": JSON_NUMBER_MAX, "pattern": "^-?[0-9]{1,19}$",
        }),
        _ => unreachable!("the JSON mapping does not support the protobuf type {kind:?}"),
    }
}

/// Sets `key` to `text` in a schema, unless the text is empty.
fn set_schema_key_unless_empty(schema: &mut Json, key: &str, text: &str) {
    if !text.is_empty() {
        schema[key] = text.into();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_message_that_travels_both_ways_has_two_schemas() {
        let schemas = Schemas::new().build_components();
        assert_eq!(schemas["Quote"]["required"], json!(["seq_id", "sender", "preview"]));
        assert_eq!(schemas["Quote"]["additionalProperties"], Json::Null);
        assert_eq!(schemas["QuoteInput"]["required"], json!(["seq_id"]));
        assert_eq!(schemas["QuoteInput"]["additionalProperties"], false);
        assert_eq!(schemas["Outgoing"]["properties"]["extras"], schema_ref("ExtrasInput"));
        assert!(!schemas.contains_key("OutgoingInput"));
    }

    #[test]
    fn a_response_requires_the_fields_that_are_always_written() {
        let schemas = Schemas::new().build_components();
        let is_listed = |field: &str| schemas["Record"]["required"].as_array().unwrap().contains(&json!(field));
        assert!(["conversation", "seq_id", "kind", "removed"].into_iter().all(is_listed));
        assert!(!["content", "content_base64", "extras"].into_iter().any(is_listed));
        assert_eq!(schemas["GroupSet"]["required"], json!([]));
        assert_eq!(
            schemas["Error"]["required"],
            json!(["code", "message", "retry_after_ms", "history", "account_deleted", "name"])
        );
    }

    #[test]
    fn decoded_fields_are_described_and_only_in_responses() {
        let schemas = Schemas::new();
        assert!(schemas.in_requests.iter().all(|message| DecodedField::of(message).next().is_none()));
        let schemas = schemas.build_components();
        assert_eq!(schemas["Record"]["properties"]["signal"]["$ref"], "#/components/schemas/Signal");
        assert_eq!(schemas["ForwardedMessage"]["properties"]["forwarded"]["$ref"], "#/components/schemas/Forwarded");
        assert_eq!(schemas["Signal"]["properties"]["conversation"]["pattern"], "^([0-9a-f]{32})?$");
        assert_eq!(schemas["Signal"]["required"], json!(["news", "about", "text"]));
    }

    #[test]
    fn an_enum_has_a_name_and_names_its_numbers() {
        let schemas = Schemas::new().build_components();
        assert_eq!(schemas["Member"]["properties"]["role"]["$ref"], "#/components/schemas/MemberRole");
        assert_eq!(schemas["MemberRole"]["enum"], json!([0, 1, 2, 3]));
        assert_eq!(schemas["MemberRole"]["x-enum-varnames"], json!(["None", "Owner", "Admin", "Member"]));
        assert_eq!(schemas["BotKey"]["properties"]["scopes"]["items"], schema_ref("BotScope"));
    }
}
