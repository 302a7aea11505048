//! The pre-send hook of a node, over HTTP.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use axum::Router;
use axum::routing::post;
use fanout::before_send::OnFailure;
use gateway::config::{Config, Span};
use gateway::node::Node;
use serde_json::{Value, json};
use skein_test_support::within_timeout;
use tempfile::TempDir;
use tokio::net::TcpListener;
use tokio::sync::mpsc::{UnboundedReceiver, unbounded_channel};

use crate::backend_api::{Api, text};
use crate::external_login::Issuer;
use crate::raw::{register, start_with};

pub const SECRET: &str = "whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw";

/// A node with a mock hook, and two users.
struct Fixture {
    node: Node,
    /// Each message that the hook was asked about.
    asked: UnboundedReceiver<Value>,
    /// Makes the hook refuse everything.
    refuses_all: Arc<AtomicBool>,
    ann: Api,
    ann_id: String,
    ben: Api,
    ben_id: String,
    _files: (TempDir, tempfile::NamedTempFile),
}

impl Fixture {
    async fn start(change: impl FnOnce(&mut Config)) -> Fixture {
        let refuses_all = Arc::<AtomicBool>::default();
        let (url, asked) = start_receiver("messages", refuses_all.clone()).await;
        let (dir, secret_file) = (tempfile::tempdir().unwrap(), tempfile::NamedTempFile::new().unwrap());
        std::fs::write(&secret_file, SECRET).unwrap();
        let node = start_with(dir.path(), |config| {
            (config.before_send.url, config.before_send.secret_file) = (url, secret_file.path().into());
            config.before_send.deadline = Span(Duration::from_secs(10));
            change(config);
        })
        .await;
        let [(ann, ann_id), (ben, ben_id)] = [register(&node, "ann").await, register(&node, "ben").await]
            .map(|tokens| (Api::admin(&node).with_bearer(&tokens.access_token), tokens.user.to_string()));
        Fixture { node, asked, refuses_all, ann, ann_id, ben, ben_id, _files: (dir, secret_file) }
    }

    /// Opens the 1:1 conversation of the two users.
    async fn direct(&self) -> Value {
        self.ann.ok("conversation.open", json!({"user": self.ben_id})).await["conversation"].take()
    }

    /// Creates a group of the two users.
    async fn group(&self) -> Value {
        self.ann.ok("group.create", json!({"name": "tea", "members": [self.ben_id]})).await["conversation"].take()
    }

    /// Sends texts in one request. Returns "ok" or the error's name for each.
    async fn send_all(&self, messages: &[(&Value, &str)]) -> Vec<String> {
        let list: Vec<Value> = messages.iter().map(|(to, text)| json!({"conversation": to, "content": text})).collect();
        let reply = self.ann.ok("message.send", json!({"messages": list})).await;
        let mut outcomes = vec!["ok".to_owned(); messages.len()];
        for refusal in reply["refusals"].as_array().unwrap() {
            outcomes[refusal["position"].as_u64().unwrap() as usize] = text(&refusal["error"]["name"]);
        }
        outcomes
    }

    /// The text messages that the second user reads in a conversation.
    async fn stored(&self, conversation: &Value) -> Vec<String> {
        let page = self.ben.ok("message.history", json!({"conversation": conversation})).await;
        let texts = page["records"].as_array().unwrap().iter().filter(|record| record["kind"] == 1);
        texts.map(|record| text(&record["content"])).collect()
    }

    /// Returns the messages that the hook was asked about since the last call.
    fn take_asked(&mut self) -> Vec<Value> {
        std::iter::from_fn(|| self.asked.try_recv().ok()).collect()
    }
}

/// Starts a server that reports each item of a request's `list`, and answers with a verdict on it. Returns its URL.
pub async fn start_receiver(list: &'static str, refuses_all: Arc<AtomicBool>) -> (String, UnboundedReceiver<Value>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let (url, (report, reported)) = (format!("http://{}", listener.local_addr().unwrap()), unbounded_channel());
    let answer = move |body: String| async move {
        let body: Value = serde_json::from_str(&body).unwrap();
        let mut verdicts = Vec::new();
        for item in body[list].as_array().unwrap() {
            report.send(item.clone()).unwrap();
            verdicts.extend(verdict_on(item, refuses_all.load(Ordering::SeqCst)));
        }
        json!({"verdicts": verdicts}).to_string()
    };
    tokio::spawn(axum::serve(listener, Router::new().route("/", post(answer))).into_future());
    (url, reported)
}

fn verdict_on(message: &Value, refuses_all: bool) -> Option<Value> {
    match message["content"].as_str().unwrap_or_default() {
        "forgotten" => None,
        content if content.contains("garbled") => Some(json!({"verdict": 7})),
        content if refuses_all || content.contains("pills") => Some(json!({"verdict": "refuse", "reason": null})),
        _ => Some(json!({"verdict": "allow", "reason": null})),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_hook_and_webhooks_name_the_recipient_of_a_direct_message() {
    let mut fixture = Fixture::start(|_| {}).await;
    let (admin, (url, mut events)) = (Api::admin(&fixture.node), start_receiver("events", Arc::default()).await);
    admin.ok("webhook.set", json!({"name": "archive", "url": url, "secret": SECRET, "messages": true})).await;
    let (direct, ann, ben) = (fixture.direct().await, fixture.ann_id.clone(), fixture.ben_id.clone());
    fixture.ann.send(&direct, "hello").await;
    let reply = fixture.ben.send(&direct, "good morning").await["seq_ids"][0].take();
    admin.ok("message.recall", json!({"conversation": direct, "seq_id": reply})).await;

    let recipients: Vec<Value> = fixture.take_asked().iter().map(|message| message["recipient"].clone()).collect();
    assert_eq!(recipients, [ben.as_str(), ann.as_str()]);
    for (kind, recipient) in [("message.stored", &ben), ("message.stored", &ann), ("message.recalled", &ann)] {
        let event = within_timeout("an event", events.recv()).await.unwrap();
        assert_eq!((&event["type"], &event["recipient"]), (&json!(kind), &json!(recipient)), "{event}");
    }
    fixture.node.drain().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn no_bad_verdict_lets_a_refused_message_through() {
    let fixture = Fixture::start(|config| config.before_send.on_failure = OnFailure::Allow).await;
    let group = fixture.group().await;
    let batch = [(&group, "pills"), (&group, "garbled"), (&group, "more pills"), (&group, "hello")];
    assert_eq!(fixture.send_all(&batch).await, ["declined", "ok", "declined", "ok"]);
    assert_eq!(fixture.send_all(&[(&group, "forgotten")]).await, ["ok"]);
    assert_eq!(fixture.send_all(&[(&group, "forgotten"), (&group, "pills")]).await, ["unchecked", "unchecked"]);
    assert_eq!(fixture.stored(&group).await, ["garbled", "hello", "forgotten"]);
    fixture.node.drain().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_bad_verdict_holds_back_only_its_message_and_later_ones_in_the_conversation() {
    let fixture = Fixture::start(|config| config.before_send.on_failure = OnFailure::Refuse).await;
    let (group, direct) = (fixture.group().await, fixture.direct().await);
    let batch = [(&group, "first"), (&group, "pills"), (&group, "garbled"), (&direct, "hello"), (&group, "last")];
    assert_eq!(fixture.send_all(&batch).await, ["ok", "declined", "unchecked", "ok", "unchecked"]);
    assert_eq!(fixture.stored(&group).await, ["first"]);
    assert_eq!(fixture.stored(&direct).await, ["hello"]);
    fixture.node.drain().await;
}

/// For each text other than a message: its field's name, an operation that sets it, and a request with this text.
fn requests_with(text: &str, group: &Value, seq_id: &Value, user: &str) -> Vec<(&'static str, &'static str, Value)> {
    let upload = |name: &str, mime: &str| {
        let sha256 = format!("{}=", "A".repeat(43));
        json!({"conversation": group, "name": name, "type": mime, "size": 9, "sha256": sha256})
    };
    vec![
        ("account.name", "account.register", json!({"name": text, "password": "a long password"})),
        ("account.name", "bot.create", json!({"name": format!("{text}-bot")})),
        ("friend.greeting", "friend.request", json!({"user": user, "greeting": text})),
        ("group.announcement", "group.announce", json!({"conversation": group, "text": text})),
        ("group.avatar", "group.set", json!({"conversation": group, "set": {"avatar": text}})),
        ("group.ban_reason", "group.ban", json!({"conversation": group, "users": [user], "reason": text})),
        ("group.description", "group.set", json!({"conversation": group, "set": {"name": "t", "description": text}})),
        ("group.extra", "group.set", json!({"conversation": group, "set": {"extra": text}})),
        ("group.extra", "group.create", json!({"name": "t", "extra": text, "members": [user]})),
        ("group.member_extra", "group.member_extra", json!({"conversation": group, "extra": text})),
        ("group.name", "group.set", json!({"conversation": group, "set": {"name": text}})),
        ("group.name", "group.create", json!({"name": text, "members": [user]})),
        ("group.nickname", "group.nickname", json!({"conversation": group, "nickname": text})),
        ("media.name", "media.create", upload(text, "image/png")),
        ("media.type", "media.create", upload("duck.png", &format!("image/png;note={text}"))),
        ("message.reaction", "message.react", json!({"conversation": group, "seq_id": seq_id, "reaction": text})),
        ("profile.avatar", "profile.set", json!({"avatar": text})),
        ("profile.bio", "profile.set", json!({"nickname": "Ann", "bio": text})),
        ("profile.extra", "profile.set", json!({"extra": text})),
        ("profile.nickname", "profile.set", json!({"nickname": text})),
        ("signal.content", "signal.send", json!({"user": user, "name": "call", "content": text})),
        ("signal.name", "signal.send", json!({"user": user, "name": text})),
    ]
}

fn check_all_texts(config: &mut Config) {
    (config.before_send.all_texts, config.before_send.on_failure) = (true, OnFailure::Refuse);
}

#[tokio::test(flavor = "multi_thread")]
async fn with_all_texts_no_text_reaches_other_users_without_the_hooks_consent() {
    let issuer = Issuer::new("corp", 1);
    let mut fixture = Fixture::start(|config| {
        check_all_texts(config);
        issuer.add_to_config(config, true);
    })
    .await;
    let (group, ben) = (fixture.group().await, fixture.ben_id.clone());
    let seq_id = fixture.ann.send(&group, "hello").await["seq_ids"][0].take();
    for (word, error) in [("pills", " declined: "), ("garbled", " unchecked: ")] {
        let external = ("account.name", "account.external", json!({"token": issuer.token(word, word)}));
        let mut requests = requests_with(word, &group, &seq_id, &ben);
        match word {
            // A user whose name is declined signs in under another.
            "pills" => assert!(!fixture.ann.ok(external.1, external.2).await.to_string().contains(word)),
            _ => requests.push(external),
        }
        fixture.take_asked();
        for (field, operation, request) in requests {
            let refusal = fixture.ann.refusal(operation, request).await;
            assert!(refusal.contains(error), "{operation}: {refusal}");
            let asked = fixture.take_asked();
            let message = asked.iter().find(|message| text(&message["content"]).contains(word)).unwrap();
            let recipient = if matches!(operation, "friend.request" | "signal.send") { ben.as_str() } else { "0" };
            assert_eq!((&message["field"], &message["recipient"]), (&json!(field), &json!(recipient)), "{operation}");
        }
    }
    for (operation, request) in [
        ("message.history", json!({"conversation": group})),
        ("conversation.list", json!({})),
        ("signal.list", json!({"all": true})),
        ("profile.get", json!({"names": ["ann", "pills", "pills-bot", "garbled", "garbled-bot"]})),
    ] {
        let seen = fixture.ben.ok(operation, request).await.to_string();
        assert!(!seen.contains("pills") && !seen.contains("garbled"), "{operation}: {seen}");
    }
    for (_, operation, request) in requests_with("ducks", &group, &seq_id, &ben) {
        fixture.ann.ok(operation, request).await;
    }
    fixture.node.drain().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn without_all_texts_the_hook_is_asked_only_about_messages() {
    let mut fixture = Fixture::start(|_| {}).await;
    let group = fixture.group().await;
    let seq_id = fixture.ann.send(&group, "hello").await["seq_ids"][0].take();
    for (_, operation, request) in requests_with("pills", &group, &seq_id, &fixture.ben_id) {
        fixture.ann.ok(operation, request).await;
    }
    let fields: Vec<Value> = fixture.take_asked().iter().map(|message| message["field"].clone()).collect();
    assert_eq!(fields, [""]);
    fixture.node.drain().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_hook_that_refuses_everything_stops_no_retry_no_removal_and_no_operator() {
    let fixture = Fixture::start(check_all_texts).await;
    let group = fixture.group().await;
    let seq_id = fixture.ann.send(&group, "hello").await["seq_ids"][0].take();
    let mut accepted = Vec::new();
    for (_, operation, mut request) in requests_with("ducks", &group, &seq_id, &fixture.ben_id) {
        if !matches!(operation, "profile.set" | "friend.request") {
            request["request_id"] = json!(uuid::Uuid::now_v7().to_string());
            accepted.push((operation, request.clone(), fixture.ann.ok(operation, request).await));
        }
    }
    fixture.refuses_all.store(true, Ordering::SeqCst);
    for (operation, request, first) in accepted {
        let again = fixture.ann.ok(operation, request).await;
        for field in ["user", "conversation", "seq_id", "media"] {
            assert_eq!(again[field], first[field], "{operation}");
        }
    }
    let announcement = json!({"conversation": group, "text": "geese"});
    assert!(fixture.ann.refusal("group.announce", announcement).await.contains(" declined: "));
    fixture.ann.ok("group.announce", json!({"conversation": group, "text": ""})).await;
    let removal = json!({"conversation": group, "seq_id": seq_id, "reaction": "ducks", "remove": true});
    fixture.ann.ok("message.react", removal).await;
    let backend = Api::admin(&fixture.node).create_key("shop", &["users", "groups"]).await;
    backend.create_user("cam").await;
    backend.ok("group.set", json!({"conversation": group, "set": {"name": "geese"}})).await;
    fixture.node.drain().await;
}
