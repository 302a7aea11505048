//! Serializes [`Limits`] as the `[limits]` configuration section. Each limit is one key, and byte limits are written as
//! sizes such as "64KiB". Durations in `_seconds` keys have already been converted to numbers by `load/values.rs`.

use std::collections::BTreeMap;
use std::fmt;

use fanout::{Limit, Limits};
use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::units::Size;

/// Serializes every limit.
pub fn serialize<S: Serializer>(limits: &Limits, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_map(
        Limits::TABLE.iter().map(|row| (row.name, SerializedLimit { row, value: limit_value(limits, row) })),
    )
}

/// Deserializes the limits, using the default for any that are omitted. An unknown limit name is an error.
pub fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Limits, D::Error> {
    let mut limits = Limits::default();
    for (name, Size(value)) in BTreeMap::<String, Size>::deserialize(deserializer)? {
        if !limits.set(&name, value) {
            return Err(D::Error::custom(format_args!("unknown limit {name:?}")));
        }
    }
    Ok(limits)
}

/// Formats the value of one limit as text, such as "64KiB" or "256".
pub fn text_of(limits: &Limits, row: &Limit) -> String {
    SerializedLimit { row, value: limit_value(limits, row) }.to_string()
}

fn limit_value(limits: &Limits, row: &Limit) -> u64 {
    limits.get(row.name).expect("every limit in TABLE is known to get(), because both are generated from one list")
}

struct SerializedLimit<'a> {
    row: &'a Limit,
    value: u64,
}

impl fmt::Display for SerializedLimit<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.row.unit == "bytes" { Size(self.value).fmt(f) } else { self.value.fmt(f) }
    }
}

impl Serialize for SerializedLimit<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        if self.row.unit == "bytes" { Size(self.value).serialize(serializer) } else { self.value.serialize(serializer) }
    }
}
