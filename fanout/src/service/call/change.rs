//! Proposes a change of an open call, and does what follows from its new state.
//!
//! Invariant: a call whose message has been erased gets no further edit. The state machine forgets an erasure once it has
//! finished, so the message is read here.

use std::sync::Arc;

use logstore::BodyPlace;
use logstore::id::{ConversationId, SeqId, UserId};
use sequencer::{CallChange, ChangeCall, Command, Record};
use skein_model::CallInfo;

use super::Calls;
use super::stored::StoredCall;
use crate::RequestError;
use crate::tail::CallStatus;

/// With more records than this between the read cursor and a call, the call stays unread.
const SKIPPED_RECORDS_MAX: u64 = 256;

impl Calls {
    /// Proposes a change, and returns the call as it then is. A new state is pushed to its users.
    pub(super) async fn change(
        self: &Arc<Self>,
        user: UserId,
        before: StoredCall,
        change: CallChange,
    ) -> Result<StoredCall, RequestError> {
        let CallStatus { conversation, seq, caller, info, .. } = before.status;
        let (shard, request) = (self.core.shard_of(conversation), self.core.new_request_id());
        let message = shard.history(conversation, seq, seq, 1, usize::MAX).await?.pop();
        let is_erased =
            |Record { head, .. }: &Record| head.body == BodyPlace::Removed && !head.has_expired(shard.now());
        if let Some(erased) = message.filter(is_erased) {
            self.removals.recall_record(&erased, (caller, request), true).await?;
        } else {
            let change = ChangeCall { conversation, seq, caller, request, change };
            self.core.execute(shard, Command::ChangeCall(Box::new(change))).await?;
        }
        let after = self.read_again(before).await?;
        if after.status.info.state != info.state {
            self.announce(after.status);
        }
        let is_noticed = matches!(after.status.info.state, CallInfo::ANSWERED | CallInfo::DECLINED);
        if user != caller && info.state == CallInfo::RINGING && is_noticed {
            let marked = self.mark_read_if_first_unread(user, conversation, seq).await;
            marked.unwrap_or_else(|fault| tracing::debug!(%conversation, %fault, "cannot mark a call as read"));
        }
        Ok(after)
    }

    /// A conversation has one read cursor, so this must not pass over an earlier unread message.
    async fn mark_read_if_first_unread(
        &self,
        user: UserId,
        conversation: ConversationId,
        seq: SeqId,
    ) -> Result<(), RequestError> {
        let shard = self.core.shard_of(conversation);
        let read = shard.look(|state| state.member(conversation, user).map(|row| row.read)).await?;
        let Some(read) = read.filter(|read| *read < seq && seq.0 - read.0 <= SKIPPED_RECORDS_MAX) else {
            return Ok(());
        };
        let mut records =
            shard.history(conversation, read.next(), seq, SKIPPED_RECORDS_MAX as usize, usize::MAX).await?;
        let is_unread = |Record { head, .. }: &Record| {
            head.kind.is_countable() && head.sender != user && head.body != BodyPlace::Removed
        };
        if records.pop().is_none_or(|call| call.head.seq != seq) || records.iter().any(is_unread) {
            return Ok(());
        }
        self.receipts.read(user, &[(conversation, seq)]).await.pop().map_or(Ok(()), |(_, fault)| Err(fault))
    }
}
