//! Reads the clock and formats times.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use logstore::id::TimeMs;

/// Unix milliseconds by this machine's clock.
pub fn now_ms() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_millis() as u64)
}

/// Unix milliseconds as RFC 3339.
pub fn time(ms: u64) -> String {
    match UNIX_EPOCH.checked_add(Duration::from_millis(ms)) {
        // Check the range first, because the formatter supports only years up to 9999.
        Some(time) if ms < 253_402_300_800_000 => humantime::format_rfc3339_millis(time).to_string(),
        _ => String::new(),
    }
}

/// Formats the timestamp of a log entry as RFC 3339. Returns an empty string for 0.
pub fn log_time(time: TimeMs) -> String {
    if time.0 == 0 { String::new() } else { self::time(time.0) }
}
