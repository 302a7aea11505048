//! Repeated plain imports: a later run adds only what is new, and undoes nothing that has happened since.

use std::cell::OnceCell;
use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};

use serde_json::{Value, json};
use skein_test_support::TIMEOUT;

use crate::support::manual::Operator;
use crate::support::minio;
use crate::support::process::wait_for_command;
use crate::support::test_node::{CommandOutput, TestNode, run_to_exit, snapshot};
use crate::webhooks::{Receiver, run_webhook_command};

/// A time in 2018.
const BEGIN_MS: u64 = 1_523_383_337_123;

fn message(id: u64, sender: &str) -> Value {
    json!({"conversation": "birds", "id": id, "sender": sender, "text": format!("m{id}"), "sent_at": BEGIN_MS + id})
}

fn with(mut line: Value, field: &str, value: impl Into<Value>) -> Value {
    line[field] = value.into();
    line
}

fn reaction(message: u64, user: &str) -> Value {
    json!({"type": "reaction", "conversation": "birds", "message": message, "user": user, "reaction": "👍"})
}

fn member(user: &str) -> Value {
    json!({"type": "member", "conversation": "birds", "user": user})
}

/// Writes the input, and returns the arguments that import it.
fn arguments(env: &TestNode, lines: &[Value]) -> Vec<String> {
    let (input, data) = (env.path("input.jsonl"), env.data());
    std::fs::write(&input, lines.iter().map(|line| format!("{line}\n")).collect::<String>()).unwrap();
    let mode = if env.pid().is_some() { "--live" } else { "--dev" };
    ["import", "--from", "plain", input.to_str().unwrap(), mode, "-o", "json", "--data-dir", data.to_str().unwrap()]
        .map(String::from)
        .into()
}

/// Imports live if the node is running, and otherwise into its directory.
fn import(env: &TestNode, lines: &[Value]) -> CommandOutput {
    env.run(&arguments(env, lines).iter().map(String::as_str).collect::<Vec<_>>())
}

/// Checks all counts of the summary that are not 0.
#[track_caller]
fn assert_imports(env: &TestNode, lines: &[Value], expected: Value) -> String {
    let output = import(env, lines).done();
    let mut counts = output.json().remove(0);
    counts.as_object_mut().unwrap().retain(|_, count| count.as_u64() > Some(0));
    assert_eq!(counts, expected, "{output}");
    output.stderr_text()
}

fn unstarted() -> TestNode {
    TestNode::unstarted(tempfile::tempdir().unwrap())
}

struct User<'a> {
    env: &'a TestNode,
    token: String,
    /// The id of the group, which leaves the user's list when they leave it.
    group: OnceCell<Value>,
}

impl<'a> User<'a> {
    fn new(env: &'a TestNode, name: &str) -> User<'a> {
        User { env, token: env.mint(name), group: OnceCell::new() }
    }

    fn run(&self, args: &[&str]) -> CommandOutput {
        run_to_exit(self.command(args), b"")
    }

    fn command(&self, args: &[&str]) -> Command {
        let mut command = self.env.skein(args);
        command.args(["-o", "json"]).env("SKEIN_TOKEN", &self.token);
        command
    }

    fn call(&self, operation: &str, request: Value) -> Value {
        self.run(&["call", operation, &request.to_string()]).done().json().remove(0)
    }

    /// The row of the group in the user's list.
    fn birds(&self) -> Value {
        self.run(&["conversations"]).done().json().into_iter().find(|row| row["name"] == "birds").unwrap()
    }

    fn group(&self) -> Value {
        self.group.get_or_init(|| self.birds()["conversation"].take()).clone()
    }

    fn call_in_birds(&self, operation: &str, request: Value) -> Value {
        self.call(operation, with(request, "conversation", self.group()))
    }

    fn send(&self, text: &str) {
        let sent = self.call("message.send", json!({"messages": [{"conversation": self.group(), "content": text}]}));
        assert_eq!(sent["refusals"], json!([]));
    }

    /// The messages of the group that the user can read.
    fn messages(&self) -> Vec<Value> {
        let (conversation, mut all) = (self.group(), Vec::<Value>::new());
        loop {
            let from = all.last().map_or(1, |last| last["seq_id"].as_u64().unwrap() + 1);
            let page =
                self.call("message.history", json!({"conversation": conversation, "from_seq": from, "limit": 200}));
            let records = page["records"].as_array().unwrap();
            all.extend_from_slice(records);
            if records.len() < 200 {
                all.retain(|record| record["kind"].as_u64() < Some(128) && record["removed"] != true);
                return all;
            }
        }
    }

    fn texts(&self) -> Vec<String> {
        self.messages().iter().map(|record| record["content"].as_str().unwrap().to_owned()).collect()
    }

    fn id_of(&self, name: &str) -> Value {
        self.call("user.find", json!({"names": [name]}))["users"][0]["user"].take()
    }

    fn friends(&self) -> Vec<Value> {
        let rows = self.run(&["friend", "list"]).done().json();
        rows.iter().filter(|row| row["friendship"] == "friends").map(|row| row["name"].clone()).collect()
    }
}

#[test]
fn a_top_up_adds_only_what_is_new_behind_what_people_have_written() {
    let first = [message(1, "ann"), message(2, "ben"), reaction(1, "ben")];
    let delta = [with(message(3, "cat"), "reply_to", 1), reaction(1, "cat")];
    let full = [&first[..], &delta].concat();
    for is_live in [true, false] {
        let mut env = if is_live { TestNode::new() } else { unstarted() };
        assert_imports(
            &env,
            &first,
            json!({"users": 2, "conversations": 1, "members": 2, "messages": 2, "reactions": 1}),
        );
        if !is_live {
            env.start();
        }
        assert_eq!(User::new(&env, "ann").birds()["unread"], 0);
        User::new(&env, "ben").send("written here");
        if !is_live {
            env.stop();
        }
        assert_imports(&env, &delta, json!({"users": 1, "members": 1, "messages": 1, "reactions": 1}));
        let warnings = assert_imports(&env, &full, json!({"messages_present": 3, "left_out": 1}));
        assert!(warnings.contains("it would mark newer messages as read"), "{warnings}");

        env.kill();
        env.start();
        let cat = User::new(&env, "cat");
        let messages = cat.messages();
        assert_eq!(cat.texts(), ["m1", "m2", "written here", "m3"]);
        assert_eq!([0, 1, 3].map(|at| messages[at]["sent_at_ms"].as_u64().unwrap() - BEGIN_MS), [1, 2, 3]);
        let quote = json!({"seq_id": messages[0]["seq_id"], "sender": messages[0]["sender"], "preview": "m1"});
        assert_eq!(messages[3]["extras"]["reply_to"], quote);
        assert_eq!(messages[0]["changes"]["reactions"][0]["count"], 2);
        assert_eq!(["ann", "ben", "cat"].map(|name| User::new(&env, name).birds()["unread"].take()), [2, 0, 0]);

        // The old message behind it must not make retention take the new one.
        env.admin(&["shard", "seal", "--all"]);
        assert_eq!(cat.messages(), messages);
        let policy = json!({"conversation": messages[0]["conversation"], "age_ms": 86_400_000});
        env.admin(&["call", "admin.retain", &policy.to_string()]);
        env.admin(&["call", "admin.sweep", r#"{"force": true}"#]);
        assert_eq!(cat.texts(), ["written here", "m3"]);
        env.stop();
        env.admin(&["log", "verify", "--deep"]);
    }
}

#[test]
fn a_top_up_brings_back_nothing_that_was_removed() {
    let env = TestNode::new();
    let mut lines = vec![
        message(1, "ann"),
        message(2, "ann"),
        message(3, "ben"),
        message(4, "cat"),
        message(5, "dan"),
        reaction(3, "ann"),
        json!({"type": "friend", "user": "ann", "friend": "ben"}),
        json!({"type": "block", "user": "ann", "blocked": "dan"}),
    ];
    import(&env, &lines).done();
    let [ann, ben, dan] = ["ann", "ben", "dan"].map(|name| User::new(&env, name));
    assert_eq!((ann.friends(), ben.friends()), (vec![json!("ben")], vec![json!("ann")]));
    dan.run(&["send", "--to", "ann", "blocked"]).ended_with(3);

    let messages = ann.messages();
    let trim = json!({"conversation": messages[0]["conversation"], "before_seq": messages[1]["seq_id"]});
    ann.call_in_birds("message.recall", json!({"seq_id": messages[1]["seq_id"]}));
    ann.call_in_birds("message.react", json!({"seq_id": messages[2]["seq_id"], "reaction": "👍", "remove": true}));
    ann.call("friend.delete", json!({"user": ann.id_of("ben")}));
    ann.call("block.remove", json!({"user": ann.id_of("dan")}));
    dan.call_in_birds("group.leave", json!({}));
    env.admin(&["call", "admin.trim", &trim.to_string()]);
    env.admin(&["user", "erase", "cat"]);
    wait_for_command("the erasure to finish", || {
        env.admin(&["call", "admin.list_erasures", "{}"])[0]["erasures"] == json!([])
    });

    lines.extend([message(6, "cat"), with(message(7, "ben"), "reply_to", 4), reaction(2, "ben")]);
    let warnings = assert_imports(&env, &lines, json!({"messages": 1, "messages_present": 4, "left_out": 3}));
    for expected in ["line 1: left out a message", "line 9: left out a message", "line 11: left out a reaction"] {
        assert!(warnings.contains(expected), "{warnings}");
    }
    assert_eq!(ben.texts(), ["m3", "m5", "m7"]);
    assert_eq!(dan.texts(), ["m3", "m5"]);
    let messages = ben.messages();
    assert!(messages[0]["changes"]["reactions"][0].is_null(), "{messages:?}");
    assert_eq!(messages[2]["extras"]["reply_to"]["preview"], "");
    assert!(ben.friends().is_empty());
    dan.run(&["send", "--to", "ann", "unblocked"]).done();
}

#[test]
fn members_leave_and_return_in_later_runs_and_ids_survive_an_export() {
    let env = TestNode::new();
    let direct = |id, sender| with(message(id, sender), "conversation", "pair");
    let mut lines = vec![member("ann"), member("ben"), message(1, "ann"), message(2, "stranger")];
    lines.push(with(direct(1, "ann"), "recipient", "ben"));
    import(&env, &lines).done();
    lines[1]["left_at"] = json!(BEGIN_MS + 10);
    lines.extend([message(20, "ann"), with(member("ben"), "joined_at", BEGIN_MS + 30), message(40, "ann")]);
    assert_imports(&env, &lines, json!({"members": 1, "messages": 2, "messages_present": 3}));
    assert_imports(&env, &[direct(2, "ben")], json!({"messages": 1}));
    let ben = User::new(&env, "ben");
    assert_eq!(ben.texts(), ["m1", "m2", "m40"]);
    assert_eq!(ben.run(&["history", "--with", "ann"]).done().texts(), ["m1", "m2"]);

    let rows = ben.run(&["conversations"]).done().json();
    env.export_of(
        "some.jsonl",
        &rows.iter().map(|row| row["conversation"].as_str().unwrap().into()).collect::<Vec<_>>(),
    );
    let other = TestNode::production(2);
    other.import(env.path("some.jsonl").to_str().unwrap(), &[]).done();
    assert_imports(&other, &lines, json!({"messages_present": 5}));

    let refused = import(&other, &[json!({"type": "user", "id": 7, "name": "ann"}), message(50, "7")]).ended_with(3);
    assert!(refused.stderr_text().contains("imported with another id"), "{refused}");
}

#[test]
fn an_existing_account_gets_a_history_only_by_its_external_id_or_on_request() {
    let env = TestNode::new();
    let bob = User::new(&env, "bob");
    env.admin(&["call", "user.set_external_id", &json!({"user": bob.id_of("bob"), "external_id": "B"}).to_string()]);
    let lines =
        [message(1, "alice"), message(2, "7"), json!({"type": "user", "id": 7, "name": "bob", "external_id": "B"})];
    for _ in 0..2 {
        let refused = import(&env, &lines).ended_with(3).stderr_text();
        assert!(refused.contains("\"alice\": an account of this name exists") && !refused.contains("bob"), "{refused}");
    }
    let mut command = env.skein(&[]);
    command.args(arguments(&env, &lines)).arg("--match-existing");
    assert_eq!(run_to_exit(command, b"").done().json()[0]["messages"], 2);
    assert_eq!([bob.texts(), User::new(&env, "alice").texts()], [["m1", "m2"]; 2]);
}

#[test]
fn a_top_up_admits_nobody_by_accident_and_reports_the_changes_that_it_does_not_make() {
    let env = TestNode::new();
    import(&env, &[member("ann"), member("ben"), member("cat"), message(10, "ann"), message(20, "ann")]).done();
    let warnings = assert_imports(&env, &[message(30, "guest")], json!({"users": 1, "messages": 1, "left_out": 1}));
    assert!(warnings.contains("imported with member lines"), "{warnings}");

    let lines = [
        member("ann"),
        with(member("ben"), "role", "admin"),
        with(member("guest"), "left_at", BEGIN_MS + 15),
        with(message(10, "ann"), "text", "edited"),
        message(20, "ben"),
        json!({"type": "user", "id": "ann", "name": "anne"}),
    ];
    let warnings = import(&env, &lines).done().stderr_text();
    for (line, what) in [(3, "member"), (5, "message"), (6, "name")] {
        assert!(warnings.contains(&format!("line {line}: left out a {what}:")), "{warnings}");
    }
    let history = json!({"conversation": User::new(&env, "ann").group()}).to_string();
    User::new(&env, "guest").run(&["call", "message.history", &history]).ended_with(3);
}

#[test]
fn a_top_up_applies_the_old_systems_changes_once_and_keeps_those_made_here() {
    let mut env = TestNode::new();
    let group = |name: &str| json!({"type": "conversation", "id": "birds", "name": name});
    let messages = [1, 2, 3].map(|id| message(id, "ann"));
    import(&env, &[&[group("geese"), member("ann"), member("ben"), member("cat")], &messages[..]].concat()).done();
    let [one, two, three] = messages;
    let mut lines = vec![group("birds"), member("ann"), with(member("ben"), "role", "admin")];
    lines.extend([with(one, "text", "edited"), with(two, "deleted", true), three.clone()]);
    let dry_run = [arguments(&env, &lines), vec!["--dry-run".into()]].concat();
    let foreseen = env.run(&dry_run.iter().map(String::as_str).collect::<Vec<_>>()).done().json().remove(0);
    let table = env.run(&dry_run.iter().map(|it| if it == "json" { "table" } else { it }).collect::<Vec<_>>()).done();
    assert!(table.to_string().contains("messages present"), "{table}");
    let applied = import(&env, &lines).done().json().remove(0);
    assert!(
        applied["changes"].as_u64() >= Some(4) && foreseen["would_import"]["changes"] == applied["changes"],
        "{foreseen} {applied}"
    );

    env.kill();
    env.start();
    assert_eq!(import(&env, &lines).done().json()[0]["changes"], 0);
    let ann = User::new(&env, "ann");
    let members = ann.call_in_birds("group.members", json!({}));
    assert_eq!((ann.texts(), &members["member_count"]), (vec!["edited".into(), "m3".into()], &json!(2)));
    ann.call_in_birds("group.set", json!({"set": {"name": "ours"}}));
    let warnings = import(&env, &[&[group("swans")], &lines[1..]].concat()).done().stderr_text();
    assert!(warnings.contains("somebody has changed it in Skein since"), "{warnings}");
}

#[test]
fn messages_are_not_doubled_if_only_one_run_has_their_ids() {
    let env = TestNode::new();
    let without_id = |id| with(message(id, "ann"), "id", Value::Null);
    import(&env, &[without_id(1)]).done();
    let lines = [message(1, "ann"), with(message(2, "ann"), "reply_to", 1)];
    assert_imports(&env, &lines, json!({"messages": 1, "messages_present": 1}));
    assert_imports(&env, &[1, 2, 3].map(without_id), json!({"messages": 1, "messages_present": 2}));
    assert_imports(&env, &[with(message(3, "ann"), "sent_at", Value::Null)], json!({"left_out": 1}));
    assert_is_thread(User::new(&env, "ann").messages()[..2].to_vec(), 2);
    assert_eq!(User::new(&env, "ann").texts(), ["m1", "m2", "m3"]);
}

/// Messages that each reply to the one before.
fn thread(length: u64) -> Vec<Value> {
    let reply = |id| with(message(id, "ben"), "reply_to", id - 1);
    [message(1, "ann")].into_iter().chain((2..=length).map(reply)).collect()
}

fn assert_is_thread(mut messages: Vec<Value>, length: u64) {
    messages.retain(|record| record["content"] != "meanwhile");
    assert!(messages.iter().map(|record| record["content"].clone()).eq((1..=length).map(|id| format!("m{id}"))));
    for pair in messages.windows(2) {
        let quote = &pair[1]["extras"]["reply_to"];
        assert_eq!((&quote["seq_id"], &quote["preview"]), (&pair[0]["seq_id"], &pair[0]["content"]));
    }
}

#[test]
fn replies_find_their_messages_while_a_member_writes() {
    let (env, is_done) = (TestNode::new(), AtomicBool::new(false));
    import(&env, &thread(2)).done();
    let ann = User::new(&env, "ann");
    let request = json!({"messages": [{"conversation": ann.group(), "content": "meanwhile"}]});
    let (http, token) = (&env.http, &ann.token);
    let output = std::thread::scope(|scope| {
        scope.spawn(|| {
            for _ in (0..200).take_while(|_| !is_done.load(Ordering::Relaxed)) {
                crate::backend_api::post(http, token, None, "message.send", request.clone());
            }
        });
        let output = import(&env, &thread(1500));
        is_done.store(true, Ordering::Relaxed);
        output
    });
    output.done();
    assert!(ann.texts().contains(&"meanwhile".to_owned()));
    assert_is_thread(ann.messages(), 1500);
}

#[test]
fn a_killed_import_resumes() {
    // Nobody reads the warnings about these reactions beyond the first, so the import blocks before its last message.
    let mut lines = thread(1000);
    lines.extend((5000..7000).map(|unknown| with(reaction(unknown, "ben"), "conversation", "later")));
    lines.push(with(message(1, "ann"), "conversation", "later"));
    for mut env in [TestNode::new(), unstarted()] {
        let mut child = env.skein(&[]).args(arguments(&env, &lines)).stderr(Stdio::piped()).spawn().unwrap();
        let mut warnings = BufReader::new(child.stderr.take().unwrap()).lines();
        assert!(warnings.any(|line| line.unwrap().contains("left out a reaction")));
        child.kill().unwrap();
        assert!(!child.wait().unwrap().success());

        let resumed = import(&env, &lines).done().json().remove(0);
        let [added, present] = ["messages", "messages_present"].map(|count| resumed[count].as_u64().unwrap());
        assert!(added > 0 && present > 0 && added + present == 1001, "{resumed}");
        env.kill();
        env.start();
        assert_is_thread(User::new(&env, "ann").messages(), 1000);
    }
}

#[test]
fn a_webhook_hears_nothing_of_an_import_and_a_connected_device_gets_every_message() {
    let dir = tempfile::tempdir().unwrap();
    let receiver = Receiver::start(dir.path());
    let env = TestNode::with(dir, vec![format!("--set=webhook.ca_file={}", receiver.ca_file.display())]);
    run_webhook_command(&env, &["set", "archive", &receiver.url(), "--events", "messages,groups", "--secret-stdin"])
        .done();
    import(&env, &thread(2)).done();
    let [ann, ben] = ["ann", "ben"].map(|name| User::new(&env, name));
    ben.send("before");
    let mut tail = ann.command(&["tail"]).stdout(Stdio::piped()).spawn().unwrap();
    let lines = BufReader::new(tail.stdout.take().unwrap()).lines();
    let mut texts = lines
        .filter_map(|line| serde_json::from_str::<Value>(&line.unwrap()).unwrap()["text"].as_str().map(String::from));
    assert!(texts.any(|text| text == "before"));
    import(&env, &[thread(4), vec![reaction(1, "cat")]].concat()).done();
    ben.send("after");
    assert_eq!(texts.take(3).collect::<Vec<_>>(), ["m3", "m4", "after"]);
    tail.kill().unwrap();
    tail.wait().unwrap();

    let mut events = Vec::new();
    while !events.iter().any(|event: &Value| event.to_string().contains("\"after\"")) {
        events.extend_from_slice(receiver.told.recv_timeout(TIMEOUT).unwrap().1["events"].as_array().unwrap());
    }
    assert_eq!(events.len(), 2, "{events:?}");
}

/// Imports a file offline and another live, and downloads both as a member.
fn assert_files_arrive(mut env: TestNode) -> TestNode {
    let lines = [1, 2].map(|id| {
        std::fs::write(env.path(&format!("{id}.txt")), format!("content {id}")).unwrap();
        with(message(id, ["ann", "ben"][id as usize - 1]), "file", format!("{id}.txt"))
    });
    import(&env, &[lines[0].clone(), reaction(1, "cat")]).done();
    env.start();
    assert_imports(&env, &lines, json!({"users": 1, "members": 1, "messages": 1, "files": 1, "messages_present": 1}));
    let (cat, outsider) = (User::new(&env, "cat"), User::new(&env, "alice"));
    let download = |record: &Value| {
        let media = record["extras"]["media"][0].as_str().unwrap();
        let out = env.path(media);
        let get = ["media", "get", media, "--out", out.to_str().unwrap()];
        outsider.run(&get).ended_with(3);
        cat.run(&get).done();
        std::fs::read_to_string(out).unwrap()
    };
    assert_eq!(cat.messages().iter().map(download).collect::<Vec<_>>(), ["content 1", "content 2"]);
    env
}

#[test]
fn files_arrive_in_a_directory_and_a_refused_one_takes_its_message_with_it() {
    let mut env = assert_files_arrive(unstarted()).with_server_args(&["--set=media.store=off"]);
    env.stop();
    env.start();
    let lines = [with(message(3, "ann"), "file", "1.txt"), message(4, "ann")];
    let warnings = assert_imports(&env, &lines, json!({"messages": 1, "left_out": 1}));
    assert!(warnings.contains("1.txt: media storage is disabled"), "{warnings}");
    assert_eq!(User::new(&env, "cat").texts(), ["m1", "m2", "m4"]);
}

#[test]
fn a_deletion_removes_the_file_of_its_message_at_once() {
    let env = TestNode::new();
    std::fs::write(env.path("1.txt"), "content").unwrap();
    let (line, media) = (with(message(1, "ann"), "file", "1.txt"), env.data().join("media/kept"));
    import(&env, std::slice::from_ref(&line)).done();
    assert_eq!(snapshot(&media).len(), 1);
    let file = snapshot(&media).into_keys().next().unwrap();
    import(&env, &[with(line, "deleted", true)]).done();
    wait_for_command("the file to be deleted", || !file.exists());
}

#[test]
fn files_arrive_in_s3() {
    let (mut env, mut store) = (unstarted(), Operator::new());
    if !minio::start(&mut store, "media") {
        return;
    }
    store.run(&format!("umask 077; echo {} > secret", minio::USER_AND_PASSWORD));
    env.variables.extend([
        ("SKEIN_MEDIA__STORE", "s3".into()),
        ("SKEIN_MEDIA__S3__ENDPOINT", format!("http://{}", store.localize(minio::ADDRESS))),
        ("SKEIN_MEDIA__S3__BUCKET", "media".into()),
        ("SKEIN_MEDIA__S3__KEY_ID", minio::USER_AND_PASSWORD.into()),
        ("SKEIN_MEDIA__S3__SECRET_KEY_FILE", store.path("secret").display().to_string()),
    ]);
    assert_files_arrive(env);
    assert_eq!(snapshot(&store.path("minio/media")).len(), 2);
}

#[test]
fn a_live_import_of_an_export_keeps_contacts_and_reports_what_it_leaves_out() {
    let (first, other) = (TestNode::new(), TestNode::production(2));
    let [alice, bob, carol] = ["alice", "bob", "carol"].map(|name| User::new(&first, name));
    std::fs::write(first.path("note.txt"), "a note").unwrap();
    let sent = carol.run(&["send", "--to", "alice", "--file", first.path("note.txt").to_str().unwrap()]).done().json();
    alice.call("friend.request", json!({"user": alice.id_of("bob")}));
    bob.call("friend.accept", json!({"user": bob.id_of("alice")}));
    alice.call("block.add", json!({"user": alice.id_of("carol")}));
    alice.run(&["send", "--to", "bob", "to be erased"]).done();
    first.export_of("some.jsonl", &[sent[0]["conversation"].as_str().unwrap().into()]);
    let done = other.import(first.path("some.jsonl").to_str().unwrap(), &["--allow-missing-media"]).done();
    assert!(["1 media files", "friendships (1)"].iter().all(|part| done.stderr_text().contains(part)), "{done}");

    let [moved_alice, moved_carol] = ["alice", "carol"].map(|name| User::new(&other, name));
    assert!(moved_alice.friends().is_empty());
    moved_carol.run(&["send", "--to", "alice", "blocked"]).ended_with(3);
    assert_eq!(moved_alice.call("block.list", json!({}))["contacts"][0]["user"], alice.id_of("carol"));

    other.admin(&["user", "erase", "alice"]);
    let direct = alice.call("conversation.open", json!({"name": "bob"}));
    first.export_of("more.jsonl", &[direct["conversation"].as_str().unwrap().into()]);
    let done = other.import(first.path("more.jsonl").to_str().unwrap(), &[]).done();
    assert!(done.stderr_text().contains("the messages of erased users (1)"), "{done}");
    assert!(!String::from_utf8(other.export("back.jsonl")).unwrap().contains("to be erased"));
    assert_eq!((moved_alice.friends(), User::new(&other, "bob").friends()), (vec![json!("bob")], vec![json!("alice")]));

    first.admin(&["service-key", "create", "shop", "--scope", "users"]);
    first.save(&first.path("saves"));
    let done = TestNode::production(1)
        .import(first.path("saves").to_str().unwrap(), &["--dry-run", "--allow-missing-media"])
        .done();
    for part in ["audit log entries (", "system logs (", "service keys (1)"] {
        assert!(done.stderr_text().contains(part), "{done}");
    }
}
