//! Application-defined data on groups, members and messages, and pins in a 1:1, on a real node.

use serde_json::{Value, json};

use crate::support::search::{found_in_files, secret};
use crate::support::test_node::TestNode;

fn run_as(env: &TestNode, name: &str, args: &[&str]) -> Vec<Value> {
    env.run(&[args, &["--profile", name, "-o", "json"]].concat()).done().json()
}

/// As bob sees them: the data of the group, of alice and bob in it, of the 1:1's first message, and of its forward.
fn extras(env: &TestNode) -> [String; 5] {
    let group = run_as(env, "bob", &["group", "show", "geese"]).remove(0);
    let members = run_as(env, "bob", &["group", "members", "geese"]);
    let find = |rows: &[Value], field: &str, value: Value| rows.iter().find(|row| row[field] == value).unwrap().clone();
    let message = find(&run_as(env, "bob", &["history", "--with", "alice"]), "seq_id", json!(1));
    let records = run_as(env, "bob", &["history", "--group", "geese"]);
    let forwarded = records.iter().find_map(|record| record.get("forwarded")).unwrap()[0].clone();
    let [alice, bob] = ["alice", "bob"].map(|name| find(&members, "name", json!(name)));
    [group, alice, bob, message, forwarded].map(|row| row["extra"].as_str().unwrap_or_default().to_owned())
}

fn pins(env: &TestNode, name: &str, conversation: &str) -> Vec<Value> {
    let rows = run_as(env, name, &["message", "pins", conversation]);
    rows.iter().map(|row| json!([row["seq_id"], row["pinned_by"]])).collect()
}

#[test]
fn extras_and_direct_pins_survive_a_kill_a_restore_and_imports_until_they_are_erased() {
    let mut env = TestNode::new();
    ["alice", "bob"].iter().for_each(|name| env.sign_in(name));
    let [of_group, of_alice, of_bob, of_message] = ["group", "alice", "bob", "message"].map(secret);
    run_as(&env, "alice", &["group", "create", "geese", "bob", "--extra", &of_group]);
    run_as(&env, "alice", &["group", "member-extra", "geese", &of_alice]);
    run_as(&env, "alice", &["group", "member-extra", "geese", &of_bob, "--of", "bob"]);
    let sent = run_as(&env, "alice", &["send", "--to", "bob", "--extra", &of_message, "hello"]).remove(0);
    let direct = sent["conversation"].as_str().unwrap();
    env.send("again");
    env.admin(&["shard", "seal", "--all"]);
    let edit = json!({"conversation": direct, "seq_id": 1, "content": "hello, bob"});
    run_as(&env, "alice", &["call", "message.edit", &edit.to_string()]);
    run_as(&env, "bob", &["message", "forward", direct, "1", "--group", "geese"]);
    run_as(&env, "bob", &["message", "pin", direct, "1"]);
    run_as(&env, "alice", &["message", "pin", direct, "2"]);

    let expected = [&of_group, &of_alice, &of_bob, &of_message, &of_message].map(String::clone);
    let check = |env: &TestNode| {
        env.sign_in("bob");
        assert_eq!(extras(env), expected);
        assert_eq!(pins(env, "bob", direct), [json!([1, "bob"]), json!([2, "alice"])]);
    };
    env.kill();
    env.start();
    check(&env);
    env.export("all.jsonl");
    let export = env.path("all.jsonl");
    check(&env.imported(&export, 3));
    let live = TestNode::production(2);
    live.import(export.to_str().unwrap(), &[]).done();
    check(&live);
    drop(live);
    let backups = env.path("backups");
    env.save(&backups);
    env.stop();
    env.data_at(&env.path("restored"));
    env.admin(&["backup", "restore", "--keep-sessions", backups.to_str().unwrap()]);
    env.start();
    check(&env);

    env.sign_in("alice");
    run_as(&env, "bob", &["keep", "--with", "alice", "--clear-upto", "1"]);
    assert_eq!(pins(&env, "bob", direct), [json!([2, "alice"])], "a cleared message is not listed");
    assert_eq!(pins(&env, "alice", direct).len(), 2);

    let later = secret("later");
    run_as(&env, "alice", &["group", "set", "geese", "--extra", &later]);
    env.admin(&["user", "erase", "alice"]);
    let secrets = [&of_group, &of_alice, &of_bob, &of_message, &later].map(String::as_str);
    assert_eq!(found_in_files(&env.data(), &secrets), [].into());
    assert_eq!(run_as(&env, "bob", &["group", "show", "geese"])[0]["extra"], "");
    env.stop();
    env.admin(&["log", "verify", "--deep"]);
}
