//! `skein search`: its filters, pages and output.

use serde_json::{Value, json};
use skein_test_support::{has_programs, wait_for_blocking};

use super::terminal::TestTerminal;
use super::{send_to_alice, start_node};
use crate::support::test_node::{SHARDS, TestNode};

fn texts_of(results: &Value) -> Vec<&str> {
    results["records"].as_array().unwrap().iter().map(|hit| hit["text"].as_str().unwrap()).collect()
}

#[test]
fn filters_and_pages_select_the_hits() {
    let node = TestNode::with(tempfile::tempdir().unwrap(), vec!["--set".into(), "search.enabled=true".into()]);
    ["bob", "alice"].iter().for_each(|name| node.sign_in(name));
    let search = |args: &[&str]| node.run(&[&["search", "cafe", "-o", "json"], args].concat()).done().json().remove(0);
    let mut texts: Vec<String> = (0..130).map(|number| format!("cafe {number}")).collect();
    node.run_with_input(&["send", "--group", "welcome"], texts.join("\n").as_bytes()).done();
    send_to_alice(&node, "北京 Café");
    texts.push("北京 Café".into());
    texts.reverse();
    let all = wait_for_blocking("all messages to be indexed", || {
        let all = search(&["--limit", "1000"]);
        if texts_of(&all) == texts && all["missing_shards"] == json!([]) { Ok(all) } else { Err(all) }
    });
    assert_eq!((&all["records"][0]["ranges"], &all["next_after"]), (&json!([{"start": 7, "end": 12}]), &Value::Null));

    let last_time = all["records"][0]["sent_at"].as_str().unwrap();
    for filter in [["--with", "bob"], ["--from", "bob"], ["--since", last_time], ["--", "北京"]] {
        assert_eq!(texts_of(&search(&filter)), texts[..1], "{filter:?}");
    }
    for filter in [["--group", "welcome"], ["--until", last_time]] {
        assert_eq!(texts_of(&search(&filter)), texts[1..21], "{filter:?}");
    }
    let first = node.run(&["search", "cafe", "--since", "1h", "--limit", "120"]).done();
    let hint = first.stderr_text();
    assert_eq!(first.stdout_text().lines().count(), 120);
    assert_eq!(texts_of(&search(&["--after", hint.split_once("--after ").unwrap().1.trim()])), texts[120..]);

    for (args, code, message) in [
        (&["--until", "1h"][..], 0, "no message matches"),
        (&["--since", "1h", "--until", "2h"], 2, "earlier than"),
        (&["--until", "2025-01-01"], 0, "no message matches"),
        (&["--after", "?"], 2, "not a token"),
        (&["--from", "nobody"], 3, "no_such_user"),
    ] {
        let output = node.run(&[&["search", "cafe"], args].concat()).ended_with(code);
        assert!(output.stderr_text().contains(message) && output.stdout_text().is_empty(), "{output}");
    }
}

#[test]
fn a_shard_whose_index_cannot_be_opened_is_named() {
    let args = ["--set", "search.enabled=true"];
    let mut node = start_node().with_server_args(&args);
    node.stop();
    (0..SHARDS)
        .for_each(|shard| std::fs::create_dir_all(node.data().join(format!("search/{shard:05}.sqlite/x"))).unwrap());
    node.start();
    send_to_alice(&node, "hello");
    let output = node.run(&["search", "hello", "-o", "json"]).done();
    let warning = format!("warning: shard {} is unreachable or still indexing", output.json()[0]["missing_shards"][0]);
    assert!(output.stderr_text().contains(&warning), "{output}");
}

#[test]
fn matches_are_highlighted_only_on_a_terminal_and_text_stays_text() {
    if !has_programs(&["script"]) {
        return;
    }
    let node = start_node();
    send_to_alice(&node, "\x1b]0;x\x07\n去北京吧");
    let piped = wait_for_blocking("a hit", || {
        Some(node.run(&["search", "北京", "--with", "alice"]).done().stdout_text())
            .filter(|hit| !hit.is_empty())
            .ok_or("none")
    });
    assert!(piped.ends_with("bob: \\u{1b}]0;x\\u{7}\\n去北京吧"), "{piped}");
    let mut terminal = TestTerminal::run(&node, "search 北京 --with alice");
    terminal.wait_for_clean_exit();
    assert!(terminal.has_received("去\x1b[7m北京\x1b[27m吧") && !terminal.has_received("\x1b]0;"));
}
