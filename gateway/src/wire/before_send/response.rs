//! Parses the pre-send hook's response, in the forms that common JSON libraries write.
//!
//! Invariants:
//!
//! - Each verdict is read by itself, and only its `verdict` field can make it invalid.
//! - A refusal that cannot be read, or cannot be matched to a message, never counts as a missing verdict.

use fanout::before_send::{Decision, Verdict};
use serde_json::Value;

/// Maximum size of a hook response. Enough for a refusal with a long reason for every message in a batch.
pub(crate) const RESPONSE_BYTES_MAX: usize = 512 << 10;
/// Maximum length of the refusal reason that is passed to the sender.
const REASON_CHARS_MAX: usize = 200;
const DEFAULT_REASON: &str = "rejected by the pre-send hook";
/// The numbers that JSON lacks, as Python writes them.
const NON_FINITE_NUMBERS: [&str; 3] = ["NaN", "Infinity", "-Infinity"];

/// Parses the response to a request with this many messages. Returns one decision for each.
pub(crate) fn decisions(answer: &[u8], messages: usize) -> Vec<Decision> {
    let text = decode(answer);
    let decision = |entry: &Value| verdict(entry).map_or_else(|| undecided(&entry.to_string()), Decision::Made);
    match entries(&text).filter(|entries| entries.len() == messages) {
        Some(entries) => entries.iter().map(decision).collect(),
        None => vec![undecided(&text); messages],
    }
}

/// Parses the hook's response. Returns `None` if it, or any verdict in it, is malformed.
pub fn verdicts(answer: &[u8]) -> Option<Vec<Verdict>> {
    entries(&decode(answer))?.iter().map(verdict).collect()
}

/// Decodes a response in any Unicode encoding. Invalid bytes, such as those of a reason in Latin-1, are replaced.
fn decode(answer: &[u8]) -> String {
    let decoded = skein_input::decode(answer, RESPONSE_BYTES_MAX as u64);
    String::from_utf8_lossy(decoded.as_deref().unwrap_or(answer)).into_owned()
}

/// The items of the response's list of verdicts.
fn entries(text: &str) -> Option<Vec<Value>> {
    // PHP prints one byte order mark for each source file that has one.
    let text = text.trim_start_matches(|c: char| c == '\u{feff}' || c.is_whitespace());
    let response: Value = serde_json::from_str(text).or_else(|_| serde_json::from_str(&to_strict_json(text))).ok()?;
    match field(&response, "verdicts")? {
        Value::Array(entries) => Some(entries.clone()),
        // PHP writes a list that was filled out of order as an object whose keys are the indexes.
        Value::Object(entries) => (0..entries.len()).map(|index| entries.get(&index.to_string()).cloned()).collect(),
        _ => None,
    }
}

/// Looks up a field in any letter case, because Go and C# capitalize field names.
fn field<'a>(object: &'a Value, name: &str) -> Option<&'a Value> {
    let fields = object.as_object()?;
    fields.get(name).or_else(|| fields.iter().find(|(key, _)| key.eq_ignore_ascii_case(name)).map(|(_, value)| value))
}

fn verdict(entry: &Value) -> Option<Verdict> {
    // Java writes the constants of an enum in capitals.
    match field(entry, "verdict")?.as_str()?.to_ascii_lowercase().as_str() {
        "allow" => Some(Verdict::Allow),
        "refuse" => Some(Verdict::Refuse { reason: reason(entry) }),
        _ => None,
    }
}

/// The reason of a refusal, in a form that is safe to show to the sender.
fn reason(entry: &Value) -> String {
    let given = field(entry, "reason").and_then(Value::as_str).unwrap_or_default();
    let shown = given.trim().chars().filter(|c| !fanout::text::is_terminal_control(*c));
    let reason: String = shown.take(REASON_CHARS_MAX).collect();
    if reason.is_empty() { DEFAULT_REASON.into() } else { reason }
}

/// The decision on a message for which the response has this text, but no valid verdict.
fn undecided(text: &str) -> Decision {
    if text.to_ascii_lowercase().contains(r#""refuse""#) { Decision::PossiblyRefused } else { Decision::Missing }
}

/// Replaces two things that libraries write and `serde_json` rejects: numbers that are not finite, and the unpaired
/// surrogate that remains when a UTF-16 string is cut in the middle of an emoji.
fn to_strict_json(mut rest: &str) -> String {
    let (mut strict, mut in_string) = (String::with_capacity(rest.len()), false);
    while let Some(first) = rest.chars().next() {
        let (length, replacement) = match NON_FINITE_NUMBERS.iter().find(|number| rest.starts_with(**number)) {
            Some(number) if !in_string => (number.len(), Some("null")),
            _ if first == '\\' => scan_escape(rest),
            _ => (first.len_utf8(), None),
        };
        in_string ^= first == '"';
        let (token, after) = rest.split_at(length);
        strict.push_str(replacement.unwrap_or(token));
        rest = after;
    }
    strict
}

/// Returns how many bytes of the escape sequence at the start of `text` belong together, and their replacement if they
/// are an unpaired surrogate.
fn scan_escape(text: &str) -> (usize, Option<&'static str>) {
    let code_unit = |at: usize| u16::from_str_radix(text.get(at..at + 6)?.strip_prefix("\\u")?, 16).ok();
    match (code_unit(0), code_unit(6)) {
        (Some(0xd800..=0xdbff), Some(0xdc00..=0xdfff)) => (12, None),
        (Some(0xd800..=0xdfff), _) => (6, Some("\u{fffd}")),
        _ if text[1..].starts_with(['"', '\\']) => (2, None),
        _ => (1, None),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ALLOWED: Decision = Decision::Made(Verdict::Allow);

    fn refused(reason: &str) -> Decision {
        Decision::Made(Verdict::Refuse { reason: reason.into() })
    }

    /// Parses a response that has `entry` between an allowing verdict and a refusal. Checks that these two hold.
    fn between_others(entry: &str) -> Decision {
        let answer = format!(r#"{{"verdicts": [{{"verdict": "allow"}}, {entry}, {{"verdict": "refuse"}}]}}"#);
        let mut all = decisions(answer.as_bytes(), 3);
        let middle = all.remove(1);
        assert_eq!(all, [ALLOWED, refused(DEFAULT_REASON)], "{entry}");
        middle
    }

    #[test]
    fn a_refusal_holds_whatever_its_reason_is() {
        for reason in ["null", r#""""#, r#"" ""#, "false", "0", "NaN", "[]", "{}", r#"{"code": 7}"#] {
            let entry = format!(r#"{{"verdict": "refuse", "reason": {reason}}}"#);
            assert_eq!(between_others(&entry), refused(DEFAULT_REASON), "{reason}");
        }
        for (written, read) in [
            (r" no\n ducks ", "no ducks"),
            (r"cut \ud83e", "cut \u{fffd}"),
            (r"\udd86 \ud83e\ud83e\udd86", "\u{fffd} \u{fffd}🦆"),
            (r#"\"NaN\" \\ud83e é\ud83e\\"#, "\"NaN\" \\ud83e é\u{fffd}\\"),
            ("é".repeat(9999).as_str(), "é".repeat(REASON_CHARS_MAX).as_str()),
        ] {
            assert_eq!(between_others(&format!(r#"{{"verdict": "refuse", "reason": "{written}"}}"#)), refused(read));
        }
    }

    #[test]
    fn a_response_is_read_as_common_libraries_write_it() {
        let plain = r#"{"verdicts": [{"verdict": "allow"}, {"verdict": "refuse", "reason": "no"}]}"#;
        let texts = [
            plain,
            r#"{"Verdicts":[{"Verdict":"allow","Reason":""},{"Verdict":"refuse","Reason":"no"}]}"#,
            r#"{"verdicts":[{"reason":null,"verdict":"ALLOW"},{"reason":"no","verdict":"REFUSE"}],"error":null}"#,
            r#"{"verdicts":{"1":{"verdict":"refuse","reason":"no"},"0":{"verdict":"allow","reason":[]}}}"#,
            r#"{"verdicts": [{"verdict": "allow", "score": -Infinity}, {"verdict": "refuse", "reason": "no"}]}"#,
        ];
        let marked = format!("\u{feff}{plain}");
        let encodings = [
            format!("{marked}\r\n").into_bytes(),
            format!("\u{feff}\n{marked}").into_bytes(),
            marked.encode_utf16().flat_map(u16::to_le_bytes).collect(),
        ];
        for answer in texts.map(|text| text.as_bytes().to_vec()).into_iter().chain(encodings) {
            assert_eq!(decisions(&answer, 2), [ALLOWED, refused("no")], "{}", String::from_utf8_lossy(&answer));
            assert_eq!(verdicts(&answer), Some(vec![Verdict::Allow, Verdict::Refuse { reason: "no".into() }]));
        }
        let latin_1 = b"{\"verdicts\": [{\"verdict\": \"refuse\", \"reason\": \"d\xe9sol\xe9\"}]}";
        assert_eq!(decisions(latin_1, 1), [refused("d\u{fffd}sol\u{fffd}")]);
    }

    #[test]
    fn an_invalid_verdict_affects_only_its_own_message() {
        for entry in ["null", "{}", "[]", "7", r#"{"verdict": null}"#, r#"{"verdict": "perhaps"}"#] {
            assert_eq!(between_others(entry), Decision::Missing, "{entry}");
        }
        for entry in [r#""refuse""#, r#"{"action": "REFUSE"}"#] {
            assert_eq!(between_others(entry), Decision::PossiblyRefused, "{entry}");
        }
    }

    #[test]
    fn a_refusal_in_an_unusable_response_may_be_meant_for_any_message() {
        for answer in [
            r#"{"verdicts": [{"verdict": "refuse"}]}"#,
            r#"{"verdicts": [{"verdict": "allow"}, {"verdict": "allow"}, {"verdict": "refuse"}]}"#,
            r#"{"verdicts": {"1": {"verdict": "allow"}, "2": {"verdict": "refuse"}}}"#,
            r#"{"verdicts": [{"verdict": "allow"}, {"verdict": "refuse", "reason": "cut off \"#,
            r#"Warning: undefined variable {"verdicts": [{"verdict": "allow"}, {"verdict": "refuse"}]}"#,
        ] {
            assert_eq!(decisions(answer.as_bytes(), 2), vec![Decision::PossiblyRefused; 2], "{answer}");
        }
    }

    #[test]
    fn an_unusable_response_without_a_refusal_decides_nothing() {
        for nonsense in ["", "ok", "{}", "[]", r#"{"verdicts": [{}]}"#, r#"{"verdicts": [{"verdict": "perhaps"}]}"#] {
            assert_eq!(verdicts(nonsense.as_bytes()), None, "{nonsense}");
            assert_eq!(decisions(nonsense.as_bytes(), 2), vec![Decision::Missing; 2], "{nonsense}");
        }
    }
}
