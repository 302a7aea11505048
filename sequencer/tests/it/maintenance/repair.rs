//! Corrupt and missing files are replaced from other nodes, and readers get the right answer meanwhile.

use std::io::ErrorKind;
use std::time::Duration;

use logstore::Manifest;
use logstore::id::{NodeId, SegmentOrdinal, ShardId, UserId};
use logstore::io::faulty::{FaultyDisk, Operation, Survives};
use logstore::segment::Level;
use sequencer::store::cache::StateCache;
use sequencer::{Command, Error, SequencerOptions};
use skein_test_support::wait_for;

use super::{Cluster, Node, group, scrub};
use crate::world::{World, options, text};

const SHARD_DIR: &str = "segments/00000";
/// An offset within a segment file's first block of records.
const IN_FIRST_BLOCK: usize = 64 + 30;

fn segment_path(node: &Node, place: usize) -> String {
    node.manifest().segments()[place].path()
}

fn temporary_files(disk: &FaultyDisk) -> Vec<String> {
    disk.handle().list(SHARD_DIR).unwrap().into_iter().filter(|name| name.ends_with(".tmp")).collect()
}

async fn assert_intact(cluster: &Cluster, node: usize) {
    let node = &cluster.nodes[node];
    assert_eq!(node.read().await.unwrap(), cluster.sent);
    assert_eq!(node.scrub().await.scrub_findings, 0);
    wait_for("temporary files to be removed", async || temporary_files(&node.disk).is_empty()).await;
}

async fn until_repaired(node: &Node) {
    wait_for("the quarantine to end", async || node.sequencer().health().corrupt_segments == 0).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_running_node_repairs_what_reads_and_scrubs_find() {
    let mut cluster = Cluster::start().await;
    cluster.add_segment().await;
    cluster.add_segment().await;
    let [first, second, third] = &cluster.nodes[..] else { unreachable!() };
    let path = segment_path(third, 0);
    let intact = third.disk.bytes(&path);

    // While no copy can be stored, the reader gets the corrupt block from a peer.
    third.disk.fail_under(SHARD_DIR, Operation::Create, ErrorKind::StorageFull);
    third.disk.flip(&path, IN_FIRST_BLOCK, 1);
    assert_eq!(third.read().await.unwrap(), cluster.sent);
    wait_for("the failed repair to be reported", async || third.sequencer().health().unrepaired_segments == 1).await;
    third.disk.heal();
    until_repaired(third).await;
    assert_eq!(third.disk.bytes(&path), intact);

    // A peer's corrupt copy is not accepted.
    [first, third].iter().for_each(|node| node.disk.flip(&path, IN_FIRST_BLOCK, 1));
    assert_eq!(third.read().await.unwrap(), cluster.sent);
    until_repaired(third).await;
    assert_eq!(third.disk.bytes(&path), intact);
    assert_eq!(first.scrub().await.scrub_findings, 1);
    assert_eq!(first.disk.bytes(&path), intact);

    // No read notices these, because the segment is still open and the manifest is in memory.
    second.disk.handle().remove(&path).unwrap();
    second.disk.flip(&Manifest::path(ShardId(0)), 40, 1);
    let health = second.scrub().await;
    assert_eq!((health.scrub_findings, health.corrupt_segments), (2, 0));
    for node in 0..3 {
        assert_intact(&cluster, node).await;
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_read_fails_as_damaged_only_when_no_node_has_an_intact_copy() {
    let mut cluster = Cluster::start().await;
    cluster.add_segment().await;
    let path = segment_path(&cluster.nodes[0], 0);
    cluster.nodes.iter().for_each(|node| node.disk.flip(&path, IN_FIRST_BLOCK, 1));
    let first = &cluster.nodes[0];
    let error = first.read().await.unwrap_err();
    assert!(matches!(error, Error::Unreadable { .. }), "{error}");
    assert_eq!(first.sequencer().health().problems(), ["1 corrupt segment cannot be repaired"]);
    let troubles = first.shard().troubles().join("; ");
    assert!(troubles.contains(&path) && troubles.contains("no other node has an intact copy"), "{troubles}");

    // The node that is down has the only intact copy.
    cluster.nodes[2].stop().await;
    cluster.nodes[2].disk.flip(&path, IN_FIRST_BLOCK, 1);
    let error = cluster.nodes[1].read().await.unwrap_err();
    assert!(matches!(error, Error::Timeout { .. }), "{error}");
    cluster.nodes[2].start().await;
    for node in 0..2 {
        until_repaired(&cluster.nodes[node]).await;
        assert_intact(&cluster, node).await;
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_start_repairs_segments_and_manifests() {
    let mut cluster = Cluster::start().await;
    for _ in 0..3 {
        cluster.add_segment().await;
    }
    let (oldest, newest) = (segment_path(&cluster.nodes[2], 0), segment_path(&cluster.nodes[2], 2));
    let (disk, manifest) = (cluster.nodes[2].disk.clone(), Manifest::path(ShardId(0)));
    let remove = |path: &str| disk.handle().remove(path).unwrap();
    let remove_all =
        || disk.handle().list(SHARD_DIR).unwrap().iter().for_each(|name| remove(&format!("{SHARD_DIR}/{name}")));
    let faults: [&dyn Fn(); 3] = [
        &|| {
            disk.damage(&oldest, |bytes| bytes.truncate(100));
            remove(&newest);
        },
        &|| disk.flip(&manifest, 40, 1),
        &remove_all,
    ];
    for fault in faults {
        cluster.nodes[2].stop().await;
        fault();
        // The peers' manifests get ahead of the stopped node's journal.
        cluster.add_segment().await;
        cluster.nodes[2].start().await;
        cluster.add_segment().await;
        assert_intact(&cluster, 2).await;
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_start_that_waits_for_a_repair_does_not_disturb_other_shards() {
    let mut cluster = Cluster::with_shards(2).await;
    let [first, second, third] = &mut cluster.nodes[..] else { unreachable!() };
    let sealed = |node: &Node| node.sequencer().shards()[1].read(|_, records| records.sealed().manifest().clone());
    first.sequencer().shards()[1].seal().await.unwrap();
    wait_for("the peers to have the segment", async || {
        [&*second, &*third].iter().all(|node| sealed(node).last().0 == 1)
    })
    .await;
    let path = sealed(first).segments()[0].path();
    first.stop().await;
    first.disk.handle().remove(&path).unwrap();
    // Without their manifests, the peers offer no copy.
    for peer in [&*second, &*third] {
        peer.disk.handle().remove(&Manifest::path(ShardId(1))).unwrap();
    }
    let commit_then_offer_copy = async {
        // This outlasts the delay after which the first shard would return to its preferred leader, the first node.
        for _ in 0..80 {
            second.execute(Command::Probe).await;
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        assert_eq!(second.scrub().await.scrub_findings, 1);
    };
    tokio::join!(first.start(), commit_then_offer_copy);
    assert_eq!(first.scrub().await.scrub_findings, 0);
    cluster.stop().await;
}

/// The command that merges the segments `first` and `first + 1`. The merge runs after the next seal.
fn merge_two(first: u64) -> Command {
    let [first, last, drops] = [first, first + 1, 0].map(SegmentOrdinal);
    Command::Merge { first, last, level: Level(1), drops }
}

/// Merges two segments, and waits until the first two nodes have done so.
async fn merge_on_peers(cluster: &mut Cluster, first: u64) {
    cluster.nodes[0].execute(merge_two(first)).await;
    cluster.add_segment().await;
    for node in &cluster.nodes[..2] {
        wait_for("the peers to have merged", async || has_merged(node, first)).await;
    }
}

fn has_merged(node: &Node, first: u64) -> bool {
    node.manifest().segments().iter().any(|info| (info.span.first.0, info.span.last.0) == (first, first + 1))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_segment_that_peers_have_merged_is_replaced_by_the_merged_segment() {
    let mut cluster = Cluster::start().await;
    cluster.add_segment().await;
    cluster.add_segment().await;
    let disk = cluster.nodes[2].disk.clone();
    // The third node cannot create the output of its own merge.
    disk.fail_under(&format!("{SHARD_DIR}/0000000001-0000000002.L1.tmp"), Operation::Create, ErrorKind::Other);
    merge_on_peers(&mut cluster, 1).await;
    assert!(!has_merged(&cluster.nodes[2], 1));
    disk.flip(&segment_path(&cluster.nodes[2], 0), IN_FIRST_BLOCK, 1);
    assert_eq!(cluster.nodes[2].scrub().await.corrupt_segments, 0);
    assert!(has_merged(&cluster.nodes[2], 1));
    assert_intact(&cluster, 2).await;

    // The peers merge a lost segment with one that the stopped node never had.
    let path = segment_path(&cluster.nodes[2], 1);
    cluster.nodes[2].stop().await;
    disk.handle().remove(&path).unwrap();
    cluster.add_segment().await;
    merge_on_peers(&mut cluster, 3).await;
    cluster.nodes[2].start().await;
    assert!(has_merged(&cluster.nodes[2], 3));
    cluster.add_segment().await;
    assert_intact(&cluster, 2).await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_power_cut_at_any_step_of_a_repair_is_repaired_by_the_next_start() {
    let mut cluster = Cluster::start().await;
    cluster.add_segment().await;
    let path = segment_path(&cluster.nodes[2], 0);
    let intact = cluster.nodes[2].disk.bytes(&path);
    for steps in 1..100 {
        let node = &mut cluster.nodes[2];
        node.disk.flip(&path, IN_FIRST_BLOCK, 1);
        node.disk.power_off_after(steps);
        node.scrub().await;
        let is_complete = node.disk.handle().list(SHARD_DIR).is_ok();
        let crashed = node.disk.crash(Survives::Sectors(steps));
        node.stop().await;
        node.disk = crashed;
        node.start().await;
        assert_eq!(node.read().await.unwrap(), cluster.sent, "after {steps} steps");
        until_repaired(node).await;
        assert_eq!(node.disk.bytes(&path), intact, "after {steps} steps");
        assert_intact(&cluster, 2).await;
        if is_complete {
            return cluster.stop().await;
        }
    }
    panic!("the repair never completed");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_erasure_waits_until_the_quarantined_file_is_deleted() {
    let mut cluster = Cluster::start().await;
    cluster.add_segment().await;
    let node = &cluster.nodes[2];
    let path = segment_path(node, 0);
    let reader = node.shard().read(|_, records| records.sealed().clone());
    node.disk.flip(&path, IN_FIRST_BLOCK, 1);
    assert_eq!(node.scrub().await.corrupt_segments, 0);
    assert!(temporary_files(&node.disk).iter().any(|name| name.contains(".quarantine")), "a reader still uses it");

    node.execute(Command::Erase { user: UserId(1) }).await;
    let is_pending = || node.shard().read(|state, _| !state.erasures().list().is_empty());
    wait_for("the segment to be rewritten", async || segment_path(node, 0) != path).await;
    assert!(is_pending());
    drop(reader);
    wait_for("the erasure to complete", async || !is_pending()).await;
    let names = node.disk.handle().list(SHARD_DIR).unwrap();
    assert!(!names.iter().any(|name| format!("{SHARD_DIR}/{name}").starts_with(&path)), "{names:?}");
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_standalone_node_reports_corruption_until_the_file_is_restored_and_rebuilds_its_state_store() {
    let disk = FaultyDisk::new();
    let options = SequencerOptions { shards: 1, row_cache_bytes: 0, ..options() };
    let world = World::on(&disk, options).await;
    world.group(1, &[2]).await;
    let shard = world.shard_of(group());
    for _ in 0..2 {
        world.send(text(group(), 2, "sealed")).await;
        shard.seal().await.unwrap();
    }
    shard.execute(merge_two(1)).await.unwrap();
    shard.seal().await.unwrap();
    wait_for("a state store", async || shard.read(|_, records| records.sealed().manifest().store_mark().0 > 0)).await;
    let sequencer = &world.sequencer;

    let store = StateCache::path(ShardId(0));
    disk.damage(&store, |bytes| bytes.fill(0xFF));
    assert_eq!(scrub(sequencer, NodeId(1)).await.scrub_findings, 1);
    wait_for("the store to be rebuilt", async || disk.bytes(&store).iter().any(|byte| *byte != 0xFF)).await;

    let path = shard.read(|_, records| records.sealed().segments()[0].path().to_owned());
    let backup = disk.bytes(&path);
    disk.flip(&path, IN_FIRST_BLOCK, 1);
    sequencer.schedule_scrubs(Some(Duration::from_millis(50)), 1 << 20);
    wait_for("a scheduled scrub to find the corruption", async || sequencer.health().unrepaired_segments == 1).await;
    assert!(shard.troubles().iter().any(|what| what.contains(&path)), "{:?}", shard.troubles());
    disk.handle().remove(&path).unwrap();
    disk.handle().create(&path).unwrap().write_at(&backup, 0).unwrap();
    wait_for("the restored file to be used", async || sequencer.health().corrupt_segments == 0).await;
    world.stop().await;
}
