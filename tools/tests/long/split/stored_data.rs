//! The files of a split: the children's segments, backups from around it, and the offline commands.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;
use std::time::SystemTime;

use logstore::SegmentSet;
use logstore::id::ShardId;
use logstore::segment::{BlockCache, Segment, shard_dir};
use sequencer::restore::sealed_table;
use sequencer::state::Key;
use sequencer::store::filter::Child;

use crate::released_data::unpack;
use crate::support::search::{found_in_files, secret};
use crate::support::test_node::TestNode;

/// Writes the children of one shard of a stopped node to `to`. Returns the parent and the children.
fn split_files(data: &Path, parent: ShardId, to: &Path) -> [Arc<SegmentSet>; 3] {
    let (from, to, cache) = (logstore::io::real(data), logstore::io::real(to), Arc::new(BlockCache::new(1 << 20)));
    let table = sealed_table(&from).unwrap().after_split(parent).unwrap();
    let set = Arc::new(SegmentSet::open(&from, parent, &cache).unwrap());
    let [low, high] = table.children(parent).unwrap().map(|child| {
        let manifest = Child::new(child, &table).unwrap().copy_all(&set, &to).unwrap();
        Arc::new(SegmentSet::of(&to, manifest, &cache).unwrap())
    });
    [set, low, high]
}

fn rows(segment: &Arc<Segment>) -> BTreeMap<Key, Option<Vec<u8>>> {
    segment
        .delta_rows()
        .map(Result::unwrap)
        .map(|row| (Key::decode(&row.key).unwrap(), row.value.map(Vec::from)))
        .collect()
}

#[test]
fn the_children_divide_the_records_and_rows_of_every_table_between_them() {
    let mut tables = BTreeSet::new();
    for (layout, node) in [("node", "data"), ("placed", "data/node-2")] {
        let fixture = unpack("v8-full", layout);
        let data = fixture.path().join(node);
        let table = sealed_table(&logstore::io::real(&data)).unwrap();
        for (first, last, shard) in table.ranges() {
            let copies = tempfile::tempdir().unwrap();
            let sets = split_files(&data, shard, copies.path());
            sets.iter().for_each(|set| set.verify().unwrap());
            for place in 0..sets[0].segments().len() {
                let segments = sets.each_ref().map(|set| &set.segments()[place]);
                let [all, low, high] = segments.map(|segment| segment.items().map(Result::unwrap));
                assert!(all.eq(low.chain(high)));
                let [all, mut low, mut high] = segments.map(rows);
                for (key, value) in all {
                    tables.insert(key.encode()[0]);
                    let copies = Vec::from_iter([low.remove(&key), high.remove(&key)].into_iter().flatten());
                    match (&key, key.bucket()) {
                        (_, Some(bucket)) => assert!((first..=last).contains(&bucket) && copies == [value], "{key:?}"),
                        (Key::Outbox(_) | Key::OutboxPage(..) | Key::Inbox(_), _) => assert!(copies.is_empty()),
                        (Key::Shard | Key::Figures | Key::Facts, _) => assert_eq!(copies.len(), 2),
                        _ => assert_eq!(copies, [value.clone(), value], "{key:?}"),
                    }
                }
                assert!(low.is_empty() && high.is_empty());
            }
        }
    }
    assert!(tables.len() >= 27, "the fixtures use only the tables {tables:?}");
}

#[test]
fn offline_commands_count_each_record_once_during_a_split() {
    let (fixture, mut node) = (unpack("v8-full", "node"), TestNode::unstarted(tempfile::tempdir().unwrap()));
    let data = fixture.path().join("data");
    node.data_at(&data);
    let records = || node.admin(&["log", "stats"]).iter().filter_map(|row| row["records"].as_u64()).sum::<u64>();
    let before = records();
    assert!(before > 0);
    let [_, children @ ..] = split_files(&data, ShardId(0), &data);
    let marker = |child: &SegmentSet| data.join(shard_dir(child.manifest().shard())).join("COPIES");
    children.iter().for_each(|child| std::fs::write(marker(child), "").unwrap());
    assert_eq!(records(), before);
    node.admin(&["log", "verify", "--deep"]);
    node.admin(&["log", "rebuild"]);
    for child in children {
        child.manifest().store(&*logstore::io::real(&data)).unwrap();
        std::fs::remove_file(marker(&child)).unwrap();
    }
    assert_eq!(records(), before);
}

#[test]
fn a_backup_from_before_a_split_brings_no_erased_text_back() {
    let mut cluster = super::start(1);
    let (env, [erased, kept]) = (&cluster.env, ["erased", "kept"].map(secret));
    let backups = env.path("backups");
    let path = backups.to_str().unwrap();
    ["alice", "bob"].into_iter().for_each(|name| env.sign_in(name));
    env.run(&["send", "--to", "alice", &erased, "--profile", "bob"]).done();
    let sent = env.run(&["send", "--to", "bob", &kept, "--profile", "alice", "-o", "json"]).done().json().remove(0);
    env.save(&backups);
    super::split(&cluster, "0");
    let between = humantime::format_rfc3339_millis(SystemTime::now()).to_string();
    super::split(&cluster, "1");
    assert_eq!(env.admin(&["user", "erase", "bob"])[0]["done"], true);
    assert_eq!(found_in_files(&env.data(), &[&erased, &kept]), BTreeSet::from([kept.as_str()]));
    let saved = env.run(&["backup", "save", path, "--data-dir", env.data().to_str().unwrap()]).done();
    assert!(saved.stderr_text().contains("a shard has been split since backup 1"), "{saved}");
    let exported = env.export("split.jsonl");
    (1..=3).for_each(|node| cluster.kill(node));

    let mut node = TestNode::unstarted(tempfile::tempdir().unwrap());
    let refused = node.run(&["backup", "restore", path, "--at", &between, "--data-dir", node.data().to_str().unwrap()]);
    assert!(refused.ended_with(1).stderr_text().contains("a shard was split between backups 1 and 2"));
    node.data_at(&cluster.data(1));
    node.admin(&["log", "verify", "--deep"]);
    assert_eq!(node.admin(&["log", "find", "--client-msg-id", sent["client_msg_id"].as_str().unwrap()]).len(), 1);

    for command in
        ["backup restore --save=1", "backup restore --save=1 --shards=2", "backup restore --shards=3", "import --dev"]
    {
        node.data_at(&node.path(command));
        node.admin(&Vec::from_iter(command.split(' ').chain([path])));
        assert_eq!(found_in_files(&node.data(), &[&erased, &kept]), BTreeSet::from([kept.as_str()]), "{command}");
        node.start();
        node.sign_in("alice");
        assert_eq!(node.texts(), [kept.as_str()], "{command}");
        assert!(!command.ends_with("--shards=3") || node.export("again.jsonl") == exported);
        node.stop();
    }
}
