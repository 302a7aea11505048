//! A ceiling on the log entries that a frame of messages takes with the default number of shards. An entry costs several
//! times as much as a message, so this ratio decides the throughput.

use gateway::client::{Connection, Greeting, Options, Outgoing};
use gateway::config::{Config, Size};
use gateway::node::Node;
use skein_test_support::TIMEOUT;

use crate::standalone_gateway::any;

const FRAMES: u64 = 50;
/// One entry for each of three shards, and one for background work. With 64 shards, a frame takes about 40.
const ENTRIES_PER_FRAME_MAX: u64 = 4;

#[tokio::test]
async fn a_frame_of_64_messages_takes_one_entry_per_shard_on_two_cores() {
    fanout::hash_passwords_at_normal_priority();
    let dir = tempfile::tempdir().unwrap();
    let mut config = Config { data_dir: dir.path().into(), listen: any(), http: any(), ..Config::dev() };
    (config.process.workers, config.journal.file_bytes) = (2, Size(4 << 20));
    let node = Node::start(config).await.unwrap();
    let options = Options { request_timeout: TIMEOUT, ..Options::default() };
    let (alice, _pushes) = Connection::connect(&node.client_addr().to_string(), options).await.unwrap();
    let token = alice.login("alice", "alice-demo").await.unwrap().access_token;
    let clock = alice.hello(Greeting { token, ..Greeting::default() }).await.unwrap().clock;
    let mut groups = Vec::new();
    for _ in 0..64 {
        groups.push(alice.create_group("group", &[], clock.id()).await.unwrap().conversation);
    }
    let totals = || {
        let shards = node.sequencer().local_replicas().into_iter().map(|shard| shard.status());
        shards
            .fold((0, 0), |(entries, records), shard| (entries + shard.last_index.0, records + shard.unsealed_records))
    };

    let (entries_before, records_before) = totals();
    for _ in 0..FRAMES {
        let frame: Vec<_> = groups.iter().map(|group| Outgoing::text(*group, "x".repeat(200), clock)).collect();
        alice.send(1, &frame).await.unwrap();
    }
    let (entries_after, records_after) = totals();

    assert_eq!(records_after - records_before, FRAMES * 64);
    let entries = entries_after - entries_before;
    assert!(entries <= FRAMES * ENTRIES_PER_FRAME_MAX, "{FRAMES} frames took {entries} entries");
    node.drain().await;
}
