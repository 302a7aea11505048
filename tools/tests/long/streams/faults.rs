//! Streams through restarts, restores, failovers and splits.

use serde_json::json;

use super::support::{Chat, Device, FINISHED, INTERRUPTED, OPEN, append_until_received};
use crate::split;
use crate::support::cluster::TestCluster;
use crate::support::test_node::TestNode;

const SHORT_IDLE: &str = "--set=limits.stream_idle_seconds=1";
const LONG_IDLE: &str = "--set=limits.stream_idle_seconds=600";

#[test]
fn after_a_restart_a_stream_resumes_or_ends_and_in_a_copy_it_ends() {
    let mut node = TestNode::unstarted(tempfile::tempdir().unwrap()).with_server_args(&[LONG_IDLE]);
    node.start();
    let chat = Chat::create(&node);
    let (resumed, abandoned) = (chat.open_with("one"), chat.open_with("lost"));
    let (backup, export) = (node.path("backup"), node.path("all.jsonl"));
    node.save(&backup);
    node.export("all.jsonl");

    node.kill();
    node.start();
    let chat = chat.at(&node.http);
    assert_eq!([chat.append_refusal(resumed, 3, " two"), chat.finish_refusal(resumed, 3, "")], ["bad_range"; 2]);
    chat.finish(resumed, chat.append(resumed, 0, "one two"), "");

    node.kill();
    let mut node = node.with_server_args(&[SHORT_IDLE]);
    node.start();
    let chat = chat.at(&node.http);
    assert_eq!(
        [chat.ended(abandoned), chat.stored(resumed)],
        [json!([INTERRUPTED, "…"]), json!([FINISHED, "one two"])]
    );

    let restore = ["backup", "restore", "--keep-sessions", backup.to_str().unwrap(), "--shards=3"];
    let import = ["import", export.to_str().unwrap(), "--dev", "--shards=1"];
    for (command, edits) in [(&restore[..4], json!(1)), (&restore[..], json!(1)), (&import[..], json!(null))] {
        let dir = tempfile::tempdir().unwrap();
        node.run(&[command, &["--data-dir", dir.path().join("data").to_str().unwrap()]].concat()).done();
        let copy = TestNode::with(dir, vec![SHORT_IDLE.into()]);
        let chat = chat.at(&copy.http);
        assert_eq!(chat.ended(abandoned), json!([INTERRUPTED, "…"]), "{command:?}");
        assert_eq!(chat.records_from(abandoned)[0]["changes"]["edits"], edits, "{command:?}");
    }
}

/// Appends through each running node, until devices on all of them and on the standalone gateway have got pieces.
fn append_everywhere(cluster: &TestCluster, chat: &Chat, seq: u64, text: &mut String) {
    let token = cluster.env.mint("reader");
    let nodes = cluster.running.keys().map(|node| (&cluster.machines[node].clients, &cluster.machines[node].http));
    for (clients, http) in nodes.chain([(&cluster.env.listen, &cluster.env.http)]) {
        append_until_received(&chat.at(http), seq, text, &mut Device::attach(clients, &token));
        assert_eq!(chat.at(http).get(seq), json!([OPEN, text]));
    }
}

#[test]
fn a_stream_keeps_its_text_through_the_loss_of_its_leader_and_a_split() {
    let mut cluster = TestCluster::builder().shards(1).zones().server_args(vec![LONG_IDLE.into()]).gateway().start();
    cluster.wait_for_members(&[1, 2, 3]);
    let chat = Chat::create(&cluster.env);
    let (seq, mut text) = (chat.open(), String::new());
    append_everywhere(&cluster, &chat, seq, &mut text);

    let leader = cluster.run("status --wait")["shards"][0]["leader"].as_u64().unwrap();
    cluster.kill(leader);
    let assert_kept = |text: &str| {
        // A follower may have missed the last pieces.
        let kept = chat.get(seq);
        assert!(kept[0] == OPEN && kept[1] != "" && text.starts_with(kept[1].as_str().unwrap()), "{kept} of {text}");
    };
    assert_kept(&text);
    cluster.spawn(leader, &[]);
    cluster.wait_until_ready(leader);
    cluster.wait_for_members(&[1, 2, 3]);
    append_everywhere(&cluster, &chat, seq, &mut text);

    cluster.command("set-replicas 3").done();
    split::split(&cluster, "--all");
    assert_kept(&text);
    append_everywhere(&cluster, &chat, seq, &mut text);
    chat.finish(seq, 0, &text);
    assert_eq!((chat.stored(seq), chat.records_from(seq).len()), (json!([FINISHED, text]), 2));
}
