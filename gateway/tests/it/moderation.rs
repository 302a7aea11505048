//! Reports and moderators' removals, over HTTP.

use axum::Router;
use axum::routing::post;
use gateway::node::Node;
use serde_json::{Value, json};
use skein_test_support::{wait_for, within_timeout};
use tokio::net::TcpListener;

use crate::backend_api::{Api, text};
use crate::raw::{register, start, start_with};
use crate::standalone_gateway::any;

const SECRET: &str = "whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw";

/// Registers a user, and returns their client and their id.
async fn user(node: &Node, name: &str) -> (Api, String) {
    let tokens = register(node, name).await;
    (Api::admin(node).with_bearer(&tokens.access_token), tokens.user.to_string())
}

fn column(list: &Value, field: &str) -> Value {
    list.as_array().unwrap().iter().map(|item| item[field].clone()).collect()
}

/// The items of a report, each as "FIELD: TEXT".
fn items(list: &Value) -> Vec<String> {
    let words = |item: &Value| text(item.pointer("/message/content").unwrap_or(&item["text"]));
    list.as_array().unwrap().iter().map(|item| format!("{}: {}", text(&item["field"]), words(item))).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn reports_reach_only_moderators_count_once_and_are_rate_limited() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let (events, mut received) = tokio::sync::mpsc::unbounded_channel();
    let record = move |body: String| async move { drop(events.send(body)) };
    tokio::spawn(axum::serve(listener, Router::new().route("/", post(record))).into_future());
    let dir = tempfile::tempdir().unwrap();
    let node =
        start_with(dir.path(), |config| (config.limits.user_reports, config.admin_listen) = (3, Some(any()))).await;
    let ((ann, ann_id), (ben, ben_id)) = (user(&node, "ann").await, user(&node, "ben").await);
    let mut admin = Api::admin(&node);
    admin.address = node.admin_addr().unwrap();
    admin.ok("webhook.set", json!({"name": "desk", "url": url, "secret": SECRET, "reports": true})).await;
    let (operator, mut desk) =
        (admin.create_key("ops", &["operator", "reports"]).await, admin.create_key("desk", &["reports"]).await);
    desk.address = node.http_addr();

    let group = ben.ok("group.create", json!({"name": "tea", "members": [ann_id]})).await["conversation"].take();
    let seq = ben.send(&group, "an insult").await["seq_ids"][0].take();
    ben.ok("message.edit", json!({"conversation": group, "seq_id": seq, "content": "kind words"})).await;
    let seen_by_ben = async || {
        let history = ben.ok("message.history", json!({"conversation": group})).await;
        (history, ben.ok("signal.list", json!({"all": true})).await)
    };
    let before = seen_by_ben().await;
    let of_message = json!({"conversation": group, "seq_id": seq, "reason": "harassment", "text": "my own words"});
    let of_user = json!({"user": ben_id, "reason": "spam"});
    let of_group = json!({"conversation": group, "reason": "other"});
    let reports = [("message.report", &of_message), ("user.report", &of_user), ("group.report", &of_group)];
    for (operation, request) in reports {
        for is_duplicate in [false, true] {
            assert_eq!(ann.ok(operation, request.clone()).await["duplicate"], is_duplicate, "{operation}");
        }
    }
    assert_eq!(seen_by_ben().await, before);
    let body = within_timeout("an event", received.recv()).await.unwrap();
    let event = &serde_json::from_str::<Value>(&body).unwrap()["events"][0];
    assert_eq!((&event["type"], &event["report"]["report"]), (&json!("report.created"), &json!(1)), "{body}");
    assert!(event["report"]["user"] == ben_id && !body.contains("words"), "{body}");

    ben.ok("message.recall", json!({"conversation": group, "seq_id": seq})).await;
    let details = desk.ok("report.get", json!({"report": 1})).await;
    assert_eq!(items(&details["reported"]), ["message: an insult", "message: kind words"]);
    assert_eq!((&details["current"], &details["report"]["text"]), (&json!([]), &json!("my own words")));
    operator.ok("report.resolve", json!({"report": 2, "status": "dismissed", "note": "no spam"})).await;
    for (request, numbers, next) in [
        (json!({"status": "open", "limit": 1}), json!([1]), 1),
        (json!({"status": "open", "limit": 1, "after": 1}), json!([3]), 0),
        (json!({"status": "dismissed"}), json!([2]), 0),
        (json!({"newest_first": true, "limit": 2}), json!([3, 2]), 2),
    ] {
        let page = desk.ok("report.list", request).await;
        assert_eq!((column(&page["reports"], "report"), &page["next_after"]), (numbers, &json!(next)));
        assert_eq!(page["open"], 2);
    }
    for report in [1, 3] {
        desk.ok("report.resolve", json!({"report": report, "status": "actioned", "drop_content": true})).await;
    }
    assert_eq!(desk.ok("report.get", json!({"report": 1})).await["reported"], json!([]));
    for (operation, request) in reports {
        assert!(ann.refusal(operation, request.clone()).await.starts_with("429 rate_limited"), "{operation}");
    }

    let old_key = admin.create_key("old", &["moderation", "groups", "users", "operator"]).await;
    for operation in ["report.list", "report.get", "report.resolve", "moderation.remove"] {
        assert!(old_key.refusal(operation, json!({})).await.starts_with("403 scope_missing"), "{operation}");
    }
    wait_for("the moderators' reads to be audited", async || {
        let audited = admin.ok("admin.list_audit", json!({"operations": ["report.get"]})).await;
        let actors = column(&audited["entries"], "actor");
        if actors == json!(["key:desk", "key:desk"]) { Ok(()) } else { Err(actors) }
    })
    .await;
    node.drain().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_moderator_sees_and_removes_everything_that_a_user_has_shown() {
    let dir = tempfile::tempdir().unwrap();
    let node = start(dir.path()).await;
    let ((ann, ann_id), (ben, ben_id)) = (user(&node, "ann").await, user(&node, "ben").await);
    let desk = Api::admin(&node).create_key("desk", &["reports"]).await;
    let group = ben.ok("group.create", json!({"name": "BAD 1", "members": [ann_id]})).await["conversation"].take();
    ben.ok(
        "group.set",
        json!({"conversation": group, "set": {"description": "BAD 2", "avatar": "BAD 4", "extra": "BAD 4a"}}),
    )
    .await;
    ben.ok("group.announce", json!({"conversation": group, "text": "BAD 3"})).await;
    ben.ok("profile.set", json!({"nickname": "BAD 5", "avatar": "BAD 6", "bio": "BAD 7", "extra": "BAD 8"})).await;
    ben.ok("friend.request", json!({"user": ann_id, "greeting": "BAD 9"})).await;
    ben.ok("group.nickname", json!({"conversation": group, "nickname": "BAD 10"})).await;
    ben.ok("group.member_extra", json!({"conversation": group, "extra": "BAD 10a"})).await;
    let hers = ann.send(&group, "hello").await["seq_ids"][0].take();
    ben.ok("message.react", json!({"conversation": group, "seq_id": hers, "reaction": "BAD11"})).await;
    let direct = ben.ok("conversation.open", json!({"user": ann_id})).await["conversation"].take();
    let his = ben.send(&direct, "BAD 12").await["seq_ids"][0].take();

    let of_message = json!({"conversation": direct, "seq_id": his, "reason": "hate"});
    ann.ok("group.report", json!({"conversation": group, "reason": "hate"})).await;
    ann.ok("user.report", json!({"user": ben_id, "conversation": group, "seq_id": hers, "reason": "hate"})).await;
    ann.ok("message.report", of_message.clone()).await;
    desk.ok("report.resolve", json!({"report": 3, "status": "dismissed"})).await;
    assert_eq!(ann.ok("message.report", of_message).await["duplicate"], true, "it has not changed");

    let (mut reported, mut left) = (Vec::new(), Vec::new());
    for number in 1..=3 {
        let details = desk.ok("report.get", json!({"report": number})).await;
        let report = &details["report"];
        for item in details["current"].as_array().unwrap() {
            let request = json!({
                "field": item["field"], "conversation": report["conversation"], "seq_id": report["seq_id"],
                "user": report["user"], "recipient": report["reporter"], "reaction": item["text"],
            });
            desk.ok("moderation.remove", request.clone()).await;
            desk.ok("moderation.remove", request).await;
        }
        let details = desk.ok("report.get", json!({"report": number})).await;
        reported.extend(items(&details["reported"]));
        left.extend(items(&details["current"]));
    }
    let expected = "group.name: BAD 1, group.description: BAD 2, group.announcement: BAD 3, group.avatar: BAD 4, \
        group.extra: BAD 4a, profile.nickname: BAD 5, profile.avatar: BAD 6, profile.bio: BAD 7, profile.extra: BAD 8, \
        friend.greeting: BAD 9, group.nickname: BAD 10, group.member_extra: BAD 10a, \
        message.reaction: BAD11, message: BAD 12";
    assert_eq!((reported.join(", ").as_str(), left.join(", ").as_str()), (expected, "group.name: Group"));
    for (operation, request) in [
        ("group.get", json!({"conversation": group})),
        ("group.members", json!({"conversation": group})),
        ("profile.get", json!({"names": ["ben"]})),
        ("friend.list", json!({})),
        ("signal.list", json!({"all": true})),
        ("message.reactors", json!({"conversation": group, "seq_id": hers})),
        ("message.history", json!({"conversation": direct})),
        ("message.history", json!({"conversation": group})),
    ] {
        let seen = ann.ok(operation, request).await;
        assert!(!seen.to_string().contains("BAD"), "{operation}: {seen}");
    }
    let again = ann.ok("user.report", json!({"user": ben_id, "reason": "spam"})).await;
    assert_eq!(again["duplicate"], true, "the first report is still open");

    // A text that its author has replaced, and the nickname of a member who has left.
    for announcement in ["BAD 13", "fine"] {
        ben.ok("group.announce", json!({"conversation": group, "text": announcement})).await;
    }
    ann.ok("group.nickname", json!({"conversation": group, "nickname": "BAD 14"})).await;
    ben.ok("group.kick", json!({"conversation": group, "users": [ann_id]})).await;
    let history = async || ben.ok("message.history", json!({"conversation": group})).await;
    let before = history().await;
    let records = before["records"].as_array().unwrap();
    let replaced = records.iter().find(|record| record.to_string().contains("BAD 13")).unwrap();
    for _ in 0..2 {
        let request = json!({"field": "message", "conversation": group, "seq_id": replaced["seq_id"]});
        desk.ok("moderation.remove", request).await;
        desk.ok("moderation.remove", json!({"field": "group.nickname", "conversation": group, "user": ann_id})).await;
    }
    let after = history().await.to_string();
    assert!(!after.contains("BAD") && after.contains("fine") && after.contains("hello"), "{after}");
    node.drain().await;
}
