//! Redacts message text, tokens and secrets from provider errors before they are logged.
//!
//! Invariant: no error reason contains a meaningful fragment of a message, token or secret.

use super::outcome::Pushed;

/// A run of characters in an error message is redacted if it also occurs in a sensitive text and is at least this long.
const REDACTED_MATCH_CHARS_MIN: usize = 8;
/// Sensitive texts shorter than this are not redacted, because they would match ordinary words.
const SENSITIVE_CHARS_MIN: usize = 3;
/// The character that replaces redacted text.
const ELLIPSIS: char = '…';

/// Redacts the texts in `sensitive` from the reason of a `Pushed::Refused` outcome.
pub(in crate::outbound) fn redact(sensitive: &[&str], pushed: Pushed) -> Pushed {
    match pushed {
        Pushed::Refused { reason } => Pushed::Refused { reason: mask_fragments(sensitive, &reason) },
        other => other,
    }
}

fn mask_fragments(sensitive: &[&str], text: &str) -> String {
    let letters: Vec<char> = text.chars().collect();
    let mut is_repeated = vec![false; letters.len()];
    for sensitive in sensitive {
        // Responses are usually JSON, so also search them for the JSON-escaped form of the sensitive value.
        let quoted = escape_json(sensitive);
        let run = sensitive.chars().count().min(REDACTED_MATCH_CHARS_MIN);
        for (at, letters) in letters.windows(run.max(1)).enumerate().filter(|_| run >= SENSITIVE_CHARS_MIN) {
            let letters: String = letters.iter().collect();
            if sensitive.contains(&letters) || quoted.contains(&letters) {
                is_repeated[at..at + run].fill(true);
            }
        }
    }
    let mut shown: Vec<char> =
        letters.iter().zip(&is_repeated).map(|(letter, is)| if *is { ELLIPSIS } else { *letter }).collect();
    shown.dedup_by(|a, b| (*a, *b) == (ELLIPSIS, ELLIPSIS));
    shown.into_iter().collect()
}

/// Escapes text for use inside a JSON string.
pub(in crate::outbound) fn escape_json(text: &str) -> String {
    let quoted = serde_json::Value::from(text).to_string();
    quoted[1..quoted.len() - 1].into()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn message_text_and_tokens_are_redacted_from_error_reasons() {
        let sensitive = ["00fc13adff78", "Ann \"the\" Smith", "Lunch?\nAt twelve, 在老地方见面吧朋友们", "no"];
        for (reason, shown) in [
            ("answered 400: BadTopic", "answered 400: BadTopic"),
            ("no device 00fc13adff78", "no device …"),
            (r#"{"title":"Ann \"the\" Smith","code":7}"#, r#"{"title":"…","code":7}"#),
            (r#"bad: "Lunch?\nAt twelve, 在老地方见面"#, "bad: \"…"),
        ] {
            assert_eq!(mask_fragments(&sensitive, reason), shown);
        }
    }

    proptest! {
        #[test]
        fn long_sensitive_text_is_masked_at_any_position(sensitive in "\\PC{3,40}", before in "[a-z ]{0,9}", after in "[a-z ]{0,9}") {
            let shown = mask_fragments(&[&sensitive], &format!("{before}{sensitive}{after}"));
            prop_assume!(!sensitive.contains(ELLIPSIS));
            prop_assert!(!shown.contains(&sensitive), "{shown}");
        }
    }
}
