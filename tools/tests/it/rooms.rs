//! The commands for rooms.

use std::io::{BufRead, BufReader};
use std::process::Stdio;

use serde_json::{Value, json};

use crate::support::test_node::TestNode;

#[test]
fn a_room_is_watched_by_a_user_who_posts_and_by_a_guest_through_a_restart() {
    let mut env = TestNode::with(tempfile::tempdir().unwrap(), vec!["--set".into(), "abuse.guests=true".into()]);
    env.sign_in("bob");
    env.sign_in("alice");
    let created = env.run(&["group", "create", "stage", "-o", "json"]).done().json();
    let group = created[0]["conversation"].as_str().unwrap();
    env.run(&["send", "--group", group, "before"]).done();
    let refused = env.run(&["group", "watch", group, "--profile", "bob"]).ended_with(3);
    assert!(refused.stderr_text().contains("no_such_conversation"), "{refused}");
    env.run(&["group", "watch", "stage", "--guest"]).ended_with(2);

    env.run(&["group", "set", "stage", "--watching", "anyone", "--watchers-post", "true"]).done();
    let shown = env.run(&["group", "show", "stage", "-o", "json"]).done().json().remove(0);
    assert_eq!([&shown["watching"], &shown["watchers_post"]], [&json!("anyone"), &json!(true)]);
    env.run(&["send", "--group", group, "--profile", "bob", "--mention", "alice", "hello"]).done();
    let watched = env.run(&["group", "watch", group, "--profile", "bob", "--limit", "2", "-o", "json"]).done().json();
    assert_eq!((watched.len(), &watched[1]["sender"], &watched[1]["mentions"]), (2, &json!("bob"), &json!(["alice"])));

    let mut command = env.skein(&["group", "watch", group, "--guest", "-o", "json"]);
    let mut guest = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    let lines = BufReader::new(guest.stdout.take().unwrap()).lines();
    let mut records = lines.map(|line| serde_json::from_str::<Value>(&line.unwrap()).unwrap());
    assert_eq!(records.nth(1).unwrap()["text"], "hello");
    env.stop();
    env.start();
    env.run(&["send", "--group", group, "--thread", "4", "welcome"]).done();
    let reply = records.next().unwrap();
    assert_eq!((&reply["text"], &reply["thread"]), (&json!("welcome"), &json!(4)));
    env.run(&["group", "set", "stage", "--watching", "nobody"]).done();
    assert_eq!(Vec::from_iter(records.map(|record| record["kind"].clone())), ["group"]);
    let ended = guest.wait_with_output().unwrap();
    assert_eq!(ended.status.code(), Some(3), "{ended:?}");
}
