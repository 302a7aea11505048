//! Pushes a receipt to the other members of its group if the reader's block list is on another node.
//!
//! Invariants: no message waits for such a list. These pushes are best effort, so a receipt is dropped if the queue is
//! full or its list does not arrive. The reader's own devices have already received it with its log entry.

use std::sync::Arc;

use sequencer::CursorMoved;
use tokio::sync::mpsc;

use super::ShardTail;
use super::dispatcher::{GatewayDeliverySinks, send_receipts};
use super::privacy::load_receipt_restrictions;
use crate::read::blocks::BlockedUsers;

/// The most receipts of one shard that wait for a lookup.
pub(super) const QUEUED_MAX: usize = 1 << 14;
/// The most receipts that share a lookup.
const BATCH_MAX: usize = 1024;

pub(super) async fn run(
    tail: Arc<ShardTail>,
    sinks: Arc<GatewayDeliverySinks>,
    mut queue: mpsc::Receiver<CursorMoved>,
) {
    let mut batch = Vec::new();
    while queue.recv_many(&mut batch, BATCH_MAX).await > 0 {
        let blocks = load_receipt_restrictions(&tail.sequencer, &batch).await;
        let without_reader = |(moved, blocks): (CursorMoved, Option<BlockedUsers>)| {
            let mut skipped = blocks?.to_vec();
            skipped.insert(skipped.partition_point(|user| *user < moved.user), moved.user);
            Some((moved, Some(BlockedUsers::Listed(skipped.into()))))
        };
        let (cursors, skipped): (Vec<_>, Vec<_>) = batch.drain(..).zip(blocks).filter_map(without_reader).unzip();
        send_receipts(&tail, &cursors, &skipped, &sinks);
    }
}
