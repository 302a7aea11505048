//! Reads threads, and decides who may use one.
//!
//! Invariant: one rule admits readers and senders. A member must see the thread's root, or one of its replies.

use logstore::BodyPlace;
use logstore::id::{ConversationId, SeqId, UserId};
use sequencer::state::StateView;
use sequencer::{Level, Record, Refusal};

use super::{
    HistoryPage, HistoryQuery, Messages, PAGE_BYTES, apply_edits_to_history_page, page_record_limit, unedited_history,
    visible_query_range,
};
use crate::read::pages::{ReadBudget, read_each};
use crate::read::threads::{self, ThreadReader, ThreadSummary};
use crate::service::{ServiceContext, no_such_conversation};
use crate::{Code, RequestError, ThreadedExtras};

/// A page of a thread.
#[derive(Clone, Debug, PartialEq, Eq)]
#[doc(hidden)]
pub struct ThreadPage {
    /// A page with only the root. It is empty if the reader cannot see that, or the query has a start.
    pub root: HistoryPage,
    pub replies: HistoryPage,
    pub summary: ThreadSummary,
}

impl Messages {
    /// Returns a page of the replies to `root` that the reader may see.
    #[doc(hidden)]
    pub async fn thread(&self, reader: UserId, root: SeqId, query: HistoryQuery) -> Result<ThreadPage, RequestError> {
        let (core, conversation) = (&*self.core, query.conversation);
        let mut root_page = read_root(core, reader, conversation, root).await?;
        core.check_reader_is_no_watching_bot(reader, conversation).await?;
        let shard = core.shard_of(conversation);
        let summary = threads::summary(shard, (conversation, reader), root).await?;
        if summary.count == 0 {
            check_new_root(root, root_page.records.first())?;
        }
        if query.from != SeqId(0) {
            root_page.records.clear();
        }
        root_page.changes = apply_edits_to_history_page(shard, conversation, reader, &mut root_page.records).await?;
        root_page.threads.extend((summary.count > 0).then_some((root, summary)));
        Ok(ThreadPage { root: root_page, replies: read_replies(core, reader, root, &query).await?, summary })
    }
}

/// Checks that `sender` may reply to `root`.
pub(super) async fn check_reply(
    core: &ServiceContext,
    sender: UserId,
    conversation: ConversationId,
    root: SeqId,
) -> Result<(), RequestError> {
    let (found, shard) =
        (read_root(core, sender, conversation, root).await?.records.pop(), core.shard_of(conversation));
    if shard.look(|state| state.level()).await? < Level::ELEVENTH {
        return Err(Refusal::NeedsUpgrade.into());
    }
    if let Err(fault) = check_new_root(root, found.as_ref())
        && threads::summary(shard, (conversation, sender), root).await?.count == 0
    {
        return Err(fault);
    }
    Ok(())
}

/// Checks that a thread can begin at `root`, which its reader sees as `found`.
fn check_new_root(root: SeqId, found: Option<&Record>) -> Result<(), RequestError> {
    let Some(Record { head, body }) = found.filter(|record| record.head.body != BodyPlace::Removed) else {
        return Err(RequestError::new(Code::BadRange, format!("thread: there is no message {root}")));
    };
    let why = match ThreadedExtras::root_of(head.kind, body) {
        _ if !head.kind.is_message() => "is not a message".to_owned(),
        Some(its_root) => format!("is itself a reply; name the root of its thread, {its_root}"),
        None => return Ok(()),
    };
    Err(RequestError::new(Code::BadField, format!("thread: record {root} {why}")))
}

/// Reads the root alone, with every change that was acknowledged before the call.
async fn read_root(
    core: &ServiceContext,
    reader: UserId,
    conversation: ConversationId,
    root: SeqId,
) -> Result<HistoryPage, RequestError> {
    let query = HistoryQuery { conversation, from: root, to: root, limit: 1, newest_first: false };
    unedited_history(core, reader, query).await
}

async fn read_replies(
    core: &ServiceContext,
    reader: UserId,
    root: SeqId,
    query: &HistoryQuery,
) -> Result<HistoryPage, RequestError> {
    let (conversation, limit) = (query.conversation, page_record_limit(&core.limits, query.limit));
    let shard = core.shard_of(conversation);
    let now = shard.now();
    // One more reply is listed than the page holds, to tell where the next page begins.
    let list = |state: &StateView<'_>| {
        let threads = ThreadReader::new(state, conversation, reader, now).ok_or_else(no_such_conversation)?;
        let replies =
            threads.replies(root, &visible_query_range(query, &threads.visible, u64::MAX)?, query.newest_first);
        let seqs: Vec<SeqId> = replies.found.iter().take(limit + 1).map(|reply| reply.seq).collect();
        Ok::<_, RequestError>((seqs, replies.next_from, threads.as_of))
    };
    let (seqs, unexamined, head) = shard.look(list).await??;
    let mut budget = ReadBudget { records: limit, bytes: PAGE_BYTES };
    let mut records = read_each(&shard, conversation, &seqs[..seqs.len().min(limit)], &mut budget).await?;
    let changes = apply_edits_to_history_page(shard, conversation, reader, &mut records).await?;
    let last = records.last().and_then(|last| seqs.iter().position(|seq| *seq == last.head.seq));
    let next_from = seqs.get(last.map_or(limit, |last| last + 1)).copied().or(unexamined);
    records.retain(|record| record.head.body != BodyPlace::Removed);
    Ok(HistoryPage { records, head, next_from, changes, threads: Default::default() })
}
