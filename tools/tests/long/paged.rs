//! Recalls and hidden records that are stored in pages survive a crash, compaction, a restore and both imports.

use futures::future::try_join_all;
use gateway::client::{Connection, Greeting, HistoryQuery, MessageClock, Outgoing};
use logstore::RecordKind;
use logstore::id::{ConversationId, SeqId};

use crate::support::search::{found_in_bytes, secret};
use crate::support::test_node::{TestNode, client_options};

async fn connect_as_ann(node: &TestNode) -> (Connection, MessageClock) {
    let (connection, _) = Connection::connect(&node.listen, client_options()).await.unwrap();
    let greeting = Greeting { token: node.mint("ann").trim().into(), ..Greeting::default() };
    let clock = connection.hello(greeting).await.unwrap().clock;
    (connection, clock)
}

/// The messages that Ann sees, each with whether it was removed.
async fn messages(node: &TestNode, conversation: ConversationId) -> Vec<(u64, bool)> {
    let query = HistoryQuery { conversation, from: SeqId(2), to: SeqId(1101), limit: 200, newest_first: false };
    let records = connect_as_ann(node).await.0.history(query).await.unwrap().records;
    records.iter().map(|record| (record.seq_id.0, record.removed)).collect()
}

/// Creates a group with the messages 2 to 1101. Ann hides those up to 1021, and recalls those from 1032 on.
async fn fill_group(node: &TestNode, last_text: &str) -> ConversationId {
    let (anonymous, _) = Connection::connect(&node.listen, client_options()).await.unwrap();
    let clock = MessageClock::new(anonymous.ping().await.unwrap(), std::time::SystemTime::now());
    anonymous.register("ann", "a long password", clock.id()).await.unwrap();
    let (ann, clock) = connect_as_ann(node).await;
    let conversation = ann.create_group("flood", &[], clock.id()).await.unwrap().conversation;
    for batch in (2..=1101).collect::<Vec<u64>>().chunks(220) {
        let message = |seq: &u64| {
            let content = if *seq == 1101 { last_text } else { "advert" }.to_owned().into();
            Outgoing {
                conversation,
                client_msg_id: clock.id(),
                kind: RecordKind::TEXT,
                content,
                extras: Default::default(),
            }
        };
        ann.send(0, &batch.iter().map(message).collect::<Vec<_>>()).await.unwrap();
        try_join_all(batch.iter().filter(|seq| **seq <= 1021).map(|seq| ann.hide(conversation, SeqId(*seq))))
            .await
            .unwrap();
    }
    for seq in 1032..=1101 {
        ann.recall(conversation, SeqId(seq), clock.id()).await.unwrap();
    }
    conversation
}

#[tokio::test]
async fn paged_recalls_and_hidden_records_survive_a_crash_a_restore_and_both_imports() {
    let (mut node, text) = (TestNode::new(), secret("recalled"));
    let group = fill_group(&node, &text).await;
    let expected: Vec<(u64, bool)> = (1022..=1101).map(|seq| (seq, seq >= 1032)).collect();
    node.kill();
    node.start();
    assert_eq!(messages(&node, group).await, expected);

    let ids = [group.to_string()];
    let lines = node.export_of("group.jsonl", &ids);
    assert!(found_in_bytes(&lines, &[&text]).is_empty());
    assert_eq!(String::from_utf8_lossy(&lines).lines().filter(|line| line.starts_with(r#"{"paged""#)).count(), 2);
    node.admin(&["log", "compact", "--timeout", "60s"]);
    assert_eq!(messages(&node, group).await, expected);

    let (input, backups) = (node.path("group.jsonl"), node.path("backups"));
    node.save(&backups);
    let running = TestNode::new();
    running.import(input.to_str().unwrap(), &[]).done();
    for other in [running, node.imported(&input, 3), node.restore(&backups, &[]).0] {
        assert_eq!(messages(&other, group).await, expected);
        assert_eq!(other.export_of("again.jsonl", &ids), lines);
    }
}
