//! Conditional and range requests for a file that never changes, as in sections 13 and 14 of RFC 9110.
//!
//! Invariant: the only validator is a strong entity tag. Files have no modification date, so date conditions are
//! ignored, and an `If-Range` with a date never matches.

use std::ops::Range;

use axum::http::header::{IF_MATCH, IF_NONE_MATCH, IF_RANGE, RANGE};
use axum::http::{HeaderMap, HeaderName, Method};

/// The kind of response to send for a `GET` or `HEAD` request for a file.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum ConditionalResponse {
    /// Respond with the whole file. This is also the response to an unsupported `Range` header, such as one with
    /// multiple ranges or a unit other than bytes.
    All,
    Part(Range<u64>),
    Unsatisfiable,
    NotModified,
    PreconditionFailed,
}

/// Evaluates a request for a file of `len` bytes whose entity tag, with its quotes, is `etag`.
pub(super) fn evaluate_request(method: &Method, headers: &HeaderMap, etag: &str, len: u64) -> ConditionalResponse {
    let is_strong_match = |tag: &str| tag == "*" || tag == etag;
    if headers.contains_key(IF_MATCH) && !entity_tags(headers, IF_MATCH).any(is_strong_match) {
        return ConditionalResponse::PreconditionFailed;
    }
    if entity_tags(headers, IF_NONE_MATCH).any(|tag| is_strong_match(tag.strip_prefix("W/").unwrap_or(tag))) {
        return ConditionalResponse::NotModified;
    }
    // HTTP defines range requests only for GET, and an empty file has no valid byte range.
    let takes_range = *method == Method::GET && len > 0 && headers.get(IF_RANGE).is_none_or(|tag| tag == etag);
    let range = headers.get(RANGE).filter(|_| takes_range).and_then(|range| range.to_str().ok());
    match range.and_then(|range| parse_range(range, len)) {
        None => ConditionalResponse::All,
        Some(part) if part.is_empty() => ConditionalResponse::Unsatisfiable,
        Some(part) => ConditionalResponse::Part(part),
    }
}

/// The entity tags that a header lists, on one or several lines.
fn entity_tags(headers: &HeaderMap, name: HeaderName) -> impl Iterator<Item = &str> {
    let lines = headers.get_all(name).into_iter().filter_map(|line| line.to_str().ok());
    lines.flat_map(|line| line.split(',')).map(str::trim)
}

/// Returns the part of the file that a single byte range selects, which may be empty.
fn parse_range(header: &str, len: u64) -> Option<Range<u64>> {
    let (_, range) = header.trim().split_once('=').filter(|(unit, _)| unit.eq_ignore_ascii_case("bytes"))?;
    let (first, last) = range.split_once('-')?;
    match (first.trim(), last.trim()) {
        ("", count) => Some(len.saturating_sub(parse_byte_offset(count)?)..len),
        (first, "") => Some(parse_byte_offset(first)?..len),
        (first, last) => {
            let (first, last) = (parse_byte_offset(first)?, parse_byte_offset(last)?);
            (first <= last).then(|| first..last.saturating_add(1).min(len))
        }
    }
}

/// Parses a byte offset from decimal digits. A number that overflows is treated as being beyond the end of any file.
fn parse_byte_offset(digits: &str) -> Option<u64> {
    let is_number = !digits.is_empty() && digits.bytes().all(|digit| digit.is_ascii_digit());
    is_number.then(|| digits.parse().unwrap_or(u64::MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn evaluate_with_headers(method: Method, headers: &[(&str, &str)], len: u64) -> ConditionalResponse {
        let mut map = HeaderMap::new();
        for (name, value) in headers {
            map.append(name.parse::<HeaderName>().unwrap(), value.parse().unwrap());
        }
        evaluate_request(&method, &map, "\"a5\"", len)
    }

    #[test]
    fn a_range_selects_part_none_or_all_of_the_file() {
        for (header, expected) in [
            ("bytes=0-0", ConditionalResponse::Part(0..1)),
            ("bytes=2-", ConditionalResponse::Part(2..10)),
            ("Bytes=2-99", ConditionalResponse::Part(2..10)),
            ("bytes=2-99999999999999999999999", ConditionalResponse::Part(2..10)),
            ("bytes=-3", ConditionalResponse::Part(7..10)),
            ("bytes=-99", ConditionalResponse::Part(0..10)),
            ("bytes=10-", ConditionalResponse::Unsatisfiable),
            ("bytes=10-12", ConditionalResponse::Unsatisfiable),
            ("bytes=-0", ConditionalResponse::Unsatisfiable),
            ("bytes=3-2", ConditionalResponse::All),
            ("bytes=0-1,4-5", ConditionalResponse::All),
            ("lines=1-2", ConditionalResponse::All),
            ("bytes=a-b", ConditionalResponse::All),
            ("bytes=+1-2", ConditionalResponse::All),
        ] {
            assert_eq!(evaluate_with_headers(Method::GET, &[("range", header)], 10), expected, "{header}");
        }
        assert_eq!(evaluate_with_headers(Method::HEAD, &[("range", "bytes=0-0")], 10), ConditionalResponse::All);
        assert_eq!(evaluate_with_headers(Method::GET, &[("range", "bytes=-5")], 0), ConditionalResponse::All);
    }

    #[test]
    fn conditions_are_evaluated_before_the_range() {
        for (name, value, expected) in [
            ("if-range", "\"a5\"", ConditionalResponse::Part(2..10)),
            ("if-range", "\"b6\"", ConditionalResponse::All),
            ("if-range", "W/\"a5\"", ConditionalResponse::All),
            ("if-range", "Sun, 06 Nov 1994 08:49:37 GMT", ConditionalResponse::All),
            ("if-none-match", "\"b6\", W/\"a5\"", ConditionalResponse::NotModified),
            ("if-none-match", "*", ConditionalResponse::NotModified),
            ("if-none-match", "\"b6\"", ConditionalResponse::Part(2..10)),
            ("if-match", "\"b6\", \"a5\"", ConditionalResponse::Part(2..10)),
            ("if-match", "*", ConditionalResponse::Part(2..10)),
            ("if-match", "W/\"a5\"", ConditionalResponse::PreconditionFailed),
        ] {
            assert_eq!(
                evaluate_with_headers(Method::GET, &[(name, value), ("range", "bytes=2-")], 10),
                expected,
                "{name}: {value}"
            );
        }
    }
}
