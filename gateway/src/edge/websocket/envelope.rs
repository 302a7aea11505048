//! Finds the `op` and `id` of a JSON request that was refused, so that the client can match the error to it.
//!
//! Invariants:
//!
//! - The rest of the text need not be valid JSON. Common libraries write values that a strict parser refuses, such as
//!   `NaN` or half of a surrogate pair, and may put `id` after them.
//! - The text is scanned once. Only short keys and values are parsed, so the memory used does not depend on the request.

use serde::Serialize;
use serde_json::Value as Json;

use crate::edge::abuse::bytes_outside_strings;

/// Maximum length of an `op` or `id` that is returned to the client.
const VALUE_BYTES_MAX: usize = 128;

/// A request's `op` and `id` as the client wrote them. Each is `null` if it is absent, too long or unreadable.
#[derive(Debug, Default, Serialize)]
pub(super) struct Envelope {
    pub(super) op: Json,
    pub(super) id: Json,
}

impl Envelope {
    pub(super) fn find(text: &str) -> Envelope {
        let mut envelope = Envelope::default();
        for (key, value) in top_level_members(text).filter_map(|member| member.split_once(':')) {
            match parse_if_short(key).as_str() {
                Some("op") => envelope.op = parse_if_short(value),
                Some("id") => envelope.id = parse_if_short(value),
                _ => {}
            }
        }
        envelope
    }

    /// The request id, or 0 if `id` is not a valid one.
    pub(super) fn request_id(&self) -> u32 {
        self.id.as_u64().and_then(|id| u32::try_from(id).ok()).unwrap_or(0)
    }
}

/// Splits the outermost object at its commas. A last member that is cut off is omitted, because its value may be too.
fn top_level_members(text: &str) -> impl Iterator<Item = &str> {
    let (mut depth, mut start) = (0usize, 0);
    bytes_outside_strings(text.as_bytes()).filter_map(move |(at, byte)| {
        let ends_member = depth == 1 && matches!(byte, b',' | b'}' | b']');
        match byte {
            b'{' | b'[' if depth == 0 => (depth, start) = (1, at + 1),
            b'{' | b'[' => depth += 1,
            b'}' | b']' => depth = depth.saturating_sub(1),
            _ => {}
        }
        ends_member.then(|| &text[std::mem::replace(&mut start, at + 1)..at])
    })
}

fn parse_if_short(text: &str) -> Json {
    let short = Some(text.trim()).filter(|text| text.len() <= VALUE_BYTES_MAX);
    short.and_then(|text| serde_json::from_str(text).ok()).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn op_and_id_are_found_whatever_else_the_text_holds() {
        let deep = format!(r#"{{"body": {}{}, "op": "ping", "id": 7}}"#, "[".repeat(500), "]".repeat(500));
        for text in [
            r#"{"body": {"content": "\ud83e"}, "op": "ping", "id": 7}"#,
            r#"{"body": {"echo": NaN}, "id": 7, "op": "ping",}"#,
            r#"{"op": "ping", "id": 7, "body": {"id": 8, "op": "hello"}}"#,
            r#"{"op": "ping", "id": 7, "note": "é\", \"id\": 8}"}"#,
            r#"{"op": "ping", "id": 7, "body": {"ec"#,
            deep.as_str(),
        ] {
            let envelope = Envelope::find(text);
            assert_eq!((&envelope.op, envelope.request_id()), (&json!("ping"), 7), "{text}");
        }
    }

    #[test]
    fn an_id_that_is_not_a_request_id_is_kept_as_it_was_written() {
        for id in [json!("a:1"), json!(-1), json!(1.5), json!(1_800_000_000_000u64)] {
            let envelope = Envelope::find(&json!({"id": id}).to_string());
            assert_eq!((&envelope.id, envelope.request_id()), (&id, 0));
        }
    }

    #[test]
    fn an_id_that_is_cut_off_nested_or_too_long_is_not_found() {
        let long = json!({"id": "x".repeat(VALUE_BYTES_MAX)}).to_string();
        for text in ["", "}],", r#"{"id": 12"#, r#"[{"id": 1}]"#, long.as_str()] {
            assert_eq!(Envelope::find(text).id, Json::Null, "{text}");
        }
    }
}
