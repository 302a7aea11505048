//! An unoptimized binary says so beside every speed, and when it starts as a production server. An optimized one does not.

use std::fs::File;

use skein_cli_common::optimization::is_optimized;
use skein_test_support::{reserve_port, wait_for_blocking};

use crate::support::test_node::TestNode;

#[test]
fn a_report_of_speeds_says_whether_the_binary_is_optimized() {
    let node = TestNode::new();
    let data = node.data();
    let chat = br#"{"conversation":"c","index":0,"sender":"a","text":"hi"}"#;
    for command in [&["health"][..], &["replay", "-"], &["shard", "seal", "--all"]] {
        let run = |format| {
            node.run_with_input(&[command, &["--data-dir", data.to_str().unwrap(), "-o", format]].concat(), chat).done()
        };
        for output in ["table", "plain"].map(run) {
            assert_eq!(count_warnings(&output.stderr_text()), usize::from(!is_optimized()), "{output}");
            assert_eq!(count_warnings(&output.stdout_text()), 0, "{output}");
        }
        assert_eq!(run("json").json()[0]["optimized"], is_optimized(), "{command:?}");
    }
}

#[test]
fn a_production_node_warns_at_start_and_a_development_node_does_not() {
    let mut production = TestNode::production(1);
    production.stop();
    let config = production.path("skein.toml");
    let message = start_message(&production, &["--config", config.to_str().unwrap()]);
    assert_eq!(count_warnings(&message), usize::from(!is_optimized()), "{message}");

    let message = start_message(&TestNode::unstarted(tempfile::tempdir().unwrap()), &["--dev"]);
    assert_eq!(count_warnings(&message), 0, "{message}");
}

#[test]
fn a_standalone_gateway_warns_at_start() {
    let core = reserve_port().to_string();
    let node = TestNode::with(tempfile::tempdir().unwrap(), vec!["--set".into(), format!("core.listen={core}")]);
    let message = start_message(&node, &["--roles", "gateway", "--core", &core]);
    assert_eq!(count_warnings(&message), usize::from(!is_optimized()), "{message}");
}

fn count_warnings(text: &str) -> usize {
    text.lines().filter(|line| line.contains("not optimized") && line.contains("cargo build --release")).count()
}

/// Runs a server until it is ready, and returns what it printed.
fn start_message(env: &TestNode, args: &[&str]) -> String {
    let log = env.path("server.log");
    let mut command = env.skein(&["server", "--listen", "127.0.0.1:0", "--http", "127.0.0.1:0", "--data-dir"]);
    let mut server = command.arg(env.data()).args(args).stderr(File::create(&log).unwrap()).spawn().unwrap();
    let read_log = || std::fs::read_to_string(&log).unwrap();
    wait_for_blocking("the start message", || read_log().contains("\n  next ") || server.try_wait().unwrap().is_some());
    server.kill().unwrap();
    server.wait().unwrap();
    let message = read_log();
    assert!(message.contains(" is ready"), "{message}");
    message
}
