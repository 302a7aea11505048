//! The server process: its messages, its shutdown, and its restart after a kill.

use std::io::{ErrorKind, Write};
use std::net::TcpStream;
use std::os::unix::net::UnixDatagram;
use std::process::{Command, Stdio};
use std::time::Duration;

use rustix::process::Signal;
use skein_test_support::{ReservedPort, TIMEOUT, wait_for_blocking};

use crate::support::binary::skein_binary;
use crate::support::http::{get, get_json};
use crate::support::server::Server;
use crate::support::test_node::{TestNode, run_to_exit, unconfigured};

fn skein(args: &[&str]) -> Command {
    let mut command = unconfigured(skein_binary());
    command.args(args).stdin(Stdio::null());
    command
}

fn unstarted_node() -> TestNode {
    // No timeout may close a connection that a test holds open.
    let timeouts = ["--set=drain_timeout=10m", "--set=abuse.hello_timeout=10m", "--set=limits.stalled_seconds=600"];
    TestNode::unstarted(tempfile::tempdir().unwrap()).with_server_args(&timeouts)
}

fn is_ready(http: &str) -> bool {
    get(http, "/readyz").status == 200
}

/// Runs a command to completion, and returns its exit code and output.
fn run(args: &[&str]) -> (Option<i32>, String) {
    let output = skein(args).output().unwrap();
    (output.status.code(), String::from_utf8(output.stderr).unwrap())
}

#[test]
fn the_start_message_lists_relaxed_settings_the_data_directory_and_next_steps() {
    let env = unstarted_node();
    let data = env.data();
    let server =
        Server::spawn(env.server_at("127.0.0.1:0", "127.0.0.1:0", &["--dev", "--data-dir", data.to_str().unwrap()]));
    let said = server.lines_until(" send --to ").join("\n");
    let address = |label| said.split_once(label).unwrap().1.split_whitespace().next().unwrap();
    assert!(
        TcpStream::connect(address("\n  clients ")).is_ok() && is_ready(address("\n  http        http://")),
        "{said}"
    );
    for words in ["every acknowledged message is fsynced", "relaxed", "alice-demo", "next", data.to_str().unwrap()] {
        assert!(said.contains(words), "{words:?} is not in:\n{said}");
    }
}

#[test]
fn sigterm_and_sigint_drain_and_exit_0() {
    let env = unstarted_node();
    for signal in [Signal::TERM, Signal::INT] {
        let server = Server::start(env.server_command(&[]));
        assert!(is_ready(&env.http));
        server.signal(signal);
        assert_eq!(server.wait_for_exit(), Some(0), "{signal:?}");
    }
}

#[test]
fn a_second_signal_ends_a_drain_that_waits_for_a_client() {
    let env = unstarted_node();
    let mut server = Server::start(env.server_command(&[]));
    let mut client = TcpStream::connect(&env.listen).unwrap();
    client.set_write_timeout(Some(Duration::from_millis(500))).unwrap();
    // Send pings without reading the responses, until the server stops reading.
    let pings = [10, 0, 0, 0, 1, 0, 2, 0, 1, 0, 0, 0, 8, 7].repeat(1000);
    let ended =
        wait_for_blocking("the server to stop reading", || (0..1000).find_map(|_| client.write_all(&pings).err()))
            .kind();
    assert!(matches!(ended, ErrorKind::WouldBlock | ErrorKind::TimedOut), "the client is still there: {ended}");
    server.signal(Signal::TERM);
    wait_for_blocking("the drain to begin", || !is_ready(&env.http));
    assert!(server.is_running(), "it waits for the client");
    server.signal(Signal::TERM);
    assert_eq!(server.wait_for_exit(), Some(130));
}

#[test]
fn a_second_node_on_the_same_directory_reports_the_lock_holder() {
    let env = unstarted_node();
    let first = Server::start(env.server_command(&[]));
    let said = run_to_exit(env.server_command(&[]), b"").ended_with(1).stderr_text();
    assert!(said.contains(&format!("is in use by skein pid {}", first.pid())), "{said}");
    assert_eq!(said.lines().count(), 1, "{said}");
}

#[test]
fn a_killed_node_releases_its_directory_and_restarts_as_the_same_node() {
    let mut env = unstarted_node();
    let history = |env: &TestNode| get_json(&env.http, "/status")["history"].as_str().unwrap().to_owned();
    env.start();
    let before = history(&env);
    env.kill();
    env.start();
    assert_eq!(history(&env), before);
    assert!(is_ready(&env.http));
}

#[test]
fn a_production_node_requires_keys_and_starts_with_them() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("skein.toml");
    let text = format!(
        "data_dir = {:?}\nlisten = \"127.0.0.1:0\"\nhttp = \"127.0.0.1:0\"\nshards = 2\n[journal]\nfile_bytes = \"4MiB\"\n",
        dir.path().join("data")
    );
    std::fs::write(&file, text).unwrap();
    let file = file.to_str().unwrap();
    let (code, said) = run(&["server", "--config", file]);
    assert_eq!(code, Some(1));
    assert!(said.contains("skein config init-keys"), "{said}");
    assert_eq!(run(&["config", "init-keys", "--data-dir", dir.path().join("data").to_str().unwrap()]).0, Some(0));
    let said = Server::spawn(skein(&["server", "--config", file])).wait_until_ready();
    assert!(said.contains("is ready") && !said.contains("relaxed"), "{said}");
}

#[test]
fn a_missing_mode_and_a_bad_configuration_have_distinct_exit_codes() {
    assert_eq!(run(&["server"]).0, Some(2));
    assert_eq!(run(&["server", "--nonsense"]).0, Some(2));
    let (code, said) = run(&["server", "--dev", "--set", "journal.file_byte=1"]);
    assert_eq!(code, Some(1));
    assert!(said.contains("journal.file_byte") && said.contains("did you mean \"journal.file_bytes\""), "{said}");
}

#[test]
fn the_printed_configuration_passes_the_check() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("skein.toml");
    let printed = skein(&["config", "print"]).output().unwrap();
    std::fs::write(&file, printed.stdout).unwrap();
    assert_eq!(run(&["config", "check", "--config", file.to_str().unwrap()]).0, Some(0));
    let effective = skein(&["config", "print", "--effective", "-o", "json", "--config", file.to_str().unwrap()]);
    let json = { effective }.output().unwrap().stdout;
    let value: serde_json::Value = serde_json::from_slice(&json).unwrap();
    assert_eq!(value["journal"]["file_bytes"], "256MiB");
}

#[test]
fn systemd_is_told_what_a_starting_process_waits_for() {
    let (dir, absent_core) = (tempfile::tempdir().unwrap(), ReservedPort::any());
    let systemd = UnixDatagram::bind(dir.path().join("notify")).unwrap();
    systemd.set_read_timeout(Some(TIMEOUT)).unwrap();
    let core = format!("--core={}", absent_core.address());
    let mut gateway = skein(&["server", "--roles=gateway", &core, "--listen=127.0.0.1:0", "--http=127.0.0.1:0"]);
    gateway.env("NOTIFY_SOCKET", dir.path().join("notify"));
    let _gateway = Server::spawn(gateway);
    let mut message = [0; 4096];
    while !message.starts_with(b"STATUS=waiting for a core node") {
        systemd.recv(&mut message).unwrap();
        assert!(message.starts_with(b"STATUS="));
    }
}

#[cfg(not(feature = "otlp"))]
#[test]
fn a_build_without_traces_warns_about_a_collector_unless_its_variable_is_empty() {
    // A file is no data directory, so the server exits once its log has started.
    let (env, collector) = (unstarted_node(), ReservedPort::any());
    std::fs::write(env.data(), "").unwrap();
    for endpoint in [String::new(), format!("http://{}", collector.address())] {
        let output = env.server_command(&[]).env("OTEL_EXPORTER_OTLP_ENDPOINT", &endpoint).output().unwrap();
        assert_eq!(String::from_utf8_lossy(&output.stderr).contains("--features otlp"), !endpoint.is_empty());
    }
}
