//! Reads JSON objects: one on each line, indented over several lines, or in arrays as `sqlite3 -json` prints them.
//!
//! Invariant: a line that begins with `{` begins a row, so a row that is cut off does not take the next one with it.

use std::fmt;

use serde::de::{self, Deserialize, Deserializer, MapAccess};
use serde_json::Value as Json;

use super::{ROW_BYTES_MAX, Source, Value, Visitor, normalize_name};

/// Maximum number of lines of one object. It is parsed again for each of them.
const OBJECT_LINES_MAX: u64 = 500;
/// The size from which a floating-point number has lost digits.
const EXACT_FLOAT_LIMIT: f64 = (1u64 << f64::MANTISSA_DIGITS) as f64;
pub(super) const NOT_AN_OBJECT: &str = "expected a JSON object";

/// Whether a line begins an object or an array of objects, and is not a title in square brackets.
pub(super) fn begins(line: &[u8]) -> bool {
    match line.trim_ascii() {
        [b'[', rest @ ..] => matches!(rest.trim_ascii_start(), [] | [b'{' | b']', ..]),
        line => line.starts_with(b"{"),
    }
}

/// Reads the objects from the current line on.
pub(super) fn read(source: &mut Source<'_>, visit: Visitor<'_>) -> anyhow::Result<()> {
    let mut reader = Reader { visit, pending: Vec::new(), pending_line: 0, open_array: None };
    reader.add_line(source.number(), source.line())?;
    while source.advance()? {
        reader.add_line(source.number(), source.line())?;
    }
    reader.refuse_pending()?;
    match reader.open_array {
        Some(line) => (reader.visit)(line, Err("the JSON array is not closed; the file may be cut off".into())),
        None => Ok(()),
    }
}

struct Reader<'a> {
    visit: Visitor<'a>,
    /// The beginning of an object that goes on in the next line.
    pending: Vec<u8>,
    pending_line: u64,
    /// The line of the `[` that has not been closed yet.
    open_array: Option<u64>,
}

impl Reader<'_> {
    fn add_line(&mut self, number: u64, line: &[u8]) -> anyhow::Result<()> {
        let is_too_long = number - self.pending_line > OBJECT_LINES_MAX || self.pending.len() > ROW_BYTES_MAX;
        if line.starts_with(b"{") || is_too_long {
            self.refuse_pending()?;
        }
        if self.pending.is_empty() {
            return self.parse(line, number, number);
        }
        let joined = [&std::mem::take(&mut self.pending)[..], b"\n", line].concat();
        self.parse(&joined, self.pending_line, number)
    }

    /// Visits the objects of a text that runs from `line` to `last_line`.
    fn parse(&mut self, mut text: &[u8], mut line: u64, last_line: u64) -> anyhow::Result<()> {
        loop {
            text = self.skip_punctuation(text, line);
            let mut objects = serde_json::Deserializer::from_slice(text).into_iter::<Object>();
            match objects.next() {
                None => return Ok(()),
                Some(Ok(object)) => (self.visit)(line, Ok(object.0))?,
                Some(Err(error)) if error.is_eof() => {
                    (self.pending, self.pending_line) = (text.to_vec(), line);
                    return Ok(());
                }
                Some(Err(error)) => return (self.visit)(line, Err(describe(&error, text))),
            }
            (text, line) = (&text[objects.byte_offset()..], last_line);
        }
    }

    fn skip_punctuation<'t>(&mut self, mut text: &'t [u8], line: u64) -> &'t [u8] {
        loop {
            text = text.trim_ascii_start();
            match text.first() {
                Some(b'[') if begins(text) => self.open_array = Some(line),
                Some(b']') => self.open_array = None,
                Some(b',') => {}
                _ => return text,
            }
            text = &text[1..];
        }
    }

    fn refuse_pending(&mut self) -> anyhow::Result<()> {
        match std::mem::take(&mut self.pending).is_empty() {
            true => Ok(()),
            false => (self.visit)(self.pending_line, Err("the JSON object is not closed".into())),
        }
    }
}

fn describe(error: &serde_json::Error, text: &[u8]) -> String {
    if str::from_utf8(text).is_err() {
        return "not UTF-8; save the text as UTF-8".into();
    }
    if !text.starts_with(b"{") {
        return NOT_AN_OBJECT.into();
    }
    // The parser counts lines from the start of the object.
    let message = error.to_string();
    let cause = message.rsplit_once(" at line ").map_or(&*message, |(cause, _)| cause);
    format!("not valid JSON: {cause} at column {}", error.column())
}

/// An object's fields. Unlike a map, it keeps both of two fields with one name, which an SQL join easily produces.
struct Object(Vec<(String, Value)>);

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
