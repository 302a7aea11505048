use bytes::Bytes;
use logstore::{Completion, Journal, Vote};
use skein_test_support::TIMEOUT;

use super::*;
use crate::config::Size;
use crate::node::Node;

fn config(dir: &Path, shards: u16) -> Config {
    let any = ([127, 0, 0, 1], 0).into();
    let mut config = Config { data_dir: dir.into(), listen: any, http: any, shards, ..Config::dev() };
    (config.process.workers, config.process.memory) = (2, Some(Size(4 << 30)));
    config.journal.file_bytes = Size(4 << 20);
    config
}

/// Writes a journal in which the first `created` shards have a vote, and the first `deleted` of those a tombstone.
fn write_journal(dir: &Path, created: u16, deleted: u16) {
    let journal = Journal::open(logstore::io::real(dir), config(dir, 0).journal_options(), Box::new(|_| {})).unwrap();
    let (sender, results) = std::sync::mpsc::channel();
    let done = || -> Completion {
        let sender = sender.clone();
        Box::new(move |result| sender.send(result).unwrap())
    };
    (0..created).for_each(|shard| journal.save_vote(ShardId(shard), Vote(Bytes::from_static(b"vote")), done()));
    (0..deleted).for_each(|shard| journal.delete_shard(ShardId(shard), 0, done()));
    (0..created + deleted).for_each(|_| results.recv_timeout(TIMEOUT).unwrap().unwrap());
    journal.close();
}

#[tokio::test]
async fn a_restarted_node_sizes_its_memory_for_the_stored_shards() {
    fanout::hash_passwords_at_normal_priority();
    let dir = tempfile::tempdir().unwrap();
    let expected = MemoryPlan::of(&config(dir.path(), 5)).effective();
    for setting in [5, 0, 64] {
        let node = Node::start(config(dir.path(), setting)).await.unwrap();
        assert_eq!(node.config, expected, "shards = {setting}");
        node.drain().await;
    }
    let node = Node::start_around_damage(config(dir.path(), 0)).await.unwrap();
    assert_eq!(node.config, expected, "in recovery mode");
    node.drain().await;
}

#[test]
fn an_interrupted_first_start_gets_all_configured_shards_and_keeps_those_it_created() {
    let dir = tempfile::tempdir().unwrap();
    write_journal(dir.path(), 5, 0);
    assert_eq!([8, 0].map(|setting| standalone_table(&config(dir.path(), setting)).unwrap().founders()), [8, 5]);
}

#[test]
fn a_node_of_a_large_cluster_reserves_memory_only_for_its_own_replicas() {
    let dir = tempfile::tempdir().unwrap();
    let planned = || memory_plan_for_data_dir(&config(dir.path(), 0)).effective().shards;
    ClusterFile::plan(4096, &["127.0.0.1:7402".into()]).write(dir.path()).unwrap();
    assert_eq!(planned(), 64);
    write_journal(dir.path(), 100, 10);
    assert_eq!(planned(), 90);
}
