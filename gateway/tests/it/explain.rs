//! `admin.explain_message`: what it reports after each thing that can keep a message from a user.

use serde_json::{Value, json};
use skein_test_support::wait_for;

use crate::backend_api::{Api, text};
use crate::raw::{Raw, register, start};

/// The flags that are set for a recipient, followed by the codes of its findings.
fn summarize(recipient: &Value) -> String {
    let flags = ["may_see", "delivered", "read", "pushed"].into_iter().filter(|flag| recipient[*flag] == true);
    let codes = recipient["findings"].as_array().unwrap().iter().map(|finding| finding["code"].as_str().unwrap());
    flags.chain(codes).collect::<Vec<_>>().join(" ")
}

#[tokio::test(flavor = "multi_thread")]
async fn each_member_is_explained_by_what_happened_to_them() {
    let dir = tempfile::tempdir().unwrap();
    let node = start(dir.path()).await;
    let admin = Api::admin(&node);
    let mut users = Vec::new();
    for name in ["sender", "reader", "muter", "blocker", "leaver", "joiner", "hider", "silent", "sleeper", "stranger"] {
        let tokens = register(&node, name).await;
        users.push((admin.with_bearer(&tokens.access_token), tokens.user.to_string()));
    }
    let [sender, reader, muter, blocker, leaver, joiner, hider, silent, sleeper, stranger] = &users[..] else {
        unreachable!()
    };
    let members = [reader, muter, blocker, leaver, hider, silent, sleeper].map(|(_, id)| id);
    let group = sender.0.ok("group.create", json!({"name": "tea", "members": members})).await["conversation"].clone();
    leaver.0.ok("group.leave", json!({"conversation": group})).await;
    muter.0.ok("conversation.set", json!({"conversation": group, "muted_until_ms": u64::MAX})).await;
    blocker.0.ok("block.add", json!({"user": sender.1})).await;
    sleeper.0.ok("device.register", json!({"device": "phone", "provider": "log", "token": "t"})).await;
    let seq = sender.0.send(&group, "private words").await["seq_ids"][0].clone();
    sender.0.ok("group.add", json!({"conversation": group, "users": [joiner.1]})).await;
    reader.0.ok("receipt.read", json!({"moves": [{"conversation": group, "seq_id": seq}]})).await;
    hider.0.ok("message.hide", json!({"conversation": group, "seq_id": seq})).await;
    let _connected = Raw::attached(&node, &silent.0.bearer, None).await;

    let message = json!({"conversation": group, "seq_id": seq});
    let explanation = admin.ok("admin.explain_message", message.clone()).await;
    assert!(!explanation.to_string().contains("private words"));
    let facts = ["state", "sender_name", "segment"].map(|field| text(&explanation[field]));
    assert_eq!(facts, ["stored", "sender", ""]);
    assert_eq!(explanation["replicas"][0]["has_message"], true);
    let recipients = explanation["recipients"].as_array().unwrap();
    let summary_of = |name: &str| summarize(recipients.iter().find(|one| one["name"] == name).unwrap());
    assert!(summary_of("sender").ends_with("sender"));
    assert_eq!(summary_of("reader"), "may_see delivered read");
    assert_eq!(summary_of("muter"), "may_see offline no_device_token muted");
    assert_eq!(summary_of("blocker"), "may_see blocked offline no_device_token");
    assert_eq!(summary_of("silent"), "may_see no_receipt no_device_token");
    assert_eq!(["leaver", "joiner", "hider"].map(summary_of), ["left_before", "joined_later", "hidden"]);
    let outsider = admin.ok("admin.explain_message", json!({"conversation": group, "user": stranger.1})).await;
    assert_eq!(summarize(&outsider["recipients"][0]), "not_member");

    let of_sleeper = json!({"conversation": group, "seq_id": seq, "user": sleeper.1});
    let summary = async || summarize(&admin.ok("admin.explain_message", of_sleeper.clone()).await["recipients"][0]);
    wait_for("the push notification", async || summary().await.contains("pushed")).await;
    assert_eq!(summary().await, "may_see pushed offline");

    admin.ok("admin.seal_shards", json!({})).await;
    assert_ne!(admin.ok("admin.explain_message", message).await["segment"], "");
    node.drain().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn each_way_to_remove_a_message_is_told_apart() {
    let dir = tempfile::tempdir().unwrap();
    let node = start(dir.path()).await;
    let admin = Api::admin(&node);
    let tokens = register(&node, "ann").await;
    let ann = admin.with_bearer(&tokens.access_token);
    let group = ann.ok("group.create", json!({"name": "tea"})).await["conversation"].clone();
    let send = async || ann.send(&group, "hello").await["seq_ids"][0].clone();
    let state = async |seq: &Value| {
        text(&admin.ok("admin.explain_message", json!({"conversation": group, "seq_id": seq})).await["state"])
    };
    let (recalled, erased) = (send().await, send().await);
    ann.ok("message.recall", json!({"conversation": group, "seq_id": recalled})).await;
    ann.ok("conversation.expire", json!({"conversation": group, "lifetime_ms": 1000})).await;
    let expired = send().await;
    wait_for("the message to expire", async || state(&expired).await != "stored").await;
    admin.ok("admin.erase_user", json!({"name": "ann"})).await;
    assert_eq!(
        [state(&recalled).await, state(&erased).await, state(&expired).await],
        ["recalled", "erased", "expired"]
    );
    admin.ok("admin.trim", json!({"conversation": group, "before_seq": erased})).await;
    assert_eq!(state(&recalled).await, "trimmed");
    node.drain().await;
}
