//! Reads history in the background, and backs off from each conversation whose reads fail.
//!
//! Invariant: only a failure of the connection is an error. So one damaged conversation delays no other.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use skein_ids::{ConversationId, SeqId};
use skein_model::Code;
use tokio::time::Instant;

use super::{SharedClientState, StoreError};
use crate::{Backoff, Connection, Error, HistoryQuery, ThreadedPage};

const RETRY_DELAY_MIN: Duration = Duration::from_secs(2);
const RETRY_DELAY_MAX: Duration = Duration::from_secs(600);

pub(super) struct HistoryReader {
    client: Arc<SharedClientState>,
    /// The conversations whose last read has failed, and when each may be read again.
    failing: BTreeMap<ConversationId, (Backoff, Instant)>,
}

pub(super) enum Answer {
    Page(ThreadedPage),
    /// The user can see nothing of the conversation.
    Invisible,
    /// The read has failed, and may succeed later.
    Postponed,
}

impl HistoryReader {
    pub(super) fn new(client: &Arc<SharedClientState>) -> HistoryReader {
        HistoryReader { client: client.clone(), failing: BTreeMap::new() }
    }

    pub(super) async fn read(&mut self, connection: &Connection, query: HistoryQuery) -> Result<Answer, Error> {
        let answer = match self.client.read_history(connection, query).await {
            Ok(page) => Answer::Page(page),
            Err(StoreError::Client(error))
                if matches!(error.code(), Some(Code::NoSuchConversation | Code::NotMember)) =>
            {
                Answer::Invisible
            }
            Err(StoreError::Client(error)) if error.is_connection_lost() => return Err(error),
            Err(_) => {
                self.postpone(query.conversation);
                return Ok(Answer::Postponed);
            }
        };
        self.failing.remove(&query.conversation);
        Ok(answer)
    }

    /// Reads the record at one position.
    pub(super) async fn read_one(
        &mut self,
        connection: &Connection,
        (conversation, seq): (ConversationId, SeqId),
    ) -> Result<Answer, Error> {
        self.read(connection, HistoryQuery { conversation, from: seq, to: seq, limit: 1, newest_first: false }).await
    }

    /// The conversations that are not to be read now.
    pub(super) fn postponed(&self) -> Vec<ConversationId> {
        let now = Instant::now();
        self.failing.iter().filter(|(_, (_, due))| *due > now).map(|(&conversation, _)| conversation).collect()
    }

    /// When the next of those may be read again.
    pub(super) fn next_due(&self) -> Option<Instant> {
        let now = Instant::now();
        self.failing.values().map(|&(_, due)| due).filter(|&due| due > now).min()
    }

    fn postpone(&mut self, conversation: ConversationId) {
        let first = (Backoff::new(RETRY_DELAY_MIN, RETRY_DELAY_MAX), Instant::now());
        let (backoff, due) = self.failing.entry(conversation).or_insert(first);
        *due = Instant::now() + backoff.next(rand::random());
    }
}

impl Answer {
    pub(super) fn into_page(self) -> Option<ThreadedPage> {
        if let Answer::Page(page) = self { Some(page) } else { None }
    }
}
