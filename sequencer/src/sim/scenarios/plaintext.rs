//! Simulates plaintext that reaches a new leader before it has applied the entry that encrypted the conversation.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use logstore::RecordKind;
use logstore::id::{ConnectionId, ConversationId, NodeId, UserId};

use super::takeover::SETTLING_TIME;
use crate::runtime::Simulation;
use crate::sim::clients::{client_msg_id_at, execute_with_retries, make_groups};
use crate::sim::cluster::Cluster;
use crate::sim::corruption::data_file_paths;
use crate::sim::faults::FaultTarget;
use crate::sim::{PrintSeedOnPanic, seeds};
use crate::{ChangeKeys, Command, KeysChange, Level, Outcome, Refusal, Send, Sequencer};

const OWNER: UserId = UserId(1);

async fn lose_the_leader_that_encrypted() {
    let mut cluster = Cluster::start(3);
    make_groups(&cluster.open).await;
    let conversation = ConversationId::group(1);
    let shard = |node: &Sequencer| node.handle_of(conversation).clone();
    for level in Level::FIRST.steps_to(Level::NEWEST) {
        assert_eq!(execute_with_retries(&cluster.open, shard, Command::Level(level)).await, Outcome::Done);
    }
    Simulation::sleep(SETTLING_TIME).await;
    let (leader_id, leader) = wait_for_leader(&cluster, conversation).await;

    let (request, change) = (client_msg_id_at(leader.clock().now(), 0), KeysChange::Encrypt { authorization: None });
    let encrypt = Command::ChangeKeys(Box::new(ChangeKeys { conversation, author: OWNER, request, change }));
    let encrypted = shard(&leader).execute(encrypt).await;
    assert!(matches!(encrypted, Ok(Outcome::Sent(_))), "{encrypted:?}");
    // The followers have yet to hear that the entry is committed.
    cluster.power_off(leader_id);

    let (heir_id, heir) = wait_for_leader(&cluster, conversation).await;
    assert_eq!(send(&heir, conversation, "anchovy").await, Outcome::Refused(Refusal::Encrypted));
    let disk = &cluster.machines[&heir_id].disk;
    let is_stored = |text: &str| {
        let holds = |path: &String| disk.bytes(path).windows(text.len()).any(|bytes| bytes == text.as_bytes());
        data_file_paths(disk).iter().any(holds)
    };
    let group_name = conversation.to_string();
    assert_eq!([group_name.as_str(), "anchovy"].map(is_stored), [true, false]);
}

async fn wait_for_leader(cluster: &Cluster, conversation: ConversationId) -> (NodeId, Arc<Sequencer>) {
    loop {
        let mut running = cluster.nodes.iter().filter_map(|id| Some((*id, cluster.open.get(*id)?)));
        if let Some(leader) = running.find(|(_, node)| node.handle_of(conversation).leads()) {
            return leader;
        }
        Simulation::sleep(Duration::from_micros(200)).await;
    }
}

async fn send(node: &Sequencer, conversation: ConversationId, text: &'static str) -> Outcome {
    let send = Send {
        conversation,
        sender: OWNER,
        origin: ConnectionId(1),
        client_msg_id: client_msg_id_at(node.clock().now(), u128::from(Simulation::draw() >> 2)),
        kind: RecordKind::TEXT,
        body_hash: Send::hash_of(RecordKind::TEXT, text.as_bytes()),
        checked_upto: 0,
        body: Bytes::from(text),
    };
    node.handle_of(conversation).execute(Command::Send(send)).await.unwrap()
}

#[test]
fn a_new_leader_keeps_plaintext_out_of_its_journal() {
    for seed in seeds() {
        let _replay = PrintSeedOnPanic(seed, "sim::scenarios::plaintext");
        Simulation::new(seed).run(lose_the_leader_that_encrypted());
    }
}
