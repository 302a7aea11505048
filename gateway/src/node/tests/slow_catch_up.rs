//! A catch-up whose client takes a second for each piece, on a paused clock.

use std::time::Duration;

use bytes::{Bytes, BytesMut};
use fanout::service::Outgoing;
use logstore::RecordKind;
use logstore::id::{ClientMsgId, ConnectionId, ConversationId, LogIndex, UserId};
use prost::Message;
use skein_test_support::with_paused_clock;

use super::{Node, node};
use crate::edge::connection::ConnectionIdentity;
use crate::edge::connection::feed::{Bounds, Feed};
use crate::edge::session::catch_up;
use crate::wire::operation::Operation;
use crate::wire::{frame, proto};

const MESSAGES: u64 = 40;

#[tokio::test(flavor = "multi_thread")]
async fn a_catch_up_sends_no_more_records_once_it_has_waited_too_long_or_others_hold_all_memory() {
    let dir = tempfile::tempdir().unwrap();
    let node = node(dir.path()).await;
    let user = node.services().accounts.import(vec![("ada".into(), String::new())]).await.remove(0).unwrap();
    let group = node.services().groups.create(user, "team", Vec::new(), new_id()).await.unwrap().0;
    send_messages(&node, user, group).await;

    let (quick, slow) = (records_of_catch_up(&node, user, 10), records_of_catch_up(&node, user, 1000));
    assert!(quick.iter().copied().eq(1..=MESSAGES + 1), "{quick:?}");
    assert!(quick.starts_with(&slow) && (4..10).contains(&slow.len()), "{slow:?}");

    let other = node.components.gateway.enter().unwrap();
    let held = other.connection().budget().hold(2 * other.gateway().limits().outbound_total_bytes as usize);
    assert!(records_of_catch_up(&node, user, 10).is_empty());
    drop(held);
    drop(other);
    node.drain().await;
}

fn new_id() -> ClientMsgId {
    ClientMsgId(uuid::Uuid::now_v7().as_u128())
}

/// Sends messages that fill one piece each.
async fn send_messages(node: &Node, user: UserId, conversation: ConversationId) {
    let body = Bytes::from(vec![b'x'; 9000]);
    for n in 1..=MESSAGES {
        let (client_msg_id, body) = (new_id(), body.clone());
        let messages = vec![Outgoing { conversation, client_msg_id, kind: RecordKind::TEXT, body, epoch: 1, n }];
        let (done, outcomes) = tokio::sync::oneshot::channel();
        node.services().messages.send(user, ConnectionId(1 << 40), messages, Box::new(|all| drop(done.send(all))));
        outcomes.await.unwrap().remove(0).unwrap();
    }
}

/// Catches up a connection whose output is taken at this interval, and returns the seq_ids that it is sent in the group.
fn records_of_catch_up(node: &Node, user: UserId, interval_ms: u64) -> Vec<u64> {
    let guard = node.components.gateway.enter().unwrap();
    let (gateway, connection) = (guard.gateway(), guard.connection());
    connection.sign_in(ConnectionIdentity { user, attached: true, bodies: true });
    let feed = Feed::at_positions(connection.id(), &[LogIndex(0)], Bounds::new(gateway.limits()));
    connection.update(|shared| shared.feed = Some(Box::new(feed)));
    with_paused_clock(async {
        tokio::spawn(catch_up::run(gateway.clone(), connection.clone()));
        let mut seqs = Vec::new();
        loop {
            tokio::time::sleep(Duration::from_millis(interval_ms)).await;
            let mut output = BytesMut::new();
            connection.collect(&mut output);
            while let Some(frame) = frame::decode(&mut output, frame::SERVER_FRAME_BYTES_MAX).unwrap() {
                match Operation::from_number(frame.header.operation) {
                    Some(Operation::CaughtUp) => return seqs,
                    Some(Operation::Deliver) => {
                        let records = proto::Deliver::decode(frame.body).unwrap().records;
                        seqs.extend(records.iter().filter(|record| record.kind <= 128).map(|record| record.seq_id));
                    }
                    _ => {}
                }
            }
        }
    })
}
