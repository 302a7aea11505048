//! Reports in real processes: through `kill -9`, compaction, backups, exports and erasures.

use serde_json::{Value, json};

use crate::support::search::{found_in_files, secret};
use crate::support::test_node::{TestNode, run_to_exit};

/// Runs a command as a user, and returns its first row.
fn run_as(node: &TestNode, user: &str, args: &[&str]) -> Value {
    let mut command = node.skein(&[args, &["-o", "json"]].concat());
    command.env("SKEIN_TOKEN", node.mint(user));
    run_to_exit(command, b"").done().json().remove(0)
}

/// The list of open reports, followed by both reports with their content.
fn read_reports(node: &TestNode) -> Vec<Value> {
    let commands: [&[&str]; 3] = [&["list", "--status", "open"], &["show", "1"], &["show", "2"]];
    commands.iter().flat_map(|command| node.admin(&[&["moderation"][..], *command].concat())).collect()
}

fn report_lines(export: &[u8]) -> Vec<&str> {
    let lines = Vec::from_iter(str::from_utf8(export).unwrap().lines().filter(|line| line.starts_with(r#"{"report""#)));
    assert_eq!(lines.len(), 2);
    lines
}

#[test]
fn reports_survive_a_kill_a_backup_and_an_export_and_lose_erased_words() {
    let mut node = TestNode::new();
    let [insult, bio, complaint] = ["insult", "bio", "complaint"].map(secret);
    let sent = run_as(&node, "bob", &["send", "--to", "alice", &insult]);
    let (chat, seq) = (sent["conversation"].as_str().unwrap(), sent["seq_id"].to_string());
    run_as(&node, "bob", &["call", "profile.set", &json!({"bio": bio}).to_string()]);
    let report = ["report", "message", chat, &seq, "--reason", "harassment", "--text", &complaint];
    run_as(&node, "alice", &report);
    node.admin(&["shard", "seal", "--all"]);
    run_as(&node, "alice", &["report", "user", "bob", "--reason", "spam"]);
    node.admin(&["moderation", "resolve", "2", "dismissed", "--note", "no spam"]);
    run_as(&node, "bob", &["message", "recall", chat, &seq]);
    let expected = read_reports(&node);
    assert_eq!((expected.len(), &expected[1]["content"][0]["text"]), (3, &json!(insult)));
    let check = |node: &TestNode, after: &str| {
        assert_eq!(read_reports(node), expected, "after {after}");
        assert_eq!(run_as(node, "alice", &report)["duplicate"], true, "after {after}");
    };
    node.kill();
    node.start();
    check(&node, "a kill");

    let (backup, export) = (node.path("backup"), node.path("all.jsonl"));
    node.save(&backup);
    let exported = node.export("all.jsonl");
    let restore = ["backup", "restore", "--keep-sessions", backup.to_str().unwrap()];
    let import = ["import", export.to_str().unwrap(), "--dev", "--shards", "3"];
    for command in [&restore[..], &import[..]] {
        let dir = tempfile::tempdir().unwrap();
        let data = dir.path().join("data");
        node.run(&[command, &["--data-dir", data.to_str().unwrap()]].concat()).done();
        let copy = TestNode::with(dir, Vec::new());
        check(&copy, command[0]);
        assert_eq!(report_lines(&copy.export("again.jsonl")), report_lines(&exported), "{command:?}");
    }
    let live = TestNode::production(1);
    for _ in 0..2 {
        live.import(export.to_str().unwrap(), &[]).done();
    }
    check(&live, "a live import");

    let secrets = [insult.as_str(), bio.as_str(), complaint.as_str()];
    for (user, left) in [("bob", &secrets[2..]), ("alice", &secrets[..0])] {
        node.admin(&["user", "erase", user]);
        let shown = json!(read_reports(&node)).to_string();
        assert_eq!(Vec::from_iter(secrets.into_iter().filter(|secret| shown.contains(secret))), left);
        let on_disk = found_in_files(&node.data(), &secrets);
        assert!(on_disk.iter().all(|secret| left.contains(secret)), "after erasing {user}: {on_disk:?}");
    }
    assert_eq!(read_reports(&node)[0]["status"], "open", "the report itself stays");
}

#[test]
fn reports_and_removals_need_format_level_8() {
    let mut node = TestNode::from_v1_fixture();
    node.start();
    let data = node.data();
    let group = "80000000000000000000000000000007";
    for (operation, request) in [
        ("message.report", json!({"conversation": group, "seq_id": 1, "reason": "spam"})),
        ("report.list", json!({})),
        ("report.get", json!({"report": 1})),
        ("report.resolve", json!({"report": 1, "status": "dismissed"})),
        ("moderation.remove", json!({"field": "group.name", "conversation": group})),
        ("service_key.create", json!({"name": "desk", "scopes": ["reports"]})),
    ] {
        let call = ["call", operation, &request.to_string(), "--data-dir", data.to_str().unwrap()];
        let refused = node.run(&call).ended_with(3);
        assert!(refused.to_string().contains("skein cluster upgrade"), "{refused}");
    }
    node.admin(&["cluster", "upgrade"]);
    assert!(node.admin(&["moderation", "list"]).is_empty());
}
