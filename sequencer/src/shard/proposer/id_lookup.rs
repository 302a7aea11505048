//! Looks up message ids that are sealed or have left the dedup window: first among those still in memory, then in segments.
//!
//! Invariants: each lookup reads from one snapshot of the shard, which includes the ids in memory, the segment files
//! and the last `Seal` command (which moves entries to a segment file). The result thus describes one moment, and the
//! state machine can check whether it is still valid. File reads never block the proposer.

use std::sync::Arc;

use logstore::SegmentSet;
use logstore::id::{BodyHash, ConnectionId, TimeMs};
use logstore::segment::SealedRecord;

use crate::shard::core::ShardCore;
use crate::shard::proposer::lookup_limit::SenderLookupRateLimiter;
use crate::shard::proposer::reads::{PendingLookupReason, PendingReads};
use crate::shard::proposer::{Proposer, ProposerEvent};
use crate::{Error, MessageName, ProposalError, ShardScale, Stored, runtime};

/// The result of searching for an earlier attempt to send the same message.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct IdLookupResult {
    /// The sequence number of the newest segment file that the lookup covered. 0 if no lookup was needed.
    pub(super) checked_upto: u64,
    /// The stored result and body hash of an earlier attempt to send this message, if there was one.
    pub(super) found: Option<(Stored, BodyHash)>,
}

/// A proposer's duplicate checks for message ids that are too old to be in memory.
pub(super) struct IdLookups {
    limit: SenderLookupRateLimiter,
    /// Several connections wait for one if a client has reconnected and sent the message again.
    pub(super) reads: PendingReads<MessageName, IdLookupResult>,
}

impl IdLookups {
    pub(super) fn new(scale: ShardScale) -> IdLookups {
        IdLookups { limit: SenderLookupRateLimiter::new(scale), reads: PendingReads::new() }
    }

    /// Searches for an earlier attempt to send the message with this id.
    pub(super) fn look_up(
        &mut self,
        core: &Arc<ShardCore>,
        proposer: &Arc<Proposer>,
        id: MessageName,
        connection: ConnectionId,
        now: TimeMs,
    ) -> Result<IdLookupResult, PendingLookupReason> {
        if let Some(result) = self.reads.poll(&id, connection) {
            return result;
        }
        let (checked_upto, has_segments) = {
            let (state, records) = &*core.read();
            if !state.needs_look_up(id.id) && !state.may_have_sealed(id) {
                return Ok(IdLookupResult::default());
            }
            if !self.limit.allows(id.sender, now) {
                return Err(PendingLookupReason::Refused(ProposalError::QueueFull));
            }
            let found = state.look_up_old(id.conversation, id.sender, id.id);
            if found.is_some() {
                return Ok(IdLookupResult { checked_upto: state.checked_upto(), found });
            }
            (state.checked_upto(), !records.sealed().segments().is_empty())
        };
        if !has_segments {
            return Ok(IdLookupResult { checked_upto, found: None });
        }
        spawn_lookup(core.clone(), proposer.clone(), id, checked_upto);
        Err(self.reads.start(id, connection))
    }
}

/// Searches the segment files for a message id on a blocking thread, and sends the result to the proposer.
fn spawn_lookup(core: Arc<ShardCore>, proposer: Arc<Proposer>, id: MessageName, checked_upto: u64) {
    runtime::spawn(async move {
        let MessageName { conversation, sender, id: client_msg_id } = id;
        let not_before = core.read().0.own_row().clock.earliest_time_since_id(client_msg_id.timestamp());
        let find = move |segments: &SegmentSet| segments.find_id(conversation, sender, client_msg_id, not_before);
        let answer = match core.read_segments(find).await {
            Ok(found) => Ok(IdLookupResult { checked_upto, found: found.map(|record| result_for_retry(&record)) }),
            Err(Error::Raft { .. }) => Err(ProposalError::NotLeading),
            Err(error) => {
                let error = error.of_read(core.shard(), conversation);
                tracing::error!(%error, "cannot search the segments for an old message id to detect a duplicate");
                Err(if error.is_damage() { ProposalError::Damaged } else { ProposalError::QueueFull })
            }
        };
        proposer.notify_task([ProposerEvent::LookedUp(id, answer)]);
    });
}

/// Returns the response to a retried send whose original message is in a segment file, together with the hash of the
/// original's body.
fn result_for_retry(record: &SealedRecord) -> (Stored, BodyHash) {
    let SealedRecord { seq, server_msg_id, time, body_hash, .. } = *record;
    (Stored { seq, server_msg_id, time, duplicate: true }, body_hash)
}
