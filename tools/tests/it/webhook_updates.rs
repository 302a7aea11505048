//! An update of a webhook changes only what it names.

use serde_json::{Value, json};

use crate::support::test_node::TestNode;

const SECRET: &str = "whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw";

#[test]
fn a_webhook_keeps_the_url_and_the_events_that_an_update_omits() {
    let node = TestNode::new();
    let set = |more: &[&str]| node.admin(&[&["webhook", "set", "desk", "log"], more].concat())[0]["events"].take();
    let call = |mut request: Value| {
        request["name"] = "desk".into();
        node.admin(&["call", "webhook.set", &request.to_string()]);
        node.admin(&["webhook", "list"]).pop().map(|row| json!([row["url"], row["events"]]))
    };
    assert_eq!(set(&[]), json!(["messages", "groups", "presence"]));
    assert_eq!(set(&["--events", "reports"]), json!(["reports"]));
    assert_eq!(set(&[]), json!(["reports"]));
    assert_eq!(call(json!({"secret": SECRET})), Some(json!(["log", ["reports"]])));
    assert_eq!(call(json!({"groups": true})), Some(json!(["log", ["groups", "reports"]])));
    assert_eq!(call(json!({"reports": false})), Some(json!(["log", ["groups"]])));
    assert_eq!(call(json!({})), None);
}

#[test]
fn a_bots_webhook_keeps_its_url_when_it_gets_a_new_secret() {
    let node = TestNode::new();
    node.sign_in("alice");
    let call = |operation: &str, request: Value| {
        node.run(&["call", operation, &request.to_string(), "-o", "json"]).done().json().remove(0)
    };
    let bot = call("bot.create", json!({"name": "echo"}))["user"].take();
    call("bot.webhook", json!({"bot": bot, "url": "log"}));
    assert_eq!(call("bot.webhook", json!({"bot": bot, "secret": SECRET}))["url"], "log");
    assert_ne!(call("bot.webhook", json!({"bot": bot}))["url"], "log");
}
