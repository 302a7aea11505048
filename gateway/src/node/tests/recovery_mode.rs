//! Cursors at a node in read-only recovery mode.

use fanout::tail::Subscription;
use logstore::id::{ConnectionId, LogIndex, UserId};
use sequencer::state::TermId;
use skein_test_support::wait_for;

use super::{FUTURE_LOG_INDEX, node};
use crate::backend::SubscribeError;
use crate::node::Node;

async fn subscribe(node: &Node, cursor: LogIndex) -> Result<(), SubscribeError> {
    let gateway = &node.components.gateway;
    let shard = gateway.core().shard_table().live().next().unwrap();
    let subscription =
        Subscription { gateway: gateway.id(), connection: ConnectionId(1), user: UserId(1), cursor, bodies: false };
    gateway.core().subscribe(shard, subscription, TermId::UNKNOWN).await.map(drop)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cursor_beyond_the_log_is_not_reset_because_it_may_be_in_the_damaged_part() {
    let dir = tempfile::tempdir().unwrap();
    let writable = node(dir.path()).await;
    let is_reset = async || subscribe(&writable, FUTURE_LOG_INDEX).await == Err(SubscribeError::NotInLog);
    wait_for("a writable node to reset the cursor", is_reset).await;
    let config = writable.config.clone();
    writable.drain().await;

    let read_only = Node::start_around_damage(config).await.unwrap();
    wait_for("the shard to have a source", async || subscribe(&read_only, LogIndex(0)).await.is_ok()).await;
    let answer = subscribe(&read_only, FUTURE_LOG_INDEX).await;
    assert!(matches!(answer, Err(SubscribeError::Refused(_))), "{answer:?}");
    read_only.drain().await;
}
