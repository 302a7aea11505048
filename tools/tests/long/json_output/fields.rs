//! Describes JSON values as lines of a command, a path and a type, such as `history $.reactions[].count integer`.

use std::collections::BTreeSet;

use serde_json::{Value, json};

/// Whether a command prints the same fields in every run.
#[derive(Clone, Copy, PartialEq)]
pub enum Output {
    Repeatable,
    /// Depending on timing or the machine, a value may be `null`, a list or map empty, or a further field present.
    Measured,
}

/// The fields that commands have printed.
#[derive(Default)]
pub struct Fields {
    /// Names of objects whose keys are data. A path has `*` in place of such a key.
    pub maps: BTreeSet<String>,
    /// Paths that are left out, with everything below them.
    pub ignored: BTreeSet<String>,
    all: BTreeSet<String>,
    repeatable: BTreeSet<String>,
    /// Paths that had no value in measured output, so that their type is unknown.
    unknown: BTreeSet<String>,
}

impl Fields {
    /// Adds a value and everything in it.
    pub fn add(&mut self, path: &str, value: &Value, output: Output) {
        if self.ignored.contains(path) {
            return;
        }
        let line = format!("{path} {}", type_name(value));
        self.repeatable.extend((output == Output::Repeatable).then(|| line.clone()));
        self.all.insert(line);
        match value {
            Value::Null => self.add_each(path, [], output),
            Value::Array(items) => self.add_each(&format!("{path}[]"), items, output),
            Value::Object(map) if self.is_map(path) => self.add_each(&format!("{path}.*"), map.values(), output),
            Value::Object(map) => map.iter().for_each(|(name, it)| self.add(&format!("{path}.{name}"), it, output)),
            _ => {}
        }
    }

    /// Whether the output agrees with a pinned line. A pinned `null` only requires that the field exists.
    pub fn satisfies(&self, line: &str) -> bool {
        let is_unknown = |path: &String| {
            line.strip_prefix(path.as_str()).is_some_and(|rest| rest.starts_with([' ', '.', '[']))
                && self.types_at(path).all(|name| name == "null")
        };
        self.all.contains(line)
            || line.strip_suffix(" null").is_some_and(|path| self.types_at(path).next().is_some())
            || self.unknown.iter().any(is_unknown)
    }

    pub fn all(&self) -> impl Iterator<Item = &str> {
        self.all.iter().map(String::as_str)
    }

    pub fn repeatable(&self) -> impl Iterator<Item = &str> {
        self.repeatable.iter().map(String::as_str)
    }

    fn add_each<'a>(&mut self, path: &str, values: impl IntoIterator<Item = &'a Value>, output: Output) {
        let mut values = values.into_iter().peekable();
        if values.peek().is_none() && output == Output::Measured {
            self.unknown.insert(path.into());
        }
        values.for_each(|value| self.add(path, value, output));
    }

    fn is_map(&self, path: &str) -> bool {
        path.rsplit_once('.').is_some_and(|(_, name)| self.maps.contains(name))
    }

    fn types_at(&self, path: &str) -> impl Iterator<Item = &str> {
        self.all().filter_map(move |line| line.strip_prefix(path)?.strip_prefix(' '))
    }
}

fn type_name(value: &Value) -> &'static str {
    match value {
        Value::Null => "null",
        Value::Bool(_) => "boolean",
        Value::Number(number) if number.is_f64() => "float",
        Value::Number(_) => "integer",
        Value::String(_) => "string",
        Value::Array(_) => "array",
        Value::Object(_) => "object",
    }
}

#[test]
fn a_removed_renamed_or_retyped_field_breaks_its_pin() {
    let satisfies = |value: Value| {
        [Output::Repeatable, Output::Measured].map(|output| {
            let mut fields = Fields::default();
            fields.add("list $", &value, output);
            fields.satisfies("list $.rows[].count integer")
        })
    };
    assert_eq!(satisfies(json!({"rows": [{"count": 1, "new": true}]})), [true, true]);
    assert_eq!(satisfies(json!({"rows": []})), [false, true]);
    assert_eq!(satisfies(json!({"rows": [{"count": null}]})), [false, true]);
    assert_eq!(satisfies(json!({"rows": [{"count": null}, {"count": 1.0}]})), [false, false]);
    assert_eq!(satisfies(json!({"rows": [{"total": 1}]})), [false, false]);
    assert_eq!(satisfies(json!({"row": null})), [false, false]);
}
