//! Pins the `-o json` output of every command, by running it.
//!
//! Each `NAME.scenario` in `tests/json_output/` runs commands, and `NAME.fields` lists the path and type of every field
//! that they print. A list may only grow; `.ci/run` checks this against the git history. After adding a command or a
//! field, run these tests with `UPDATE_INTERFACE=1` and commit the lists.

mod fields;
mod scenario;

use std::collections::BTreeSet;
use std::fs::read_to_string;
use std::path::{Path, PathBuf};

/// Commands that have no JSON output, and that a scenario cannot run to their end: the server, and the helper processes
/// of the benchmarks.
const WITHOUT_RESULTS: [&str; 4] = ["server", "bench crowd", "bench echo", "bench receive"];

macro_rules! scenarios {
    ($($test:ident: $name:literal,)+) => {
        const SCENARIOS: &[&str] = &[$($name),+];
        $(#[test] fn $test() { check($name) })+
    };
}

scenarios! {
    chat_commands_keep_their_fields: "chat",
    node_commands_keep_their_fields: "node",
    cluster_commands_keep_their_fields: "cluster",
    lab_commands_keep_their_fields: "lab",
    send_benchmarks_keep_their_fields: "send_benchmarks",
    client_benchmarks_keep_their_fields: "client_benchmarks",
    the_replication_benchmark_keeps_its_fields: "replication_benchmark",
}

#[test]
fn every_command_is_pinned_or_has_no_json() {
    let scenarios: String = SCENARIOS.iter().map(|name| read_to_string(file(name, "scenario")).unwrap()).collect();
    let covered: BTreeSet<&str> = scenario::checked_commands(&scenarios).chain(WITHOUT_RESULTS).collect();
    let missing: Vec<_> = scenario::COMMANDS.iter().filter(|command| !covered.contains(command.as_str())).collect();
    assert!(missing.is_empty(), "add these commands to a scenario in tools/tests/json_output/: {missing:#?}");
}

fn check(name: &str) {
    let observed = scenario::run(&read_to_string(file(name, "scenario")).unwrap());
    let list = read_to_string(file(name, "fields")).unwrap();
    let pinned: BTreeSet<&str> = list.lines().collect();
    let broken: Vec<_> = pinned.iter().filter(|line| !observed.satisfies(line)).collect();
    assert!(broken.is_empty(), "these released fields are missing or have another type: {broken:#?}");
    if std::env::var_os("UPDATE_INTERFACE").is_some() {
        let lines: BTreeSet<_> = pinned.into_iter().chain(observed.all()).map(|line| format!("{line}\n")).collect();
        return std::fs::write(file(name, "fields"), String::from_iter(lines)).unwrap();
    }
    let added: Vec<_> = observed.repeatable().filter(|line| !pinned.contains(line)).collect();
    assert!(added.is_empty(), "run this test with UPDATE_INTERFACE=1 to pin these fields: {added:#?}");
}

fn file(name: &str, extension: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("tests/json_output/{name}.{extension}"))
}
