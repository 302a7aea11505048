//! Tests the errors of every operation. Every error code in the operation table must have a test here.
//!
//! For all operations alike: a request without a token is `unauthenticated`, an admin operation is `forbidden` to
//! everyone else, and an unknown field in a JSON body is `bad_field`.

mod table;

use std::collections::BTreeMap;
use std::path::Path;

use fanout::Code;
use gateway::auth::AdminKey;
use gateway::node::Node;
use gateway::wire::operation::{Operation, Who};
use logstore::id::{ConversationId, UserId};
use sequencer::{Clock, SystemClock};
use serde_json::Value;

use self::table::{By, ELSEWHERE, table};
use crate::raw::http::post;
use crate::raw::{register, start_with};

/// The test fixture: the callers' tokens, and the values of the `$name` placeholders in the table.
struct Fixture {
    tokens: BTreeMap<&'static str, String>,
    names: BTreeMap<&'static str, String>,
}

impl Fixture {
    async fn create(node: &Node) -> Fixture {
        let admin = AdminKey::load(&node.admin_key_file()).unwrap().token(SystemClock.now());
        let mut tokens = BTreeMap::from([("", String::new()), ("boss", admin)]);
        let mut names = BTreeMap::from([
            ("$long", "x".repeat(600)),
            ("$huge", "x".repeat(32_769)),
            ("$too_many_users", format!("{:?}", [1; 101])),
            ("$too_many_members", format!("{:?}", [1; 251])),
            ("$too_many_accounts", format!("[{}]", ["{}"; 1001].join(","))),
            ("$too_many_names", format!("{:?}", ["x"; 1001])),
            // Three conversation ids: a group that does not exist, an invalid id, and a 1:1 between two users who do
            // not exist.
            ("$nowhere", "80000000000000000000000000000007".into()),
            ("$nothing", "00000000000000000000000000000007".into()),
            ("$nobodys", "4000000000000000000000000000004d".into()),
            ("$random", uuid::Uuid::from_u128(4 << 76 | 2 << 62 | 1).to_string()),
            ("$future", "ffffffff-ffff-7000-8000-000000000000".into()),
            ("$never", u64::MAX.to_string()),
            ("$sixteen", format!("{}==", "A".repeat(22))),
            // 32 bytes in base64.
            ("$hash", format!("{}=", "A".repeat(43))),
        ]);
        let requests = ["$registered", "$founded", "$sent", "$declined", "$rang", "$announced"];
        names.extend(requests.map(|name| (name, uuid::Uuid::now_v7().to_string())));
        for (name, place) in [
            ("ada", "$ada"),
            ("ben", "$ben"),
            ("cam", "$cam"),
            ("dan", "$dan"),
            ("eve", "$eve"),
            ("fay", "$fay"),
            ("gus", "$gus"),
            ("ida", "$ida"),
        ] {
            let account = register(node, name).await;
            tokens.insert(name, account.access_token);
            names.insert(place, account.user.to_string());
        }
        let ben = UserId(names["$ben"].parse().unwrap());
        names.insert("$bens_token", tokens["ben"].clone());
        names.insert("$ben_and_nobody", ConversationId::direct(UserId(77), ben).to_string());
        let mut scene = Fixture { tokens, names };
        for (name, place, operation, by, request) in SETUP_REQUESTS {
            let made =
                scene.call(node, operation, by, request).await.unwrap_or_else(|code| panic!("{operation}: {code:?}"));
            if !name.is_empty() {
                let value = made.pointer(place).unwrap_or_else(|| panic!("{operation} gives no {place}: {made}"));
                scene.names.insert(name, value.as_str().map_or_else(|| value.to_string(), str::to_owned));
            }
            if *name == "$service_key" {
                scene.tokens.insert("shop", scene.names[name].clone());
            }
        }
        scene
    }

    /// Sends a request from the table of refusal cases and returns its result. A refused item inside a batch counts as
    /// an error.
    async fn call(&self, node: &Node, operation: &str, by: &str, request: &str) -> Result<Value, Code> {
        // Replace placeholders in order: a value may contain other placeholders, and longer names come before their
        // prefixes.
        let mut request = request.replace("$one", r#"{"conversation": "$group"}"#);
        for (name, value) in self.names.iter().rev() {
            request = request.replace(name, value);
        }
        let credentials = match by.split_once(" as ") {
            Some((key, user)) => format!("{}\r\nSkein-Act-As: {user}", self.tokens[key]),
            None => self.tokens[by].clone(),
        };
        let answer = post(node, operation, &credentials, serde_json::from_str(&request).unwrap()).await.json;
        let inside = &answer["refusals"][0]["error"];
        match [&answer["error"], inside].iter().find_map(|error| error["code"].as_u64()) {
            Some(code) => Err(Code::from_number(code as u32).unwrap()),
            None => Ok(answer),
        }
    }
}

/// The requests that create the test's objects before the refusal cases run. Each row has the object's placeholder
/// name, the response field that holds its value, and the request.
const SETUP_REQUESTS: &[(&str, &str, &str, By, &str)] = &[
    (
        "$group",
        "/conversation",
        "group.create",
        "ada",
        r#"{"name": "tea", "members": ["$ben", "$cam", "$dan"], "request_id": "$founded"}"#,
    ),
    ("", "", "group.role", "ada", r#"{"conversation": "$group", "roles": {"admin": true, "users": ["$cam"]}}"#),
    (
        "$said",
        "/seq_ids/0",
        "message.send",
        "ben",
        r#"{"messages": [{"conversation": "$group", "content": "hello", "client_msg_id": "$sent"}]}"#,
    ),
    (
        "$upload",
        "/media",
        "media.create",
        "ben",
        r#"{"conversation": "$group", "type": "image/png", "size": 9, "sha256": "$hash", "request_id": "$announced"}"#,
    ),
    ("$left", "/conversation", "group.create", "ada", r#"{"name": "left", "members": ["$eve"]}"#),
    (
        "$goodbye",
        "/seq_ids/0",
        "message.send",
        "eve",
        r#"{"messages": [{"conversation": "$left", "content": "goodbye"}]}"#,
    ),
    (
        "$parting",
        "/seq_ids/0",
        "message.send",
        "ada",
        r#"{"messages": [{"conversation": "$left", "content": "goodbye"}]}"#,
    ),
    ("", "", "group.leave", "eve", r#"{"conversation": "$left"}"#),
    ("$hushed", "/conversation", "group.create", "ada", r#"{"name": "hushed", "members": ["$ben"]}"#),
    (
        "$whisper",
        "/seq_ids/0",
        "message.send",
        "ben",
        r#"{"messages": [{"conversation": "$hushed", "content": "psst"}]}"#,
    ),
    ("", "", "group.mute", "ada", r#"{"conversation": "$hushed", "muted": {"user": "$ben", "until_ms": "$never"}}"#),
    (
        "$order",
        "/seq_ids/0",
        "message.send",
        "ada",
        r#"{"messages": [{"conversation": "$hushed", "content": "hush"}]}"#,
    ),
    ("$news", "/conversation", "group.create", "ada", r#"{"name": "news", "members": ["$ben"]}"#),
    (
        "$headline",
        "/seq_ids/0",
        "message.send",
        "ben",
        r#"{"messages": [{"conversation": "$news", "content": "read all about it"}]}"#,
    ),
    ("", "", "group.set", "ada", r#"{"conversation": "$news", "set": {"admins_post": true, "members_pin": true}}"#),
    ("", "", "group.set", "ada", r#"{"conversation": "$hushed", "set": {"members_pin": true}}"#),
    ("$unhurried", "/conversation", "group.create", "ada", r#"{"name": "unhurried", "members": ["$ben"]}"#),
    ("", "", "group.set", "ada", r#"{"conversation": "$unhurried", "set": {"slow_seconds": 3600}}"#),
    ("", "", "message.send", "ben", r#"{"messages": [{"conversation": "$unhurried", "content": "once"}]}"#),
    ("$asking", "/conversation", "group.create", "ada", r#"{"name": "asking"}"#),
    ("", "", "group.set", "ada", r#"{"conversation": "$asking", "set": {"joining": 2}}"#),
    ("", "", "group.join", "fay", r#"{"conversation": "$asking"}"#),
    ("", "", "group.answer", "fay", r#"{"conversation": "$asking", "accept": false, "request_id": "$declined"}"#),
    (
        "$full",
        "/conversation",
        "group.create",
        "ada",
        r#"{"name": "full", "members": ["$ben", "$cam", "$dan", "$gus"]}"#,
    ),
    ("", "", "group.set", "ada", r#"{"conversation": "$full", "set": {"joining": 2}}"#),
    ("", "", "group.invite", "ada", r#"{"conversation": "$full", "users": ["$fay"]}"#),
    ("", "", "group.join", "eve", r#"{"conversation": "$full"}"#),
    ("$guarded", "/conversation", "group.create", "ada", r#"{"name": "guarded"}"#),
    ("", "", "group.ban", "ada", r#"{"conversation": "$guarded", "users": ["$fay"]}"#),
    ("$room", "/conversation", "group.create", "ada", r#"{"name": "room"}"#),
    ("", "", "group.set", "ada", r#"{"conversation": "$room", "set": {"watching": 2, "watchers_post": true}}"#),
    ("", "", "group.ban", "ada", r#"{"conversation": "$room", "users": ["$ben"]}"#),
    ("$eve_and_ada", "/conversation", "conversation.open", "eve", r#"{"user": "$ada"}"#),
    ("", "", "conversation.open", "ada", r#"{"user": "$eve"}"#),
    ("", "", "block.add", "eve", r#"{"user": "$ada"}"#),
    ("", "", "friend.request", "ada", r#"{"user": "$cam"}"#),
    ("", "", "friend.accept", "cam", r#"{"user": "$ada"}"#),
    ("", "", "friend.request", "cam", r#"{"user": "$dan"}"#),
    ("", "", "signal.send", "ben", r#"{"user": "$dan", "name": "call", "request_id": "$rang"}"#),
    (
        "$hals_token",
        "/refresh_token",
        "account.register",
        "",
        r#"{"name": "hal", "password": "hal-password", "request_id": "$registered"}"#,
    ),
    ("$hals_access", "/access_token", "account.login", "", r#"{"name": "hal", "password": "hal-password"}"#),
    ("$hal", "/users/0/user", "user.find", "ada", r#"{"names": ["hal"]}"#),
    ("$bot", "/user", "bot.create", "ada", r#"{"name": "helper"}"#),
    ("$sender", "/api_key", "bot.key", "ada", r#"{"bot": "$bot", "scopes": ["send"]}"#),
    ("$service_key", "/key", "service_key.create", "boss", r#"{"name": "shop", "scopes": ["act-as"]}"#),
    ("$streaming", "/conversation", "group.create", "ben", r#"{"name": "streaming"}"#),
    ("$complete", "/seq_id", "message.stream_open", "shop as ben", r#"{"conversation": "$streaming"}"#),
    (
        "",
        "",
        "message.stream_finish",
        "shop as ben",
        r#"{"conversation": "$streaming", "seq_id": $complete, "text": "done"}"#,
    ),
    ("$line", "/conversation", "conversation.open", "cam", r#"{"user": "$gus"}"#),
    (
        "$ring",
        "/seq_id",
        "call.start",
        "cam",
        r#"{"conversation": "$line", "endpoint": "1", "client_msg_id": "$rang"}"#,
    ),
    ("", "", "call.answer", "gus", r#"{"conversation": "$line", "seq_id": $ring, "endpoint": "2"}"#),
    ("", "", "system.send", "boss", r#"{"user": "$gus", "text": "hello", "request_id": "$rang"}"#),
    ("", "", "system.broadcast", "boss", r#"{"text": "hello", "request_id": "$rang"}"#),
    ("", "", "user.set_external_id", "boss", r#"{"user": "$gus", "external_id": "Ab3X"}"#),
    ("", "", "user.link_identity", "boss", r#"{"user": "$gus", "issuer": "club", "subject": "gus"}"#),
    ("", "", "account.disable", "boss", r#"{"user": "$hal"}"#),
    ("", "", "account.delete", "boss", r#"{"user": "$ida"}"#),
];

/// The operations that the table lists as not allowed only because the node runs alone.
const NEED_A_CLUSTER: [&str; 8] = [
    "admin.remove_node",
    "admin.replace_node",
    "admin.cancel_node_change",
    "admin.get_node_change",
    "admin.rebalance",
    "admin.move_replica",
    "admin.get_placement",
    "admin.split_shards",
];
/// The operations that a cluster allows only if it has three replicas.
const NEED_THREE_REPLICAS: [&str; 2] = ["admin.drain_node", "admin.set_replicas"];

#[tokio::test(flavor = "multi_thread")]
async fn every_operation_refuses_with_the_errors_that_the_table_lists() {
    let dir = tempfile::tempdir().unwrap();
    let node = start_with(dir.path(), |config| {
        let limits = &mut config.limits;
        (limits.batch_messages, limits.cursor_moves, limits.find_users, limits.watched_users) = (3, 3, 5, 3);
        (limits.change_users, limits.group_members, limits.interest_conversations) = (5, 5, 2);
        (limits.friends, limits.user_bots) = (2, 1);
        config.calls.silence_timeout = "1h".parse().unwrap();
        config.calls.ring_timeout = "10m".parse().unwrap();
        (limits.text_bytes, limits.group_text_bytes, limits.profile_bytes) = (1000, 500, 500);
        (limits.push_token_bytes, limits.media_bytes, limits.media_day_bytes) = (500, 1000, 500);
    })
    .await;
    let scene = Fixture::create(&node).await;
    let mut wrong = Vec::new();
    for (operation, refusals) in table() {
        let who = Operation::from_name(operation).unwrap().about().who;
        let alike = [
            ("", "{}", Code::Unauthenticated),
            ("eve", "{}", Code::Forbidden),
            ("boss", r#"{"a": 1}"#, Code::BadField),
        ];
        let alike = match who {
            Who::Admin => &alike[..],
            Who::User => &[alike[0], alike[2]],
            Who::Anybody | Who::Server => &alike[2..],
        };
        let is_allowed_here = node.sequencer().replica_count().is_some_and(|replicas| {
            NEED_A_CLUSTER.contains(operation) || (replicas == 3 && NEED_THREE_REPLICAS.contains(operation))
        });
        let refusals = refusals.iter().filter(|(.., code)| !(is_allowed_here && *code == Code::NotAllowed));
        for (by, request, code) in alike.iter().chain(refusals) {
            let answer = scene.call(&node, operation, by, request).await;
            if answer.as_ref().err() != Some(code) {
                wrong.push(format!("{operation} {request} by {by:?}: {answer:?} and not {code:?}"));
            }
        }
    }
    assert!(wrong.is_empty(), "\n{}", wrong.join("\n"));
    node.drain().await;
}

#[test]
fn every_code_in_the_operation_table_has_a_test() {
    let listed: Vec<_> = table().map(|(operation, _)| *operation).collect();
    assert_eq!(listed, Operation::requests().map(Operation::name).collect::<Vec<_>>(), "one line for each operation");
    for (name, refusals) in table() {
        let elsewhere = ELSEWHERE.iter().filter(|(_, operations, ..)| operations.split(' ').any(|one| one == *name));
        let elsewhere = elsewhere.flat_map(|(codes, ..)| codes.iter());
        let shown: Vec<Code> = refusals.iter().map(|(.., code)| code).chain(elsewhere).copied().collect();
        let operation = Operation::from_name(name).unwrap();
        let unshown: Vec<_> = operation.about().refuses.iter().filter(|code| !shown.contains(code)).collect();
        let unlisted: Vec<_> = shown.iter().filter(|code| !operation.may_refuse_with(**code)).collect();
        assert!(
            unshown.is_empty() && unlisted.is_empty(),
            "{name}: no test of {unshown:?}; its row lacks {unlisted:?}"
        );
    }
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap();
    for (codes, _, needs, file, test) in ELSEWHERE {
        let text = std::fs::read_to_string(root.join(file)).unwrap();
        assert!(text.contains(&format!("fn {test}()")), "{codes:?}, which needs {needs}: {file} has no test {test}");
    }
}
