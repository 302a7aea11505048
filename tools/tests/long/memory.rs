//! Tests the memory budget (`process.memory`) against a real server process.

use std::io::{BufWriter, Write};
use std::path::Path;

use serde_json::{Value, json};
use skein_test_support::wait_for_blocking;

use crate::support::http::get_text;
use crate::support::test_node::TestNode;

const MEMORY_BUDGET_BYTES: u64 = 128 << 20;
const OVERLOAD_BUDGET_BYTES: u64 = 240 << 20;
/// Each worker thread has a heap of its own, and these budgets are too small for many.
const TWO_WORKERS: &str = "--set=process.workers=2";
/// A sealed message takes too little memory for two cores to exhaust a budget, so sealing has to fall behind.
const SLOW_SEALING: &str = "--set=sequencer.seal_bytes_per_second=1MiB";

/// Writes a chat file of 64 MB in 40 conversations. Replaying it takes 230 MB on a node without a memory budget.
fn write_chat(path: &Path) {
    let mut file = BufWriter::new(std::fs::File::create(path).unwrap());
    let text = "0123456789abcdef".repeat(1_000);
    for (index, conversation) in (0..100).flat_map(|index| (0..40).map(move |conversation| (index, conversation))) {
        let sender = format!("user-{conversation}-{}", index / 10 % 2);
        let head = format!(r#""sent_at":"2020-01-01T00:00:00Z","conversation":"c{conversation}","index":{index}"#);
        writeln!(file, r#"{{{head},"sender":"{sender}","text":"{text}"}}"#).unwrap();
    }
}

/// Returns a process's resident memory, excluding its executable, which is large in a debug build.
pub fn heap_bytes(pid: u32) -> u64 {
    process_bytes(pid, "RssAnon:")
}

fn process_bytes(pid: u32, field: &str) -> u64 {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status")).unwrap();
    let kib = status.lines().find_map(|line| line.strip_prefix(field)).unwrap();
    kib.trim().trim_end_matches(" kB").parse::<u64>().unwrap() << 10
}

#[test]
fn a_node_is_within_its_budget_after_a_burst_and_reports_its_use() {
    let mut env = TestNode::unstarted(tempfile::tempdir().unwrap()).with_server_args(&[
        "--set",
        "process.memory=128MiB",
        TWO_WORKERS,
    ]);
    env.start();
    let chat = env.path("chat.jsonl");
    write_chat(&chat);
    env.admin(&["replay", chat.to_str().unwrap()]);

    wait_for_blocking("the resident bytes to fall to the budget", || {
        let bytes = heap_bytes(env.pid().unwrap());
        if bytes < MEMORY_BUDGET_BYTES * 115 / 100 { Ok(()) } else { Err(bytes) }
    });
    let status: Value = serde_json::from_str(&get_text(&env.http, "/status")).unwrap();
    let memory = &status["memory"];
    assert_eq!(
        (&memory["budget_bytes"], &memory["budget_source"]),
        (&json!(MEMORY_BUDGET_BYTES), &json!("process.memory"))
    );
    let used: u64 = memory["used_bytes"].as_object().unwrap().values().map(|bytes| bytes.as_u64().unwrap()).sum();
    assert!(used > 0 && used < MEMORY_BUDGET_BYTES && memory["resident_bytes"].is_u64(), "{memory}");
    let metrics = get_text(&env.http, "/metrics");
    assert!(metrics.contains(&format!("skein_memory_budget_bytes {MEMORY_BUDGET_BYTES}\n")), "{metrics}");
    assert!(metrics.contains("skein_memory_used_bytes{part=\"dedup\"}"), "{metrics}");
}

#[test]
fn an_overloaded_node_refuses_messages_before_it_exceeds_its_budget_and_loses_none_that_it_acknowledged() {
    // A slow machine needs longer to exhaust the budget. Unsealed messages add up meanwhile.
    let is_exhausted = [30, 120].into_iter().any(overload);
    assert!(is_exhausted, "no message was refused for lack of memory");
}

/// Overloads a new node, and checks its peak memory. Returns whether it has refused messages for lack of memory.
fn overload(seconds: u32) -> bool {
    let budget = format!("process.memory={OVERLOAD_BUDGET_BYTES}");
    let mut env = TestNode::unstarted(tempfile::tempdir().unwrap()).with_server_args(&[
        "--set",
        &budget,
        TWO_WORKERS,
        SLOW_SEALING,
    ]);
    env.start();
    send_within_memory(&env, seconds, OVERLOAD_BUDGET_BYTES);
    let is_exhausted = !get_text(&env.http, "/metrics").contains("skein_memory_refused_total 0\n");
    // The same devices connect again and catch up. The budget does not cover what is being read for connections.
    send_within_memory(&env, 2, OVERLOAD_BUDGET_BYTES * 115 / 100);
    is_exhausted
}

/// Sends at the maximum rate, and checks the node's peak memory and that every acknowledged message arrived.
fn send_within_memory(env: &TestNode, seconds: u32, peak_bytes_max: u64) {
    let load = "bench --normal-priority send --no-baselines --conversations 64 --batch 64 --window 32 --rate max";
    let load = format!("{load} --seconds {seconds}");
    let report = env.admin(&load.split(' ').collect::<Vec<_>>()).remove(0);
    assert_eq!((&report["lost"], &report["received"]), (&json!(0), &report["acked"]), "{report}");
    let peak = process_bytes(env.pid().unwrap(), "VmHWM:");
    eprintln!("{} messages were acknowledged, and the node peaked at {} MiB", report["acked"], peak >> 20);
    assert!(peak <= peak_bytes_max, "the node peaked at {} MiB: {}", peak >> 20, get_text(&env.http, "/status"));
}

#[test]
fn config_check_refuses_a_tiny_budget_and_warns_of_settings_that_exceed_the_budget() {
    let env = TestNode::unstarted(tempfile::tempdir().unwrap());
    let refused =
        env.run(&["config", "check", "--set", "process.memory=16MiB", "--set=shards=64"]).ended_with(1).stderr_text();
    assert!(refused.contains("process.memory") && refused.contains("at least 160MiB"), "{refused}");
    let settings = ["--set", "process.memory=512MiB", "--set", "sequencer.block_cache_bytes=1GiB"];
    let warned = env.run(&[&["config", "check"], &settings[..]].concat()).done().stderr_text();
    assert!(warned.contains("warning") && warned.contains("sequencer.block_cache_bytes: 1GiB"), "{warned}");
}
