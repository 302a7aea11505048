//! Checks that an erasure removes a user's text from every place that can hold a copy: in the API, in an export and in
//! every file.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{Read, Write};
use std::net::TcpStream;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};

use crate::support::cluster::TestCluster;
use crate::support::search::{found_in_bytes, found_in_files, secret};
use crate::support::test_node::{CommandOutput, TestNode};

/// The user who is erased, and two others.
const USERS: [&str; 3] = ["erin", "olga", "pavel"];

/// The places that hold the erased user's own text, as opposed to copies of it. An erasure clears them in every version
/// of the storage format.
const OWN_CONTENT_LOCATIONS: &[&str] = &["message", "preview", "edit", "signal"];
/// The places that hold copies of the erased user's text, which an erasure clears from storage format level 2 on.
const ERASED_TEXT_COPY_LOCATIONS: &[&str] = &[
    "forwarded",
    "forward-preview",
    "nickname",
    "old-nickname",
    "nickname-given",
    "reaction",
    "withdrawn-reaction",
    "announcement",
    "description",
    "avatar",
    "group-draft",
    "old-draft",
    "direct-draft",
    "greeting",
    "profile",
    "remark",
    "tag",
    "file-name",
];
/// The texts that clients send with their quotes. Only levels below 12 store them, and no reader gets them.
const QUOTED_TEXTS: &[&str] = &["quote", "unattributed-quote", "edited-quote", "quoted-forward", "other-quote"];
/// Texts that belong to other users or to the group, which an erasure must keep.
const TEXTS_THAT_SURVIVE_ERASURE: &[&str] =
    &["reply", "forwarded-too", "shared-reaction", "other-nickname", "other-draft", "group-name"];

/// Test data in which the erased user has put a unique text in every location that can hold one.
struct Scenario {
    secrets: BTreeMap<&'static str, String>,
    ids: [Value; 3],
    group: Value,
    /// The 1:1 conversation of the two other users. The erased user is not a member.
    elsewhere: Value,
    media: Value,
}

pub fn call(env: &TestNode, user: &str, operation: &str, body: Value) -> Value {
    env.run(&["call", operation, &body.to_string(), "--profile", user, "-o", "json"]).done().json().remove(0)
}

/// Returns the message's seq_id.
pub fn send(env: &TestNode, user: &str, conversation: &Value, content: &str, extras: Value) -> Value {
    let message = json!({"conversation": conversation, "content": content, "extras": extras});
    let sent = call(env, user, "message.send", json!({"messages": [message]}));
    assert_eq!(sent["refusals"], json!([]));
    sent["seq_ids"][0].clone()
}

pub fn register(env: &TestNode, name: &str) -> Value {
    let body = json!({"name": name, "password": format!("{name}-demo")}).to_string();
    let tokens = env.run(&["call", "account.register", &body, "-o", "json"]).done().json().remove(0);
    env.sign_in(name);
    tokens["user"].clone()
}

fn erase_erin(env: &TestNode) -> (Value, CommandOutput) {
    let answer = env.run(&["user", "erase", "erin", "-o", "json", "--data-dir", env.data().to_str().unwrap()]).done();
    (answer.json().remove(0), answer)
}

impl Scenario {
    fn write(env: &TestNode) -> Scenario {
        let secrets: BTreeMap<_, _> =
            [OWN_CONTENT_LOCATIONS, ERASED_TEXT_COPY_LOCATIONS, QUOTED_TEXTS, TEXTS_THAT_SURVIVE_ERASURE]
                .concat()
                .into_iter()
                .map(|at| (at, secret(at)))
                .collect();
        let ids = USERS.map(|name| register(env, name));
        let group = call(env, "erin", "group.create", json!({"name": secrets["group-name"], "members": ids[1..]}));
        let elsewhere = call(env, "olga", "conversation.open", json!({"name": "pavel"}))["conversation"].clone();
        let mut scenario =
            Scenario { secrets, ids, group: group["conversation"].clone(), elsewhere, media: Value::Null };
        scenario.write_account_and_contact_texts(env);
        scenario.write_messages(env);
        scenario.write_group_texts(env);
        scenario.media = scenario.upload(env);
        scenario
    }

    /// Writes the secret texts that are stored with accounts and contacts. The friend-request notification gets a
    /// segment of its own, so that erasing other data cannot cause that segment to be rewritten.
    fn write_account_and_contact_texts(&self, env: &TestNode) {
        let (s, [_, olga, pavel]) = (&self.secrets, &self.ids);
        call(env, "erin", "signal.send", json!({"user": olga, "name": "wave", "content": s["signal"]}));
        env.admin(&["shard", "seal", "--all"]);
        call(env, "erin", "profile.set", json!({"bio": s["profile"]}));
        call(env, "erin", "friend.request", json!({"user": pavel, "greeting": s["greeting"]}));
        call(env, "erin", "friend.request", json!({"user": olga}));
        call(env, "olga", "friend.accept", json!({"user": self.ids[0]}));
        call(env, "erin", "friend.remark", json!({"user": olga, "remark": s["remark"]}));
        call(env, "erin", "friend.tag", json!({"user": olga, "tags": [s["tag"]]}));
        let direct = &call(env, "erin", "conversation.open", json!({"name": "olga"}))["conversation"];
        send(env, "olga", direct, "hello", json!({}));
        call(env, "erin", "conversation.draft", json!({"conversation": direct, "text": s["direct-draft"]}));
        call(env, "olga", "conversation.draft", json!({"conversation": direct, "text": s["other-draft"]}));
    }

    fn write_messages(&self, env: &TestNode) {
        let (s, group, [erin, _, pavel]) = (&self.secrets, &self.group, &self.ids);
        let own = send(env, "erin", group, &s["message"], json!({"preview": s["preview"]}));
        call(env, "erin", "message.edit", json!({"conversation": group, "seq_id": own, "content": s["edit"]}));
        call(env, "erin", "group.pin", json!({"conversation": group, "seq_id": own}));
        let both = [("erin", "forwarded"), ("pavel", "forwarded-too")];
        let both = both.map(|(user, place)| send(env, user, group, &s[place], json!({})));
        let quote = |seq: &Value, sender: &Value, place: &str| json!({"reply_to": {"seq_id": seq, "sender": sender, "preview": s[place]}});
        let reply = send(env, "olga", group, "first", quote(&own, erin, "quote"));
        let edit = json!({"conversation": group, "seq_id": reply, "content": s["reply"], "extras": quote(&own, erin, "edited-quote")});
        call(env, "olga", "message.edit", edit);
        send(env, "olga", group, "no sender", quote(&own, &json!("0"), "unattributed-quote"));
        send(env, "olga", group, "of another", quote(&both[1], pavel, "other-quote"));

        let to = &self.elsewhere;
        let forward =
            json!({"conversation": group, "seq_ids": both, "to_conversation": to, "preview": s["forward-preview"]});
        let forward = &call(env, "olga", "message.forward", forward)["seq_id"];
        send(env, "pavel", to, "of the forward", quote(forward, &self.ids[1], "quoted-forward"));
        call(
            env,
            "pavel",
            "message.forward",
            json!({"conversation": to, "seq_ids": [forward], "to_conversation": group}),
        );

        let react = |user: &str, place: &str, remove: bool| {
            let body = json!({"conversation": group, "seq_id": both[1], "reaction": s[place], "remove": remove});
            call(env, user, "message.react", body);
        };
        ["reaction", "withdrawn-reaction", "shared-reaction"].iter().for_each(|place| react("erin", place, false));
        react("olga", "shared-reaction", false);
        react("erin", "withdrawn-reaction", true);
    }

    fn write_group_texts(&self, env: &TestNode) {
        let (s, group) = (&self.secrets, &self.group);
        let nickname = |user: &str, of: usize, place: &str| {
            call(
                env,
                user,
                "group.nickname",
                json!({"conversation": group, "user": self.ids[of], "nickname": s[place]}),
            );
        };
        let draft =
            |place: &str| call(env, "erin", "conversation.draft", json!({"conversation": group, "text": s[place]}));
        nickname("erin", 0, "old-nickname");
        draft("old-draft");
        env.admin(&["shard", "seal", "--all"]);
        nickname("erin", 0, "nickname");
        nickname("erin", 2, "nickname-given");
        nickname("olga", 1, "other-nickname");
        call(env, "erin", "group.announce", json!({"conversation": group, "text": s["announcement"]}));
        let set = json!({"description": s["description"], "avatar": s["avatar"]});
        call(env, "erin", "group.set", json!({"conversation": group, "set": set}));
        draft("group-draft");
    }

    fn upload(&self, env: &TestNode) -> Value {
        // SHA-256 of "x".
        let (hash, name) = ("LXEWQrcmsEQBYnyp+6wy9chTD7GQPMTbAiWHF5IaSIE=", &self.secrets["file-name"]);
        let about = json!({"conversation": self.group, "type": "text/plain", "size": 1, "sha256": hash, "name": name});
        let upload = call(env, "erin", "media.create", about);
        let url = upload["request"]["url"].as_str().unwrap().strip_prefix("http://").unwrap();
        let (host, path) = url.split_at(url.find('/').unwrap());
        let (mut stream, mut answer) = (TcpStream::connect(host).unwrap(), String::new());
        let headers = "Connection: close\r\nContent-Type: text/plain\r\nContent-Length: 1";
        write!(stream, "PUT {path} HTTP/1.1\r\nHost: {host}\r\n{headers}\r\n\r\nx").unwrap();
        stream.read_to_string(&mut answer).unwrap();
        assert!(answer.starts_with("HTTP/1.1 201"), "{answer}");
        upload["media"].clone()
    }

    /// Returns the locations whose text the API still shows to any of the three users.
    fn locations_found_in_api(&self, env: &TestNode) -> BTreeSet<&'static str> {
        let of_group = json!({"conversation": self.group});
        let mut answers = vec![
            call(env, "olga", "message.history", of_group.clone()),
            call(env, "olga", "message.history", json!({"conversation": self.elsewhere})),
            call(env, "olga", "group.get", of_group.clone()),
            call(env, "olga", "group.members", of_group),
            call(env, "olga", "profile.get", json!({"names": ["erin"]})),
        ];
        // An erasure deletes the file, and the request is then refused.
        let get = json!({"media": self.media}).to_string();
        answers.extend(env.run(&["call", "media.get", &get, "--profile", "erin", "-o", "json"]).json());
        let messages = answers[0]["records"].as_array().unwrap().clone();
        for edited in messages.iter().filter(|record| record["changes"]["edits"].as_u64() > Some(0)) {
            let body = json!({"conversation": self.group, "seq_id": edited["seq_id"]});
            answers.push(call(env, "olga", "message.versions", body));
        }
        for user in USERS {
            answers.extend(["conversation.list", "friend.list"].map(|list| call(env, user, list, json!({}))));
            answers.push(call(env, user, "signal.list", json!({"all": true})));
        }
        self.locations_found_in_json(&answers)
    }

    fn locations_found_in_export(&self, env: &TestNode) -> BTreeSet<&'static str> {
        let export = String::from_utf8(env.export(&secret("export"))).unwrap();
        self.locations_found_in_json(
            &export.lines().map(|line| serde_json::from_str(line).unwrap()).collect::<Vec<_>>(),
        )
    }

    fn locations_found_in_files(&self, dir: &std::path::Path) -> BTreeSet<&'static str> {
        self.locations_of_texts(&found_in_files(dir, &self.all()))
    }

    fn locations_found_in_json(&self, values: &[Value]) -> BTreeSet<&'static str> {
        let mut bytes = Vec::new();
        values.iter().for_each(|value| add_strings(value, &mut bytes));
        self.locations_of_texts(&found_in_bytes(&bytes, &self.all()))
    }

    fn all(&self) -> Vec<&str> {
        self.secrets.values().map(String::as_str).collect()
    }

    fn locations_of_texts(&self, found: &BTreeSet<&str>) -> BTreeSet<&'static str> {
        self.secrets.iter().filter(|(_, secret)| found.contains(secret.as_str())).map(|(place, _)| *place).collect()
    }

    /// Asserts that the test's texts remain in exactly the locations listed in `left`. It checks the data files, the
    /// API and an export. A replaced draft is expected only in the data files, and the name of an upload that was
    /// never sent is not expected in the export.
    fn assert_remaining_locations(&self, env: &TestNode, left: &[&[&'static str]]) {
        let mut left: BTreeSet<_> = left.concat().into_iter().collect();
        assert_eq!(self.locations_found_in_files(&env.data()), left, "in files");
        left.remove("old-draft");
        assert_eq!(self.locations_found_in_api(env), left, "in the API");
        left.remove("file-name");
        assert_eq!(self.locations_found_in_export(env), left, "in an export");
    }
}

/// Appends every string in a JSON value to `bytes`, along with its decoded form if it is base64.
fn add_strings(value: &Value, bytes: &mut Vec<u8>) {
    match value {
        Value::String(text) => bytes.extend(text.bytes().chain(STANDARD.decode(text).unwrap_or_default())),
        Value::Array(items) => items.iter().for_each(|item| add_strings(item, bytes)),
        Value::Object(fields) => fields.values().for_each(|field| add_strings(field, bytes)),
        _ => {}
    }
}

#[test]
fn every_copy_of_a_users_text_is_erased_and_restoring_an_older_backup_brings_none_back() {
    let mut env = TestNode::new();
    let scenario = Scenario::write(&env);
    scenario.assert_remaining_locations(
        &env,
        &[OWN_CONTENT_LOCATIONS, ERASED_TEXT_COPY_LOCATIONS, TEXTS_THAT_SURVIVE_ERASURE],
    );
    let backups = env.path("backups");
    env.save(&backups);

    let (row, _) = erase_erin(&env);
    assert_eq!((&row["done"], &row["copies_remain"]), (&json!(true), &json!(false)));
    scenario.assert_remaining_locations(&env, &[TEXTS_THAT_SURVIVE_ERASURE]);
    env.save(&backups);
    env.stop();
    env.admin(&["log", "verify"]);
    env.start();
    scenario.assert_remaining_locations(&env, &[TEXTS_THAT_SURVIVE_ERASURE]);

    for (name, shards) in [("restored", &[][..]), ("resharded", &["--shards", "3"])] {
        env.stop();
        env.data_at(&env.path(name));
        env.admin(
            &[&["backup", "restore", "--keep-sessions", backups.to_str().unwrap(), "--save", "1"], shards].concat(),
        );
        env.admin(&["log", "verify"]);
        assert_eq!(
            scenario.locations_found_in_files(&env.data()),
            TEXTS_THAT_SURVIVE_ERASURE.iter().copied().collect(),
            "before the first start"
        );
        env.start();
        USERS.iter().for_each(|name| env.sign_in(name));
        scenario.assert_remaining_locations(&env, &[TEXTS_THAT_SURVIVE_ERASURE]);
    }
}

#[test]
fn a_change_of_the_shard_count_completes_an_erasure_that_was_in_progress() {
    let mut env = TestNode::new();
    let scenario = Scenario::write(&env);
    env.admin(&["user", "erase", "erin", "--no-wait"]);
    env.save(&env.path("backups"));
    crate::reshard::restart_with_shards(&mut env, 2);
    assert!(env.admin(&["user", "erase", "--status"]).is_empty());
    USERS.iter().for_each(|name| env.sign_in(name));
    scenario.assert_remaining_locations(&env, &[TEXTS_THAT_SURVIVE_ERASURE]);
}

#[test]
fn at_level_1_copies_remain_until_the_user_is_erased_again_after_the_upgrade() {
    let mut env = TestNode::from_v1_fixture();
    env.start();
    let scenario = Scenario::write(&env);
    let (row, answer) = erase_erin(&env);
    assert_eq!((&row["done"], &row["copies_remain"]), (&json!(true), &json!(true)));
    assert!(answer.stderr_text().contains("skein cluster upgrade"), "{answer}");
    let left = scenario.locations_found_in_files(&env.data());
    assert!(OWN_CONTENT_LOCATIONS.iter().all(|place| !left.contains(place)) && left.contains("quote"), "{left:?}");

    env.admin(&["cluster", "upgrade"]);
    assert_eq!(erase_erin(&env).0["copies_remain"], false);
    scenario.assert_remaining_locations(&env, &[TEXTS_THAT_SURVIVE_ERASURE]);
}

#[test]
fn copies_are_erased_from_the_files_of_a_node_that_leads_no_shard() {
    let mut cluster = TestCluster::builder().shards(2).start();
    cluster.env.listen = cluster.clients(1).to_owned();
    cluster.env.data_at(&cluster.data(1));
    let scenario = Scenario::write(&cluster.env);
    cluster.admin(1, &["cluster", "transfer", "--from", "3"]);
    erase_erin(&cluster.env);
    for node in [3, 2, 1] {
        assert_eq!(
            scenario.locations_found_in_files(&cluster.data(node)),
            TEXTS_THAT_SURVIVE_ERASURE.iter().copied().collect(),
            "node {node}"
        );
    }
}
