//! `message.search`, on real processes.

mod cluster;
mod index_files;
mod model;
mod requests;

use std::path::Path;

use serde_json::{Value, json};

use crate::split::api::{Api, User};
use crate::support::test_node::TestNode;

const INDEXED: &str = "--set=search.enabled=true";
const UNLIMITED: &str = "--set=limits.user_searches=1000000";

fn start(args: &[&str]) -> TestNode {
    TestNode::with(tempfile::tempdir().unwrap(), args.iter().map(|arg| arg.to_string()).collect())
}

/// Creates a service key. Its requests are repeated while a shard is named as missing.
fn api(node: &TestNode) -> Api {
    let name = format!("key-{:08x}", rand::random::<u32>());
    let created = node.admin(&["service-key", "create", &name, "--scope", "act-as,users,moderation"]);
    Api { http: node.http.clone(), key: created[0]["key"].as_str().unwrap().to_owned() }
}

fn records(reply: &Value) -> &[Value] {
    reply["records"].as_array().map_or(&[], Vec::as_slice)
}

/// Returns the records of all pages of a search.
fn all_pages(mut request: Value, search: impl Fn(Value) -> Value) -> Vec<Value> {
    let mut found = Vec::new();
    loop {
        let page = search(request.clone());
        found.extend_from_slice(records(&page));
        if page["next_after"].as_str().is_none_or(str::is_empty) {
            return found;
        }
        request["after"] = page["next_after"].clone();
    }
}

/// Returns the texts that a user finds in all conversations.
fn find(user: &User<'_>, query: &str) -> Vec<String> {
    let found = all_pages(json!({"query": query}), |request| user.call("message.search", request));
    found.iter().map(|record| record["content"].as_str().unwrap().to_owned()).collect()
}

/// Whether any index file of a data directory has a word. FTS5 omits the letters that a word shares with the one before it.
fn index_holds(data: &Path, word: &str) -> bool {
    let (files, end) = (std::fs::read_dir(data.join("search")).into_iter().flatten(), &word.as_bytes()[2..]);
    let mut contents = files.filter_map(|file| std::fs::read(file.ok()?.path()).ok());
    contents.any(|bytes| bytes.windows(end.len()).any(|window| window == end))
}
