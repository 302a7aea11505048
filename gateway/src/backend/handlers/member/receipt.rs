//! Handlers for delivery and read receipts (cursors). Cursor updates are batched with other updates, and answered once
//! they are stored. Delivered cursors are sent to the other nodes of their shard ahead of replication, for the
//! subscribers on those nodes.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use fanout::service::{CheckedRequest, CursorKind, ReadersQuery};
use fanout::{Code, RequestError};
use futures::future::{join, join_all};
use logstore::id::{ConversationId, NodeId, SeqId, ShardId, UserId};
use sequencer::CursorMoved;
use tokio::sync::mpsc;

use crate::auth::Role;
use crate::backend::Caller;
use crate::backend::handlers::concerned_nodes::{ask_each, peers_of, split_by_peer};
use crate::backend::handlers::{Answer, refusals};
use crate::backend::local::LocalCore;
use crate::wire::body::{encode, parse};
use crate::wire::operation::Operation;
use crate::wire::{convert, proto, receipt};

/// Interval for forwarding receipts to other nodes. The first receipt is sent immediately, and later ones within the
/// interval are batched.
const RECEIPT_FORWARD_INTERVAL: Duration = Duration::from_millis(50);
/// Maximum number of members' delivered and read positions that are forwarded to another node in one request.
const CURSORS_PER_REQUEST: usize = 10_000;

type CursorsByShard = BTreeMap<ShardId, Vec<CursorMoved>>;

pub(crate) async fn delivered(core: &LocalCore, caller: Caller, body: Bytes) -> Answer {
    let (receipts, moves) = (&core.services().receipts, parse_cursor_moves(core, body)?);
    let mut refused = receipts.delivered(caller.user, &moves).await;
    refused.extend(receipts.check_positions(caller.user, &moves).await);
    Ok(encode(&cursors_reply(Operation::Delivered, refused)))
}

pub(crate) async fn read(core: &LocalCore, caller: Caller, body: Bytes) -> Answer {
    let (receipts, moves) = (&core.services().receipts, parse_cursor_moves(core, body)?);
    let mut refused = receipts.read(caller.user, &moves).await;
    refused.extend(receipts.check_positions(caller.user, &moves).await);
    Ok(encode(&cursors_reply(Operation::Read, refused)))
}

/// See [`crate::backend::Core::check_receipts`]. Every refusal, and every request that may be audited, is left to the
/// handlers above.
pub(crate) fn check_receipts<'a>(
    core: &'a LocalCore,
    caller: Caller,
    operation: Operation,
    body: &Bytes,
) -> Option<CheckedRequest<'a>> {
    if core.sequencer().is_read_only() || matches!(caller.role, Role::Admin | Role::Service(_) | Role::ActAs(_)) {
        return None;
    }
    let which = if operation == Operation::Read { CursorKind::Read } else { CursorKind::Delivered };
    let moves = receipt::decode_usual(body).filter(|moves| moves.len() as u64 <= core.limits().cursor_moves)?;
    core.services().receipts.check_in_memory(caller.user, &moves, which)
}

pub(crate) async fn readers(core: &LocalCore, caller: Caller, body: Bytes) -> Answer {
    let request: proto::ListReaders = parse(body)?;
    let query = ReadersQuery {
        conversation: convert::conversation_id(&request.conversation)?,
        seq: SeqId(request.seq_id),
        without: request.without,
        after: UserId(request.after),
        limit: request.limit as usize,
    };
    Ok(encode(&convert::readers(core.services().receipts.readers(caller.user, query).await?)))
}

fn parse_cursor_moves(core: &LocalCore, body: Bytes) -> Result<Vec<(ConversationId, SeqId)>, RequestError> {
    let cursors: proto::Cursors = parse(body)?;
    let (moves, most) = (cursors.moves.len(), core.limits().cursor_moves as usize);
    if moves > most {
        return Err(RequestError::new(
            Code::TooMany,
            format!("too many cursors: {moves} in one request, at most {most}"),
        ));
    }
    convert::cursor_moves(&cursors)
}

/// The response to a receipt request. Of several refusals at one position, the first counts.
pub(crate) fn cursors_reply(operation: Operation, mut refused: Vec<(u32, RequestError)>) -> proto::CursorsReply {
    refused.sort_by_key(|(position, _)| *position);
    refused.dedup_by_key(|(position, _)| *position);
    let refused = refused.iter().map(|(position, fault)| (*position, fault));
    proto::CursorsReply { refusals: refusals(operation, refused) }
}

/// Forwards the receipt cursors published on this node to the other nodes, until the `LocalCore` is dropped. Does
/// nothing in a single-node cluster.
pub(crate) fn forward_receipts(core: &Arc<LocalCore>) {
    if !core.sequencer().nodes().is_empty() {
        tokio::spawn(run_receipt_forwarder(Arc::downgrade(core), core.tails().passed_on()));
    }
}

async fn run_receipt_forwarder(core: Weak<LocalCore>, mut passed: mpsc::Receiver<CursorMoved>) {
    let mut cursors = Vec::new();
    while passed.recv_many(&mut cursors, CURSORS_PER_REQUEST).await > 0 {
        let Some(core) = core.upgrade() else { return };
        let highest = highest_cursor_per_member(std::mem::take(&mut cursors));
        let news = receipts_by_peer(&core, &highest);
        let to_peers = ask_each::<_, proto::CursorsReply>(&core, Operation::Receipts, news);
        join(to_peers, pass_on_with_remote_blocks(&core, &group_by_shard(&core, highest))).await;
        drop(core);
        tokio::time::sleep(RECEIPT_FORWARD_INTERVAL).await;
    }
}

fn receipts_by_peer(core: &LocalCore, cursors: &[CursorMoved]) -> Vec<(NodeId, proto::Receipts)> {
    let by_peer = split_by_peer(core, cursors, |moved| peers_of(core, moved.conversation)).into_iter();
    by_peer
        .map(|(node, some)| (node, proto::Receipts { receipts: some.iter().map(convert::receipt).collect() }))
        .collect()
}

fn group_by_shard(core: &LocalCore, cursors: Vec<CursorMoved>) -> CursorsByShard {
    let mut by_shard = CursorsByShard::new();
    for moved in cursors {
        by_shard.entry(core.sequencer().handle_of(moved.conversation).id()).or_default().push(moved);
    }
    by_shard
}

async fn pass_on_with_remote_blocks(core: &LocalCore, cursors: &CursorsByShard) {
    let mut passed = Vec::with_capacity(cursors.len());
    for (shard, of_shard) in cursors {
        passed.push(core.tails().pass_on_with_remote_blocks(*shard, of_shard));
    }
    join_all(passed).await;
}

/// Keeps only the highest cursor per member and conversation.
fn highest_cursor_per_member(mut cursors: Vec<CursorMoved>) -> Vec<CursorMoved> {
    cursors.sort_unstable_by_key(|moved| (moved.conversation, moved.user, Reverse(moved.delivered)));
    cursors.dedup_by_key(|moved| (moved.conversation, moved.user));
    cursors
}

/// Handles members' delivered and read positions that another node forwarded. `news` is the encoded request.
pub(crate) async fn handle_forwarded_receipts(core: &LocalCore, news: Bytes) -> Answer {
    let news: proto::Receipts = parse(news)?;
    let cursors = news.receipts.iter().map(convert::moved).collect::<Result<Vec<_>, RequestError>>()?;
    let cursors = group_by_shard(core, cursors);
    cursors.iter().for_each(|(shard, of_shard)| core.tails().pass_on_here(*shard, of_shard));
    pass_on_with_remote_blocks(core, &cursors).await;
    Ok(encode(&proto::CursorsReply::default()))
}

#[cfg(test)]
mod tests {
    use logstore::id::Ordinal;

    use super::*;

    #[test]
    fn only_the_highest_of_a_members_cursors_is_forwarded() {
        let moved = |conversation, user, delivered| CursorMoved {
            conversation: ConversationId::group(conversation),
            user: UserId(user),
            delivered: SeqId(delivered),
            read: SeqId(0),
            read_ordinal: Ordinal(0),
            kept: None,
        };
        let cursors = vec![moved(1, 1, 4), moved(2, 1, 1), moved(1, 1, 6), moved(1, 2, 5), moved(1, 1, 5)];
        assert_eq!(highest_cursor_per_member(cursors), [moved(1, 1, 6), moved(1, 2, 5), moved(2, 1, 1)]);
    }
}
