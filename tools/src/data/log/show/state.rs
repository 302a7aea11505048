//! Formats state rows for display.
//!
//! Password hashes and secrets appear only if the user asks for hex output, because their `Debug` output omits them.

use sequencer::state::Key;
use sequencer::store::Row;

use crate::data::log::item::{ItemRow, hex};

/// Builds the output row for a state row stored in a segment. A `value` of `None` is a tombstone.
pub fn row(at: &str, key: &[u8], value: Option<&[u8]>, with_hex: bool) -> ItemRow {
    let fact = match Key::decode(key) {
        Err(bad) => ItemRow::new("state", at).with("malformed_key", format!("{bad:?}")),
        Ok(decoded) => {
            add_decoded_value(ItemRow::new("state", at).with("key", format!("{decoded:?}")), &decoded, value)
        }
    };
    if !with_hex {
        return fact;
    }
    fact.with("key_hex", hex(key)).with_optional_attribute("value_hex", value.map(hex))
}

fn add_decoded_value(fact: ItemRow, key: &Key, value: Option<&[u8]>) -> ItemRow {
    match value.map(|value| Row::decode(key, value)) {
        None => fact.with("gone", true),
        Some(Err(bad)) => fact.with("malformed_row", format!("{bad:?}")),
        Some(Ok(Row::User(user))) => fact
            .with("name", user.name)
            .with("created", crate::common::time::log_time(user.created))
            .with("has_password", !user.password_phc.is_empty())
            .with("sessions", user.sessions.len())
            .with_optional_attribute("recorded_sessions", user.access.as_ref().map(|access| access.uses.len()))
            .with_optional_attribute("revoked_tokens", user.access.as_ref().map(|access| access.revoked.len())),
        Some(Ok(Row::OutboxPage(effects))) => fact.with("effects", effects.len()),
        Some(Ok(row)) => fact.with("row", format!("{row:?}")),
    }
}

#[cfg(test)]
mod tests {
    use logstore::id::{ConversationId, TimeMs, UserId};
    use sequencer::Token;
    use sequencer::state::{Facts, PushToken, PushTokensRow};

    use super::*;
    use crate::common::output::Row as _;

    #[test]
    fn webhooks_and_devices_are_shown_without_their_secrets() {
        let facts = vec![("webhook/archive".to_string(), "messages\nwhsec_AAAA\nhttps://example.org".to_string())];
        let token = PushToken {
            user: UserId(1),
            token: Token { provider: "apns".into(), token: "whsec_AAAA".into() },
            since: TimeMs(1),
            session: 0,
            device: "phone".into(),
            minter: 0,
        };
        let rows = [
            (Key::Facts, Row::Facts(Facts::of(facts).unwrap()), "webhook/archive"),
            (Key::PushTokens(ConversationId(1)), Row::PushTokens(PushTokensRow(vec![token])), "apns"),
        ];
        for (key, value, told) in rows {
            let shown = row("a segment", &key.encode(), Some(&value.encode()), false).cells().concat();
            assert!(shown.contains(told) && !shown.contains("whsec"), "{shown}");
        }
    }
}
