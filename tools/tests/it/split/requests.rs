//! Requests that are under way during splits, on a node with every shard and on a node with none.

use serde_json::json;

use super::api::{Api, message};
use crate::backend_api::{count_system_messages, wait_for_broadcasts};

#[test]
fn no_request_fails_or_is_left_half_done_while_shards_are_split() {
    let mut cluster = super::start(2);
    cluster.join(4, 1);
    cluster.wait_until_ready(4);
    let local = Api::new(&cluster, 1);
    let remote = Api { http: cluster.machine(4).http, ..local.clone() };
    let audience: Vec<_> = (0..8).map(|number| local.create_user(format!("listener-{number}"))).collect();
    std::thread::scope(|scope| {
        // The clients stop when their senders are dropped, also if a split fails.
        let mut running = Vec::new();
        for (node, api) in [&local, &remote].into_iter().enumerate() {
            for (kind, round) in [direct_chat, group_chat, account_deletion].into_iter().enumerate() {
                let (sender, stop) = std::sync::mpsc::channel::<()>();
                running.push(sender);
                let is_running = move |_: &u32| stop.try_recv() == Err(std::sync::mpsc::TryRecvError::Empty);
                scope.spawn(move || {
                    (0..).take_while(is_running).for_each(|n| round(api, &format!("{node}-{kind}-{n}")))
                });
            }
        }
        // Shard 0 stores the metadata, and so does its child, shard 2.
        for shard in ["0", "2", "1"] {
            remote.call("system.broadcast", json!({"text": shard}));
            super::split(&cluster, shard);
        }
    });
    assert_eq!(super::live_shards(&cluster), [3, 4, 5, 6, 7]);
    wait_for_broadcasts(&remote.http, &remote.key);
    for user in audience {
        assert_eq!(count_system_messages(&local.http, &local.key, &user.name), 3, "{}", user.name);
    }
}

fn direct_chat(api: &Api, tag: &str) {
    let [ann, ben] = ["ann", "ben"].map(|name| api.create_user(format!("{name}-{tag}")));
    let chat = ann.open(&ben);
    let request = message(&chat, "hello");
    let first = ann.call("message.send", request.clone());
    ann.call("friend.request", json!({"user": ben.id}));
    ben.call("friend.accept", json!({"user": ann.id}));
    assert_eq!(ann.call("message.send", request)["server_msg_ids"], first["server_msg_ids"]);
    for _ in 0..3 {
        ben.call("block.add", json!({"user": ann.id}));
        ann.assert_cannot_send(&chat);
        ben.call("block.remove", json!({"user": ann.id}));
        let seq = ann.send(&chat, "again");
        assert_ne!(ben.listed(&chat)["unread"], 0);
        ben.call("receipt.read", json!({"moves": [{"conversation": chat, "seq_id": seq}]}));
        assert_eq!(ben.listed(&chat)["unread"], 0);
    }
}

fn group_chat(api: &Api, tag: &str) {
    let [ann, ben] = ["ann", "ben"].map(|name| api.create_user(format!("{name}-{tag}")));
    let group = ann.call("group.create", json!({"name": tag, "members": [ben.id]}))["conversation"].take();
    let seq = ann.send(&group, "hello");
    ben.call("message.forward", json!({"conversation": group, "seq_ids": [seq], "to_conversation": group}));
    ben.call("message.report", json!({"conversation": group, "seq_id": seq, "reason": "spam"}));
    ann.call("message.recall", json!({"conversation": group, "seq_id": seq}));
    let history = ben.call("message.history", json!({"conversation": group}));
    assert_eq!(history["records"].as_array().unwrap().len(), 4, "{history}");
    ann.call("group.dissolve", json!({"conversation": group}));
    ben.assert_cannot_send(&group);
}

/// Deleting an account visits every shard several times.
fn account_deletion(api: &Api, tag: &str) {
    let [ann, ben] = ["ann", "ben"].map(|name| api.create_user(format!("{name}-{tag}")));
    let chat = ann.open(&ben);
    let group = ann.call("group.create", json!({"name": tag, "members": [ben.id]}))["conversation"].take();
    api.call("user.delete", json!({"user": ben.id}));
    ann.assert_cannot_send(&chat);
    assert_eq!(ann.call("group.members", json!({"conversation": group}))["members"].as_array().unwrap().len(), 1);
    assert_eq!(api.call("user.list", json!({"query": ann.name}))["users"][0]["user"], ann.id);
}
