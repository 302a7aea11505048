//! The results of a search on the server.

use std::ops::Range;

use skein_client::SearchHit;

use super::{ChatMessage, signed_count};

/// A page of search results.
#[derive(Clone, Debug, uniffi::Record)]
pub struct MessageSearchPage {
    /// Newest first.
    pub hits: Vec<MessageSearchHit>,
    /// Pass this as `after` to get the next page, even if this one is short or empty. Null on the last page.
    pub next_after: Option<Vec<u8>>,
    /// The shards that are unreachable or still indexing. If there are any, tell the user that results may be missing.
    pub missing_shards: Vec<i32>,
}

/// A message that matches a search.
#[derive(Clone, Debug, uniffi::Record)]
pub struct MessageSearchHit {
    pub message: ChatMessage,
    /// The matches in the message's `text`.
    pub ranges: Vec<MatchedRange>,
    /// The matches in the message's `preview`, if its sender has set one, such as a file name.
    pub preview_ranges: Vec<MatchedRange>,
}

/// A part of a text, in the UTF-16 code units of Kotlin's strings and of `NSRange`. `end` is exclusive.
#[derive(Clone, Debug, PartialEq, Eq, uniffi::Record)]
pub struct MatchedRange {
    pub start: i32,
    pub end: i32,
}

impl MessageSearchHit {
    pub(crate) fn new(message: ChatMessage, hit: &SearchHit) -> MessageSearchHit {
        let ranges = to_utf16(&message.text, &hit.ranges);
        MessageSearchHit { ranges, preview_ranges: to_utf16(&message.preview, &hit.preview_ranges), message }
    }
}

/// Converts ascending byte ranges.
fn to_utf16(text: &str, ranges: &[Range<usize>]) -> Vec<MatchedRange> {
    let (mut bytes, mut units) = (0, 0);
    let mut advance = |to: usize| {
        units += text.get(bytes..to)?.encode_utf16().count() as u64;
        bytes = to;
        Some(signed_count(units))
    };
    ranges
        .iter()
        .map_while(|range| Some(MatchedRange { start: advance(range.start)?, end: advance(range.end)? }))
        .collect()
}
