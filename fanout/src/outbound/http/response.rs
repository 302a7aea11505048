//! A push provider's HTTP response, and the outcome that it implies by default.

use std::time::{Duration, SystemTime};

use reqwest::StatusCode;
use reqwest::header::{HeaderMap, RETRY_AFTER};
use serde_json::Value;

use super::outcome::Pushed;
use super::retry::RETRY_AFTER_MAX;

/// Default retry delay after status 429 (Too Many Requests). Google documents one minute, and other providers document
/// less.
const THROTTLED_RETRY_AFTER: Duration = Duration::from_secs(60);
/// Default retry delay after a server error.
const SERVER_ERROR_RETRY_AFTER: Duration = Duration::from_secs(10);
/// Number of characters of a response that are shown to operators.
const EXCERPT_CHARS: usize = 200;

/// A response. Its body may be truncated.
#[derive(Debug)]
pub(in crate::outbound) struct HttpResponse {
    pub status: StatusCode,
    /// The `Retry-After` delay.
    pub after: Option<Duration>,
    pub body: Vec<u8>,
}

impl HttpResponse {
    /// The body, if it is JSON.
    pub fn json(&self) -> Option<Value> {
        serde_json::from_slice(skein_input::without_bom(&self.body)).ok()
    }

    /// The start of the body, on one line. It may echo secrets from the request, so pass it through `redact` before
    /// logging.
    fn excerpt(&self) -> String {
        // Re-serialize JSON to normalize its escapes. Otherwise a secret that the server echoed with escaped characters
        // would not be recognized and redacted.
        let text = self.json().map_or_else(|| String::from_utf8_lossy(&self.body).into(), |json| json.to_string());
        text.chars().take(EXCERPT_CHARS).map(|letter| if letter.is_control() { ' ' } else { letter }).collect()
    }

    /// The outcome of the push request, judging only by the HTTP status code: accepted, to be retried later, or
    /// refused.
    pub fn outcome_from_status(&self) -> Pushed {
        match self.status.as_u16() {
            200..300 => Pushed::Accepted,
            408 | 425 | 429 | 500.. => self.later(),
            _ => self.refused(),
        }
    }

    /// Converts this response to a temporary failure, with a retry delay.
    pub fn later(&self) -> Pushed {
        let usual =
            if self.status == StatusCode::TOO_MANY_REQUESTS { THROTTLED_RETRY_AFTER } else { SERVER_ERROR_RETRY_AFTER };
        Pushed::Later { after: self.after.unwrap_or(usual) }
    }

    /// Converts this response to a permanent failure, whose reason has the status and the start of the body.
    pub fn refused(&self) -> Pushed {
        Pushed::Refused { reason: format!("answered {}: {}", self.status.as_u16(), self.excerpt()).trim_end().into() }
    }
}

/// Parses `Retry-After` as seconds or a date, clamped to between one second and one hour.
pub(super) fn retry_after(headers: &HeaderMap, now: SystemTime) -> Option<Duration> {
    let text = headers.get(RETRY_AFTER)?.to_str().ok()?.trim();
    let after = match text.parse() {
        Ok(seconds) => Duration::from_secs(seconds),
        Err(_) => httpdate::parse_http_date(text).ok()?.duration_since(now).unwrap_or_default(),
    };
    Some(after.clamp(Duration::from_secs(1), RETRY_AFTER_MAX))
}

#[cfg(test)]
mod tests {
    use std::time::UNIX_EPOCH;

    use super::*;

    #[test]
    fn retry_after_is_parsed_as_seconds_or_a_date_and_clamped() {
        let now = UNIX_EPOCH + Duration::from_secs(784_111_777);
        for (text, seconds) in [
            ("30", Some(30)),
            ("0", Some(1)),
            ("99999999999", Some(3600)),
            ("Sun, 06 Nov 1994 08:51:37 GMT", Some(120)),
            ("Sun, 06 Nov 1994 08:00:00 GMT", Some(1)),
            ("soon", None),
            ("-5", None),
        ] {
            let headers = HeaderMap::from_iter([(RETRY_AFTER, text.parse().unwrap())]);
            assert_eq!(retry_after(&headers, now), seconds.map(Duration::from_secs), "{text}");
        }
        assert_eq!(retry_after(&HeaderMap::new(), now), None);
    }

    #[test]
    fn an_excerpt_is_always_one_short_line() {
        let answer = HttpResponse {
            status: StatusCode::BAD_REQUEST,
            after: None,
            body: [b"a\r\nb\xff".as_slice(), &[b'x'; 900]].concat(),
        };
        let excerpt = answer.excerpt();
        assert!(excerpt.starts_with("a  b\u{fffd}x") && excerpt.chars().count() == EXCERPT_CHARS, "{excerpt}");
    }
}
