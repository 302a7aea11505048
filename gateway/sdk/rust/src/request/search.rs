//! Search on the server.

use std::ops::Range;

use bytes::Bytes;
use skein_ids::{ConversationId, TimeMs, UserId};
use skein_protocol::operation::Operation;
use skein_protocol::proto;

use crate::convert::conversation_id_to_wire;
use crate::{Connection, Error, Record};

/// A search for the messages that contain every word of a text.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct SearchQuery {
    /// Plain text, without operators. A word matches the words that begin with it, regardless of case and accents.
    pub text: String,
    /// The conversation to search. `None` searches all, which needs `search.enabled` on the server.
    pub conversation: Option<ConversationId>,
    /// Selects the messages of this user.
    pub sender: Option<UserId>,
    /// Selects the messages sent at or after this time.
    pub since: Option<TimeMs>,
    /// Selects the messages sent before this time.
    pub until: Option<TimeMs>,
    /// Maximum number of hits on the page. 0 selects the server's default.
    pub limit: u32,
    /// The [`SearchPage::next_after`] of the previous page.
    pub after: Option<Bytes>,
}

/// A page of search results.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct SearchPage {
    /// The matching messages, newest first.
    pub hits: Vec<SearchHit>,
    /// The token of the next page, or `None` if this is the last. A short or empty page can have a next one.
    pub next_after: Option<Bytes>,
    /// The slots (shards) that are unreachable or whose index is behind. Their messages may be missing.
    pub missing_slots: Vec<u32>,
}

/// A message that matches a search. Its byte ranges ascend, do not overlap, and lie on character boundaries.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct SearchHit {
    /// The message, as history has it.
    pub record: Record,
    /// The matches in the message's content: its text or caption.
    pub ranges: Vec<Range<usize>>,
    /// The matches in the message's preview, such as a file name.
    pub preview_ranges: Vec<Range<usize>>,
}

impl Connection {
    /// Returns a page of the matching messages that the user may read.
    pub async fn search(&self, query: &SearchQuery) -> Result<SearchPage, Error> {
        self.call::<proto::SearchReply>(Operation::SearchMessages, &query.to_wire()).await?.try_into()
    }
}

impl SearchQuery {
    /// Creates a query for the first page, without filters.
    pub fn new(text: impl Into<String>) -> SearchQuery {
        SearchQuery { text: text.into(), ..SearchQuery::default() }
    }

    fn to_wire(&self) -> proto::SearchMessages {
        proto::SearchMessages {
            query: self.text.clone(),
            conversation: self.conversation.map(conversation_id_to_wire).unwrap_or_default(),
            sender: self.sender.map_or(0, |user| user.0),
            since_ms: self.since.map_or(0, |time| time.0),
            // On the wire, 0 means that there is no bound.
            until_ms: self.until.map_or(0, |time| time.0.max(1)),
            limit: self.limit,
            after: self.after.clone().unwrap_or_default(),
        }
    }
}

impl TryFrom<proto::SearchReply> for SearchPage {
    type Error = Error;

    fn try_from(reply: proto::SearchReply) -> Result<SearchPage, Error> {
        let (records, matches) = (reply.records.len(), reply.matches.len());
        if records != matches {
            return Err(Error::Protocol(format!("a search returned {records} records but {matches} matches")));
        }
        Ok(SearchPage {
            hits: reply.records.into_iter().zip(reply.matches).map(hit_from_wire).collect::<Result<_, _>>()?,
            next_after: Some(reply.next_after).filter(|token| !token.is_empty()),
            missing_slots: reply.missing_slots,
        })
    }
}

fn hit_from_wire((record, found): (proto::Record, proto::SearchMatch)) -> Result<SearchHit, Error> {
    let record = Record::try_from(record)?;
    let ranges = ranges_from_wire(&found.ranges, std::str::from_utf8(&record.content).unwrap_or_default())?;
    let preview_ranges = ranges_from_wire(&found.preview_ranges, &record.extras.preview)?;
    Ok(SearchHit { record, ranges, preview_ranges })
}

/// Checks the ranges, so that slicing `text` at and between them cannot panic.
fn ranges_from_wire(ranges: &[proto::TextRange], text: &str) -> Result<Vec<Range<usize>>, Error> {
    let bounds = ranges.iter().flat_map(|range| [range.start as usize, range.end as usize]);
    if !bounds.clone().all(|at| text.is_char_boundary(at)) || !bounds.is_sorted() {
        return Err(Error::Protocol("the ranges of a search hit do not fit its text".into()));
    }
    Ok(ranges.iter().map(|range| range.start as usize..range.end as usize).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges_that_do_not_fit_the_text_are_a_protocol_error() {
        let convert = |ranges: [(u32, u32); 2]| {
            ranges_from_wire(&ranges.map(|(start, end)| proto::TextRange { start, end }), "a北b")
        };
        assert_eq!(convert([(0, 1), (1, 4)]), Ok(vec![0..1, 1..4]));
        for ranges in [[(0, 1), (1, 2)], [(0, 4), (1, 5)], [(1, 0), (4, 5)], [(0, 1), (4, 6)]] {
            assert!(matches!(convert(ranges), Err(Error::Protocol(_))), "{ranges:?}");
        }
    }
}
