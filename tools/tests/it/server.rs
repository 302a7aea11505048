//! The server process: its messages, its shutdown, and its restart after a kill.

use std::io::{BufRead, BufReader, ErrorKind, Read, Write};
use std::net::TcpStream;
use std::os::unix::net::UnixDatagram;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use rustix::process::Signal;
use skein_test_support::{ReservedPort, TIMEOUT, wait_for_blocking};

use crate::support::process::{KillOnDrop, send_signal, wait_for_exit_code};
use crate::support::test_node::unconfigured;

struct Server {
    child: Child,
    said: Vec<String>,
    http: String,
}

fn skein(args: &[&str]) -> Command {
    let mut command = unconfigured(env!("CARGO_BIN_EXE_skein"));
    command.args(args).stdin(Stdio::null());
    command
}

fn dev_args(data: &Path) -> Vec<&str> {
    let data = data.to_str().unwrap();
    let small = "journal.file_bytes=4MiB";
    vec!["server", "--dev", "--data-dir", data, "--listen", "127.0.0.1:0", "--http", "127.0.0.1:0", "--set", small]
}

impl Server {
    /// Starts a node and reads its whole startup message.
    fn start(data: &Path) -> Server {
        // No timeout may close a connection that a test holds open.
        let timeouts = ["drain_timeout=10m", "abuse.hello_timeout=10m", "limits.stalled_seconds=600"];
        let mut child = skein(&dev_args(data))
            .args(timeouts.map(|setting| format!("--set={setting}")))
            .stderr(Stdio::piped())
            .spawn()
            .unwrap();
        let mut lines = BufReader::new(child.stderr.take().unwrap()).lines();
        let mut said = Vec::new();
        while !said.last().is_some_and(|line: &String| line.contains(" send --to ")) {
            said.push(lines.next().expect("the node ended while starting").unwrap());
        }
        // Keep reading the server's output, so that the server never blocks on a full pipe.
        std::thread::spawn(move || lines.for_each(drop));
        let http = said.iter().find_map(|line| line.trim().strip_prefix("http ")).unwrap().trim();
        let http = http.strip_prefix("http://").unwrap().split(' ').next().unwrap().to_owned();
        Server { child, said, http }
    }

    fn get(&self, path: &str) -> String {
        let mut stream = TcpStream::connect(&self.http).unwrap();
        write!(stream, "GET {path} HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n").unwrap();
        let mut answer = String::new();
        stream.read_to_string(&mut answer).unwrap();
        answer
    }

    fn signal(&self, signal: Signal) {
        send_signal(self.child.id(), signal);
    }

    fn exit_code(&mut self) -> Option<i32> {
        wait_for_exit_code(&mut self.child)
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Runs a command to completion, and returns its exit code and output.
fn run(args: &[&str]) -> (Option<i32>, String) {
    let output = skein(args).output().unwrap();
    (output.status.code(), String::from_utf8(output.stderr).unwrap())
}

#[test]
fn the_start_message_lists_relaxed_settings_the_data_directory_and_next_steps() {
    let dir = tempfile::tempdir().unwrap();
    let server = Server::start(dir.path());
    let said = server.said.join("\n");
    for words in
        ["every acknowledged message is fsynced", "relaxed", "alice-demo", "next", dir.path().to_str().unwrap()]
    {
        assert!(said.contains(words), "{words:?} is not in:\n{said}");
    }
}

#[test]
fn sigterm_and_sigint_drain_and_exit_0() {
    let dir = tempfile::tempdir().unwrap();
    for signal in [Signal::TERM, Signal::INT] {
        let mut server = Server::start(dir.path());
        assert!(server.get("/readyz").starts_with("HTTP/1.1 200"));
        server.signal(signal);
        assert_eq!(server.exit_code(), Some(0), "{signal:?}");
    }
}

#[test]
fn a_second_signal_ends_a_drain_that_waits_for_a_client() {
    let dir = tempfile::tempdir().unwrap();
    let mut server = Server::start(dir.path());
    let clients = server.said.iter().find_map(|line| line.trim().strip_prefix("clients ")).unwrap();
    let mut client = TcpStream::connect(clients.split_whitespace().next().unwrap()).unwrap();
    client.set_write_timeout(Some(Duration::from_millis(500))).unwrap();
    // Send pings without reading the responses, until the server stops reading.
    let pings = [10, 0, 0, 0, 1, 0, 2, 0, 1, 0, 0, 0, 8, 7].repeat(1000);
    let ended =
        wait_for_blocking("the server to stop reading", || (0..1000).find_map(|_| client.write_all(&pings).err()))
            .kind();
    assert!(matches!(ended, ErrorKind::WouldBlock | ErrorKind::TimedOut), "the client is still there: {ended}");
    server.signal(Signal::TERM);
    wait_for_blocking("the drain to begin", || !server.get("/readyz").starts_with("HTTP/1.1 200"));
    assert!(server.child.try_wait().unwrap().is_none(), "it waits for the client");
    server.signal(Signal::TERM);
    assert_eq!(server.exit_code(), Some(130));
}

#[test]
fn a_second_node_on_the_same_directory_reports_the_lock_holder() {
    let dir = tempfile::tempdir().unwrap();
    let first = Server::start(dir.path());
    let (code, said) = run(&dev_args(dir.path()));
    assert_eq!(code, Some(1));
    assert!(said.contains(&format!("is in use by skein pid {}", first.child.id())), "{said}");
    assert_eq!(said.lines().count(), 1, "{said}");
}

#[test]
fn a_killed_node_releases_its_directory_and_restarts_as_the_same_node() {
    let dir = tempfile::tempdir().unwrap();
    let history = |server: &Server| {
        let status = server.get("/status");
        status.split("\"history\":\"").nth(1).unwrap().split('"').next().unwrap().to_owned()
    };
    let mut first = Server::start(dir.path());
    let before = history(&first);
    first.signal(Signal::KILL);
    first.exit_code();
    let second = Server::start(dir.path());
    assert_eq!(history(&second), before);
    assert!(second.get("/readyz").starts_with("HTTP/1.1 200"));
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
    let mut child = skein(&["server", "--config", file]).stderr(Stdio::piped()).spawn().unwrap();
    let mut lines = BufReader::new(child.stderr.take().unwrap()).lines();
    let said: Vec<String> = lines.by_ref().map(Result::unwrap).take_while(|line| !line.contains("next")).collect();
    let _ = child.kill();
    let _ = child.wait();
    let said = said.join("\n");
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
    let _gateway =
        KillOnDrop(gateway.env("NOTIFY_SOCKET", dir.path().join("notify")).stderr(Stdio::null()).spawn().unwrap());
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
    let (file, collector) = (tempfile::NamedTempFile::new().unwrap(), ReservedPort::any());
    for endpoint in [String::new(), format!("http://{}", collector.address())] {
        let output = skein(&dev_args(file.path())).env("OTEL_EXPORTER_OTLP_ENDPOINT", &endpoint).output().unwrap();
        assert_eq!(String::from_utf8_lossy(&output.stderr).contains("--features otlp"), !endpoint.is_empty());
    }
}
