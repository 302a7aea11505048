//! Log formatters that escape user-supplied text, so that it cannot control a terminal or forge a log line.
//!
//! Invariant: every field is escaped here, so no call site has to remember it.

use std::fmt;

use fanout::text::{escape_output, escape_value};
use tracing::{Event, Subscriber};
use tracing_subscriber::field::RecordFields;
use tracing_subscriber::fmt::format::{DefaultFields, Writer};
use tracing_subscriber::fmt::{FmtContext, FormatEvent, FormatFields};
use tracing_subscriber::registry::LookupSpan;

/// The field formatter of the human-readable log.
pub struct EscapedFields;

impl<'w> FormatFields<'w> for EscapedFields {
    fn format_fields<R: RecordFields>(&self, mut writer: Writer<'w>, fields: R) -> fmt::Result {
        let mut text = String::new();
        DefaultFields::new().format_fields(Writer::new(&mut text), fields)?;
        writer.write_str(&escape_value(&text))
    }
}

/// Wraps the JSON log formatter to escape more characters. On its own, that formatter escapes only the C0 control
/// characters (U+0000 to U+001F).
pub struct EscapedJson<E>(pub E);

impl<S, N, E> FormatEvent<S, N> for EscapedJson<E>
where
    S: Subscriber + for<'a> LookupSpan<'a>,
    N: for<'a> FormatFields<'a> + 'static,
    E: FormatEvent<S, N>,
{
    fn format_event(&self, context: &FmtContext<'_, S, N>, mut writer: Writer<'_>, event: &Event<'_>) -> fmt::Result {
        let mut line = String::new();
        self.0.format_event(context, Writer::new(&mut line), event)?;
        writer.write_str(&escape_output(&line))
    }
}

#[cfg(test)]
mod tests {
    use std::fs::{File, read_to_string};

    use super::*;

    const TEXT_WITH_CONTROL_CHARS: &str = "a\n\u{1b}\u{7f}\u{9b}\u{202e}b";

    /// Logs an event that contains `TEXT_WITH_CONTROL_CHARS` through `subscriber`, and returns the log output.
    fn capture_log_output<S: Subscriber + Send + Sync + 'static>(subscriber: impl FnOnce(File) -> S) -> String {
        let file = tempfile::NamedTempFile::new().unwrap();
        tracing::subscriber::with_default(
            subscriber(file.reopen().unwrap()),
            || tracing::warn!(body = %TEXT_WITH_CONTROL_CHARS, "seen"),
        );
        read_to_string(file.path()).unwrap()
    }

    #[test]
    fn the_human_readable_log_escapes_control_characters_in_fields() {
        let line =
            capture_log_output(|file| tracing_subscriber::fmt().with_writer(file).fmt_fields(EscapedFields).finish());
        assert!(line.ends_with("seen body=a\\n\\u{1b}\\u{7f}\\u{9b}\\u{202e}b\n"), "{line:?}");
    }

    #[test]
    fn a_field_of_the_json_log_is_escaped_and_keeps_its_value() {
        let line = capture_log_output(|file| {
            tracing_subscriber::fmt().with_writer(file).json().map_event_format(EscapedJson).finish()
        });
        assert!(line.is_ascii() && !line.contains('\u{7f}'), "{line:?}");
        assert_eq!(
            serde_json::from_str::<serde_json::Value>(&line).unwrap()["fields"]["body"],
            TEXT_WITH_CONTROL_CHARS
        );
    }
}
