//! Finds a user's candidates on one replica.
//!
//! Invariant: a text that the user may not read, such as a recalled message or an edit from after they left, is never a
//! candidate. It would not be returned, but it would count towards the bound of a page, and so show in the page token.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use logstore::id::{ConversationId, ConversationName, LogIndex, SeqId, TimeMs, UserId};
use sequencer::state::{ChangesRow, MemberRow, SYSTEM_USER, StateView};
use sequencer::{ProposalError, Shard};
use tokio::time::timeout;

use super::{Search, SearchRequest};
use crate::RequestError;
use crate::read::visibility::VisibleRecords;
use crate::search::lookup::{Candidates, HitKey, Lookup, Readable, Versions};
use crate::search::replica::ReplicaIndex;
use crate::service::no_such_conversation;

/// How long a search waits for an index to reach the end of its log.
const INDEX_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a shard's lookups may take, including the wait for their turn.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(1);

/// Returns at least the `request.limit` newest candidates, if there are as many.
pub(super) async fn find(
    search: &Search,
    shard: &Shard,
    reader: UserId,
    request: SearchRequest,
) -> Result<Candidates, RequestError> {
    if !search.core.has_caught_up(shard.id()).await || shard.is_damaged() {
        return Ok(Candidates::default());
    }
    if search.core.sequencer.shard_table().is_retired(shard.id()) {
        return Err(ProposalError::Retired.into());
    }
    let now = shard.now();
    let listed =
        shard.look(|state, _| (state.applied(), readable_conversations(state, reader, request.conversation, now)));
    let (applied, conversations) = listed.await?;
    let conversations: Option<Arc<[Readable]>> = conversations?.map(Arc::from);
    if conversations.as_ref().is_some_and(|all| all.is_empty()) {
        return Ok(Candidates { keys: Versions::new(), is_complete: true });
    }
    let Some(index) = search.indexes.get().and_then(|indexes| indexes.of(shard.id())) else {
        return Ok(Candidates::default());
    };
    // An index that stays behind still has results to offer, and says that they are incomplete.
    let _ = timeout(INDEX_TIMEOUT, index.until_reached(applied)).await;
    let deadline = Instant::now() + LOOKUP_TIMEOUT;
    let lookup = Lookup { filter: request.filter()?, conversations, count: request.limit, deadline };
    timeout(2 * LOOKUP_TIMEOUT, find_current(shard, &index, lookup, applied)).await.unwrap_or(Ok(Candidates::default()))
}

/// Repeats a lookup until enough of its candidates are current.
async fn find_current(
    shard: &Shard,
    index: &Arc<ReplicaIndex>,
    mut lookup: Lookup,
    applied: LogIndex,
) -> Result<Candidates, RequestError> {
    let Some(conversations) = lookup.conversations.clone() else { return Ok(index.find(lookup, applied).await) };
    let mut keys = Versions::new();
    loop {
        let Candidates { keys: found, is_complete } = index.find(lookup.clone(), applied).await;
        let current = |state: &StateView<'_>| -> Vec<_> {
            found
                .iter()
                .filter(|(key, version)| current_version(state, &conversations, key) == Some(**version))
                .collect()
        };
        keys.extend(shard.look(|state, _| current(state)).await?);
        if !is_complete || found.len() < lookup.count || keys.len() >= lookup.count {
            return Ok(Candidates { keys, is_complete });
        }
        lookup.filter.after = found.keys().next().copied();
    }
}

/// Returns the record with the reader's version of a message, unless the message was removed.
fn current_version(
    state: &StateView<'_>,
    all: &[Readable],
    &HitKey { conversation, seq, .. }: &HitKey,
) -> Option<SeqId> {
    let readable = Readable::find(all, conversation)?;
    let Some(upkeep) = &readable.upkeep else { return Some(seq) };
    let changed = upkeep.may_have_changed(seq).then(|| state.changes(conversation, ChangesRow::page_of(seq))?.get(seq));
    let edit =
        changed.flatten().and_then(|changed| changed.edits.iter().copied().rfind(|edit| *edit <= readable.last_record));
    (!state.has_removed(conversation, seq)).then_some(edit.unwrap_or(seq))
}

/// Lists the conversations of a shard that a search covers, in ascending order. `None` stands for all.
fn readable_conversations(
    state: &StateView<'_>,
    reader: UserId,
    only: Option<ConversationId>,
    now: TimeMs,
) -> Result<Option<Vec<Readable>>, RequestError> {
    let readable = |(conversation, member): (ConversationId, &MemberRow)| {
        let row = state.conversation(conversation)?;
        let visible = VisibleRecords::of(member, row.last_seq).from(row.floor().before).without(member.hidden());
        let last_record = VisibleRecords::newest_known_seq(member, row.last_seq);
        Some(Readable { conversation, visible, last_record, upkeep: row.upkeep.clone(), now })
    };
    let is_chat = |(id, _): &(ConversationId, _)| !matches!(id.name(), Some(ConversationName::System(_)));
    Ok(match only {
        Some(id) => Some(vec![
            state
                .viewer(id, reader, now)
                .and_then(|viewer| readable((id, &viewer)))
                .ok_or_else(no_such_conversation)?,
        ]),
        None if reader == SYSTEM_USER => None,
        None => Some(
            BTreeMap::from_iter(state.conversations_of(reader))
                .into_iter()
                .filter(is_chat)
                .filter_map(readable)
                .collect(),
        ),
    })
}
