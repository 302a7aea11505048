//! Converts the fields of a JSON object to named values.

use std::fmt;

use serde::de::{self, Deserialize, Deserializer, MapAccess};
use serde_json::Value as Json;

use super::{Value, normalize_name};

/// The size from which a floating-point number has lost digits.
const EXACT_FLOAT_LIMIT: f64 = (1u64 << f64::MANTISSA_DIGITS) as f64;

/// An object's fields. Unlike a map, it keeps both of two fields with one name, which an SQL join easily produces.
pub(super) struct Object(pub Vec<(String, Value)>);

impl<'de> Deserialize<'de> for Object {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Object, D::Error> {
        deserializer.deserialize_map(Object(Vec::new()))
    }
}

impl<'de> de::Visitor<'de> for Object {
    type Value = Object;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut map: A) -> Result<Object, A::Error> {
        while let Some((name, value)) = map.next_entry()? {
            self.0.push((normalize_name(name), convert(value)));
        }
        Ok(self)
    }
}

fn convert(json: Json) -> Value {
    match json {
        Json::Null => Value::Null,
        Json::String(text) => Value::Text(text),
        Json::Number(number) if number.is_f64() && number.as_f64().is_some_and(|n| n.abs() >= EXACT_FLOAT_LIMIT) => {
            Value::Unusable("the number is too large to be exact; write it as a string")
        }
        Json::Number(number) => Value::Text(number.to_string()),
        Json::Bool(flag) => Value::Text(flag.to_string()),
        Json::Array(items) => Value::List(items.into_iter().map(convert).collect()),
        Json::Object(_) => Value::Unusable("expected a string or a number, not an object"),
    }
}
