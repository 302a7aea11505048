//! The APNs request headers that describe a notification. They are sent to Apple directly, or through FCM.

use logstore::id::TimeMs;

use super::Notification;
use super::payload::has_visible_text;

/// Apple's limit on the length of a collapse id.
const COLLAPSE_ID_BYTES_MAX: usize = 64;

/// The headers for a notification sent at `now`. Every value is printable ASCII.
pub(super) fn apple_headers(notice: &Notification, now: TimeMs) -> [(&'static str, String); 4] {
    // An expiration of 0 tells Apple to try delivery once and not store the notification. The current time cannot be
    // used for that, because it would be in the past on arrival.
    let expiration = if notice.keep_secs == 0 { 0 } else { now.0 / 1000 + u64::from(notice.keep_secs) };
    // Give a badge-only update low priority, because it can wait until the phone wakes for something else.
    let priority = if has_visible_text(notice) { "10" } else { "5" };
    [
        ("apns-push-type", "alert".into()),
        ("apns-priority", priority.into()),
        ("apns-expiration", expiration.to_string()),
        ("apns-collapse-id", collapse_id(&notice.collapse_id)),
    ]
}

/// Returns the APNs collapse id for `id`: the id itself, or its hash if it is too long or not a valid header value.
fn collapse_id(id: &str) -> String {
    let fits = id.len() <= COLLAPSE_ID_BYTES_MAX && id.bytes().all(|byte| byte.is_ascii_graphic());
    if fits { id.into() } else { blake3::hash(id.as_bytes()).to_hex().to_string() }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::outbound::testing::notice;

    #[test]
    fn a_zero_time_to_live_tells_apple_not_to_store_the_notification() {
        for (keep_secs, expiration) in [(0, "0"), (1, "1001"), (3600, "4600")] {
            let headers = apple_headers(&Notification { keep_secs, ..notice("00") }, TimeMs(1_000_999));
            assert!(headers.contains(&("apns-expiration", expiration.into())), "{headers:?}");
        }
    }

    #[test]
    fn a_collapse_id_that_apple_would_refuse_becomes_its_digest() {
        assert_eq!(collapse_id("c-12"), "c-12");
        for id in ["x".repeat(65), "a b".into(), "é".into(), "a\r\nb: c".into()] {
            let short = collapse_id(&id);
            assert!(short.len() == 64 && short.bytes().all(|byte| byte.is_ascii_hexdigit()), "{id}");
        }
    }
}
