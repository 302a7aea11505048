//! The texts of a message that are searched, and the rule by which they match a query. Pure functions.

use std::ops::Range;

use logstore::RecordKind;
use skein_model::FIXED_LIMITS;
use skein_model::search::{TextRun, split_into_runs};

use crate::{Code, Extras, RequestError, extras};

/// Maximum size of a query.
const QUERY_BYTES_MAX: usize = FIXED_LIMITS.search_query_bytes;
/// Maximum number of words in a query.
const QUERY_WORDS_MAX: usize = FIXED_LIMITS.search_query_words;
/// Maximum number of matched ranges that are reported for one text.
const RANGES_MAX: usize = 100;

/// The words of a query.
#[derive(Clone, Debug)]
pub(crate) struct Query(Vec<TextRun>);

/// The words of a message.
#[derive(Default)]
pub(crate) struct MessageText {
    content: Vec<TextRun>,
    preview: Vec<TextRun>,
}

/// The bytes of a message that match a query, in ascending order and without overlap.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct MatchedRanges {
    /// The ranges in the content.
    pub content: Vec<Range<usize>>,
    /// The ranges in the preview.
    pub preview: Vec<Range<usize>>,
}

impl Query {
    pub fn parse(text: &str) -> Result<Query, RequestError> {
        if text.len() > QUERY_BYTES_MAX {
            return Err(RequestError::new(Code::TooLong, format!("query: at most {QUERY_BYTES_MAX} bytes")));
        }
        let words = split_into_runs(text);
        if words.len() > QUERY_WORDS_MAX {
            return Err(RequestError::new(Code::TooMany, format!("query: at most {QUERY_WORDS_MAX} words")));
        }
        Ok(Query(words))
    }

    pub fn words(&self) -> &[TextRun] {
        &self.0
    }

    /// Returns the matching parts of a message, if it has every word of the query.
    pub fn find_in(&self, message: &MessageText) -> Option<MatchedRanges> {
        let is_found = |word| message.words().any(|run| !run.find(word).is_empty());
        let ranges =
            || MatchedRanges { content: self.ranges(&message.content), preview: self.ranges(&message.preview) };
        self.0.iter().all(is_found).then(ranges)
    }

    fn ranges(&self, text: &[TextRun]) -> Vec<Range<usize>> {
        let mut ranges: Vec<_> = text.iter().flat_map(|run| self.0.iter().flat_map(|word| run.find(word))).collect();
        ranges.sort_unstable_by_key(|range| range.start);
        ranges.dedup_by(|next, kept| {
            let touches = next.start <= kept.end;
            if touches {
                kept.end = kept.end.max(next.end);
            }
            touches
        });
        ranges.truncate(RANGES_MAX);
        ranges
    }
}

impl MessageText {
    /// Splits a record's text, or its caption and preview. Quotes and merged forwards are left out: they copy other users'
    /// words, which an erasure of those users could not find in an index.
    pub fn of(kind: RecordKind, body: &[u8]) -> MessageText {
        let content = || split_into_runs(std::str::from_utf8(extras::split(kind, body).1).unwrap_or_default());
        let preview = || split_into_runs(&Extras::of(kind, body).preview);
        match kind.plain() {
            RecordKind::TEXT => MessageText { content: content(), preview: Vec::new() },
            RecordKind::IMAGE | RecordKind::VOICE | RecordKind::VIDEO | RecordKind::FILE | RecordKind::FORWARD => {
                MessageText { content: content(), preview: preview() }
            }
            RecordKind::CUSTOM | RecordKind::LOCATION | RecordKind::CARD => {
                MessageText { content: Vec::new(), preview: preview() }
            }
            _ => MessageText::default(),
        }
    }

    pub fn words(&self) -> impl Iterator<Item = &TextRun> {
        self.content.iter().chain(&self.preview)
    }
}
