//! `skein demo` opens on a lived-in app, its instructions work, and running it again adds nothing.

use std::collections::BTreeMap;
use std::fs::File;
use std::process::Child;

use serde_json::{Value, json};
use skein_test_support::wait_for_blocking;

use crate::support::binary::CARGO_BINARY;
use crate::support::http::{get, request};
use crate::support::test_node::{TestNode, run_to_exit, unconfigured};

const SAMPLE: &str = include_str!("../../sample/sample.jsonl");
/// The beginning of the demo's last line, which is the URL of the web client.
const LAST_LINE: &str = "\n  http://";

#[test]
fn the_demo_opens_on_a_lived_in_app_and_its_instructions_work() {
    let mut env = new_directory();
    // The README's first command runs an unoptimized binary, with the default output.
    env.binary = CARGO_BINARY;
    let demo = Demo::start_with(&mut env, &[], LAST_LINE);
    assert_ends_with_a_url_and_two_accounts_that_can_log_in(&demo.output);
    assert_lived_in(&env);
    assert_eq!(demo.group_sizes(), expected_group_sizes());
    let users = demo.call_as_operator("admin.list_users");
    let names: Vec<&str> =
        users["users"].as_array().unwrap().iter().map(|user| user["name"].as_str().unwrap()).collect();
    assert!(names.len() > 24 && names.iter().all(|name| name.parse::<uuid::Uuid>().is_err()), "{names:?}");

    let room = demo.printed_between("/#/room/", "\n");
    env.run(&["send", "--group", room, "--profile", "bob", "from a watcher"]).done();
    let watched = env.run(&["group", "watch", room, "--guest", "--limit", "5", "-o", "json"]).done().json();
    assert_eq!((room.len(), &watched[4]["text"]), (32, &json!("from a watcher")));

    let mut shell = unconfigured("/bin/sh");
    shell.args(["-ec", demo.printed_between("In another terminal:\n", "\n\n")]).current_dir("/");
    shell.env("PATH", "").env("XDG_CONFIG_HOME", env.path("another-terminal"));
    let output = run_to_exit(shell, b"").done().stdout_text();
    assert!(output.contains("alice: hello") && output.contains("healthy"), "{output}");
}

#[test]
fn a_demo_that_is_killed_and_run_again_stores_everything_once() {
    let mut env = new_directory();
    // Kill it at the start of the replay, as it begins the demo accounts' conversations, and when it has finished.
    for line in ["replay: ", "\"mismatches\":0", LAST_LINE] {
        drop(Demo::start(&mut env, line));
        let lock = File::open(env.data().join("skein.lock")).unwrap();
        wait_for_blocking("the node to end with the demo", || lock.try_lock().is_ok());
    }
    // A kill just after the last message leaves no marker.
    std::fs::remove_file(env.data().join("demo.seeded")).unwrap();

    let demo = Demo::start(&mut env, LAST_LINE);
    assert!(demo.output.contains("\"verified\":506,\"mismatches\":0"), "{}", demo.output);
    assert_lived_in(&env);
    assert_eq!(demo.group_sizes(), expected_group_sizes());
}

#[test]
fn a_used_directory_of_an_older_demo_gets_no_second_sample() {
    let mut env = new_directory();
    env.start();
    let chat = br#"{"conversation":"c","index":0,"sender":"44b28d4f-812d-5bdf-b213-ddca6b00c635","text":"hi"}"#;
    env.run_with_input(&["replay", "-", "--data-dir", env.data().to_str().unwrap()], chat).done();
    env.sign_in("alice");
    env.send("hello");
    env.sign_in("carol");
    env.run(&["call", "block.add", &json!({"user": user_id(&env, "alice")}).to_string()]).done();
    env.stop();

    let demo = Demo::start(&mut env, LAST_LINE);
    assert_eq!(demo.group_sizes().len(), 4, "expected the replayed group and the demo accounts' three");
    assert_eq!(env.texts()[..2], ["hello", "Do you still have my binoculars?"]);
    assert!(demo.output.contains("cannot complete the conversation \"alice and carol\""), "{}", demo.output);
}

fn user_id(env: &TestNode, name: &str) -> Value {
    env.admin(&["token", "mint", name])[0]["user"].clone()
}

/// Returns a home whose data directory must be quoted in a shell.
fn new_directory() -> TestNode {
    let mut env = TestNode::unstarted(tempfile::tempdir().unwrap());
    env.data_at(&env.path("the demo's data"));
    env
}

fn assert_ends_with_a_url_and_two_accounts_that_can_log_in(output: &str) {
    let ending: Vec<&str> = output.lines().skip_while(|line| !line.contains("two people")).collect();
    let [_, first, second, url] = ending[..] else { panic!("{output}") };
    let http = url.trim().strip_prefix("http://").and_then(|rest| rest.strip_suffix('/')).unwrap();
    assert!(get(http, "/").body.contains("<title>Skein</title>"));
    for (line, name) in [(first, "alice"), (second, "bob")] {
        let (_, password) = line.split_once(&format!("as {name} with the password ")).unwrap();
        let login = json!({"name": name, "password": password}).to_string();
        assert_eq!(request(http, "POST /v1/account.login", "", &login).status, 200, "{line}");
    }
}

fn assert_lived_in(env: &TestNode) {
    let mut conversations = Vec::new();
    for (name, expected) in [("carol", &[0, 0, 1, 2, 0][..]), ("bob", &[2, 1, 0, 1]), ("alice", &[4, 0, 1, 0, 1])] {
        env.sign_in(name);
        conversations = env.run(&["conversations", "-o", "json"]).done().json();
        let unread: Vec<_> = conversations.iter().map(|row| row["unread"].as_u64().unwrap()).collect();
        assert_eq!(unread, expected, "{name}: {conversations:?}");
    }
    assert_eq!(env.texts().len(), 4);
    let thread = env.run(&["history", "--group", "welcome", "--thread", "3", "-o", "json"]).done().json();
    assert_eq!((thread.len(), &thread[0]["replies"]), (3, &json!(2)), "{thread:?}");

    let group = conversations[0]["conversation"].as_str().unwrap();
    let history = env.run(&["history", "--group", group, "-o", "json"]).done().json();
    let media = history.iter().find_map(|record| record["media"][0].as_str()).expect("no message has a picture");
    let picture = env.run(&["media", "get", media, "--out", "-"]).done();
    assert!(picture.0.stdout == include_bytes!("../../sample/geese.png"), "the downloaded picture differs");
}

/// Returns each group's name and number of records, including the record that created it.
fn expected_group_sizes() -> Vec<(String, u64)> {
    let mut sizes = BTreeMap::from([("welcome".to_owned(), 6), ("Saturday hike".to_owned(), 7)]);
    sizes.insert("Live from the lake".to_owned(), 5);
    for message in SAMPLE.lines().map(|line| serde_json::from_str::<Value>(line).unwrap()) {
        let name = message["conversation"].as_str().unwrap();
        assert!(name.parse::<uuid::Uuid>().is_err(), "{name} is not a readable name");
        *sizes.entry(name.to_owned()).or_insert(1) += 1;
    }
    sizes.into_iter().collect()
}

/// A `skein demo` process. Dropping it sends SIGKILL.
struct Demo {
    process: Child,
    output: String,
}

impl Demo {
    /// Starts the demo, waits until it has printed `text`, and points the commands of `env` at its node.
    fn start(env: &mut TestNode, text: &str) -> Demo {
        Demo::start_with(env, &["-o", "json"], text)
    }

    fn start_with(env: &mut TestNode, args: &[&str], text: &str) -> Demo {
        let log = File::create(env.path("demo.out")).unwrap();
        let mut command = env.skein(&["demo", "--port", "0", "--http-port", "0", "--data-dir"]);
        command.arg(env.data()).args(args).env("TMPDIR", env.dir.path()).stdout(log.try_clone().unwrap()).stderr(log);
        let mut demo = Demo { process: command.spawn().unwrap(), output: String::new() };
        wait_for_blocking(format!("the demo to print {text:?}"), || {
            let status = demo.process.try_wait().unwrap();
            demo.output = std::fs::read_to_string(env.path("demo.out")).unwrap();
            assert_eq!(status, None, "the demo stopped early: {}", demo.output);
            demo.output.contains(text)
        });
        env.listen = demo.printed_between("clients ", ",").to_owned();
        demo
    }

    fn printed_between(&self, start: &str, end: &str) -> &str {
        self.output.split_once(start).and_then(|(_, rest)| rest.split_once(end)).expect(&self.output).0
    }

    /// Calls an operation as the admin page does, with the address and key that the demo printed.
    fn call_as_operator(&self, operation: &str) -> Value {
        let http = self.printed_between("open http://", "/admin");
        let header = format!("Authorization: Bearer {}\r\n", self.printed_between("service key:\n  ", "\n"));
        let response = request(http, &format!("POST /v1/{operation}"), &header, r#"{"limit": 100}"#);
        assert_eq!(response.status, 200, "{}", response.body);
        serde_json::from_str(&response.body).unwrap()
    }

    fn group_sizes(&self) -> Vec<(String, u64)> {
        let page = self.call_as_operator("admin.list_groups");
        let size = |group: &Value| (group["name"].as_str().unwrap().to_owned(), group["head_seq"].as_u64().unwrap());
        let mut sizes: Vec<_> = page["groups"].as_array().unwrap().iter().map(size).collect();
        sizes.sort();
        sizes
    }
}

impl Drop for Demo {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}
