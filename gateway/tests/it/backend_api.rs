//! The backend API over HTTP: service keys, `Skein-Act-As`, the user directory, groups, moderation and system messages.

use std::net::SocketAddr;

use gateway::auth::AdminKey;
use gateway::config::Registration;
use gateway::node::Node;
use gateway::wire::operation::{Operation, Who};
use gateway::wire::proto;
use sequencer::{Clock, SystemClock};
use serde_json::{Value, json};
use skein_test_support::wait_for;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::raw::{Raw, hello, register, start, start_with};
use crate::standalone_gateway::{any, gateway_of, node};

const ALL_SCOPES: &[&str] = &["act-as", "users", "tokens", "groups", "moderation", "system"];

/// An HTTP client with a bearer token.
#[derive(Clone)]
pub struct Api {
    pub address: SocketAddr,
    pub bearer: String,
    extra_headers: String,
}

impl Api {
    pub fn admin(node: &Node) -> Api {
        let bearer = AdminKey::load(&node.admin_key_file()).unwrap().token(SystemClock.now());
        Api { address: node.http_addr(), bearer, extra_headers: String::new() }
    }

    pub fn with_bearer(&self, bearer: &str) -> Api {
        Api { bearer: bearer.into(), ..self.clone() }
    }

    pub fn acting_as(&self, user: &str) -> Api {
        Api { extra_headers: format!("{}Skein-Act-As: {user}\r\n", self.extra_headers), ..self.clone() }
    }

    pub async fn create_key(&self, name: &str, scopes: &[&str]) -> Api {
        let created = self.ok("service_key.create", json!({"name": name, "scopes": scopes})).await;
        self.with_bearer(&text(&created["key"]))
    }

    /// Creates a user and returns their id.
    pub async fn create_user(&self, name: &str) -> String {
        text(&self.ok("user.create", json!({"name": name})).await["user"])
    }

    /// Sends a text and returns the reply, which holds either a seq_id or a refusal.
    pub async fn send(&self, conversation: &Value, content: &str) -> Value {
        self.ok("message.send", json!({"messages": [{"conversation": conversation, "content": content}]})).await
    }

    async fn history(&self, conversation: &Value) -> Vec<Value> {
        self.ok("message.history", json!({"conversation": conversation})).await["records"].as_array().unwrap().clone()
    }

    /// The names of the users on all pages of a listing.
    async fn list_names(&self, query: &str, limit: usize) -> Vec<String> {
        let (mut names, mut after) = (Vec::new(), json!("0"));
        loop {
            let page = self.ok("user.list", json!({"query": query, "limit": limit, "after": after})).await;
            let users = page["users"].as_array().unwrap();
            assert!(users.len() <= limit, "{page}");
            names.extend(users.iter().map(|user| text(&user["name"])));
            after = page["next_after"].clone();
            if after == "0" {
                names.sort();
                return names;
            }
        }
    }

    /// The number of records from the system user in the caller's system log.
    async fn count_system_messages(&self) -> usize {
        let log = self.ok("signal.list", json!({"all": true})).await;
        log["records"].as_array().unwrap().iter().filter(|record| record["sender"] == "0").count()
    }

    pub async fn ok(&self, operation: &str, body: Value) -> Value {
        let (status, reply) = self.post(operation, body).await;
        assert_eq!(status, 200, "{operation}: {reply}");
        reply
    }

    /// Returns the refusal of a request as "STATUS NAME: MESSAGE".
    pub async fn refusal(&self, operation: &str, body: Value) -> String {
        let (status, reply) = self.post(operation, body).await;
        assert_ne!(status, 200, "{operation}: {reply}");
        format!("{status} {}: {}", text(&reply["error"]["name"]), text(&reply["error"]["message"]))
    }

    pub async fn post(&self, operation: &str, body: Value) -> (u16, Value) {
        let (Api { address, bearer, extra_headers }, body) = (self, body.to_string());
        let headers = format!("Host: x\r\nConnection: close\r\nAuthorization: Bearer {bearer}\r\n{extra_headers}");
        let request = format!("POST /v1/{operation} HTTP/1.1\r\n{headers}Content-Length: {}\r\n\r\n{body}", body.len());
        let (mut stream, mut response) = (TcpStream::connect(address).await.unwrap(), String::new());
        stream.write_all(request.as_bytes()).await.unwrap();
        stream.read_to_string(&mut response).await.unwrap();
        let (head, body) = response.split_once("\r\n\r\n").unwrap();
        (head.split(' ').nth(1).unwrap().parse().unwrap(), serde_json::from_str(body).unwrap())
    }
}

pub fn text(value: &Value) -> String {
    value.as_str().unwrap_or_else(|| panic!("not a string: {value}")).to_owned()
}

#[track_caller]
pub fn assert_begins(refusal: String, expected: &str) {
    assert!(refusal.starts_with(expected), "{refusal}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_user_gets_a_display_name_which_a_retry_does_not_restore() {
    let dir = tempfile::tempdir().unwrap();
    let node = start(dir.path()).await;
    let shop = Api::admin(&node).create_key("shop", ALL_SCOPES).await;
    for (nickname, code) in [("a\u{202e}b".to_owned(), "bad_field"), ("a".repeat(10_000), "too_long")] {
        let refusal = shop.refusal("user.create", json!({"name": "ann", "nickname": nickname})).await;
        assert!(refusal.contains(code) && refusal.contains("nickname"), "{refusal}");
    }
    let request_id = uuid::Uuid::from_slice(&crate::raw::new_id()).unwrap().to_string();
    let request = json!({"name": "ann", "nickname": "Ann 李", "request_id": request_id});
    let nickname = async || shop.ok("profile.get", json!({"names": ["ann"]})).await["profiles"][0]["nickname"].clone();
    shop.ok("user.create", request.clone()).await;
    assert_eq!(nickname().await, "Ann 李");
    shop.acting_as("ann").ok("profile.set", json!({"nickname": "Annie"})).await;
    shop.ok("user.create", request).await;
    assert_eq!(nickname().await, "Annie");
    node.drain().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_revoked_key_or_a_missing_scope_is_refused_and_nothing_is_stored() {
    let dir = tempfile::tempdir().unwrap();
    let node = start(dir.path()).await;
    let admin = Api::admin(&node);
    let (full, narrow) = (admin.create_key("full", ALL_SCOPES).await, admin.create_key("narrow", &["tokens"]).await);
    let ann = full.create_user("ann").await;
    let notes = full.acting_as("ann").ok("conversation.open", json!({"user": ann})).await["conversation"].clone();
    let message = json!({"messages": [{"conversation": notes, "content": "hello"}]});

    let refusal = narrow.refusal("user.create", json!({"name": "ben"})).await;
    assert_eq!(refusal, "403 scope_missing: user.create needs a service key with the scope users");
    let refusal = narrow.acting_as("ann").refusal("message.send", message.clone()).await;
    assert_eq!(refusal, "403 scope_missing: Skein-Act-As needs a service key with the scope act-as");
    assert_begins(
        full.refusal("message.send", message.clone()).await,
        "403 scope_missing: message.send runs as a user",
    );

    let refusal = full.acting_as("ann").refusal("user.list", json!({})).await;
    assert!(refusal.ends_with("or a service key without Skein-Act-As"), "{refusal}");

    admin.ok("service_key.revoke", json!({"name": "full"})).await;
    let revoked = "401 unauthenticated: the service key is unknown or has been revoked";
    assert_eq!(full.refusal("user.create", json!({"name": "ben"})).await, revoked);
    assert_eq!(full.acting_as("ann").refusal("message.send", message).await, revoked);
    assert_eq!(admin.with_bearer("sksvc_").refusal("user.list", json!({})).await, revoked);

    assert!(admin.history(&notes).await.is_empty());
    assert!(admin.list_names("ben", 10).await.is_empty());
    let keys = admin.ok("service_key.list", json!({})).await["keys"].clone();
    assert_eq!(keys, json!([{"name": "narrow", "scopes": ["tokens"], "created_ms": keys[0]["created_ms"]}]));
    node.drain().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_service_key_gives_no_administrator_rights_and_no_reusable_token() {
    let dir = tempfile::tempdir().unwrap();
    let node = start(dir.path()).await;
    let key = Api::admin(&node).create_key("full", ALL_SCOPES).await;
    let ben = key.create_user("ben").await;
    key.create_user("admin").await;
    let is_reserved =
        |operation: &Operation| operation.about().who == Who::Admin && operation.service_scope().is_none();
    for operation in Operation::requests().filter(is_reserved) {
        for caller in [key.clone(), key.acting_as("admin")] {
            assert_begins(caller.refusal(operation.name(), json!({})).await, "403 forbidden");
        }
    }
    let reset = json!({"user": ben, "new": "a new password"});
    assert_begins(key.refusal("account.password", reset.clone()).await, "403 scope_missing");
    assert_begins(key.acting_as("admin").refusal("account.password", reset).await, "401 bad_credentials");
    for id in ["0", "id/0"] {
        assert_begins(key.acting_as(id).refusal("conversation.list", json!({})).await, "404 no_such_user");
    }
    let exchange = json!({"key": key.bearer, "act_as": "ben"});
    assert_begins(key.refusal("service_key.exchange", exchange).await, "403 forbidden");
    let mut raw = Raw::connect(&node).await;
    let error = raw.call::<proto::HelloReply>(Operation::Hello, &hello(&key.bearer)).await.unwrap_err();
    assert!(error.message.contains("a service key is valid only as the bearer token"), "{error:?}");
    node.drain().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_key_acts_as_a_user_under_the_rules_of_that_user() {
    let dir = tempfile::tempdir().unwrap();
    let node = start(dir.path()).await;
    let admin = Api::admin(&node);
    let key = admin.create_key("shop", &["act-as", "users"]).await;
    let (zoe_id, ben_id) = (key.create_user("Zoë").await, key.create_user("ben").await);
    let (zoe, ben) = (key.acting_as("Zoë"), key.acting_as(&ben_id));
    let direct = zoe.ok("conversation.open", json!({"name": "ben"})).await["conversation"].clone();
    zoe.send(&direct, "hello").await;
    ben.ok("block.add", json!({"user": zoe_id})).await;
    assert_eq!(zoe.send(&direct, "blocked").await["refusals"][0]["error"]["name"], "not_allowed");
    let records = ben.history(&direct).await;
    assert_eq!((records.len(), text(&records[0]["sender"])), (1, zoe_id.clone()));

    let refusal = |caller: Api| async move { caller.refusal("conversation.list", json!({})).await };
    assert_begins(refusal(key.acting_as("nobody")).await, "404 no_such_user: cannot act as \"nobody\"");
    assert_begins(refusal(key.acting_as("")).await, "400 bad_field: Skein-Act-As");
    assert_begins(refusal(zoe.acting_as("ben")).await, "400 bad_field: Skein-Act-As");
    let user_token = register(&node, "cam").await.access_token;
    assert_begins(refusal(ben.with_bearer(&user_token)).await, "403 forbidden: Skein-Act-As needs a service key");
    assert_begins(refusal(ben.with_bearer("")).await, "401 unauthenticated");
    admin.ok("account.disable", json!({"user": zoe_id})).await;
    assert_begins(refusal(zoe).await, "422 account_disabled");

    key.create_user(&ben_id).await;
    assert_begins(refusal(ben).await, &format!("400 bad_field: {ben_id} is one user's id and another user's name"));
    assert_eq!(key.acting_as(&format!("id/{ben_id}")).history(&direct).await.len(), 1);
    let namesake = key.acting_as(&format!("name/{ben_id}"));
    assert_begins(namesake.refusal("message.history", json!({"conversation": direct})).await, "404");
    node.drain().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backend_creates_lists_and_searches_users_and_mints_their_tokens() {
    let dir = tempfile::tempdir().unwrap();
    let node = start_with(dir.path(), |config| config.auth.registration = Registration::Closed).await;
    let admin = Api::admin(&node);
    let key = admin.create_key("shop", &["users", "tokens"]).await;
    let create = json!({"name": "Ann", "password": "ann-password", "request_id": uuid::Uuid::now_v7().to_string()});
    let ann = key.ok("user.create", create.clone()).await;
    assert_eq!(key.ok("user.create", create).await, ann, "a retry");
    assert_eq!(key.ok("account.login", json!({"name": "ann", "password": "ann-password"})).await["user"], ann["user"]);

    let mut names: Vec<String> = (10..35).map(|number| format!("shopper-{number}")).collect();
    for name in &names {
        key.create_user(name).await;
    }
    let deleted = key.ok("user.find", json!({"names": [names.remove(3)]})).await["users"][0]["user"].clone();
    admin.ok("account.delete", json!({"user": deleted})).await;
    assert_eq!(key.list_names("SHOPPER", 7).await, names);
    let everyone = key.list_names("", 3).await;
    assert_eq!(everyone, key.list_names("", 500).await);
    assert!(names.iter().all(|name| everyone.contains(name)), "{everyone:?}");

    let minted = key.ok("user.mint_tokens", json!({"names": ["Ann"]})).await;
    let as_ann = key.with_bearer(&text(&minted["tokens"][0]["access_token"]));
    as_ann.ok("profile.set", json!({"nickname": "安娜 Straße"})).await;
    for query in ["安娜", "strasse", "aNN"] {
        assert_eq!(key.list_names(query, 10).await, ["Ann"], "{query}");
    }
    node.drain().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backend_manages_a_private_group_without_being_a_member() {
    let dir = tempfile::tempdir().unwrap();
    let node = start(dir.path()).await;
    let admin = Api::admin(&node);
    let (full, key) = (admin.create_key("full", ALL_SCOPES).await, admin.create_key("groups", &["groups"]).await);
    let (ann, ben, cam) = (full.create_user("ann").await, full.create_user("ben").await, full.create_user("cam").await);
    let dan = full.create_user("dan").await;
    let group = full.acting_as("ann").ok("group.create", json!({"name": "tea"})).await["conversation"].clone();
    full.acting_as("ben").ok("friend.policy", json!({"who": 3})).await;
    let in_group = |mut body: Value| {
        body["conversation"] = group.clone();
        body
    };
    assert_eq!(key.ok("group.get", in_group(json!({}))).await["set"]["name"], "tea");
    let refusal = key.refusal("group.kick", in_group(json!({"users": [ann]}))).await;
    assert_eq!(refusal, "403 not_allowed: the owner cannot be removed: transfer the group first");
    let changes = [
        ("group.add", json!({"users": [ben, cam]})),
        ("group.set", json!({"set": {"name": "coffee", "joining": 2}})),
        ("group.announce", json!({"text": "be kind"})),
        ("group.mute", json!({"muted": {"user": cam, "until_ms": 4_000_000_000_000_u64}})),
        ("group.role", json!({"roles": {"admin": true, "users": [ben]}})),
        ("group.nickname", json!({"user": ann, "nickname": "founder"})),
        ("group.member_extra", json!({"user": ann, "extra": "gold"})),
        ("conversation.expire", json!({"lifetime_ms": 86_400_000})),
        ("group.transfer", json!({"user": ben})),
        ("group.kick", json!({"users": [ann]})),
    ];
    for (operation, body) in changes.clone() {
        key.ok(operation, in_group(body)).await;
    }
    let records = full.acting_as("ben").history(&group).await;
    assert_eq!(records.iter().map(|record| text(&record["sender"])).collect::<Vec<_>>(), vec!["0"; changes.len()]);
    assert_eq!(full.acting_as("cam").send(&group, "hello").await["refusals"][0]["error"]["name"], "muted");
    full.acting_as("dan").ok("group.join", in_group(json!({}))).await;
    let approved = key.ok("group.approve", in_group(json!({"users": [dan], "accept": true}))).await;
    assert_eq!(approved["changed"], json!([dan]));

    let info = key.ok("group.get", in_group(json!({}))).await;
    assert_eq!(
        [&info["set"]["name"], &info["owner"], &info["announcement"]].map(text),
        ["coffee", ben.as_str(), "be kind"]
    );
    assert_eq!(key.ok("group.members", in_group(json!({}))).await["members"].as_array().unwrap().len(), 3);
    assert_begins(key.refusal("message.history", in_group(json!({}))).await, "403 scope_missing");
    full.acting_as("dan").send(&group, "spam").await;
    let sweeping = in_group(json!({"users": [dan], "remove_seconds": 3600}));
    assert_begins(key.refusal("group.ban", sweeping.clone()).await, "403 scope_missing: remove_seconds");
    assert_eq!(key.ok("group.ban", in_group(json!({"users": [dan]}))).await["changed"], json!([dan]));
    assert_eq!(full.ok("group.ban", sweeping).await["removed_messages"], 1);
    assert_begins(key.refusal("group.add", in_group(json!({"users": [dan]}))).await, "403 banned");
    assert_eq!(key.ok("group.bans", in_group(json!({}))).await["bans"][0]["user"], json!(dan));
    assert_eq!(key.ok("group.unban", in_group(json!({"users": [dan]}))).await["changed"], json!([dan]));
    key.ok("group.dissolve", in_group(json!({}))).await;
    assert_eq!(key.ok("group.members", in_group(json!({}))).await["members"], json!([]));
    node.drain().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_moderator_reads_what_the_members_have_cleared_and_recalls_messages() {
    let dir = tempfile::tempdir().unwrap();
    let node = start(dir.path()).await;
    let admin = Api::admin(&node);
    let (full, key) = (admin.create_key("full", ALL_SCOPES).await, admin.create_key("mod", &["moderation"]).await);
    let (ann, _) = (full.acting_as(&full.create_user("ann").await), full.create_user("ben").await);
    let direct = ann.ok("conversation.open", json!({"name": "ben"})).await["conversation"].clone();
    ann.send(&direct, "polite").await;
    ann.ok("message.edit", json!({"conversation": direct, "seq_id": 1, "content": "rude"})).await;
    for member in [ann, full.acting_as("ben")] {
        member.ok("conversation.clear", json!({"conversation": direct, "upto_seq": 2})).await;
        assert!(member.history(&direct).await.is_empty());
    }
    assert_eq!(key.history(&direct).await[0]["content"], "rude");
    key.ok("message.recall", json!({"conversation": direct, "seq_id": 1})).await;
    assert_eq!(key.history(&direct).await[0]["removed"], true);
    node.drain().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn system_messages_reach_a_user_a_group_and_everyone() {
    let dir = tempfile::tempdir().unwrap();
    let node = start(dir.path()).await;
    let key = Api::admin(&node).create_key("full", ALL_SCOPES).await;
    let (ann_tokens, _) = (register(&node, "ann").await, key.create_user("ben").await);
    let (ann, ben) = (key.acting_as("ann"), key.acting_as("ben"));
    let group = ann.ok("group.create", json!({"name": "tea"})).await["conversation"].clone();
    ann.ok("group.set", json!({"conversation": group, "set": {"admins_post": true}})).await;
    ann.ok("friend.policy", json!({"who": 3})).await;
    let bot = text(&ann.ok("bot.create", json!({"name": "helper"})).await["user"]);
    let (mut connection, _) = Raw::attached(&node, &ann_tokens.access_token, None).await;

    let id = uuid::Uuid::now_v7().to_string();
    let requests = [
        ("system.send", json!({"conversation": group, "text": "to the group", "request_id": id})),
        ("system.send", json!({"user": ann_tokens.user.to_string(), "text": "to ann", "request_id": id})),
        ("system.broadcast", json!({"text": "to everyone", "request_id": id})),
    ];
    for (operation, request) in requests {
        let (first, retry) = (key.ok(operation, request.clone()).await, key.ok(operation, request.clone()).await);
        assert_eq!([&first["seq_id"], &first["broadcast"]], [&retry["seq_id"], &retry["broadcast"]]);
        let expected = text(&request["text"]);
        let is_expected = |record: &proto::Record| record.sender == 0 && record.content.ends_with(expected.as_bytes());
        while !connection.deliver().await.records.iter().any(is_expected) {}
    }
    let is_done = async || key.ok("system.broadcasts", json!({})).await["broadcasts"][0]["done"] == true;
    wait_for("the broadcast to finish", is_done).await;
    assert_eq!((ann.count_system_messages().await, ben.count_system_messages().await), (2, 1));
    assert_eq!(key.acting_as(&bot).count_system_messages().await, 0);
    let list = ann.ok("conversation.list", json!({})).await;
    let row = list["conversations"].as_array().unwrap().iter().find(|row| row["conversation"] == group).unwrap();
    assert_eq!((&row["unread"], &row["last"]["content"]), (&json!(1), &json!("to the group")), "{row}");

    key.ok("message.recall", json!({"conversation": group, "seq_id": row["last"]["seq_id"]})).await;
    assert!(ann.history(&group).await.iter().all(|record| record["content"] != "to the group"));
    ann.ok("group.dissolve", json!({"conversation": group})).await;
    assert_begins(key.refusal("system.send", json!({"conversation": group, "text": "late"})).await, "422 dissolved");
    node.drain().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_standalone_gateway_accepts_a_key_until_it_is_revoked() {
    let dir = tempfile::tempdir().unwrap();
    let core = node(dir.path(), any()).await;
    let gateway = gateway_of(vec![core.gateways_addr().unwrap()]).await;
    let admin = Api::admin(&core);
    let key = Api { address: gateway.http_addr(), ..admin.create_key("shop", &["act-as", "users", "system"]).await };
    key.create_user("ann").await;
    let ann = key.acting_as("ann");
    let group = ann.ok("group.create", json!({"name": "tea"})).await["conversation"].clone();
    assert_eq!(ann.send(&group, "hello").await["seq_ids"], json!([2]));
    assert_eq!(key.ok("system.send", json!({"conversation": group, "text": "notice"})).await["seq_id"], 3);
    assert_begins(key.refusal("message.history", json!({"conversation": group})).await, "403 scope_missing");
    assert_begins(key.refusal("service_key.list", json!({})).await, "403 forbidden");
    let exchange = json!({"key": key.bearer, "act_as": "ann"});
    assert_begins(key.refusal("service_key.exchange", exchange).await, "403 forbidden");

    admin.ok("service_key.revoke", json!({"name": "shop"})).await;
    assert_begins(key.refusal("user.list", json!({})).await, "401 unauthenticated");
    assert_begins(ann.refusal("conversation.list", json!({})).await, "401 unauthenticated");
    gateway.drain().await;
    core.drain().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_profile_keeps_the_fields_that_a_request_omits() {
    let dir = tempfile::tempdir().unwrap();
    let node = start(dir.path()).await;
    let shop = Api::admin(&node).create_key("shop", ALL_SCOPES).await;
    shop.create_user("ann").await;
    for (request, expected) in [
        (json!({"nickname": "Ann", "avatar": "a.png", "bio": "geese", "extra": "1"}), ["Ann", "a.png", "geese", "1"]),
        (json!({"nickname": "Annie"}), ["Annie", "a.png", "geese", "1"]),
        (json!({"avatar": "", "extra": "2"}), ["Annie", "", "geese", "2"]),
        (json!({"bio": "ducks", "keep": 0}), ["", "", "ducks", ""]),
    ] {
        shop.acting_as("ann").ok("profile.set", request).await;
        let profile = shop.ok("profile.get", json!({"names": ["ann"]})).await["profiles"][0].take();
        assert_eq!(["nickname", "avatar", "bio", "extra"].map(|field| profile[field].as_str().unwrap()), expected);
    }
    node.drain().await;
}
