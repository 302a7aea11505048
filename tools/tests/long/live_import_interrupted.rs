//! Tests that an interrupted import into a running node is invisible to users, and can be either resumed or aborted
//! without leaving visible data.

use std::io::Read;
use std::net::{Shutdown, TcpListener, TcpStream};
use std::process::Child;

use bytes::Bytes;
use gateway::client::{Connection, Error, HistoryQuery, ImportPlace};
use logstore::id::{ConversationId, SeqId};
use serde_json::{Value, json};
use skein_test_support::wait_for;

use crate::support::long_export::{LongExport, PEOPLE};
use crate::support::test_node::{TestNode, run_to_exit};

/// Records per conversation, enough for the import to need about forty requests.
const RECORDS_PER_CONVERSATION: u64 = 1000;
/// About half of the first conversation.
const BYTES_BEFORE_STALL: u64 = 1 << 20;

impl TestNode {
    fn long_export(&self) -> LongExport {
        LongExport::write(&self.path("long.jsonl"), RECORDS_PER_CONVERSATION)
    }

    fn export_conversations(&self, name: &str, conversations: &[ConversationId]) -> String {
        let ids: Vec<String> = conversations.iter().map(|id| format!("{:032x}", id.0)).collect();
        String::from_utf8(self.export_of(name, &ids)).unwrap()
    }

    /// Starts an import that stalls within the first conversation.
    fn begin_import(&self, input: &LongExport) -> Child {
        let data = self.data();
        let args = ["import", input.arg(), "--live", "--data-dir", data.to_str().unwrap()];
        self.skein(&args).args(["--server", &start_stalling_proxy(self.listen.clone())]).spawn().unwrap()
    }

    /// Finds a message by id in a stopped node's files.
    fn find_message(&self, server_msg_id: &str) -> Value {
        let data = self.data();
        let args =
            ["log", "find", "--server-msg-id", server_msg_id, "-o", "json", "--data-dir", data.to_str().unwrap()];
        self.run(&args).done().json().remove(0)
    }

    /// Whether a stopped node's segments contain this text from ann.
    fn segments_contain(&self, text: &str) -> bool {
        let (data, ann) = (self.data(), PEOPLE[0].1.to_string());
        let args =
            ["log", "find", "--sender", &ann, "--limit", "1000000", "-o", "json", "--data-dir", data.to_str().unwrap()];
        self.run(&args).done().stdout_text().contains(text)
    }

    /// Asserts that the unfinished import is invisible, even to the imported users.
    async fn assert_import_hidden(&self, input: &LongExport) {
        let all = self.export_conversations("seen.jsonl", &[]);
        assert!(!all.contains("of long ago"), "{all}");
        input.conversations.iter().for_each(|id| assert!(!all.contains(&format!("{:032x}", id.0)), "{all}"));
        let ann = self.connect_with_token(self.mint("ann")).await;
        assert_eq!(ann.list_conversations(10, Bytes::new(), true).await.unwrap().conversations.len(), 0);
        for id in input.conversations {
            let all = HistoryQuery { conversation: id, from: SeqId(1), to: SeqId(0), limit: 10, newest_first: false };
            assert!(ann.history(all).await.is_err());
        }
    }
}

/// Starts a proxy that forwards only the first [`BYTES_BEFORE_STALL`] of each client, and returns its address.
fn start_stalling_proxy(server: String) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    std::thread::spawn(move || {
        for mut client in listener.incoming().map(Result::unwrap) {
            let Ok(mut server) = TcpStream::connect(&server) else { return };
            let (requests, mut responses) = (client.try_clone().unwrap(), server.try_clone().unwrap());
            std::thread::spawn(move || std::io::copy(&mut requests.take(BYTES_BEFORE_STALL), &mut server));
            std::thread::spawn(move || {
                let _ = std::io::copy(&mut responses, &mut client);
                client.shutdown(Shutdown::Both)
            });
        }
    });
    address
}

/// Waits until the import has stored some records of the first conversation.
async fn wait_for_first_records(admin: &Connection, input: &LongExport) {
    let place = wait_for("the first imported records", async || {
        import_states(admin, input).await.into_iter().next().filter(|place| place.last_seq > SeqId(0))
    })
    .await;
    assert!(place.import.is_some_and(|(_, is_over)| !is_over), "{place:?}");
}

async fn import_states(admin: &Connection, input: &LongExport) -> Vec<ImportPlace> {
    admin.look_import(&[], &[], &input.conversations).await.unwrap().conversations
}

#[tokio::test]
async fn an_import_whose_client_is_killed_is_invisible_and_can_be_resumed() {
    let env = TestNode::new();
    let input = env.long_export();
    let mut client = env.begin_import(&input);
    let admin = env.connect_as_admin().await;
    wait_for_first_records(&admin, &input).await;
    client.kill().unwrap();
    client.wait().unwrap();
    env.assert_import_hidden(&input).await;
    let ann = env.connect_with_token(env.mint("ann")).await;
    let refused = ann.open_direct(PEOPLE[1].1).await.unwrap_err();
    assert!(matches!(&refused, Error::Refused(refusal) if refusal.name() == "importing"), "{refused:?}");
    let done = env.import(input.arg(), &[]).done().json();
    let sent = done[0]["records_sent"].as_u64().unwrap();
    assert!(0 < sent && sent < 2 * RECORDS_PER_CONVERSATION, "only what was missing: {done:?}");
    assert_eq!(
        env.export_conversations("back.jsonl", &input.conversations),
        std::fs::read_to_string(&input.path).unwrap()
    );
    assert_eq!(ann.list_conversations(10, Bytes::new(), true).await.unwrap().conversations.len(), 2);
    let whole = env.import(input.arg(), &["--abort"]).done().json();
    assert_eq!((&whole[0]["conversations_given_up"], &whole[0]["conversations_whole"]), (&json!(0), &json!(2)));
    assert_eq!(
        env.export_conversations("kept.jsonl", &input.conversations),
        std::fs::read_to_string(&input.path).unwrap()
    );
}

#[tokio::test]
async fn an_import_whose_node_is_killed_is_invisible_and_can_be_resumed() {
    let mut env = TestNode::new();
    let input = env.long_export();
    let mut client = env.begin_import(&input);
    wait_for_first_records(&env.connect_as_admin().await, &input).await;
    env.kill();
    assert!(!client.wait().unwrap().success());
    let unsealed = env.find_message(&input.first_id());
    assert_eq!((&unsealed["item"], &unsealed["seq_id"]), (&json!("unsealed"), &json!(1)), "{unsealed}");
    env.start();
    env.assert_import_hidden(&input).await;
    env.import(input.arg(), &[]).done();
    assert_eq!(
        env.export_conversations("back.jsonl", &input.conversations),
        std::fs::read_to_string(&input.path).unwrap()
    );
    env.stop();
    let data = env.data();
    env.run(&["log", "verify", "--deep", "--data-dir", data.to_str().unwrap()]).done();
    let sealed = env.find_message(&input.first_id());
    assert_eq!((&sealed["item"], &sealed["seq_id"]), (&json!("record"), &json!(1)), "whatever shard has made the id");
}

#[tokio::test]
async fn an_aborted_import_is_invisible_and_its_users_can_still_talk() {
    let mut env = TestNode::new();
    let input = env.long_export();
    let mut client = env.begin_import(&input);
    wait_for_first_records(&env.connect_as_admin().await, &input).await;
    client.kill().unwrap();
    client.wait().unwrap();
    let planned = env.import(input.arg(), &["--abort", "--dry-run"]).done().json();
    assert_eq!(planned[0]["conversations_given_up"], 2, "{planned:?}");
    let given_up = env.import(input.arg(), &["--abort"]).done().json();
    let removed = given_up[0]["records_removed"].as_u64().unwrap();
    assert!((1..2 * RECORDS_PER_CONVERSATION).contains(&removed), "{given_up:?}");
    env.assert_import_hidden(&input).await;
    let again = env.import(input.arg(), &["--abort"]).done().json();
    assert_eq!((&again[0]["conversations_given_up"], &again[0]["records_removed"]), (&json!(0), &json!(0)));
    let places = import_states(&env.connect_as_admin().await, &input).await;
    let had: u64 = places.iter().map(|place| place.last_seq.0).sum();
    assert!(had == removed && places.iter().all(|place| place.import.is_none()), "{places:?}");
    let refused = env.import(input.arg(), &[]).ended_with(1);
    assert!(refused.stderr_text().contains("is not empty on the server: it has had"), "{refused}");

    let ann = env.connect_with_token(env.mint("ann")).await;
    let opened = ann.open_direct(PEOPLE[1].1).await.unwrap();
    let direct = ConversationId::direct(PEOPLE[0].1, PEOPLE[1].1);
    let before = places.iter().find(|place| place.conversation == direct).unwrap().last_seq;
    assert_eq!((opened.conversation, opened.unread), (direct, 0));
    let token = env.mint("ann");
    let said =
        run_to_exit(with_token(env.skein(&["send", "--to", "ben", "at last", "-o", "json"]), &token), b"").done();
    assert_eq!(said.json()[0]["seq_id"], before.0 + 1, "{said}");
    let ben = env.connect_with_token(env.mint("ben")).await;
    let list = ben.list_conversations(10, Bytes::new(), true).await.unwrap().conversations;
    assert_eq!((list.len(), list[0].unread), (1, 1), "{list:?}");

    let data = env.data();
    env.run(&["shard", "seal", "--all", "--data-dir", data.to_str().unwrap()]).done();
    let all = env.export_conversations("sealed.jsonl", &[]);
    assert!(all.contains("at last") && !all.contains("of long ago"));
    env.stop();
    env.run(&["log", "verify", "--deep", "--data-dir", data.to_str().unwrap()]).done();
    assert!(env.segments_contain("of long ago"), "readers stop at once, files follow");
    env.start();
    assert_eq!(env.export_conversations("restarted.jsonl", &[]), all);
    env.run(&["log", "compact", "--data-dir", data.to_str().unwrap(), "--timeout", "60s"]).done();
    assert_eq!(env.export_conversations("compacted.jsonl", &[]), all);
    env.stop();
    assert!(!env.segments_contain("of long ago"));
    env.run(&["log", "verify", "--deep", "--data-dir", data.to_str().unwrap()]).done();
}

fn with_token(mut command: std::process::Command, token: &str) -> std::process::Command {
    command.env("SKEIN_TOKEN", token);
    command
}

#[tokio::test]
async fn damaged_truncated_or_reordered_input_reports_its_first_bad_line_and_changes_nothing() {
    let env = TestNode::new();
    let input = env.long_export();
    let text = std::fs::read_to_string(&input.path).unwrap();
    let lines: Vec<&str> = text.lines().collect();
    let middle = lines.len() / 2;
    let changed = |line: usize, with: &str| {
        let mut lines = lines.clone();
        lines[line] = with;
        lines.join("\n") + "\n"
    };
    let mut swapped = lines.clone();
    swapped.swap(middle, middle + 1);
    let half = &lines[middle][..lines[middle].len() / 2];
    for (what, bad, line) in [
        ("a line that is cut", changed(middle, half), middle + 1),
        ("lines in another order", swapped.join("\n") + "\n", middle + 1),
        ("a line that is there twice", changed(middle, lines[middle - 1]), middle + 1),
        ("no end", lines[..middle].join("\n") + "\n", middle + 1),
        ("another word", changed(middle, &lines[middle].replace("long ago", "late ago")), lines.len()),
    ] {
        let path = env.dir.path().join("bad.jsonl");
        std::fs::write(&path, bad).unwrap();
        let refused = env.import(path.to_str().unwrap(), &[]).ended_with(1);
        assert!(refused.stderr_text().contains(&format!("line {line}")), "{what}, line {line}: {refused}");
        assert_eq!(import_states(&env.connect_as_admin().await, &input).await, [], "{what}");
    }
    let look = env.connect_as_admin().await.look_import(&PEOPLE.map(|(_, user)| user), &[], &[]).await.unwrap();
    assert!(look.users.is_empty(), "not even accounts: {look:?}");
}

#[tokio::test]
async fn input_that_a_shard_would_refuse_is_reported_before_anything_is_sent() {
    let env = TestNode::new();
    let input = env.long_export();
    let last = format!("\"seq\":{RECORDS_PER_CONVERSATION},");
    let ann = PEOPLE[0].1;
    let nobodys = |line: &str| match line.starts_with("{\"record\"") && line.contains(&last) {
        true => line.replace(&format!("\"sender\":\"{ann}\""), "\"sender\":\"0\""),
        false => line.to_owned(),
    };
    let bad = input.rewritten(&env.dir.path().join("bad.jsonl"), nobodys);
    let refused = env.import(bad.arg(), &[]).ended_with(1);
    let named = format!(
        "record {RECORDS_PER_CONVERSATION} of conversation {}: user 0 is not a possible sender of this record",
        input.conversations[0]
    );
    assert!(refused.stderr_text().contains(&named), "{refused}");
    assert_eq!(import_states(&env.connect_as_admin().await, &input).await, []);
    let another = input.rewritten(&env.dir.path().join("other.jsonl"), |line| line.replace("long ago", "late ago"));
    let mut client = env.begin_import(&input);
    wait_for_first_records(&env.connect_as_admin().await, &input).await;
    client.kill().unwrap();
    client.wait().unwrap();
    let refused = env.import(another.arg(), &[]).ended_with(1);
    assert!(refused.stderr_text().contains("is being imported from another input"), "{refused}");
    let other_abort = env.import(another.arg(), &["--abort"]).done().json();
    assert_eq!(other_abort[0]["conversations_given_up"], 0, "only its own");
    env.import(input.arg(), &[]).done();
}
