//! What the services have stored or begun before a split holds after it. Each test splits the only shard, and then the
//! child that stores the metadata.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering;

use serde_json::{Value, json};
use skein_test_support::wait_for_blocking;

use super::api::{Api, User, message};
use crate::support::cluster::TestCluster;
use crate::support::process::wait_for_command;
use crate::support::search::{found_in_files, secret};
use crate::webhooks::{Receiver, receiver_config_args, run_webhook_command};

/// Enough conversations that both children of a split almost always get some.
const PEERS: usize = 10;

/// Creates users, and opens the 1:1 conversation of `user` with each.
fn open_chats<'a>(api: &'a Api, user: &User<'_>) -> Vec<(User<'a>, Value)> {
    let peers = (0..PEERS).map(|number| api.create_user(format!("peer-{number}")));
    peers.map(|peer| (user.open(&peer), peer)).map(|(chat, peer)| (peer, chat)).collect()
}

#[test]
fn retries_blocks_receipts_files_and_erasures_hold_across_splits() {
    let cluster = super::start(1);
    let (env, api) = (&cluster.env, Api::new(&cluster, 1));
    let ann = api.create_user("ann".into());
    let chats = open_chats(&api, &ann);
    let [early, late, kept] = ["early", "late", "kept"].map(secret);
    let mut sent = Vec::new();
    for (number, (peer, chat)) in chats.iter().enumerate() {
        ann.send(chat, &early);
        let request = message(chat, if number == 0 { &late } else { &kept });
        sent.push((peer.call("message.send", request.clone()), request));
        ann.call("receipt.read", json!({"moves": [{"conversation": chat, "seq_id": 2}]}));
        peer.call("block.add", json!({"user": ann.id}));
    }
    ["alice", "bob"].iter().for_each(|name| env.sign_in(name));
    let old_file = send_file(&cluster, "before");
    env.admin(&["shard", "seal", "--all"]);
    let on_disk = |node| found_in_files(&cluster.data(node), &[&early, &late, &kept]);
    wait_for_blocking("every node to store the texts", || (1..=3).all(|node| on_disk(node).len() == 3));

    env.admin(&["user", "erase", "ann", "--no-wait"]);
    ["0", "1"].iter().for_each(|shard| super::split(&cluster, shard));

    for ((peer, chat), (first, request)) in chats.iter().zip(sent) {
        let again = peer.call("message.send", request);
        assert_eq!((&again["seq_ids"], &again["server_msg_ids"]), (&first["seq_ids"], &first["server_msg_ids"]));
        assert_eq!(ann.listed(chat)["unread"], 0);
        ann.assert_cannot_send(chat);
    }
    assert_eq!(download(&cluster, &old_file), "before");
    assert_eq!(download(&cluster, &send_file(&cluster, "after")), "after");
    let audited = Value::from(env.admin(&["audit"])).to_string();
    assert!(audited.contains("admin.erase_user"), "{audited}");
    assert_eq!(env.admin(&["user", "erase", "peer-0"])[0]["done"], true);
    wait_for_command("the first erasure to finish", || env.admin(&["user", "erase", "--status"]).is_empty());
    (1..=3).for_each(|node| assert_eq!(on_disk(node), BTreeSet::from([kept.as_str()]), "node {node}"));
}

/// Sends a file from alice to bob, and returns its id.
fn send_file(cluster: &TestCluster, content: &str) -> String {
    let (env, file) = (&cluster.env, cluster.env.path("upload.txt"));
    std::fs::write(&file, content).unwrap();
    let put = env.run(&["media", "put", file.to_str().unwrap(), "--to", "bob", "--profile", "alice", "-o", "json"]);
    let media = put.done().json()[0]["media"].as_str().unwrap().to_owned();
    env.run(&["send", "--to", "bob", "--media", &media, "look", "--profile", "alice"]).done();
    media
}

fn download(cluster: &TestCluster, media: &str) -> String {
    let file = cluster.env.path(media);
    cluster.env.run(&["media", "get", media, "--out", file.to_str().unwrap(), "--profile", "bob"]).done();
    std::fs::read_to_string(file).unwrap()
}

#[test]
fn webhooks_and_pushes_continue_on_the_children_and_replay_from_a_position_of_the_parent() {
    let dirs = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let [hook, phones] = dirs.each_ref().map(|dir| Receiver::start(dir.path()));
    let mut args = receiver_config_args("push.providers.own", (dirs[1].path(), &phones), &[("kind", "webhook")]);
    args.push(format!("--set=webhook.ca_file={}", hook.ca_file.display()));
    let cluster = super::start_with(1, args);
    let api = Api::new(&cluster, 1);
    let ann = api.create_user("ann".into());
    let chats = open_chats(&api, &ann);
    for (peer, _) in &chats {
        peer.call("device.register", json!({"device": "phone", "provider": "own", "token": peer.name}));
    }
    let send_to_all = || chats.iter().for_each(|(_, chat)| _ = ann.send(chat, "hello"));
    run_webhook_command(&cluster.env, &["set", "archive", &hook.url(), "--events", "messages", "--secret-stdin"])
        .done();

    // The receiver refuses everything, so the children inherit events that their parent has not delivered.
    hook.answering.status.store(503, Ordering::SeqCst);
    ann.send(&chats[0].1, "first");
    let first = hook.next().1;
    let position = first["events"][0]["position"].as_str().unwrap();
    assert!(position.starts_with("0-"), "{position}");
    chats[1..].iter().for_each(|(_, chat)| _ = ann.send(chat, "first"));
    for shard in ["0", "1"] {
        send_to_all();
        super::split(&cluster, shard);
    }
    hook.told.try_iter().for_each(drop);
    hook.answering.status.store(204, Ordering::SeqCst);
    send_to_all();
    receive_in_order(&hook, 4, |_| true);

    run_webhook_command(&cluster.env, &["replay", "archive", "--from", position]).done();
    receive_in_order(&hook, 4, |body| body["begun"] != first["begun"]);

    let mut unnotified: BTreeSet<&str> = chats.iter().map(|(peer, _)| peer.name.as_str()).collect();
    while !unnotified.is_empty() {
        let (_, push) = phones.next();
        if push["seq"] == 4 {
            unnotified.remove(push["token"].as_str().unwrap());
        }
    }
}

/// Reads the requests that `counts` until every conversation's records 1 to `last` have arrived, without a gap.
fn receive_in_order(hook: &Receiver, last: u64, counts: impl Fn(&Value) -> bool) {
    let mut newest = BTreeMap::<String, u64>::new();
    while newest.values().filter(|seq| **seq == last).count() < PEERS {
        let (_, body) = hook.next();
        for event in body["events"].as_array().unwrap().iter().filter(|_| counts(&body)) {
            let seq = event["record"]["seq_id"].as_u64().unwrap();
            let newest = newest.entry(event["record"]["conversation"].to_string()).or_default();
            assert!(seq <= *newest + 1, "after record {newest}: {event}");
            *newest = seq.max(*newest);
        }
    }
}
