//! An unoptimized binary says so beside every speed, and when it starts as a production server. An optimized one does not.

use skein_cli_common::optimization::is_optimized;
use skein_test_support::reserve_port;

use crate::support::binary::CARGO_BINARY;
use crate::support::ports::free_addresses;
use crate::support::server::Server;
use crate::support::test_node::TestNode;

#[test]
fn a_report_of_speeds_says_whether_the_binary_is_optimized() {
    let mut node = TestNode::new();
    node.binary = CARGO_BINARY;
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
    let message = start_message(production, &["--config", config.to_str().unwrap()]);
    assert_eq!(count_warnings(&message), usize::from(!is_optimized()), "{message}");

    let message = start_message(TestNode::unstarted(tempfile::tempdir().unwrap()), &["--dev"]);
    assert_eq!(count_warnings(&message), 0, "{message}");
}

#[test]
fn a_standalone_gateway_warns_at_start() {
    let core = reserve_port().to_string();
    let node = TestNode::with(tempfile::tempdir().unwrap(), vec!["--set".into(), format!("core.listen={core}")]);
    let message = start_message(node, &["--roles", "gateway", "--core", &core]);
    assert_eq!(count_warnings(&message), usize::from(!is_optimized()), "{message}");
}

fn count_warnings(text: &str) -> usize {
    text.lines().filter(|line| line.contains("not optimized") && line.contains("cargo build --release")).count()
}

/// Runs a server until it is ready, and returns what it printed.
fn start_message(mut env: TestNode, args: &[&str]) -> String {
    env.binary = CARGO_BINARY;
    let [clients, http] = free_addresses();
    let mut command = env.server_at(&clients, &http, args);
    command.arg("--data-dir").arg(env.data());
    let message = Server::spawn(command).wait_until_ready();
    assert!(message.contains(" is ready"), "{message}");
    message
}
