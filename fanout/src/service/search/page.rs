//! Matches messages from history, and collects them into a page.
//!
//! Invariant: a full page gets a token only if another hit follows, or the work for the page is used up.

use std::collections::BTreeSet;
use std::sync::Arc;

use sequencer::Record;

use crate::search::lookup::{Filter, HitKey};
use crate::search::text::{MatchedRanges, MessageText};
use crate::service::message::PAGE_BYTES;
use crate::service::{HistoryPage, Page, ThreadSummary};
use crate::{Changes, Code, RequestError};

/// A message that matches a query.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct SearchHit {
    /// The message, in the version that the reader sees.
    pub record: Record,
    /// Its edits and reactions.
    pub changes: Option<Changes>,
    /// Its replies, if it is the root of a thread.
    pub thread: Option<ThreadSummary>,
    /// The parts that match.
    pub ranges: MatchedRanges,
}

pub(super) struct PageBuilder {
    pub filter: Arc<Filter>,
    limit: usize,
    hits: Vec<SearchHit>,
    bytes: usize,
    has_more: bool,
}

impl PageBuilder {
    pub fn new(filter: Filter, limit: usize) -> PageBuilder {
        PageBuilder { filter: Arc::new(filter), limit, hits: Vec::new(), bytes: 0, has_more: false }
    }

    /// The number of further hits that would complete the page, including the one that shows that it is not the last.
    pub fn wanted(&self) -> usize {
        if self.has_more { 0 } else { self.limit + 1 - self.hits.len() }
    }

    /// Adds the matching messages of some history, which must be in the order of the results.
    pub async fn add(&mut self, history: Vec<HistoryPage>) -> Result<(), RequestError> {
        let (filter, wanted) = (Arc::clone(&self.filter), self.wanted());
        let find = move || history.into_iter().flat_map(|page| hits_in(page, &filter)).take(wanted).collect::<Vec<_>>();
        let hits = tokio::task::spawn_blocking(find).await;
        for hit in hits.map_err(|_| RequestError::new(Code::Internal, "internal server error"))? {
            if self.hits.len() == self.limit || self.bytes >= PAGE_BYTES {
                self.has_more = true;
                break;
            }
            self.bytes += hit.record.body.len() + size_of_val(&*hit.ranges.content) + size_of_val(&*hit.ranges.preview);
            self.hits.push(hit);
        }
        Ok(())
    }

    /// Returns the page. `stopped_at` is the last key that was examined, unless no message is left below it.
    pub fn finish(self, stopped_at: Option<HitKey>) -> Page<SearchHit> {
        let last_hit = self.hits.last().filter(|_| self.has_more).map(|hit| {
            let head = &hit.record.head;
            self.filter.ordered(HitKey { time: head.sent_at(), conversation: head.conversation, seq: head.seq })
        });
        Page { items: self.hits, next_after: last_hit.or(stopped_at).map(HitKey::encode), missing: BTreeSet::new() }
    }
}

fn hits_in(page: HistoryPage, filter: &Filter) -> impl Iterator<Item = SearchHit> {
    let HistoryPage { records, mut changes, mut threads, .. } = page;
    let admitted = records.into_iter().filter(|record| filter.admits(record.head.sender, record.head.sent_at()));
    admitted.filter_map(move |record| {
        let ranges = filter.query.find_in(&MessageText::of(record.head.kind, &record.body))?;
        let seq = record.head.seq;
        Some(SearchHit { changes: changes.remove(&seq), thread: threads.remove(&seq), record, ranges })
    })
}
