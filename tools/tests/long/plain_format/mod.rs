//! The input of `skein import --from plain`: its spellings, its meaning, its errors and its guide.

use serde_json::Value;

use crate::support::test_node::{CommandOutput, TestNode, run_to_exit};

mod databases;
mod guide;
mod meaning;
mod problems;
mod slack;
mod spellings;
mod threads;

/// Imports `input` from standard input, in the node's own directory.
fn import(node: &TestNode, input: impl AsRef<[u8]>, args: &[&str]) -> CommandOutput {
    let mut command = node.skein(&["import", "--from", "plain", "-", "--data-dir", "data", "-o", "json"]);
    command.args(args).current_dir(node.dir.path());
    run_to_exit(command, input.as_ref())
}

fn run_as(node: &TestNode, user: &str, args: &[&str]) -> Vec<Value> {
    let mut command = node.skein(args);
    command.args(["-o", "json"]).env("SKEIN_TOKEN", node.mint(user).trim());
    run_to_exit(command, b"").done().json()
}

/// Returns an entry of the user's list of conversations.
fn conversation(node: &TestNode, user: &str, name: &str) -> Option<Value> {
    run_as(node, user, &["conversations", "--all"]).into_iter().find(|listed| listed["name"] == name)
}

/// Returns the messages of a group that the user can read.
fn messages(node: &TestNode, user: &str, group: &str) -> Vec<Value> {
    let group = conversation(node, user, group).unwrap_or_else(|| panic!("{user} is not in {group}"));
    let mut records = run_as(node, user, &["history", "--group", group["conversation"].as_str().unwrap()]);
    records.retain(|record| record["kind"] == "text" || record["media"].is_array());
    records
}

/// Returns the texts of the replies to a group's first message.
fn first_thread(node: &TestNode, user: &str, group: &str) -> Vec<Value> {
    let root = messages(node, user, group).remove(0);
    let request = serde_json::json!({"conversation": root["conversation"], "thread": root["seq_id"]});
    let page = crate::backend_api::call(&node.http, node.mint(user).trim(), None, "message.history", request);
    page["records"].as_array().unwrap().iter().map(|reply| reply["content"].clone()).collect()
}

fn column<'a>(rows: &'a [Value], field: &str) -> Vec<&'a str> {
    rows.iter().filter_map(|row| row[field].as_str()).collect()
}
