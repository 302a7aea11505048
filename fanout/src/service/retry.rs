//! Answers a retry that fails the services' checks, although its first attempt was accepted. The message may have been
//! removed since, a deadline may have passed, or the pre-send hook may have changed its verdict.
//!
//! Invariant: nothing is proposed here, so a request that failed its checks is never stored.

use logstore::RecordKind;
use logstore::id::{BodyHash, ConversationId, SeqId};
use sequencer::state::{DEDUP_WINDOW_MS, RecordHeaderFields, StateView, head_fields_of};
use sequencer::{Command, MessageName, Refusal};

use crate::service::{ServiceContext, is_uuid_v7};
use crate::{Code, RequestError};

impl ServiceContext {
    /// Like [`ServiceContext::original_seq_id_if_retry`], for a command that appends a record.
    pub(super) async fn original_seq_id_of_command(
        &self,
        conversation: ConversationId,
        command: &Command,
        fault: RequestError,
    ) -> Result<SeqId, RequestError> {
        let Some(RecordHeaderFields { kind, sender, request, hash }) = head_fields_of(command) else {
            return Err(fault);
        };
        let change = MessageName { conversation, sender, id: request };
        self.original_seq_id_if_retry(change, kind, async |_| Ok(Some(hash)), fault).await
    }

    /// Returns the seq_id of the record that an earlier attempt appended, or else `fault`. Given that seq_id, `asked`
    /// returns the hash of this attempt, or `None` to accept any content.
    pub(super) async fn original_seq_id_if_retry(
        &self,
        change: MessageName,
        kind: RecordKind,
        asked: impl AsyncFnOnce(SeqId) -> Result<Option<BodyHash>, RequestError>,
        fault: RequestError,
    ) -> Result<SeqId, RequestError> {
        if !fault.retry_after.is_zero() || !is_uuid_v7(change.id) {
            return Err(fault);
        }
        let (conversation, shard) = (change.conversation, self.shard_of(change.conversation));
        let Some(first) = shard.place_of(change).await? else {
            let is_expired =
                fault.code == Code::BadRange && shard.look(|state| may_be_forgotten(state, change)).await?;
            return Err(if is_expired { Refusal::Expired.into() } else { fault });
        };
        let Some(record) = shard.history(conversation, first, first, 1, usize::MAX).await?.pop() else {
            return Err(Refusal::Expired.into());
        };
        if record.head.kind.plain() != kind.plain() {
            return Err(fault);
        }
        match asked(first).await? {
            Some(asked) if asked != record.head.body_hash => Err(Refusal::IdempotencyConflict.into()),
            _ => Ok(first),
        }
    }
}

/// Whether the id may have left the dedup window, and its record may have been trimmed.
fn may_be_forgotten(state: &StateView<'_>, change: MessageName) -> bool {
    let made_ms = change.id.timestamp().0;
    made_ms + DEDUP_WINDOW_MS < state.time().0
        && state.conversation(change.conversation).is_some_and(|row| made_ms < row.floor().time.0)
}
