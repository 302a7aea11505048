//! Calls on real processes: through a failover, a split, a restart and copies.

use prost::Message;
use serde_json::{Value, json};
use skein_protocol::operation::Operation;
use skein_protocol::proto;
use skein_test_support::wait_for_blocking;

use crate::backend_api::{call, post};
use crate::split;
use crate::streams::support::{Chat, Device};
use crate::support::cluster::TestCluster;
use crate::support::test_node::TestNode;

const LONG_TIMEOUTS: [&str; 2] = ["--set=calls.ring_timeout=10m", "--set=calls.silence_timeout=1h"];

/// The 1:1 of the writer with `peer`.
fn direct(chat: &Chat, peer: &str) -> Chat {
    let opened = call(&chat.http, &chat.key, Some("writer"), "conversation.open", json!({"name": peer}));
    Chat { conversation: opened["conversation"].clone(), ..chat.clone() }
}

fn ring(chat: &Chat) -> u64 {
    let request = json!({"endpoint": "1", "client_msg_id": uuid::Uuid::now_v7().to_string()});
    chat.call("writer", "call.start", request)["seq_id"].as_u64().unwrap()
}

fn text_of(chat: &Chat, seq: u64) -> Value {
    chat.call("writer", "message.history", json!({"from_seq": seq}))["records"][0]["content"].take()
}

/// Waits until the device has got a push of this kind that `is_wanted`. It calls `cause` before each look.
fn expect_push<M: Message + Default>(
    device: &mut Device,
    push: Operation,
    cause: impl Fn(&mut Device),
    is_wanted: impl Fn(M) -> bool,
) {
    wait_for_blocking(push.name(), || {
        cause(device);
        let frames = device.queued_frames().into_iter().filter(|frame| frame.header.operation == push.number());
        frames.map(|frame| M::decode(frame.body).unwrap()).any(&is_wanted)
    });
}

/// Connects the callee to each running node and to the standalone gateway in turn, and signals through the next one.
fn signal_everywhere(cluster: &TestCluster, chat: &Chat, seq: u64, endpoint: u64) {
    let token = cluster.env.mint("reader");
    let nodes = cluster.running.keys().map(|node| (&cluster.machines[node].clients, &cluster.machines[node].http));
    let servers = Vec::from_iter(nodes.chain([(&cluster.env.listen, &cluster.env.http)]));
    let id = u128::from_str_radix(chat.conversation.as_str().unwrap(), 16).unwrap();
    let conversation = skein_protocol::convert::id_bytes(id);
    let keep_alive = proto::CallSignal { conversation, seq_id: seq, endpoint, ..Default::default() };
    for ((clients, _), (_, http)) in servers.iter().zip(servers.iter().cycle().skip(1)) {
        let signal = |device: &mut Device| {
            device.send(Operation::SignalCall, &keep_alive);
            chat.at(http).call(
                "writer",
                "call.signal",
                json!({"seq_id": seq, "endpoint": "1", "number": 1, "data": http}),
            );
        };
        let is_it = |got: proto::CallSignal| got.data == **http;
        expect_push(&mut Device::attach(clients, &token), Operation::CallSignalHint, signal, is_it);
    }
}

#[test]
fn one_answer_wins_among_all_nodes_and_calls_go_on_through_a_failover_and_a_split() {
    let args = LONG_TIMEOUTS.map(String::from).into();
    let mut cluster = TestCluster::builder().shards(1).zones().server_args(args).gateway().start();
    cluster.wait_for_members(&[1, 2, 3]);
    let group = Chat::create(&cluster.env);
    let (chat, unanswered) = (direct(&group, "reader"), direct(&group, "owner"));
    let (seq, ringing) = (ring(&chat), ring(&unanswered));
    let answer = |node: u64| {
        let request = json!({"conversation": chat.conversation, "seq_id": seq, "endpoint": node.to_string()});
        let (http, key) = (cluster.machines[&node].http.clone(), chat.key.clone());
        std::thread::spawn(move || {
            let ask = || Some(post(&http, &key, Some("reader"), "call.answer", request.clone()));
            let is_final = |reply: &Value| reply["error"]["retry_after_ms"].as_u64().unwrap_or(0) == 0;
            (wait_for_blocking("a final reply", || ask().filter(is_final))["is_here"] == true).then_some(node)
        })
    };
    let winners = Vec::from_iter([1, 2, 3].map(answer).into_iter().filter_map(|thread| thread.join().unwrap()));
    let [winner] = winners[..] else { panic!("{winners:?} have won") };

    let leader = cluster.run("status --wait")["shards"][0]["leader"].as_u64().unwrap();
    cluster.kill(leader);
    signal_everywhere(&cluster, &chat, seq, winner);
    cluster.spawn(leader, &[]);
    cluster.wait_until_ready(leader);
    cluster.wait_for_members(&[1, 2, 3]);
    cluster.command("set-replicas 3").done();
    split::split(&cluster, "--all");
    signal_everywhere(&cluster, &chat, seq, winner);

    let mut late = Device::attach(&cluster.env.listen, &cluster.env.mint("owner"));
    expect_push(&mut late, Operation::CallHint, |_| (), |call: proto::Call| (call.seq_id, call.state) == (ringing, 1));
    assert_eq!(chat.call("writer", "call.end", json!({"seq_id": seq, "endpoint": "1"}))["state"], 5);
}

#[test]
fn an_open_call_outlasts_a_restart_and_ends_in_a_copy() {
    let mut node = TestNode::unstarted(tempfile::tempdir().unwrap()).with_server_args(&LONG_TIMEOUTS);
    node.start();
    let group = Chat::create(&node);
    let (answered, ringing) = (direct(&group, "reader"), direct(&group, "owner"));
    assert_eq!([ring(&answered), ring(&ringing)], [1, 1]);
    answered.call("reader", "call.answer", json!({"seq_id": 1, "endpoint": "2"}));
    let list = call(&node.http, &group.key, Some("reader"), "conversation.list", json!({}));
    assert_eq!(list["conversations"][0]["last"]["extras"]["call"]["state"], 2, "{list}");
    let (backup, export) = (node.path("backup"), node.path("all.jsonl"));
    node.save(&backup);
    node.export("all.jsonl");
    node.kill();
    node.start();
    assert_eq!([&answered, &ringing].map(|chat| text_of(&chat.at(&node.http), 1)), ["Call in progress", "Call"]);

    let restore = ["backup", "restore", "--keep-sessions", backup.to_str().unwrap(), "--shards=3"];
    let import = ["import", export.to_str().unwrap(), "--dev", "--shards=1"];
    for command in [&restore[..], &import[..]] {
        let dir = tempfile::tempdir().unwrap();
        node.run(&[command, &["--data-dir", dir.path().join("data").to_str().unwrap()][..]].concat()).done();
        let copy =
            TestNode::with(dir, vec!["--set=calls.ring_timeout=1s".into(), "--set=calls.silence_timeout=3s".into()]);
        let texts = || [&answered, &ringing].map(|chat| text_of(&chat.at(&copy.http), 1));
        wait_for_blocking(format!("the calls to end after {command:?}"), || texts() == ["Call", "Missed call"]);
        ring(&answered.at(&copy.http));
    }
}
