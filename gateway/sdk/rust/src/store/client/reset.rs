//! Follows a reset of the cursor. It finds each conversation's fork, which is the record up to which the store and the
//! server agree, and discards what comes after it.
//!
//! Invariant: nothing else runs meanwhile, and the store changes in one transaction at the end. So a client that is
//! interrupted still has the cursor that causes the reset.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use futures::future::try_join_all;
use skein_ids::{ConversationId, SeqId};
use skein_model::Code;
use tokio::time::Instant;

use super::receive::CloseOnDrop;
use super::{StoreError, Update, Worker};
use crate::store::tables::StoredRange;
use crate::{
    Backoff, Connection, Error, Event, HistoryPage, HistoryQuery, Progress, Session, SessionOptions, TokenSource, User,
};

const PAGE_RECORDS: u32 = 32;
const READS_AT_ONCE: usize = 16;
/// For this long, the search waits for a shard that is unavailable. After that, its conversations are read anew.
const PATIENCE: Duration = Duration::from_secs(30);
const RETRY_DELAY_MIN: Duration = Duration::from_millis(200);
const RETRY_DELAY_MAX: Duration = Duration::from_secs(5);

/// How the server has come back with less than it had.
#[derive(Clone, Copy)]
pub(super) enum Reset {
    /// It has another history id, as after a restore.
    NewHistory,
    /// It has kept its history id, as after a start from an old disk.
    SameHistory,
}

/// The forks that are known so far. 0 means that nothing is shared.
type Forks = BTreeMap<ConversationId, SeqId>;

impl Worker {
    /// Uses a session that receives nothing, because the next one resumes from the forks.
    pub(super) async fn follow_reset(
        &self,
        reset: Reset,
        server: &str,
        options: SessionOptions,
        tokens: Arc<dyn TokenSource>,
    ) -> Result<(), StoreError> {
        self.shared.link.send_replace(None);
        self.shared.is_caught_up.send_replace(false);
        let options = SessionOptions { attach: false, progress: Progress::default(), ..options };
        let mut session = CloseOnDrop(Session::start_offline(server, options, tokens, self.shared.control.clone()));
        let (mut forks, mut searched) = (Forks::new(), Bytes::new());
        loop {
            let (user, history, connection) = self.next_connection(&mut session.0).await?;
            if history != searched {
                (forks, searched) = (Forks::new(), history.clone());
            }
            match self.find_forks(&connection, &mut forks).await {
                Ok(()) => return self.roll_back(reset, user, history, forks).await,
                Err(StoreError::Client(_)) => connection.close(),
                Err(error) => return Err(error),
            }
        }
    }

    /// Waits for a connection, and returns it with its user and its history id.
    async fn next_connection(&self, session: &mut Session) -> Result<(User, Bytes, Connection), StoreError> {
        loop {
            let event = session.next().await;
            if let Some(details) = session.session_over() {
                self.shared.session_over.get_or_init(|| details);
            }
            match event? {
                Event::Online { user, history } => {
                    if let Some((connection, _)) = session.sender().current_connection()
                        && connection.history_id() == history
                    {
                        return Ok((user, history, connection));
                    }
                }
                event @ (Event::Offline { .. } | Event::Suspended) => self.report(Update::Event(event)).await,
                _ => {}
            }
        }
    }

    /// Adds the forks that are missing.
    async fn find_forks(&self, connection: &Connection, forks: &mut Forks) -> Result<(), StoreError> {
        let mut ranges = self.shared.with_store(|store| store.stored_ranges()).await?;
        ranges.retain(|range| !forks.contains_key(&range.conversation));
        let deadline = Instant::now() + PATIENCE;
        for some in ranges.chunks(READS_AT_ONCE) {
            let searches = Vec::from_iter(some.iter().map(|&range| self.find_fork(connection, range, deadline)));
            let found = try_join_all(searches).await?;
            forks.extend(some.iter().map(|range| range.conversation).zip(found));
        }
        Ok(())
    }

    async fn find_fork(
        &self,
        connection: &Connection,
        StoredRange { conversation, first, last }: StoredRange,
        deadline: Instant,
    ) -> Result<SeqId, StoreError> {
        let (mut fork, mut from) = (SeqId(0), last);
        loop {
            let query = HistoryQuery { conversation, from, to: SeqId(0), limit: PAGE_RECORDS, newest_first: true };
            let Some(HistoryPage { records, next_from, .. }) = read_page(connection, query, deadline).await? else {
                return Ok(SeqId(0));
            };
            let found = self.shared.with_store(move |store| store.correct_fork(conversation, fork, &records)).await?;
            match next_from {
                Some(next) if !found.is_final && (first..from).contains(&next) => (fork, from) = (found.fork, next),
                _ => return Ok(found.fork),
            }
        }
    }

    async fn roll_back(&self, reset: Reset, user: User, history: Bytes, forks: Forks) -> Result<(), StoreError> {
        let keep = Vec::from_iter(forks.into_iter().filter(|&(_, fork)| fork != SeqId(0)));
        if let Reset::SameHistory = reset {
            self.shared.roll_back_keys().await?;
        }
        // A store skips a reset to the history that it has. So it leaves that history, and `Online` brings it back.
        let next = match reset {
            Reset::NewHistory => history.clone(),
            Reset::SameHistory => Bytes::new(),
        };
        let events =
            [Event::Reset { history: next, keep: keep.clone() }, Event::Online { user, history: history.clone() }];
        self.shared.with_store(move |store| store.apply(&events)).await?;
        self.shared.are_contacts_stale.store(true, Ordering::Relaxed);
        self.report(Update::Event(Event::Reset { history, keep })).await;
        Ok(())
    }
}

/// Returns `None` if the server refuses the page. Nothing is decrypted, because the keyring would take note of the
/// records' positions.
async fn read_page(
    connection: &Connection,
    query: HistoryQuery,
    deadline: Instant,
) -> Result<Option<HistoryPage>, Error> {
    let mut backoff = Backoff::new(RETRY_DELAY_MIN, RETRY_DELAY_MAX);
    loop {
        let refusal = match connection.history(query).await {
            Ok(page) => return Ok(Some(page)),
            Err(Error::Refused(refusal)) => refusal,
            Err(error) if error.is_connection_lost() => return Err(error),
            Err(_) => return Ok(None),
        };
        match refusal.code() {
            Some(Code::Unauthenticated | Code::SessionOver | Code::Draining) => return Err(Error::Refused(refusal)),
            Some(Code::RateLimited) => {}
            _ if refusal.is_of_the_moment() && Instant::now() < deadline => {}
            _ => return Ok(None),
        }
        let delay = backoff.next(rand::random()).max(refusal.retry_after);
        tokio::time::sleep(delay).await;
    }
}
