//! Reads member rows before a group change is proposed. A lookup finds either the result of an earlier attempt at the
//! same change, or the group's next owner.
//!
//! Invariants: rows in memory are read at once, and file reads never block the proposer. Entries continue to be
//! applied meanwhile, so the state machine rechecks whatever they may have changed.

use std::sync::Arc;

use logstore::id::{BodyHash, ConnectionId, UserId};

use crate::shard::core::ShardCore;
use crate::shard::proposer::reads::{PendingLookupReason, PendingReads};
use crate::shard::proposer::{Proposer, ProposerEvent};
use crate::state::{Brought, HeirSearch, StateView};
use crate::{GroupChange, MessageName, Outcome, ProposalError, Refusal, Result, Stored, runtime};

/// Members scanned per acquisition of the state lock when searching for a group's next owner. One batch delays applying
/// entries by about 100 us.
const OWNER_SEARCH_ROWS_PER_BATCH: usize = 1024;

/// The result of reading a group's members before a membership change is proposed.
#[derive(Clone, Debug)]
pub(super) enum MemberLookupResult {
    /// The membership change is a retry. This is the result of its earlier, accepted attempt.
    Repeated(std::result::Result<Outcome, Refusal>),
    /// The user who becomes the group's owner if the membership change removes the current owner. 0 if there is no
    /// successor.
    Heir(UserId),
}

/// The member lookups of one proposer.
pub(super) struct MemberLookups {
    pub(super) reads: PendingReads<MessageName, MemberLookupResult>,
}

impl MemberLookups {
    pub(super) fn new() -> MemberLookups {
        MemberLookups { reads: PendingReads::new() }
    }

    /// Looks up the member data that a group change needs before it is proposed. `accepted` is the result of an earlier
    /// attempt with the same id, if any.
    pub(super) fn find(
        &mut self,
        core: &Arc<ShardCore>,
        proposer: &Arc<Proposer>,
        (id, connection): (MessageName, ConnectionId),
        change: &GroupChange,
        accepted: Option<(Stored, BodyHash)>,
    ) -> std::result::Result<MemberLookupResult, PendingLookupReason> {
        if let Some(result) = self.reads.poll(&id, connection) {
            return result;
        }
        if let Some(found) = look_up_members_in_memory(core, change, accepted) {
            return Ok(found);
        }
        spawn_lookup(core.clone(), proposer.clone(), id, change.clone(), accepted);
        Err(self.reads.start(id, connection))
    }
}

fn look_up_members_in_memory(
    core: &ShardCore,
    change: &GroupChange,
    accepted: Option<(Stored, BodyHash)>,
) -> Option<MemberLookupResult> {
    if let Some((stored, asked)) = accepted {
        return try_read_state(core, |state| state.retried_change_outcome(change, stored.seq, asked))
            .map(MemberLookupResult::Repeated);
    }
    let Some(mut search) = try_read_state(core, |state| HeirSearch::begin(state, change))? else {
        return Some(MemberLookupResult::Heir(UserId(0)));
    };
    while try_read_state(core, |state| search.step(state, OWNER_SEARCH_ROWS_PER_BATCH))? {}
    Some(MemberLookupResult::Heir(search.heir()))
}

/// Reads the state without waiting. `None` if that takes rows that are not in memory.
pub(super) fn try_read_state<T>(core: &ShardCore, look: impl FnOnce(&StateView<'_>) -> T) -> Option<T> {
    core.try_look(&mut Brought::default(), |state, _| look(state)).ok()
}

/// Spawns a lookup that may read files, and notifies the proposer of its result.
fn spawn_lookup(
    core: Arc<ShardCore>,
    proposer: Arc<Proposer>,
    id: MessageName,
    change: GroupChange,
    accepted: Option<(Stored, BodyHash)>,
) {
    runtime::spawn(async move {
        let answer = look_up_on_disk(&core, &change, accepted).await.map_err(|error| {
            tracing::error!(group = %change.group, %error, "cannot read a group's members for a membership change");
            ProposalError::QueueFull
        });
        proposer.notify_task([ProposerEvent::FoundOfChange(id, answer)]);
    });
}

async fn look_up_on_disk(
    core: &Arc<ShardCore>,
    change: &GroupChange,
    accepted: Option<(Stored, BodyHash)>,
) -> Result<MemberLookupResult> {
    if let Some((stored, asked)) = accepted {
        return core
            .look(|state, _| state.retried_change_outcome(change, stored.seq, asked))
            .await
            .map(MemberLookupResult::Repeated);
    }
    let Some(mut search) = core.look(|state, _| HeirSearch::begin(state, change)).await? else {
        return Ok(MemberLookupResult::Heir(UserId(0)));
    };
    while core.look(|state, _| search.step(state, OWNER_SEARCH_ROWS_PER_BATCH)).await? {}
    Ok(MemberLookupResult::Heir(search.heir()))
}
