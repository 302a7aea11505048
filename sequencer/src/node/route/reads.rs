//! Reads through a [`ShardHandle`]. Each uses the local replica if there is one, and otherwise a built-in query.

use std::time::Duration;

use futures::future::BoxFuture;
use logstore::id::{ConversationId, MediaId, SeqId, UserId};

use super::ShardHandle;
use super::builtin::{BuiltinQuery, HistoryPage};
use crate::runtime::{self, DoublingDelay, Instant};
use crate::shard::{AccountIds, Record, ShardStatus};
use crate::state::{ExcerptRequest, StateExcerpt, StateView};
use crate::{Error, Freshness, MessageName, Result};

/// Maximum round trips of one remote read. Each fetches the rows whose keys the previous one revealed, so most reads
/// need one or two.
const ROUND_TRIPS_MAX: usize = 64;
/// The first and the longest delay between two reads that wait for a change in a remote shard.
const POLL_DELAY_MIN: Duration = Duration::from_millis(2);
const POLL_DELAY_MAX: Duration = Duration::from_millis(100);
/// Maximum records that one query asks a replica to check for removal. Even with the largest bodies, they fit in one call.
const RECORDS_PER_CHECK_MAX: usize = 64;

impl ShardHandle {
    /// Linearizable read barrier: later reads through this handle include everything acknowledged before this call.
    pub async fn read_barrier(&self) -> Result<()> {
        if let Some(shard) = self.local() {
            let passed = shard.read_barrier().await;
            if !self.has_closed(&shard) {
                return passed;
            }
        }
        self.ask_encoded(Freshness::Linearizable, &BuiltinQuery::Nothing).await.map(drop)
    }

    /// Reads the applied state at one log index, like [`Shard::look`](crate::Shard::look).
    ///
    /// Without a local replica, `look` runs first on an empty view, and again after each round trip that fetches the rows
    /// it has asked for so far. It must therefore have side effects only if [`StateView::is_complete`], and should not
    /// stop at the first absent row of a list. Such a view lacks the bucket table, the segment layout and the
    /// deduplication window.
    pub async fn look<T>(&self, mut look: impl FnMut(&StateView<'_>) -> T) -> Result<T> {
        let local = self.readable();
        match local.as_deref() {
            Some(shard) => shard.look(|state, _| look(state)).await,
            None => self.look_remotely(Freshness::Monotonic, &mut ExcerptRequest::default(), &mut look).await,
        }
    }

    /// Like [`ShardHandle::look`], but the state includes everything acknowledged before this call.
    pub async fn read_linearizable<T>(&self, mut look: impl FnMut(&StateView<'_>) -> T) -> Result<T> {
        if self.readable().is_none() {
            return self.look_remotely(Freshness::Linearizable, &mut ExcerptRequest::default(), &mut look).await;
        }
        self.read_barrier().await?;
        self.look(look).await
    }

    /// Like [`ShardHandle::look`], but never waits. `None` if the rows are on disk or on another node.
    pub fn look_in_memory<T>(&self, look: impl FnOnce(&StateView<'_>) -> T) -> Option<T> {
        self.readable().as_deref()?.look_in_memory(|state, _| look(state))
    }

    /// Waits until `look` returns `Some`, like [`Shard::wait_for`](crate::Shard::wait_for). A remote shard is polled.
    pub async fn wait_for<T>(
        &self,
        limit: Duration,
        mut look: impl FnMut(&StateView<'_>) -> Option<T> + Send,
    ) -> Option<T> {
        let began = Instant::runtime_now();
        let local = Option::clone(&self.readable());
        if let Some(shard) = local {
            let found = shard.wait_for(limit, &mut look).await;
            if found.is_some() || !self.has_closed(&shard) {
                self.record_if_closed(&shard);
                return found;
            }
        }
        let left = limit.saturating_sub(Instant::runtime_now() - began);
        runtime::within(left, Box::pin(self.poll_remotely(&mut look))).await.flatten()
    }

    /// Like [`ShardHandle::wait_for`], but fails if the wait ends because the shard has been split.
    #[doc(hidden)]
    pub async fn wait_unless_retired<T>(
        &self,
        limit: Duration,
        look: impl FnMut(&StateView<'_>) -> Option<T> + Send,
    ) -> Result<Option<T>> {
        let local = self.local();
        let found = self.wait_for(limit, look).await;
        let is_retired =
            || local.is_some_and(|shard| shard.is_retired()) || self.context.table_if_retired(self.id()).is_some();
        if found.is_none() && is_retired() { Err(Error::Retired { shard: self.id() }) } else { Ok(found) }
    }

    /// See [`Shard::history`](crate::Shard::history).
    pub async fn history(
        &self,
        conversation: ConversationId,
        from: SeqId,
        to: SeqId,
        records_max: usize,
        bytes_max: usize,
    ) -> Result<Vec<Record>> {
        let local = self.readable();
        match local.as_deref() {
            Some(shard) => shard.history(conversation, from, to, records_max, bytes_max).await,
            None => self.remote_history(conversation, from, to, records_max, bytes_max).await,
        }
    }

    /// See [`Shard::without_removed`](crate::Shard::without_removed).
    pub async fn without_removed(&self, records: &[Record]) -> Result<Vec<Record>> {
        let local = self.readable();
        if let Some(shard) = local.as_deref() {
            return shard.without_removed(records).await;
        }
        let mut shown = Vec::with_capacity(records.len());
        for some in records.chunks(RECORDS_PER_CHECK_MAX) {
            let query = BuiltinQuery::WithoutRemoved(some.to_vec());
            shown.extend(self.ask::<Vec<Record>>(Freshness::Monotonic, query).await?);
        }
        Ok(shown)
    }

    /// See [`Shard::own_or_removed`](crate::Shard::own_or_removed).
    pub async fn own_or_removed(
        &self,
        conversation: ConversationId,
        range: (SeqId, SeqId),
        reader: UserId,
    ) -> Result<u64> {
        let local = self.readable();
        match local.as_deref() {
            Some(shard) => shard.own_or_removed(conversation, range, reader).await,
            None => self.ask(Freshness::Monotonic, BuiltinQuery::OwnOrRemoved { conversation, range, reader }).await,
        }
    }

    /// See [`Shard::accounts_after`](crate::Shard::accounts_after).
    pub async fn accounts_after(&self, after: UserId, count: usize) -> Result<AccountIds> {
        let local = self.readable();
        match local.as_deref() {
            Some(shard) => shard.accounts_after(after, count).await,
            None => self.ask(Freshness::Monotonic, BuiltinQuery::AccountsAfter { after, count: count as u64 }).await,
        }
    }

    /// See [`Shard::groups_after`](crate::Shard::groups_after).
    pub async fn groups_after(&self, after: ConversationId, count: usize) -> Result<Vec<ConversationId>> {
        let local = self.readable();
        match local.as_deref() {
            Some(shard) => shard.groups_after(after, count).await,
            None => self.ask(Freshness::Monotonic, BuiltinQuery::GroupsAfter { after, count: count as u64 }).await,
        }
    }

    /// See [`Shard::sealed_media`](crate::Shard::sealed_media).
    pub async fn sealed_media(&self, after: MediaId, rows_max: usize) -> Result<(Vec<MediaId>, Option<MediaId>)> {
        let local = self.readable();
        match local.as_deref() {
            Some(shard) => shard.sealed_media(after, rows_max).await,
            None => self.ask(Freshness::Monotonic, BuiltinQuery::SealedMedia { after, count: rows_max as u64 }).await,
        }
    }

    /// See [`Shard::place_of`](crate::Shard::place_of).
    pub async fn place_of(&self, message: MessageName) -> Result<Option<SeqId>> {
        let MessageName { conversation, sender, id } = message;
        match self.local() {
            Some(shard) => shard.place_of(message).await,
            None => self.ask(Freshness::Linearizable, BuiltinQuery::PlaceOf { conversation, sender, id }).await,
        }
    }

    /// The status of the local replica, or else of another node's. In that case [`ShardStatus::leading`] is false.
    pub async fn status(&self) -> Result<ShardStatus> {
        match self.local() {
            Some(shard) => Ok(shard.status()),
            None => self.ask(Freshness::Monotonic, BuiltinQuery::Status).await,
        }
    }

    /// Runs `look` on excerpts of the shard's state until one holds all that it needs. `wanted` accumulates the rows.
    async fn look_remotely<T>(
        &self,
        mut freshness: Freshness,
        wanted: &mut ExcerptRequest,
        look: &mut impl FnMut(&StateView<'_>) -> T,
    ) -> Result<T> {
        drop(try_look(StateExcerpt::empty_view(), wanted, look));
        for _ in 0..ROUND_TRIPS_MAX {
            // Later rounds are at least as fresh as the first, because the handle remembers its log index.
            let excerpt = self.fetch_excerpt(std::mem::take(&mut freshness), wanted).await?;
            if let Some(found) = try_look(excerpt.view(), wanted, look) {
                return Ok(found);
            }
        }
        Err(self.too_many_round_trips())
    }

    fn too_many_round_trips(&self) -> Error {
        Error::Unreachable { shard: self.id(), why: format!("a read needed over {ROUND_TRIPS_MAX} round trips") }
    }

    async fn poll_remotely<T>(&self, look: &mut impl FnMut(&StateView<'_>) -> Option<T>) -> Option<T> {
        let (mut wanted, mut delay) = (ExcerptRequest::default(), DoublingDelay::new(POLL_DELAY_MIN, POLL_DELAY_MAX));
        while !self.context.replicas.is_closed() {
            match self.look_remotely(Freshness::Monotonic, &mut wanted, look).await {
                Ok(Some(found)) => return Some(found),
                Ok(None) => {}
                Err(Error::Retired { .. }) => return None,
                Err(error) => tracing::debug!(%error, "cannot read a remote shard while waiting for a change"),
            }
            runtime::sleep(delay.advance()).await;
        }
        None
    }

    /// The box keeps the round trip out of the code and the future of every read.
    fn fetch_excerpt<'a>(
        &'a self,
        freshness: Freshness,
        wanted: &'a ExcerptRequest,
    ) -> BoxFuture<'a, Result<Box<StateExcerpt>>> {
        Box::pin(async move {
            let response = self.ask_encoded(freshness, &BuiltinQuery::Excerpt(wanted.clone())).await?;
            StateExcerpt::decode(self.id(), wanted, &response)
                .map(Box::new)
                .map_err(|wrong| self.malformed_response(wrong))
        })
    }

    /// Reads history in pages that each fit in one call.
    async fn remote_history(
        &self,
        conversation: ConversationId,
        mut from: SeqId,
        to: SeqId,
        records_max: usize,
        bytes_max: usize,
    ) -> Result<Vec<Record>> {
        let (mut records, mut bytes) = (Vec::<Record>::new(), 0);
        loop {
            let limits = ((records_max - records.len()) as u64, (bytes_max - bytes) as u64);
            let query = BuiltinQuery::History { conversation, range: (from, to), limits };
            let page: HistoryPage = self.ask(Freshness::Monotonic, query).await?;
            for record in page.records {
                bytes += record.body.len();
                if bytes > bytes_max && !records.is_empty() {
                    return Ok(records);
                }
                from = record.head.seq.next();
                records.push(record);
            }
            if !page.may_have_more || from > to || records.len() >= records_max || bytes >= bytes_max {
                return Ok(records);
            }
        }
    }
}

/// Runs `look` on `view`. Returns `None`, and adds the missing rows to `wanted`, if the view was incomplete.
fn try_look<T>(
    view: StateView<'_>,
    wanted: &mut ExcerptRequest,
    look: &mut impl FnMut(&StateView<'_>) -> T,
) -> Option<T> {
    let found = look(&view);
    if view.is_complete() {
        return Some(found);
    }
    wanted.add(view.into_missing());
    None
}
