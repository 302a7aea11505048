//! Validates receipts against the state of their conversations.
//!
//! Invariants: a request's receipts for remote shards cost one call per node. A receipt is refused for good only after
//! the replica has caught up with its leader.

use std::sync::Arc;

use futures::FutureExt;
use logstore::Records;
use logstore::id::{ConversationId, Ordinal, SeqId, UserId};
use prost::Message;
use sequencer::state::StateView;
use sequencer::{Refusal, Sequencer, Shard, ShardHandle, SplitError};
use smallvec::SmallVec;

use crate::query::wire::{Id128, WireError};
use crate::query::{self, Answer, Query, QueryKind};
use crate::read::activity::is_receipt_pushed;
use crate::read::pages::RecordSource;
use crate::read::unwritten::is_absent_for;
use crate::read::visibility::VisibleRecords;
use crate::service::confirm::needs_confirmation;
use crate::service::{ServiceContext, parse_conversation_id, timeout};
use crate::{Code, RequestError};

/// A conversation, and the position to which a cursor in it is moved.
type Receipt = (ConversationId, SeqId);

/// The cursor that a user is moving.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum CursorKind {
    /// The cursor of the messages that reached a device.
    Delivered,
    /// The cursor of the messages that the user has seen.
    Read,
}

/// The positions to which a member's cursors are moved. 0 leaves a cursor where it is.
#[derive(Clone, Copy, Default)]
pub(super) struct BufferedCursors {
    pub delivered: SeqId,
    pub read: SeqId,
    /// The conversation's running count of messages that can be unread, as of the member's read position. `None` if the
    /// record at that position is already in a segment file. The count is then read from that file before the new
    /// position is proposed to Raft.
    pub read_ordinal: Option<Ordinal>,
}

/// The result of validating a cursor update: `Ok(None)` if the cursor is already at or past that position.
pub(super) type CheckResult = Result<Option<CheckedCursorUpdate>, RequestError>;

/// An update of a member's delivered or read position that has passed validation.
pub(super) struct CheckedCursorUpdate {
    pub noted: BufferedCursors,
    /// The member's read position, as stored in the replicated state. It is included in the notifications that report a
    /// new delivered position.
    pub read: SeqId,
    pub read_ordinal: Ordinal,
    /// Whether the other members are notified of the cursor update.
    pub is_told: bool,
}

/// Validates a request's receipts, and returns one result for each. Rejected ones are checked again after a single
/// linearizable read, in case the replica was behind.
pub(super) async fn check_updates(
    core: &ServiceContext,
    user: UserId,
    moves: &[Receipt],
    which: CursorKind,
) -> SmallVec<[CheckResult; 4]> {
    let is_well_formed = |(position, (conversation, _)): (usize, &Receipt)| {
        check_cursors_per_request(core, position).and_then(|()| parse_conversation_id(*conversation)).map(|_| None)
    };
    let mut results: SmallVec<[CheckResult; 4]> = moves.iter().enumerate().map(is_well_formed).collect();
    let mut positions: SmallVec<[usize; 4]> = (0..moves.len()).filter(|&at| results[at].is_ok()).collect();
    let check = RequestCheck { core, user, moves, which };
    check.run(&positions, &mut results).await;
    positions.retain(|at| results[*at].as_ref().is_err_and(needs_confirmation));
    let table = core.sequencer.shard_table();
    let shard_at = |at: usize| table.owner(moves[at].0.bucket());
    let shards = positions.iter().map(|&at| shard_at(at)).collect();
    let failed = core.catch_up_each_shard(shards).await;
    positions.retain(|at| {
        let Some(fault) = failed.get(&shard_at(*at)) else { return true };
        results[*at] = Err(fault.clone());
        false
    });
    check.run(&positions, &mut results).await;
    results
}

/// Validates a receipt without waiting. Returns `None` if that takes rows from a file or from another node.
pub(super) fn check_in_memory(
    shard: &ShardHandle,
    user: UserId,
    (conversation, seq): Receipt,
    which: CursorKind,
) -> Option<CheckResult> {
    let replica = query::usable_replica(shard)?;
    replica.look_in_memory(|state, held| check_cursor_update(state, held, user, conversation, seq, which))
}

/// Whether a replica, which may be stale, would accept this read receipt.
pub(super) async fn may_read(core: &ServiceContext, user: UserId, receipt: Receipt) -> bool {
    let mut result = [Ok(None)];
    RequestCheck { core, user, moves: &[receipt], which: CursorKind::Read }.run(&[0], &mut result).await;
    result[0].is_ok()
}

fn check_cursors_per_request(core: &ServiceContext, position: usize) -> Result<(), RequestError> {
    let most = core.limits.cursor_moves;
    let fits = (position as u64) < most;
    fits.then_some(())
        .ok_or_else(|| RequestError::new(Code::TooMany, format!("too many cursors: at most {most} per request")))
}

/// The receipts of one request.
struct RequestCheck<'a> {
    core: &'a ServiceContext,
    user: UserId,
    moves: &'a [Receipt],
    which: CursorKind,
}

impl RequestCheck<'_> {
    /// Checks the receipts at `positions`, and stores each result at the same position in `results`.
    async fn run(&self, positions: &[usize], results: &mut [CheckResult]) {
        let sequencer = &self.core.sequencer;
        loop {
            let epoch = sequencer.shard_table().epoch();
            self.run_once(positions, results).await;
            let has_met_retired = positions.iter().any(|&at| results[at].as_ref().is_err_and(SplitError::is_retired));
            if !has_met_retired || !sequencer.has_table_after(epoch, true).await {
                return;
            }
        }
    }

    async fn run_once(&self, positions: &[usize], results: &mut [CheckResult]) {
        let mut remote = Vec::new();
        for &at in positions {
            match query::usable_replica(self.core.sequencer.handle_of(self.moves[at].0)) {
                Some(replica) => results[at] = check_on_replica(&replica, self.user, self.moves[at], self.which).await,
                None => remote.push(at),
            }
        }
        if !remote.is_empty() {
            self.run_remotely(remote, results).await;
        }
    }

    async fn run_remotely(&self, positions: Vec<usize>, results: &mut [CheckResult]) {
        let by_shard = self.core.group_by_shard(positions, |at| self.moves[*at].0);
        let queries: Vec<_> = by_shard.iter().map(|(shard, positions)| (shard.id(), self.query(positions))).collect();
        let mut replies = query::ask_remote(&self.core.sequencer, queries).await;
        for (shard, positions) in by_shard {
            let unanswered = || timeout("checking the receipt");
            let reply = replies.remove(&shard.id()).unwrap_or_else(|| Err(unanswered()));
            for (number, at) in positions.into_iter().enumerate() {
                results[at] = match &reply {
                    Ok(reply) => {
                        reply.results.get(number).cloned().map_or_else(|| Err(unanswered()), WireCheck::into_result)
                    }
                    Err(fault) => Err(fault.clone()),
                };
            }
        }
    }

    fn query(&self, positions: &[usize]) -> CheckReceipts {
        let (conversations, seqs) =
            positions.iter().map(|&at| self.moves[at]).map(|(id, seq)| (Id128::new(id.0), seq.0)).unzip();
        CheckReceipts { user: self.user.0, is_read: self.which == CursorKind::Read, conversations, seqs }
    }
}

async fn check_on_replica(shard: &Shard, user: UserId, (conversation, seq): Receipt, which: CursorKind) -> CheckResult {
    shard.look(|state, held| check_cursor_update(state, held, user, conversation, seq, which)).await?
}

/// Checks that a member may move their delivered or read position (their cursor) to `seq`. Returns `None` if the cursor
/// is already at or past `seq`.
fn check_cursor_update(
    state: &StateView<'_>,
    held: &Records,
    user: UserId,
    conversation: ConversationId,
    seq: SeqId,
    which: CursorKind,
) -> Result<Option<CheckedCursorUpdate>, RequestError> {
    let member = state.member(conversation, user).ok_or(Refusal::NotMember)?;
    let row = state.conversation(conversation).ok_or(Refusal::NoSuchConversation)?;
    if row.last_seq == SeqId(0) && is_absent_for(state, conversation, user) {
        return Err(Refusal::NotMember.into());
    }
    if seq > VisibleRecords::newest_known_seq(member, row.last_seq) {
        return Err(Refusal::CursorAhead.into());
    }
    let noted = match which {
        CursorKind::Delivered if seq <= member.delivered => return Ok(None),
        CursorKind::Read if seq <= member.read => return Ok(None),
        CursorKind::Delivered => BufferedCursors { delivered: seq, ..BufferedCursors::default() },
        CursorKind::Read => {
            let read_ordinal = held.get(conversation, seq).map(|slot| slot.ordinal);
            BufferedCursors { delivered: SeqId(0), read: seq, read_ordinal }
        }
    };
    let is_told = is_receipt_pushed(state, conversation, user, member.read.max(noted.read));
    Ok(Some(CheckedCursorUpdate { noted, read: member.read, read_ordinal: member.read_ordinal, is_told }))
}

/// Reads the ordinal (running message count) of a record that is in a segment file.
pub(super) async fn ordinal_at(shard: &impl RecordSource, conversation: ConversationId, seq: SeqId) -> Option<Ordinal> {
    match shard.records(conversation, seq, seq, 1, usize::MAX).await {
        // If the record was trimmed, use the conversation's message count at the end of the trimmed range instead. That
        // count is at least as high as the count at the record itself.
        Ok(records) => Some(records.first().map_or(Ordinal(0), |record| record.head.ordinal)),
        Err(error) => {
            tracing::warn!(
                %conversation,
                %seq,
                %error,
                "cannot read the record at a read cursor; the update is refused"
            );
            None
        }
    }
}

/// Validates one user's receipts for one shard.
#[derive(Message)]
pub(in crate::service) struct CheckReceipts {
    #[prost(uint64, tag = "1")]
    user: u64,
    /// Whether the receipts move the read cursor rather than the delivered cursor.
    #[prost(bool, tag = "2")]
    is_read: bool,
    #[prost(message, repeated, tag = "3")]
    conversations: Vec<Id128>,
    /// The new position in each of the conversations.
    #[prost(uint64, repeated, tag = "4")]
    seqs: Vec<u64>,
}

#[derive(Message)]
pub(in crate::service) struct CheckedReceipts {
    #[prost(message, repeated, tag = "1")]
    results: Vec<WireCheck>,
}

impl Query for CheckReceipts {
    const KIND: QueryKind = QueryKind::CheckReceipts;
    type Context = Sequencer;
    type Reply = CheckedReceipts;

    fn answer<'a>(self, _: &'a Arc<Sequencer>, shard: &'a Shard) -> Answer<'a, CheckedReceipts> {
        self.check(shard).map(Ok).boxed()
    }
}

impl CheckReceipts {
    async fn check(self, shard: &Shard) -> CheckedReceipts {
        let which = if self.is_read { CursorKind::Read } else { CursorKind::Delivered };
        let mut results = Vec::with_capacity(self.seqs.len());
        for (id, seq) in self.conversations.into_iter().zip(self.seqs) {
            let mut result = check_on_replica(shard, UserId(self.user), (id.conversation(), SeqId(seq)), which).await;
            // Read a sealed record's ordinal here, which saves the node that stores the receipt a round trip.
            if let Ok(Some(CheckedCursorUpdate { noted, .. })) = &mut result
                && which == CursorKind::Read
                && noted.read_ordinal.is_none()
            {
                noted.read_ordinal = ordinal_at(shard, id.conversation(), noted.read).await;
            }
            results.push(WireCheck::new(result));
        }
        CheckedReceipts { results }
    }
}

/// A [`CheckResult`]. Without an error and without a new position, the cursor need not move.
#[derive(Clone, Message)]
struct WireCheck {
    #[prost(message, optional, tag = "1")]
    error: Option<WireError>,
    #[prost(uint64, tag = "2")]
    new_delivered: u64,
    #[prost(uint64, tag = "3")]
    new_read: u64,
    #[prost(uint64, optional, tag = "4")]
    new_read_ordinal: Option<u64>,
    #[prost(uint64, tag = "5")]
    read: u64,
    #[prost(uint64, tag = "6")]
    read_ordinal: u64,
    #[prost(bool, tag = "7")]
    is_told: bool,
}

impl WireCheck {
    fn new(result: CheckResult) -> WireCheck {
        match result {
            Err(fault) => WireCheck { error: Some(fault.into()), ..WireCheck::default() },
            Ok(None) => WireCheck::default(),
            Ok(Some(CheckedCursorUpdate { noted, read, read_ordinal, is_told })) => WireCheck {
                error: None,
                new_delivered: noted.delivered.0,
                new_read: noted.read.0,
                new_read_ordinal: noted.read_ordinal.map(|ordinal| ordinal.0),
                read: read.0,
                read_ordinal: read_ordinal.0,
                is_told,
            },
        }
    }

    fn into_result(self) -> CheckResult {
        let WireCheck { error, new_delivered, new_read, new_read_ordinal, read, read_ordinal, is_told } = self;
        if let Some(error) = error {
            return Err(error.into());
        }
        let noted = BufferedCursors {
            delivered: SeqId(new_delivered),
            read: SeqId(new_read),
            read_ordinal: new_read_ordinal.map(Ordinal),
        };
        let update = CheckedCursorUpdate { noted, read: SeqId(read), read_ordinal: Ordinal(read_ordinal), is_told };
        Ok((new_delivered > 0 || new_read > 0).then_some(update))
    }
}
