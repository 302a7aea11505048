//! Pushes a receipt to the other members of its group if the reader's block list is on another node.
//!
//! Invariants: no message waits for such a list. These pushes are best effort, so a receipt is dropped if the queue is
//! full or its list does not arrive. The reader's own devices have already received it with its log entry.

use std::sync::Arc;

use sequencer::CursorMoved;
use tokio::sync::mpsc;

use super::dispatcher::{GatewayDeliverySinks, send_receipts};
use super::privacy::load_receipt_restrictions;
use super::{GatewayId, ShardTail};
use crate::read::blocks::BlockedUsers;

/// The most receipts of one shard that wait for a lookup.
const QUEUED_MAX: usize = 1 << 14;
/// The most receipts that share a lookup.
const BATCH_MAX: usize = 1024;

/// One shard's receipts that wait for a lookup.
pub(super) struct RemoteReceipts(mpsc::Sender<QueuedReceipt>);

struct QueuedReceipt {
    moved: CursorMoved,
    only_at: Option<GatewayId>,
}

impl RemoteReceipts {
    /// Returns an empty queue, and the task that pushes its receipts.
    pub fn new(tail: Arc<ShardTail>, sinks: Arc<GatewayDeliverySinks>) -> (RemoteReceipts, impl Future<Output = ()>) {
        let (sender, queue) = mpsc::channel(QUEUED_MAX);
        (RemoteReceipts(sender), run(tail, sinks, queue))
    }

    /// Queues receipts for all gateways, or only for the one that has missed them.
    pub fn queue(&self, cursors: Vec<CursorMoved>, only_at: Option<GatewayId>) {
        cursors.into_iter().for_each(|moved| drop(self.0.try_send(QueuedReceipt { moved, only_at })));
    }
}

async fn run(tail: Arc<ShardTail>, sinks: Arc<GatewayDeliverySinks>, mut queue: mpsc::Receiver<QueuedReceipt>) {
    let mut batch = Vec::new();
    while queue.recv_many(&mut batch, BATCH_MAX).await > 0 {
        for alike in batch.chunk_by(|one, next| one.only_at == next.only_at) {
            let cursors = alike.iter().map(|queued| queued.moved.clone()).collect();
            push(&tail, cursors, alike[0].only_at, &sinks).await;
        }
        batch.clear();
    }
}

async fn push(tail: &ShardTail, cursors: Vec<CursorMoved>, only_at: Option<GatewayId>, sinks: &GatewayDeliverySinks) {
    let blocks = load_receipt_restrictions(&tail.sequencer, &cursors).await;
    let without_reader = |(moved, blocks): (CursorMoved, Option<BlockedUsers>)| {
        let mut skipped = blocks?.to_vec();
        skipped.insert(skipped.partition_point(|user| *user < moved.user), moved.user);
        Some((moved, Some(BlockedUsers::Listed(skipped.into()))))
    };
    let (cursors, skipped): (Vec<_>, Vec<_>) = cursors.into_iter().zip(blocks).filter_map(without_reader).unzip();
    send_receipts(tail, &cursors, &skipped, only_at, sinks);
}
