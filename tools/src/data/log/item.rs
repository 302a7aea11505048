//! Generic output row of `skein log`: an item, its location, and its attributes in display order.

pub use base16ct::lower::encode_string as hex;
use fanout::extras;
use logstore::RecordKind;
use logstore::segment::SealedRecord;
use sequencer::state::{EditBody, ReactedBody};
use serde::ser::{Serialize, SerializeMap, Serializer};
use serde_json::Value;

use crate::common::ids::{format_as_uuid, kind_name};
use crate::common::output::Row;
use crate::common::time::log_time;

/// An output row of `skein log show` and `skein log find`.
pub struct ItemRow {
    item: &'static str,
    at: String,
    known: Vec<(&'static str, Value)>,
}

impl ItemRow {
    /// Creates a row for `item`, located at `at`.
    pub fn new(item: &'static str, at: impl Into<String>) -> ItemRow {
        ItemRow { item, at: at.into(), known: Vec::new() }
    }

    /// Adds an attribute.
    pub fn with(mut self, name: &'static str, value: impl Into<Value>) -> ItemRow {
        self.known.push((name, value.into()));
        self
    }

    /// Adds an attribute if it has a value.
    pub fn with_optional_attribute(self, name: &'static str, value: Option<impl Into<Value>>) -> ItemRow {
        match value {
            Some(value) => self.with(name, value),
            None => self,
        }
    }

    /// Builds the output row for a record in a segment.
    pub fn record(at: &str, record: &SealedRecord, hex: bool) -> ItemRow {
        let body = record.body.kept();
        let fact = ItemRow::new("record", at)
            .with("conversation", record.conversation.to_string())
            .with("seq_id", record.seq.0)
            .with("kind", kind_name(record.kind))
            .with("ordinal", record.ordinal.0)
            .with("sender", record.sender.to_string())
            .with("server_msg_id", record.server_msg_id.to_string())
            .with("client_msg_id", format_as_uuid(record.client_msg_id))
            .with("sent_at", log_time(record.time))
            .with("index", record.index.0);
        match body {
            None => fact.with("removed", true),
            Some(body) => fact.with_body(record.kind, body, hex),
        }
    }

    /// Adds a message body to this output row: its length, its text if it is a text message, and, if `hex` is set, its
    /// bytes in hexadecimal.
    pub fn with_body(self, kind: RecordKind, body: &[u8], hex: bool) -> ItemRow {
        if let Some(edit) = EditBody::decode(body).filter(|_| kind == RecordKind::EDIT) {
            return self.with("edits", edit.seq.0).with_body(edit.kind, edit.content, hex);
        }
        if let Some(reacted) = ReactedBody::decode(body).filter(|_| kind == RecordKind::REACTED) {
            return self.with_reactions(&reacted);
        }
        let (_, content) = extras::split(kind, body);
        let text = std::str::from_utf8(content).ok().filter(|_| kind.plain() == RecordKind::TEXT);
        let bytes = hex.then(|| self::hex(body));
        let extra = Some(extras::Extras::of(kind, body).extra).filter(|extra| !extra.is_empty());
        let row = self.with("bytes", body.len()).with_optional_attribute("text", text);
        row.with_optional_attribute("extra", extra).with_optional_attribute("hex", bytes)
    }

    /// Adds to this output row a message's reaction counts, and the reaction that changed.
    fn with_reactions(self, reacted: &ReactedBody) -> ItemRow {
        let counts: Vec<_> = reacted.counts.iter().map(|one| format!("{} {}", one.text, one.count)).collect();
        let change = reacted.change.as_ref();
        self.with("message", reacted.seq.0)
            .with_optional_attribute("added", change.filter(|change| change.is_added).map(|change| change.text.clone()))
            .with_optional_attribute(
                "taken_back",
                change.filter(|change| !change.is_added).map(|change| change.text.clone()),
            )
            .with("reactions", counts.join(", "))
    }

    fn to_text(&self) -> String {
        let word = |(name, value): &(&str, Value)| match value {
            Value::String(text) if text.is_empty() || text.contains(char::is_whitespace) => format!("{name}={text:?}"),
            Value::String(text) => format!("{name}={text}"),
            other => format!("{name}={other}"),
        };
        self.known.iter().map(word).collect::<Vec<_>>().join(" ")
    }
}

impl Serialize for ItemRow {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut map = serializer.serialize_map(Some(self.known.len() + 2))?;
        map.serialize_entry("item", self.item)?;
        map.serialize_entry("at", &self.at)?;
        self.known.iter().try_for_each(|(name, value)| map.serialize_entry(name, value))?;
        map.end()
    }
}

impl Row for ItemRow {
    const COLUMNS: &'static [&'static str] = &["item", "at", "details"];

    fn cells(&self) -> Vec<String> {
        vec![self.item.to_owned(), self.at.clone(), self.to_text()]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fields_keep_their_order_in_text_and_json() {
        let fact = ItemRow::new("record", "f")
            .with("z", 1)
            .with("a", "two words")
            .with_optional_attribute("none", None::<u64>);
        assert_eq!(fact.to_text(), "z=1 a=\"two words\"");
        assert_eq!(serde_json::to_string(&fact).unwrap(), r#"{"item":"record","at":"f","z":1,"a":"two words"}"#);
    }

    #[test]
    fn only_bodies_of_text_messages_are_shown_as_text() {
        let text = ItemRow::new("x", "").with_body(RecordKind::TEXT, "höre".as_bytes(), true).to_text();
        assert_eq!(text, "bytes=5 text=höre hex=68c3b67265");
        assert_eq!(ItemRow::new("x", "").with_body(RecordKind::CUSTOM, b"abc", false).to_text(), "bytes=3");
    }
}
