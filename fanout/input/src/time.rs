//! Parses timestamps in RFC 3339 format and its common, less strict variants.
//!
//! Invariants: dates must be in year, month, day order, because other orders are ambiguous. A time without a time zone
//! is read as UTC on every machine.

use std::time::SystemTime;

use chrono::{DateTime, NaiveDateTime};

const TIME_FORMATS: [&str; 2] = ["%Y-%m-%d %H:%M:%S%.f", "%Y-%m-%d %H:%M"];

/// A parsed time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Time {
    /// The point in time.
    pub at: SystemTime,
    /// Whether the text had a zone. If it had none, UTC was assumed, which the caller should report.
    pub has_zone: bool,
}

/// Parses a date and a time of day, with optional seconds and an optional offset, `Z` or `UTC`.
pub fn parse_time(text: &str) -> Result<Time, String> {
    let tidy = text.trim().to_ascii_uppercase().replace("UTC", "Z").replace('T', " ").replace(',', ".");
    let with_zone = |format: &&str| DateTime::parse_from_str(&tidy, &format!("{format} %#z")).ok();
    let without_zone = |format: &&str| NaiveDateTime::parse_from_str(&tidy, format).ok();
    let parsed = match TIME_FORMATS.iter().find_map(with_zone) {
        Some(time) => Some((time.to_utc(), true)),
        None => TIME_FORMATS.iter().find_map(without_zone).map(|time| (time.and_utc(), false)),
    };
    match parsed.filter(|(time, _)| time.timestamp() >= 0) {
        Some((time, has_zone)) => Ok(Time { at: time.into(), has_zone }),
        None => Err(format!("{text:?} is not a time such as \"2026-11-23T12:00:00+01:00\" or \"2026-11-23 11:00Z\"")),
    }
}

/// Like [`parse_time`], but also accepts a date alone, as the start of that day in UTC.
#[doc(hidden)]
pub fn parse_date_or_time(text: &str) -> Result<Time, String> {
    parse_time(text).or_else(|error| parse_time(&format!("{text} 00:00")).map_err(|_| error))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn offsets_are_applied_and_a_missing_zone_is_utc() {
        let cases = [
            ("2026-11-23T12:00:00Z", "12:00:00", true),
            ("2026-11-23T12:00:00+01:00", "11:00:00", true),
            ("2026-11-23T12:00:00.250+01:00", "11:00:00.25", true),
            ("2026-11-23 12:00:00,5 -0530", "17:30:00.5", true),
            ("2026-11-23t12:00+01", "11:00:00", true),
            ("2026-11-23 12:00 UTC", "12:00:00", true),
            ("2026-11-23 12:00", "12:00:00", false),
            (" 2026-11-23T12:00:07\r", "12:00:07", false),
        ];
        for (text, utc, has_zone) in cases {
            let at = humantime::parse_rfc3339(&format!("2026-11-23T{utc}Z")).unwrap();
            assert_eq!(parse_time(text), Ok(Time { at, has_zone }), "{text}");
        }
    }

    #[test]
    fn an_ambiguous_or_impossible_time_gives_an_error_with_the_expected_format() {
        let dates = ["01/02/2026 12:00", "26-11-23 12:00", "2026-11-23", "2026-02-30 12:00", "2026-11-23 12:00 CET"];
        for text in dates {
            assert!(parse_time(text).unwrap_err().contains("such as"), "{text}");
        }
    }
}
