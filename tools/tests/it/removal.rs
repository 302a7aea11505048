//! Tests the commands for recall, trimming, erasure and disappearing messages, and checks what remains in the node's
//! files.

use std::path::Path;

use serde_json::Value;

use crate::support::process::wait_for_command;
use crate::support::search::{found_in_files, secret};
use crate::support::test_node::TestNode;

fn seq_ids(records: &[Value]) -> Vec<u64> {
    records.iter().map(|record| record["seq_id"].as_u64().unwrap()).collect()
}

fn any_file_contains(dir: &Path, text: &str) -> bool {
    !found_in_files(dir, &[text]).is_empty()
}

#[test]
fn removed_messages_are_gone_for_everyone_and_from_every_file() {
    let env = TestNode::new();
    ["alice", "bob"].iter().for_each(|name| env.sign_in(name));
    let data = env.data().to_str().unwrap().to_owned();
    let (recalled, erased, kept, trimmed) = (secret("recalled"), secret("erased"), secret("kept"), secret("trimmed"));
    let sent = env.run(&["send", "--to", "bob", &trimmed, "--profile", "alice", "-o", "json"]).done().json();
    let id = sent[0]["conversation"].as_str().unwrap().to_owned();
    env.run(&["send", "--to", "bob", &recalled, "--profile", "alice"]).done();
    env.run(&["send", "--to", "alice", &erased, "--profile", "bob"]).done();
    env.run(&["send", "--to", "bob", &kept, "--profile", "alice"]).done();
    assert!([&recalled, &erased, &kept, &trimmed].iter().all(|text| any_file_contains(&env.data(), text)));

    let (edited, also_erased) = (secret("edited"), secret("also-erased"));
    env.run(&["message", "edit", &id, "2", &edited, "--profile", "alice"]).done();
    env.run(&["message", "edit", &id, "3", &also_erased, "--profile", "bob"]).done();
    assert!([&edited, &also_erased].iter().all(|text| any_file_contains(&env.data(), text)));

    env.run(&["message", "recall", &id, "2", "--profile", "bob"]).ended_with(3);
    let recall = env.run(&["message", "recall", &id, "2", "--profile", "alice", "-o", "json"]).done().json();
    assert_eq!(recall[0]["recall_seq_id"], 7);
    env.run(&["conversation", "retain", &id, "--days", "30", "--data-dir", &data]).done();
    env.run(&["conversation", "trim", &id, "--before", "9", "--data-dir", &data]).ended_with(3);
    let trim = env.run(&["conversation", "trim", &id, "--before", "2", "--data-dir", &data, "-o", "json"]).done();
    assert_eq!(trim.json()[0]["messages"], 1);

    let read = env.run(&["history", "--with", "alice", "--profile", "bob", "-o", "json"]).done();
    let records = read.json();
    assert_eq!(seq_ids(&records), [2, 3, 4, 5, 6, 7]);
    assert_eq!((&records[0]["removed"], &records[0]["text"]), (&true.into(), &Value::Null));
    assert_eq!((&records[5]["kind"], &records[5]["recalls"]), (&"recall".into(), &2.into()));
    let list = env.run(&["conversations", "--profile", "bob", "-o", "json"]).done().json();
    assert_eq!((&list[0]["unread"], &list[0]["visible_from"]), (&1.into(), &2.into()), "{list:?}");

    let done = env.run(&["user", "erase", "bob", "--data-dir", &data, "-o", "json"]).done().json();
    assert_eq!((&done[0]["done"], &done[0]["shards_pending"]), (&true.into(), &0.into()));
    assert_eq!(env.run(&["user", "erase", "--status", "--data-dir", &data, "-o", "json"]).done().json().len(), 0);
    env.run(&["log", "compact", "--data-dir", &data, "--timeout", "60s"]).done();
    let due = env.run(&["log", "compact", "--dry-run", "--data-dir", &data, "-o", "json"]).done().json();
    assert_eq!(due.len(), 0, "{due:?}");
    for (text, stays) in [&recalled, &edited, &erased, &also_erased, &trimmed].map(|text| (text, false)) {
        assert_eq!(any_file_contains(&env.data(), text), stays, "{text}");
    }
    let read = env.run(&["history", "--with", "bob", "--profile", "alice", "-o", "json"]).done();
    assert_eq!(read.texts(), [kept]);
    env.run(&["user", "erase", "nobody", "--data-dir", &data]).ended_with(3);
}

#[test]
fn expired_messages_are_gone_for_both_users_and_leave_nothing_to_compact() {
    let env = TestNode::new();
    ["alice", "bob"].iter().for_each(|name| env.sign_in(name));
    let data = env.data().to_str().unwrap().to_owned();
    env.run(&["expire", "--with", "bob", "--after", "1h", "--profile", "alice"]).done();
    env.send("an hour");
    let read = env.run(&["history", "--with", "bob", "--profile", "alice", "-o", "json"]).done().json();
    assert!(read.iter().any(|record| record["text"] == "an hour" && record["expires_at"].is_string()), "{read:?}");
    let list = env.run(&["conversations", "--profile", "bob", "-o", "json"]).done().json();
    assert!(list.iter().any(|row| row["lifetime"] == "1h"), "{list:?}");

    env.run(&["expire", "--with", "alice", "--after", "1s", "--profile", "bob"]).done();
    env.send("a second");
    wait_for_command("the message to expire", || env.texts() == ["an hour"]);
    env.run(&["log", "compact", "--data-dir", &data, "--timeout", "60s"]).done();
    let due = env.run(&["log", "compact", "--dry-run", "--data-dir", &data, "-o", "json"]).done().json();
    assert_eq!(due.len(), 0, "{due:?}");
    assert_eq!(env.texts(), ["an hour"]);
}
