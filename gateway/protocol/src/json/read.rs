//! Conversion from JSON to a protobuf message.

use std::str::FromStr;

use prost_reflect::{DynamicMessage, FieldDescriptor, Kind, MessageDescriptor, ReflectMessage, Value};
use serde_json::{Map, Value as Json};
use skein_ids::RecordKind;

use super::fields::describe_single_value;
use super::{BASE64_SUFFIX, IDEMPOTENCY_KEY_FIELDS, JsonRepresentation, NotABody};
use crate::convert;

/// The upper bound for JSON numbers written with a decimal point. A larger number may have been rounded when it was
/// parsed as a float.
const EXACT_DOUBLE_BOUND: f64 = 1e15;

type IdGenerator<'a> = &'a dyn Fn() -> u128;

pub(super) fn parse_message(
    of: &MessageDescriptor,
    json: &Json,
    new_id: IdGenerator<'_>,
) -> Result<DynamicMessage, NotABody> {
    let given = json.as_object().ok_or_else(|| NotABody::wrong_type("an object"))?;
    let mut message = DynamicMessage::new(of.clone());
    for (key, json) in given.iter().filter(|(_, json)| !json.is_null()) {
        let (field, form) = find_field(of, key).ok_or_else(|| unknown_field_error(of, key))?;
        let value = parse_field_value(&field, form, json, new_id).map_err(|why| why.with_parent_key(key))?;
        // On the wire, an empty list is the same as an absent one.
        if !matches!(&value, Value::List(items) if items.is_empty()) {
            message
                .try_set_field(&field, value)
                .map_err(|_| NotABody::wrong_type("a value of the field's type").with_parent_key(key))?;
        }
    }
    fill_defaults(&mut message, given, new_id);
    Ok(message)
}

fn find_field(of: &MessageDescriptor, key: &str) -> Option<(FieldDescriptor, JsonRepresentation)> {
    if let Some(field) = of.get_field_by_name(key) {
        let form = JsonRepresentation::of(&field);
        return Some((field, form));
    }
    let field = of.get_field_by_name(key.strip_suffix(BASE64_SUFFIX)?)?;
    (JsonRepresentation::of(&field) == JsonRepresentation::Text).then_some((field, JsonRepresentation::Base64))
}

fn unknown_field_error(of: &MessageDescriptor, key: &str) -> NotABody {
    let known: Vec<String> = of.fields().map(|field| field.name().to_owned()).collect();
    let known = if known.is_empty() { "nothing".into() } else { known.join(", ") };
    NotABody { path: String::new(), why: format!("unknown field {key:?} in {}; its fields are: {known}", of.name()) }
}

fn parse_field_value(
    field: &FieldDescriptor,
    form: JsonRepresentation,
    json: &Json,
    new_id: IdGenerator<'_>,
) -> Result<Value, NotABody> {
    let kind = field.kind();
    if !field.is_list() {
        return parse_single_value(&kind, form, json, new_id);
    }
    let items = json.as_array().ok_or_else(|| NotABody::wrong_type("a list"))?;
    items.iter().map(|item| parse_single_value(&kind, form, item, new_id)).collect::<Result<_, _>>().map(Value::List)
}

fn parse_single_value(
    kind: &Kind,
    form: JsonRepresentation,
    json: &Json,
    new_id: IdGenerator<'_>,
) -> Result<Value, NotABody> {
    let value = match kind {
        Kind::Message(of) => return parse_message(of, json, new_id).map(Value::Message),
        Kind::Bool => json.as_bool().map(Value::Bool),
        Kind::String => json.as_str().map(|text| Value::String(text.to_owned())),
        Kind::Bytes => json.as_str().and_then(|text| form.decode_bytes(text)).map(Value::Bytes),
        Kind::Uint32 | Kind::Fixed32 => parse_number(json).map(Value::U32),
        Kind::Uint64 | Kind::Fixed64 => parse_number(json).map(Value::U64),
        Kind::Int32 | Kind::Sint32 | Kind::Sfixed32 => parse_number(json).map(Value::I32),
        Kind::Int64 | Kind::Sint64 | Kind::Sfixed64 => parse_number(json).map(Value::I64),
        Kind::Float => parse_number(json).map(Value::F32),
        Kind::Double => parse_number(json).map(Value::F64),
        Kind::Enum(_) => parse_number(json).map(Value::EnumNumber),
    };
    value.ok_or_else(|| NotABody::wrong_type(describe_single_value(kind, form)))
}

/// Parses a JSON number or a string of digits. Strings let clients send large integers without losing precision.
fn parse_number<N: FromStr>(json: &Json) -> Option<N> {
    match json {
        // Accept a whole number written as a float, such as `5.0`. JSON Schema counts it as an integer, and so do
        // languages whose only numbers are doubles.
        Json::Number(number) if number.is_f64() => {
            number.as_f64().filter(|double| double.abs() < EXACT_DOUBLE_BOUND)?.to_string().parse().ok()
        }
        Json::Number(number) => number.to_string().parse().ok(),
        Json::String(digits) => digits.parse().ok(),
        _ => None,
    }
}

/// Fills in omitted fields: generates idempotency keys, and sets `kind` to text for a message that has content but no
/// kind.
fn fill_defaults(message: &mut DynamicMessage, given: &Map<String, Json>, new_id: IdGenerator<'_>) {
    let of = message.descriptor();
    for id in IDEMPOTENCY_KEY_FIELDS.iter().filter_map(|name| of.get_field_by_name(name)) {
        if matches!(id.kind(), Kind::Bytes) && !id.is_list() && !message.has_field(&id) {
            message.set_field(&id, Value::Bytes(convert::id_bytes(new_id())));
        }
    }
    let kind = of.get_field_by_name("kind").filter(|kind| matches!(kind.kind(), Kind::Uint32) && !kind.is_list());
    if let Some(kind) = kind.filter(|_| given.contains_key("content") && !given.contains_key("kind")) {
        message.set_field(&kind, Value::U32(u32::from(RecordKind::TEXT.0)));
    }
}

impl NotABody {
    fn wrong_type(what: &str) -> NotABody {
        NotABody { path: String::new(), why: format!("expected {what}") }
    }

    fn with_parent_key(self, key: &str) -> NotABody {
        let separator = if self.path.is_empty() { ": " } else { "." };
        NotABody { path: format!("{key}{separator}{}", self.path), why: self.why }
    }
}
