//! Tests that bans survive everything that moves or rewrites a node's data.

use serde_json::{Value, json};

use crate::support::search::{found_in_files, secret};
use crate::support::test_node::{CommandOutput, TestNode};

/// Runs a command as a user. A minted token works on every node that has the account.
fn run_as(env: &TestNode, name: &str, args: &[&str]) -> CommandOutput {
    let mut command = env.skein(&[args, &["-o", "json"]].concat());
    command.env("SKEIN_TOKEN", env.mint(name).trim());
    crate::support::test_node::run_to_exit(command, b"")
}

fn assert_banned(env: &TestNode, group: &str, expected: &[Value]) {
    assert_eq!(run_as(env, "olga", &["group", "bans", group]).done().json(), expected);
    for name in ["pavel", "rita"] {
        let error = run_as(env, name, &["group", "join", group]).ended_with(3).stderr_text();
        assert!(error.contains("you are banned from this group"), "{name}: {error}");
    }
}

#[test]
fn bans_survive_a_kill_a_restore_and_imports_and_an_erasure_removes_their_reasons() {
    let mut env = TestNode::new();
    for name in ["olga", "pavel", "rita", "sam"] {
        env.run_with_input(&["register", name, "--password-stdin"], b"correct-horse\n").done();
    }
    let created = run_as(&env, "olga", &["group", "create", "geese", "pavel", "rita"]).done().json();
    let (group, reason) = (created[0]["conversation"].as_str().unwrap(), secret("reason"));
    run_as(&env, "olga", &["group", "set", group, "--joining", "open"]).done();
    run_as(&env, "pavel", &["send", "--group", group, "spam"]).done();
    let ban = ["group", "ban", group, "pavel", "--reason", &reason, "--remove-messages", "1h"];
    assert_eq!(run_as(&env, "olga", &ban).done().json()[0]["removed_messages"], 1);
    run_as(&env, "olga", &["group", "ban", group, "rita", "sam", "--for", "7d"]).done();
    assert_eq!(run_as(&env, "sam", &["conversations", "--all"]).done().stdout_text().matches(group).count(), 0);
    run_as(&env, "olga", &["group", "unban", group, "sam"]).done();
    let mut bans = run_as(&env, "olga", &["group", "bans", group]).done().json();
    let of_pavel = bans.iter().position(|ban| ban["name"] == "pavel").unwrap();
    assert_eq!((bans.len(), &bans[of_pavel]["reason"], &bans[of_pavel]["until"]), (2, &json!(reason), &json!("")));
    let seen = run_as(&env, "rita", &["history", "--group", group]).done();
    assert!(!seen.stdout_text().contains(&reason) && seen.texts().is_empty());
    assert!(seen.json().iter().any(|record| record["bans"]["users"] == json!(["pavel"])));

    env.kill();
    env.start();
    assert_banned(&env, group, &bans);
    env.save(&env.path("backups"));
    assert_banned(&env.restore(&env.path("backups"), &[]).0, group, &bans);
    let only = [group.to_owned()];
    let lines = env.export_of("group.jsonl", &only);
    let (offline, live) = (env.imported(&env.path("group.jsonl"), 2), TestNode::new());
    live.import(env.path("group.jsonl").to_str().unwrap(), &[]).done();
    for other in [offline, live] {
        assert_banned(&other, group, &bans);
        assert_eq!(other.export_of("again.jsonl", &only), lines);
    }

    env.admin(&["user", "erase", "olga"]);
    assert!(found_in_files(&env.data(), &[reason.as_str()]).is_empty());
    env.kill();
    env.start();
    bans[of_pavel]["reason"] = json!("");
    assert_banned(&env, group, &bans);
}
