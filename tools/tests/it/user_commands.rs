//! User commands against a real node: normal use, mistakes, and server kills.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpListener;
use std::path::Path;
use std::process::{Child, ChildStdout, Stdio};
use std::thread::JoinHandle;
use std::time::Duration;

use serde_json::Value;
use skein_test_support::reserve_port;

use crate::support::binary::skein_binary;
use crate::support::process::wait_for_exit_code;
use crate::support::test_node::{CommandOutput, TestNode, run_to_exit, unconfigured};

fn seq_ids(records: &[Value]) -> Vec<u64> {
    records.iter().map(|record| record["seq_id"].as_u64().unwrap()).collect()
}

fn assert_refused(answer: CommandOutput, code: i32, words: &str) {
    let answer = answer.ended_with(code);
    assert!(answer.stderr_text().contains(words), "{answer}");
}

#[test]
fn replies_are_sent_to_a_thread_and_read_from_it() {
    let env = TestNode::new();
    env.sign_in("alice");
    env.run_with_input(&["send", "--to", "bob"], b"lunch?\nunrelated\n").done();
    env.run_with_input(&["send", "--to", "bob", "--thread", "1"], b"noon\nor one\n").done();
    let history = |more: &[&str]| env.run(&[&["history", "--with", "bob"], more].concat());
    let thread = history(&["--thread", "1", "-o", "json"]).done().json();
    assert_eq!(seq_ids(&thread), [1, 3, 4]);
    assert_eq!([&thread[0]["replies"], &thread[0]["newest_reply"], &thread[2]["thread"]], [2, 4, 1]);
    assert_eq!(seq_ids(&history(&["--thread", "1", "--newest", "--limit", "1", "-o", "json"]).done().json()), [1, 4]);
    let table = history(&[]).done().stdout_text();
    assert!(table.contains("lunch? (2 replies)") && table.contains("noon (in thread 1)"), "{table}");
    assert_eq!(env.run(&["tail", "--once", "--with", "bob", "-o", "json"]).done().json()[3]["thread"], 1);

    assert_refused(env.run(&["send", "--to", "bob", "--thread", "9", "early"]), 3, "bad_range");
    assert_refused(env.run(&["send", "--to", "bob", "--thread", "3", "nested"]), 3, "bad_field");
    assert_refused(history(&["--thread", "0"]), 2, "--thread");
}

#[test]
fn users_can_register_send_and_read_a_conversation() {
    let env = TestNode::new();
    let input = b"correct horse\n";
    env.run_with_input(&["register", "dora", "--password-stdin", "--profile", "d"], input).done();
    env.sign_in("alice");
    let profiles = env.run(&["profiles", "-o", "json"]).done().json();
    assert_eq!(profiles.iter().map(|p| p["profile"].as_str().unwrap()).collect::<Vec<_>>(), ["alice", "d"]);

    // Send a text given as arguments, then lines from stdin verbatim, including an empty and an unterminated one.
    env.run(&["send", "--to", "dora", "hello", "there"]).done();
    let lines = "tab\tand \u{1b}[31mred\n\nلا تقلق 🦆\r\nlast".as_bytes();
    let acks = env.run_with_input(&["send", "--to", "dora", "-o", "json"], lines).done().json();
    assert_eq!(seq_ids(&acks), [2, 3, 4, 5]);
    let expected = ["hello there", "tab\tand \u{1b}[31mred", "", "لا تقلق 🦆", "last"];

    let read = env.run(&["history", "--with", "alice", "--profile", "d", "-o", "json"]).done();
    assert_eq!(read.texts(), expected);
    let records = read.json();
    assert_eq!(seq_ids(&records), [1, 2, 3, 4, 5]);
    for (record, ack) in records[1..].iter().zip(&acks) {
        for key in ["conversation", "server_msg_id", "client_msg_id", "sent_at"] {
            assert_eq!(record[key], ack[key]);
        }
        assert_eq!((&record["sender"], &record["kind"]), (&"alice".into(), &"text".into()));
        assert!(record["server_msg_id"].is_string());
    }
    let page = env.run(&["history", "--with", "dora", "--from-seq", "2", "--limit", "2", "-o", "json"]).done();
    assert_eq!(seq_ids(&page.json()), [2, 3]);
    let page = env.run(&["history", "--with", "dora", "--newest", "--limit", "2", "-o", "json"]).done();
    assert_eq!(seq_ids(&page.json()), [5, 4]);
    let plain = env.run(&["history", "--with", "dora", "-o", "plain"]).done().stdout_text();
    assert_eq!(plain.lines().count(), 5, "one line a record, whatever its text");

    // `tail` shows each record only once per CLI profile, and both users in a conversation see the same records.
    let first = env.run(&["tail", "--once", "--profile", "d", "-o", "json"]).done();
    assert_eq!(first.texts(), expected);
    assert_eq!(env.run(&["tail", "--once", "--profile", "d"]).done().stdout_text(), "");
    env.run(&["send", "--to", "alice", "back", "--profile", "d"]).done();
    let next = env.run(&["tail", "--once", "--profile", "d", "-o", "json"]).done();
    assert_eq!(next.texts(), ["back"]);
    let limited = env.run(&["tail", "--with", "dora", "--from-beginning", "--limit", "3", "-o", "json"]).done();
    assert_eq!(seq_ids(&limited.json()), [1, 2, 3]);

    let list = env.run(&["conversations", "-o", "json"]).done().json();
    assert_eq!((&list[0]["name"], &list[0]["head_seq"], &list[0]["unread"]), (&"dora".into(), &6.into(), &1.into()));
    let health = env.run(&["health", "-o", "json"]).done().json();
    assert!(health[0]["durable_append_us"].as_u64().unwrap() > 0);
    assert_eq!(health[0]["shards"], 4);

    env.run(&["logout", "--profile", "d"]).done();
    env.run(&["whoami", "--profile", "d"]).ended_with(1);
}

#[test]
fn logout_ends_the_session_and_keeps_the_profile_while_it_cannot() {
    let mut env = TestNode::new();
    for profile in ["phone", "desk", "old"] {
        let login = ["login", "alice", "--password-stdin", "--profile", profile];
        env.run_with_input(&login, b"alice-demo\n").done();
    }
    let sessions = |env: &TestNode| {
        let answer = run_as(env, "desk", &["call", "account.sessions"]).done().json();
        answer[0]["sessions"].as_array().unwrap().len()
    };
    let before = sessions(&env);
    let phone = env.run(&["logout", "--profile", "phone"]).done().stderr_text();
    assert!(!phone.contains("could not be ended"), "{phone}");
    assert_eq!(sessions(&env), before - 1);

    run_as(&env, "desk", &["call", "account.signout", r#"{"others": true}"#]).done();
    let over = env.run(&["logout", "--profile", "old"]).done().stderr_text();
    assert!(over.contains("could not be ended"), "{over}");
    env.kill();
    assert_refused(env.run(&["logout", "--profile", "desk"]), 4, "--forget");
    let unreachable = env.run(&["logout", "--profile", "desk", "--forget"]).done().stderr_text();
    assert!(unreachable.contains("could not be ended"), "{unreachable}");
    for profile in ["phone", "desk", "old"] {
        assert_refused(env.run(&["logout", "--profile", profile]), 1, "there is no profile");
    }
}

#[test]
fn a_message_can_be_edited_and_reacted_to() {
    let env = TestNode::new();
    ["alice", "bob"].iter().for_each(|name| env.sign_in(name));
    let sent = env.run(&["send", "--to", "bob", "see you at eihgt", "--profile", "alice", "-o", "json"]).done().json();
    let id = sent[0]["conversation"].as_str().unwrap();
    let alice = |args: &[&str]| run_as(&env, "alice", args);
    let bob = |args: &[&str]| run_as(&env, "bob", args);
    assert_eq!(alice(&["message", "edit", id, "1", "see", "you", "at", "eight"]).done().json()[0]["change_seq_id"], 2);
    bob(&["message", "edit", id, "1", "no"]).ended_with(3);
    bob(&["message", "react", id, "1", "👍"]).done();
    alice(&["message", "react", id, "1", "👍"]).done();
    alice(&["message", "react", id, "1", "👍", "--remove"]).done();
    bob(&["message", "react", id, "99", "👍"]).ended_with(3);
    bob(&["message", "react", "no-id", "1", "👍"]).ended_with(2);
    let versions = bob(&["message", "versions", id, "1"]).done();
    assert_eq!(versions.texts(), ["see you at eihgt", "see you at eight"]);
    let reactions = alice(&["message", "reactions", id, "1"]).done().json();
    assert_eq!(reactions, [serde_json::json!({"user": "bob", "reactions": ["👍"]})]);
    let read = env.run(&["history", "--with", "alice", "--profile", "bob"]).done().stdout_text();
    assert!(read.lines().next().unwrap().ends_with("alice: see you at eight (edited) [👍 1]"), "{read}");
    assert!(read.contains("alice: message 1 was edited to: see you at eight"), "{read}");
    assert!(read.contains("reacted to message 1 with 👍"), "{read}");
}

fn run_as(env: &TestNode, name: &str, args: &[&str]) -> CommandOutput {
    env.run(&[args, &["--profile", name, "-o", "json"]].concat())
}

#[test]
fn group_members_see_only_their_part_of_its_history() {
    let env = TestNode::new();
    ["alice", "bob", "carol"].iter().for_each(|name| env.sign_in(name));
    let created = env.run(&["group", "create", "trip", "bob", "--profile", "alice", "-o", "json"]).done().json();
    let id = created[0]["conversation"].as_str().unwrap();
    env.run(&["send", "--group", id, "one", "--profile", "alice"]).done();
    env.run(&["group", "add", "trip", "carol", "--profile", "alice"]).done();
    env.run(&["send", "--group", "trip", "two", "--profile", "carol"]).done();
    env.run(&["group", "leave", id, "--profile", "bob"]).done();
    env.run(&["send", "--group", id, "three", "--profile", "alice"]).done();
    env.run(&["group", "remove", id, "carol", "--profile", "alice"]).done();
    env.run(&["send", "--group", id, "four", "--profile", "alice"]).done();

    let all = env.run(&["history", "--group", id, "--profile", "alice", "-o", "json"]).done().json();
    assert_eq!(seq_ids(&all), (1..=8).collect::<Vec<_>>());
    assert_eq!((&all[0]["kind"], &all[0]["joined"]), (&"membership".into(), &serde_json::json!(["alice", "bob"])));
    assert_eq!(all[4]["left"], serde_json::json!(["bob"]));
    let bobs = env.run(&["history", "--group", id, "--profile", "bob", "-o", "json"]).done();
    assert_eq!(
        bobs.json().last().unwrap()["left"],
        serde_json::json!(["bob"]),
        "the last a leaver sees is the leaving"
    );
    let carols = env.run(&["tail", "--once", "--profile", "carol", "-o", "json"]).done();
    assert_eq!(carols.texts(), ["two", "three"]);
    let members = env.run(&["group", "members", id, "--profile", "alice", "-o", "plain"]).done().stdout_text();
    assert_eq!(members.lines().count(), 1);
    assert!(members.contains("owner"));

    env.run(&["send", "--group", id, "hello?", "--profile", "bob"]).ended_with(3);
    env.run(&["group", "add", id, "bob", "--profile", "carol"]).ended_with(3);
}

#[test]
fn a_file_can_be_sent_to_another_user() {
    let env = TestNode::new();
    ["alice", "bob", "carol"].iter().for_each(|name| env.sign_in(name));
    let (file, copy) = (env.dir.path().join("duck.png"), env.dir.path().join("copy.png"));
    let duck: Vec<u8> = (0..1_000_000u32).map(|n| (n.wrapping_mul(n) >> 9) as u8).collect();
    std::fs::write(&file, &duck).unwrap();
    let [file, copy] = [&file, &copy].map(|path| path.to_str().unwrap());
    let put =
        env.run(&["media", "put", file, "--to", "bob", "--profile", "alice", "-o", "json"]).done().json().remove(0);
    assert_eq!(
        (&put["name"], &put["type"], &put["bytes"]),
        (&"duck.png".into(), &"image/png".into(), &1_000_000.into())
    );
    let media = put["media"].as_str().unwrap();
    let get = |who, out| env.run(&["media", "get", media, "--out", out, "--profile", who]);
    get("bob", copy).ended_with(3);
    env.run(&["send", "--to", "bob", "--media", media, "look", "--profile", "alice"]).done();
    let read = env.run(&["history", "--with", "alice", "--profile", "bob", "-o", "json"]).done().json();
    assert_eq!((&read[0]["kind"], &read[0]["media"]), (&"image".into(), &serde_json::json!([media])));
    get("bob", copy).done();
    assert_eq!(std::fs::read(copy).unwrap(), duck);
    assert_eq!(get("bob", "-").done().0.stdout, duck);
    let sent = ["send", "--to", "alice", "--file", copy, "--profile", "bob"];
    env.run(&sent).done();
    let read = env.run(&["history", "--with", "bob", "--profile", "alice", "-o", "json"]).done().json();
    let back = read[1]["media"][0].as_str().unwrap();
    assert_eq!(env.run(&["media", "get", back, "--out", "-", "--profile", "alice"]).done().0.stdout, duck);
    get("carol", "/nowhere/x").ended_with(3);
    get("bob", "/nowhere/x").ended_with(1);
    env.run(&["media", "put", "/nowhere/x", "--to", "bob", "--profile", "alice"]).ended_with(1);
    env.run(&["send", "--to", "carol", "--media", "7", "--profile", "alice"]).ended_with(3);
}

#[test]
fn a_group_can_be_named_managed_and_dissolved() {
    let env = TestNode::new();
    ["alice", "bob", "carol"].iter().for_each(|name| env.sign_in(name));
    let created = env.run(&["group", "create", "trip", "bob", "--profile", "alice", "-o", "json"]).done().json();
    let id = created[0]["conversation"].as_str().unwrap();
    let set = ["group", "set", "trip", "--name", "journey", "--joining", "requested", "--profile", "alice"];
    env.run(&set).done();
    env.run(&["group", "join", id, "--profile", "carol"]).done();
    let shown = env.run(&["group", "show", id, "--profile", "alice", "-o", "json"]).done().json();
    assert_eq!((&shown[0]["name"], &shown[0]["asking"]), (&"journey".into(), &serde_json::json!(["carol"])));
    env.run(&["group", "approve", id, "carol", "--profile", "alice"]).done();
    env.run(&["group", "mute", id, "carol", "--for", "1h", "--profile", "alice"]).done();
    env.run(&["send", "--group", id, "hello?", "--profile", "carol"]).ended_with(3);
    env.run(&["group", "role", id, "admin", "bob", "--profile", "alice"]).done();
    env.run(&["group", "dissolve", id, "--profile", "alice"]).done();
    let all = env.run(&["history", "--group", id, "--profile", "carol", "-o", "json"]).done().json();
    assert_eq!(all.last().unwrap()["left"].as_array().unwrap().len(), 3);
    assert!(all.iter().any(|record| record["group"] == "bob may now manage the group"), "{all:?}");
}

#[test]
fn tail_shows_nicknames_after_account_names_and_only_to_people() {
    let env = TestNode::new();
    ["alice", "bob"].iter().for_each(|name| env.sign_in(name));
    let created = env.run(&["group", "create", "trip", "bob", "--profile", "alice", "-o", "json"]).done().json();
    let id = created[0]["conversation"].as_str().unwrap();
    env.run(&["call", "profile.set", r#"{"nickname": "Bobby"}"#, "--profile", "bob"]).done();
    env.run(&["send", "--group", id, "in the group", "--profile", "bob"]).done();
    env.run(&["send", "--to", "alice", "in private", "--profile", "bob"]).done();
    env.run(&["group", "nickname", id, "alice", "--profile", "bob"]).done();

    let tail = |format| env.run(&["tail", "--once", "--from-beginning", "--profile", "alice", "-o", format]).done();
    let shown = tail("table").stdout_text();
    assert!(shown.contains("  bob (alice): in the group") && shown.contains("  bob (Bobby): in private"), "{shown}");
    for format in ["json", "plain"] {
        assert!(!tail(format).stdout_text().contains("Bobby"), "{format}");
    }
}

#[test]
fn group_pins_nicknames_links_slow_mode_and_readers_work() {
    let env = TestNode::new();
    ["alice", "bob", "carol"].iter().for_each(|name| env.sign_in(name));
    let created = env.run(&["group", "create", "trip", "bob", "--profile", "alice", "-o", "json"]).done().json();
    let id = created[0]["conversation"].as_str().unwrap();
    let by =
        |name: &str, what: &[&str]| env.run(&[&["group"][..], what, &["--profile", name, "-o", "json"][..]].concat());
    env.run(&["send", "--group", id, "meet at eight", "--profile", "bob"]).done();
    by("alice", &["pin", id, "2"]).done();
    by("bob", &["nickname", id, "Bobby"]).done();
    assert_refused(by("bob", &["confirm", id]), 3, "no announcement to confirm");
    let link = by("alice", &["link", id, "--uses", "1"]).done().json()[0]["link"].as_str().unwrap().to_owned();
    by("carol", &["join", &link]).done();
    by("alice", &["announce", id, "at nine"]).done();
    by("bob", &["confirm", id]).done();
    let shown = by("alice", &["show", id]).done().json();
    assert_eq!((&shown[0]["pinned"], &shown[0]["confirmed"]), (&serde_json::json!([2]), &1.into()));
    assert_eq!(shown[0]["links"], serde_json::json!([]), "it is used up");
    let members = by("alice", &["members", id]).done().json();
    assert!(members.iter().any(|member| member["name"] == "bob" && member["nickname"] == "Bobby"), "{members:?}");
    assert_eq!(by("alice", &["confirmed", id]).done().json()[0]["name"], "bob");
    by("alice", &["set", id, "--slow-mode", "1h"]).done();
    env.run(&["send", "--group", id, "once", "--profile", "bob"]).done();
    env.run(&["send", "--group", id, "twice", "--profile", "bob"]).ended_with(3);
}

#[test]
fn the_write_and_presence_policies_can_be_set() {
    let env = TestNode::new();
    env.sign_in("alice");
    let policy = |more: &[&str]| env.run(&[&["friend", "policy", "-o", "plain"], more].concat());
    assert_eq!(policy(&[]).done().stdout_text(), "everyone\twriters");
    assert_eq!(policy(&["--presence", "nobody"]).done().stdout_text(), "everyone\tnobody");
    assert_eq!(policy(&["--write", "friends"]).done().stdout_text(), "friends\tnobody");
    assert_refused(policy(&["--write", "strangers"]), 2, "strangers");
}

#[test]
fn push_devices_and_webhooks_can_be_managed() {
    let env = TestNode::new();
    env.sign_in("alice");
    let register =
        |provider| env.run(&["device", "register", "phone", "--provider", provider, "--token", "t", "-o", "json"]);
    assert_eq!(register("log").done().json()[0]["provider"], "log");
    assert_refused(register("apns"), 3, "one of log");
    assert_eq!(env.run(&["device", "remove", "phone"]).done().stdout_text().lines().count(), 1, "only the head");

    let data = env.data();
    let webhook = |args: &[&str]| env.run(&[&["webhook"], args, &["--data-dir", data.to_str().unwrap()]].concat());
    let made = webhook(&["set", "archive", "log", "--events", "messages,groups", "-o", "json"]).done().json();
    assert_eq!(
        (&made[0]["events"], made[0]["positions"].as_array().unwrap().len()),
        (&["messages", "groups"][..].into(), 4)
    );
    webhook(&["replay", "archive", "--since", "1h"]).done();
    assert_refused(webhook(&["replay", "archive", "--from", "here"]), 3, "SHARD-ENTRY");
    assert_refused(webhook(&["replay", "other", "--since", "1h"]), 3, "no webhook");
    assert!(webhook(&["remove", "archive", "-o", "json"]).done().json().is_empty());
}

#[test]
fn login_ignores_the_case_of_the_name() {
    let env = TestNode::new();
    let login = ["login", "ALICE", "--password-stdin", "-o", "json"];
    let signed_in = env.run_with_input(&login, b"alice-demo\n").done().json();
    assert_eq!((&signed_in[0]["name"], &signed_in[0]["profile"]), (&"alice".into(), &"alice".into()));
}

#[test]
fn a_mistake_gets_a_one_line_error_and_an_exit_code() {
    let env = TestNode::new();
    assert_refused(env.run(&["send", "--to", "bob", "hi"]), 1, "skein login NAME");
    assert_refused(env.run_with_input(&["login", "alice", "--password-stdin"], b"wrong horse\n"), 3, "bad_credentials");
    assert_refused(
        env.run_with_input(&["login", "nobody", "--password-stdin"], b"wrong horse\n"),
        3,
        "bad_credentials",
    );
    assert_refused(env.run_with_input(&["register", "alice", "--password-stdin"], b"long enough\n"), 3, "name_taken");
    assert_refused(env.run_with_input(&["register", "", "--password-stdin"], b"long enough\n"), 3, "bad_name");
    assert_refused(env.run_with_input(&["register", "eve", "--password-stdin"], b"short\n"), 3, "bad_password");
    env.sign_in("bob");
    assert_refused(env.run(&["send", "--to", "nobody", "hi"]), 3, "no_such_user");
    assert_refused(env.run(&["history", "--with", "nobody"]), 3, "no_such_user");
    assert_refused(env.run(&["history", "--group", &"8".repeat(32)]), 3, "no_such_conversation");
    assert_refused(env.run(&["history", "--group", "elsewhere"]), 3, "no_such_conversation");
    assert_refused(env.run(&["history"]), 2, "--with");
    assert_refused(env.run(&["send", "--to", "alice", "--group", "welcome", "hi"]), 2, "cannot be used with");
    assert_refused(env.run(&["tail", "-o", "yaml"]), 2, "yaml");
    assert_refused(env.run(&["token", "mint", "bob"]), 2, "--data-dir");
    assert_refused(env.run(&["--server", "127.0.0.1:1", "health"]), 4, "skein server --dev");
    let mut forged = env.skein(&["conversations"]);
    forged.env("SKEIN_TOKEN", "forged");
    assert_refused(run_to_exit(forged, b""), 3, "unauthenticated");

    // A refused message uses no seq_id, and the messages after it are still sent.
    let sent = env.run_with_input(&["send", "--to", "alice", "-o", "json"], b"one\n\xff\xfe\ntwo\n").ended_with(3);
    assert_eq!(seq_ids(&sent.json()), [1, 0, 2]);
    assert_eq!(sent.json()[1]["error"]["name"], "not_utf8");
    let long = vec![b'x'; 20_000];
    assert_refused(env.run_with_input(&["send", "--to", "alice"], &long), 3, "too_long");
    let read = env.run(&["history", "--with", "alice", "-o", "json"]).done();
    assert_eq!(read.texts(), ["one", "two"]);
}

#[test]
fn admin_commands_need_no_password() {
    let env = TestNode::new();
    let data = env.data();
    let data = data.to_str().unwrap();
    let accounts = b"{\"name\":\"6f1e9a1e-0000-4000-8000-000000000001\"}\n{\"name\":\"zoe\"}\n";
    let imported = env.run_with_input(&["user", "import", "-", "--data-dir", data, "-o", "json"], accounts).done();
    assert_eq!(imported.json()[1]["name"], "zoe");
    let again = env.run_with_input(&["user", "import", "-", "--data-dir", data, "-o", "json"], accounts).done();
    assert_eq!(again.json(), imported.json(), "those that exist stay as they are");

    let token = env.mint("zoe");
    assert_eq!(token.split_whitespace().count(), 1);
    let mut sent = env.skein(&["send", "--to", "alice", "by token"]);
    sent.env("SKEIN_TOKEN", &token);
    run_to_exit(sent, b"").done();
    let key = env.data().join("keys/admin.pem");
    let audited = env.admin(&["audit"]).len() as u64;
    let shards = env.run(&["shard", "list", "--admin-key", key.to_str().unwrap(), "-o", "json"]).done().json();
    assert_eq!(shards.len(), 4);
    let unsealed: u64 = shards.iter().map(|shard| shard["unsealed_records"].as_u64().unwrap()).sum();
    assert_eq!(unsealed, 2 + audited, "the group's first record, one message and the audit entries");
    env.run(&["shard", "seal", "--all", "--data-dir", data]).done();
    env.run(&["health", "--data-dir", data]).done();
}

#[test]
fn many_tokens_are_minted_even_with_a_small_lookup_limit() {
    let dir = tempfile::tempdir().unwrap();
    let env = TestNode::with(dir, vec!["--set".into(), "limits.find_users=2".into()]);
    let data = env.data();
    let sample = concat!(env!("CARGO_MANIFEST_DIR"), "/sample/sample.jsonl");
    let replayed = env.run(&["replay", sample, "--data-dir", data.to_str().unwrap(), "-o", "json"]).done().json();
    assert_eq!((&replayed[0]["verified"], &replayed[0]["mismatches"]), (&506.into(), &0.into()));
}

#[test]
fn replay_reads_a_chat_from_standard_input() {
    let env = TestNode::new();
    let data = env.data();
    let chat = br#"{"conversation":"c","index":0,"sender":"a","text":"hi"}"#;
    let replay = ["replay", "-", "--data-dir", data.to_str().unwrap(), "-o", "json"];
    let replayed = env.run_with_input(&replay, chat).done().json();
    assert_eq!((&replayed[0]["verified"], &replayed[0]["mismatches"]), (&1.into(), &0.into()));
}

#[test]
fn a_minted_token_has_the_requested_lifetime() {
    let env = TestNode::new();
    let data = env.data();
    let mint = |lifetime: &str| {
        let args =
            ["token", "mint", "alice", "--lifetime", lifetime, "--data-dir", data.to_str().unwrap(), "-o", "json"];
        env.run(&args)
    };
    let now_ms = || std::time::SystemTime::UNIX_EPOCH.elapsed().unwrap().as_millis() as u64;
    for (asked, seconds) in [("1s", 1), ("2h", 7200), ("30d", 30 * 86_400)] {
        let (before_ms, minted) = (now_ms(), mint(asked).done());
        let issued_ms = minted.json()[0]["expires_at_ms"].as_u64().unwrap() - seconds * 1000;
        // A token's times are whole seconds.
        assert!((before_ms / 1000 * 1000..=now_ms()).contains(&issued_ms), "{asked}: {minted}");
        assert_eq!(minted.stderr_text(), "");
    }
    assert!(mint("400d").done().stderr_text().contains("lifetime exceeds the server's limit"));
    assert!(mint("0s").ended_with(2).stderr_text().contains("at least 1s"));
}

#[test]
fn tailing_a_group_of_which_one_is_not_a_member_is_refused_at_once() {
    let env = TestNode::new();
    env.sign_in("alice");
    let group = env.run(&["group", "create", "hers", "-o", "json"]).done().json()[0]["conversation"].clone();
    env.sign_in("bob");
    for more in [&[][..], &["--new"], &["--from-beginning"]] {
        let answer = env.run(&[&["tail", "--group", group.as_str().unwrap()], more].concat()).ended_with(3);
        assert!(answer.stderr_text().contains("no_such_conversation"), "{answer}");
    }
}

/// A background `skein tail`, read line by line.
struct TailProcess {
    child: Child,
    lines: std::io::Lines<BufReader<ChildStdout>>,
}

impl TailProcess {
    fn start(env: &TestNode, args: &[&str]) -> TailProcess {
        let mut command = env.skein(&["tail", "-o", "json"]);
        let mut child = command.args(args).stdout(Stdio::piped()).stderr(Stdio::null()).spawn().unwrap();
        let lines = BufReader::new(child.stdout.take().unwrap()).lines();
        TailProcess { child, lines }
    }

    fn next(&mut self) -> Value {
        serde_json::from_str(&self.lines.next().unwrap().unwrap()).unwrap()
    }
}

impl Drop for TailProcess {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

#[test]
fn tail_and_piped_sends_survive_server_kills() {
    const MESSAGE_COUNT: usize = 3000;
    let mut env = TestNode::new();
    env.sign_in("alice");
    env.sign_in("bob");
    let id = env.run(&["group", "create", "pipe", "alice", "-o", "json"]).done().json()[0]["conversation"].clone();
    let id = id.as_str().unwrap().to_owned();
    let mut tail = TailProcess::start(&env, &["--group", &id, "--profile", "alice"]);
    assert_eq!(tail.next()["kind"], "membership");

    let mut command = env.skein(&["send", "--group", &id, "--profile", "bob", "-o", "json"]);
    let mut sending = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null()).spawn().unwrap();
    let mut input = sending.stdin.take().unwrap();
    let writing = std::thread::spawn(move || {
        for n in 0..MESSAGE_COUNT {
            writeln!(input, "message {n}").unwrap();
            if n % 100 == 99 {
                // Pace the input so that it spans the kills below. The expected order and count do not depend on this
                // timing.
                std::thread::sleep(Duration::from_millis(40));
            }
        }
    });
    let reading = std::thread::spawn(move || sending.wait_with_output().unwrap());
    let mut received = Vec::new();
    for kill_at in [MESSAGE_COUNT / 5, MESSAGE_COUNT / 2, MESSAGE_COUNT * 4 / 5] {
        while received.len() < kill_at {
            received.push(tail.next());
        }
        env.kill();
        env.start();
    }
    while received.len() < MESSAGE_COUNT {
        received.push(tail.next());
    }
    writing.join().unwrap();
    let acks = CommandOutput(reading.join().unwrap()).done().json();
    let expected: Vec<u64> = (2..MESSAGE_COUNT as u64 + 2).collect();
    assert_eq!(seq_ids(&acks), expected);
    assert_eq!(seq_ids(&received), expected);
    let stored = env.run(&["history", "--group", &id, "--from-seq", "2", "-o", "json"]).done().json();
    assert_eq!(seq_ids(&stored), expected);
    for (n, record) in stored.iter().enumerate() {
        assert_eq!(record["text"], format!("message {n}"));
        assert_eq!((&record["client_msg_id"], record), (&acks[n]["client_msg_id"], &received[n]));
    }
}

#[test]
fn chat_shows_history_and_new_messages_and_ends_with_its_input() {
    let env = TestNode::new();
    env.sign_in("alice");
    env.sign_in("bob");
    env.run(&["send", "--to", "bob", "before", "--profile", "alice"]).done();
    let mut command = env.skein(&["chat", "--with", "alice", "-o", "json"]);
    let mut chat = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null()).spawn().unwrap();
    let mut lines = BufReader::new(chat.stdout.take().unwrap()).lines();
    let mut next = || serde_json::from_str::<Value>(&lines.next().unwrap().unwrap()).unwrap();
    assert_eq!(next()["text"], "before");
    env.run(&["send", "--to", "bob", "during", "--profile", "alice"]).done();
    assert_eq!(next()["text"], "during");
    let mut input = chat.stdin.take().unwrap();
    writeln!(input, "typed").unwrap();
    assert_eq!(next()["text"], "typed");
    writeln!(input, "//slash").unwrap();
    assert_eq!(next()["text"], "/slash");
    drop(input);
    assert_eq!(wait_for_exit_code(&mut chat), Some(0));
}

/// Starts a mock HTTP server that answers one request with each of `statuses`. Returns its URL, and a thread that
/// yields the requests.
fn start_mock_http_server(statuses: &'static [&str]) -> (String, JoinHandle<Vec<String>>) {
    let listener = TcpListener::bind(reserve_port()).unwrap();
    let url = format!("http://{}/notices", listener.local_addr().unwrap());
    let answering = std::thread::spawn(move || {
        let answer = |status: &&str| {
            let mut stream = BufReader::new(listener.accept().unwrap().0);
            let mut head = String::new();
            while !head.ends_with("\r\n\r\n") {
                assert_ne!(stream.read_line(&mut head).unwrap(), 0, "{head}");
            }
            let length =
                head.lines().find_map(|line| line.to_lowercase().strip_prefix("content-length:")?.trim().parse().ok());
            let mut body = vec![0; length.unwrap()];
            stream.read_exact(&mut body).unwrap();
            let end = "content-length: 5\r\nconnection: close\r\n\r\nhm...";
            write!(stream.get_mut(), "HTTP/1.1 {status}\r\n{end}").unwrap();
            head + str::from_utf8(&body).unwrap()
        };
        statuses.iter().map(answer).collect()
    });
    (url, answering)
}

#[test]
fn a_push_provider_can_be_tested_without_a_node() {
    let env = TestNode::unstarted(tempfile::tempdir().unwrap());
    let (url, answering) =
        start_mock_http_server(&["204 No Content", "403 Forbidden", "410 Gone", "503 Service Unavailable"]);
    let (secret, config) = (env.dir.path().join("secret"), env.dir.path().join("skein.toml"));
    std::fs::write(&secret, "whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw\n").unwrap();
    std::fs::set_permissions(&secret, std::os::unix::fs::PermissionsExt::from_mode(0o600)).unwrap();
    let text =
        format!("[push.providers.mine]\nkind = \"webhook\"\nurl = \"{url}\"\nsecret_file = \"{}\"\n", secret.display());
    std::fs::write(&config, text).unwrap();
    let test = |provider: &str, token: &str| {
        let config = config.to_str().unwrap();
        env.run(&["push", "test", "--provider", provider, "--token", token, "--config", config, "-o", "json"])
    };
    for (code, outcome, words) in
        [(0, "accepted", ""), (3, "refused", "403"), (3, "unregistered", "410"), (4, "later", "503")]
    {
        let answer = test("mine", "device-1").ended_with(code);
        assert_eq!(answer.json()[0]["outcome"], outcome, "{answer}");
        assert!(answer.stderr_text().contains(words), "{answer}");
    }
    let asked = answering.join().unwrap();
    assert!(asked[0].contains("webhook-signature: v1,") && asked[0].contains("\"token\":\"device-1\""), "{asked:?}");
    // Three failures: a closed port, an unknown provider, and a key file that other users can read.
    let silent = test("mine", "device-1").ended_with(4);
    assert!(silent.stderr_text().contains("refused"), "{silent}");
    let other = test("yours", "device-1").ended_with(2);
    assert!(other.stderr_text().contains("the configuration has: mine"), "{other}");
    std::fs::set_permissions(&secret, std::os::unix::fs::PermissionsExt::from_mode(0o644)).unwrap();
    let refused = test("mine", "device-1").ended_with(1);
    assert!(refused.stderr_text().contains("push.providers.mine.secret_file"), "{refused}");
    let checked = env.run(&["config", "check", "--config", config.to_str().unwrap()]).ended_with(1);
    assert!(checked.stderr_text().contains("push.providers.mine.secret_file"), "{checked}");
}

#[test]
fn every_command_shows_examples() {
    let dir = tempfile::tempdir().unwrap();
    let help = |args: &[&str]| {
        let mut command = unconfigured(skein_binary());
        let output = command.args(args).arg("--help").env("XDG_CONFIG_HOME", dir.path()).output().unwrap();
        String::from_utf8(output.stdout).unwrap()
    };
    let commands = "server,demo,replay,bench,bench send,bench fanout,bench connections,\
        bench attach,bench sync,bench reconnect,bench logins,config,config check,config print,config init-keys,\
        register,login,logout,whoami,profiles,send,tail,history,conversations,group,chat,health,\
        group create,group add,group remove,group leave,group members,group pin,group link,group confirm,group nickname,\
        keep,expire,friend,message forward,bot,bot key,bot webhook,user,user import,token,token mint,\
        shard,shard list,shard seal,push,push test,\
        log,log ls,log show,log stats,log find,log verify,log rebuild";
    for command in commands.split(',') {
        let words = help(&command.split(' ').collect::<Vec<_>>());
        assert!(words.contains("Examples:\n  ") && words.contains(&format!("skein {command}")), "{command}: {words}");
    }
}

/// Checks that the sign-in files that commands save are readable only by their owner.
#[test]
fn saved_sign_ins_are_private() {
    use std::os::unix::fs::PermissionsExt;
    let env = TestNode::new();
    env.sign_in("alice");
    let dir = env.dir.path().join("config/skein");
    for entry in std::fs::read_dir(Path::new(&dir)).unwrap() {
        let entry = entry.unwrap();
        assert_eq!(entry.metadata().unwrap().permissions().mode() & 0o077, 0, "{:?}", entry.path());
    }
}

#[test]
fn a_health_check_appends_to_idle_shards_only_when_asked_to() {
    let env = TestNode::new();
    let ends =
        || Vec::from_iter(env.admin(&["shard", "list"]).iter().map(|shard| shard["last_index"].as_u64().unwrap()));
    let shards_written_by = |command: &[&str]| {
        let before = ends();
        assert!(env.admin(command)[0]["durable_append_us"].as_u64().unwrap() > 0);
        ends().into_iter().zip(before).filter(|(after, before)| after > before).count()
    };
    // A node that has just started is not idle yet.
    skein_test_support::wait_for_blocking("a check that writes nothing", || shards_written_by(&["health"]) == 0);
    assert_eq!(shards_written_by(&["health", "--write"]), 4);
}
