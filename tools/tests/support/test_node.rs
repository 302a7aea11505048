//! A test node with its own home directory, and helpers to run commands against it.

use std::collections::BTreeMap;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};
use std::sync::mpsc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use gateway::auth::AdminKey;
use gateway::client::{Connection, Greeting, Options};
use logstore::id::TimeMs;
use rustix::process::Signal;
use serde_json::Value;
use skein_lab::harness::child::command_without_settings;
use skein_test_support::{ReservedPort, TIMEOUT, raise_open_file_limit};

use crate::support::binary::skein_binary;
use crate::support::placement::OtherNodes;
use crate::support::process::send_signal;
use crate::support::server::Server;

/// The shard count of a new test node. The server's default depends on the machine.
pub const SHARDS: u16 = 4;
/// Makes a node hash passwords at normal priority. Other tests would starve a low-priority thread.
pub const NORMAL_PRIORITY_VARIABLE: &str = "TEST_SKEIN_NORMAL_PRIORITY";
/// The default of `skein token mint`.
const TOKEN_LIFETIME: Duration = Duration::from_secs(24 * 3600);

/// Connection options whose requests do not time out on a busy machine.
pub fn client_options() -> Options {
    Options { request_timeout: TIMEOUT, ..Options::default() }
}

/// Returns a command for `program` that does not inherit Skein settings from the test's environment.
pub fn unconfigured(program: &str) -> Command {
    let mut command = command_without_settings(Path::new(program));
    command.env(NORMAL_PRIORITY_VARIABLE, "1");
    command
}

/// A test node and a home directory for its commands.
pub struct TestNode {
    pub dir: tempfile::TempDir,
    node: Option<Server>,
    pub listen: String,
    /// The address of `/status` and `/metrics`.
    pub http: String,
    data: PathBuf,
    pub server_args: Vec<String>,
    /// A production node's configuration file. Without one, the node runs in development mode.
    config: Option<PathBuf>,
    /// The rest of the node's cluster, if the tests run with `SKEIN_TEST_PLACEMENT`.
    others: Option<OtherNodes>,
    /// Environment variables for servers and commands that start from now on.
    pub variables: Vec<(&'static str, String)>,
    /// The binary of servers and commands that start from now on.
    pub binary: &'static str,
    _ports: [ReservedPort; 2],
}

impl TestNode {
    pub fn new() -> TestNode {
        TestNode::with(tempfile::tempdir().unwrap(), Vec::new())
    }

    /// Creates a `TestNode` in `dir` without starting its server process.
    pub fn unstarted(dir: tempfile::TempDir) -> TestNode {
        let data = dir.path().join("data");
        raise_open_file_limit();
        let ports = [ReservedPort::any(), ReservedPort::any()];
        let [listen, http] = ports.each_ref().map(|port| port.address().to_string());
        TestNode {
            dir,
            node: None,
            listen,
            http,
            data,
            server_args: Vec::new(),
            config: None,
            others: None,
            variables: Vec::new(),
            binary: skein_binary(),
            _ports: ports,
        }
    }

    /// Copies the v1 fixture, without starting a node. Its log is older than the deduplication window, so compaction
    /// can begin at once.
    pub fn from_v1_fixture() -> TestNode {
        let env = TestNode::unstarted(tempfile::tempdir().unwrap());
        copy_dir(&fixture("data"), &env.data());
        env
    }

    /// Sets extra arguments for the node's start.
    pub fn with_server_args(mut self, server_args: &[&str]) -> TestNode {
        self.server_args = server_args.iter().map(|arg| arg.to_string()).collect();
        self
    }

    /// Sets the data directory that the node and its commands use.
    pub fn data_at(&mut self, data: &Path) {
        self.data = data.to_owned();
    }

    /// Starts a node with extra arguments in an existing directory.
    pub fn with(dir: tempfile::TempDir, server_args: Vec<String>) -> TestNode {
        let mut env = TestNode::unstarted(dir);
        env.others = OtherNodes::start_if_requested(&env.data, &server_args);
        env.server_args = server_args;
        env.start();
        env
    }

    /// Starts a production node, which has no accounts.
    pub fn production(shards: u16) -> TestNode {
        let mut env = TestNode::unstarted(tempfile::tempdir().unwrap());
        let file = env.dir.path().join("skein.toml");
        std::fs::write(&file, format!("shards = {shards}\n")).unwrap();
        env.config = Some(file);
        env.run(&["config", "init-keys", "--data-dir", env.data.to_str().unwrap()]).done();
        env.start();
        env
    }

    /// Starts the node, and waits until it is ready. A restart reuses its addresses.
    pub fn start(&mut self) {
        self.node = Some(Server::start(self.server_command(&[])));
    }

    /// The command that runs the node, for a test that controls the process itself.
    pub fn server_command(&self, more: &[&str]) -> Command {
        let mode = self.config.as_ref().map_or(vec!["--dev"], |file| vec!["--config", file.to_str().unwrap()]);
        let mut command = self.server_at(&self.listen, &self.http, &mode);
        if self.config.is_none() && !self.data.join("node.toml").exists() {
            command.arg(format!("--set=shards={SHARDS}"));
        }
        command.arg("--data-dir").arg(&self.data).args(&self.server_args).args(more);
        command.args(self.others.iter().flat_map(|others| &others.arguments_of_first));
        command
    }

    /// The command that runs any node or gateway on these addresses.
    pub fn server_at(&self, clients: &str, http: &str, args: &[&str]) -> Command {
        let mut command = self.skein(&["server", "--listen", clients, "--http", http, "--set=journal.file_bytes=4MiB"]);
        command.args(args).env_remove("SKEIN_SERVER");
        command
    }

    /// Kills the node with SIGKILL.
    pub fn kill(&mut self) {
        self.node = None;
    }

    /// Sends SIGTERM and waits for the node to exit.
    pub fn stop(&mut self) {
        if let Some(node) = self.node.take() {
            node.stop();
        }
    }

    /// Stops the node, and ends for good any other nodes that `SKEIN_TEST_PLACEMENT` has added.
    pub fn stop_cluster(&mut self) {
        self.stop();
        self.others = None;
    }

    /// The node's process id.
    pub fn pid(&self) -> Option<u32> {
        self.node.as_ref().map(Server::pid)
    }

    pub fn data(&self) -> PathBuf {
        self.data.clone()
    }

    pub fn skein(&self, args: &[&str]) -> Command {
        let mut command = unconfigured(self.binary);
        command.args(args).stdin(Stdio::null()).envs(self.variables.clone());
        command.env("XDG_CONFIG_HOME", self.dir.path().join("config")).env("SKEIN_SERVER", &self.listen);
        command
    }

    pub fn run(&self, args: &[&str]) -> CommandOutput {
        self.run_with_input(args, b"")
    }

    pub fn run_with_input(&self, args: &[&str], input: &[u8]) -> CommandOutput {
        run_to_exit(self.skein(args), input)
    }

    pub fn sign_in(&self, name: &str) {
        let password = format!("{name}-demo\n");
        self.run_with_input(&["login", name, "--password-stdin"], password.as_bytes()).done();
    }

    /// Returns an access token for a user's name, or for `external/ID`.
    pub fn mint(&self, name: &str) -> String {
        let mint = async || {
            let admin = self.connect_as_admin().await;
            match name.strip_prefix("external/") {
                Some(id) => admin.mint_tokens_by_external_id(&[id.to_owned()], TOKEN_LIFETIME).await,
                None => admin.mint_tokens(&[name.to_owned()], TOKEN_LIFETIME).await,
            }
        };
        let run = || tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(mint());
        // The caller's thread may already be in a runtime.
        std::thread::scope(|scope| scope.spawn(run).join().unwrap()).unwrap().remove(0).access_token
    }

    pub async fn connect_as_admin(&self) -> Connection {
        let key = AdminKey::load(&self.data().join("keys/admin.pem")).unwrap();
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap();
        self.connect_with_token(key.token(TimeMs(now.as_millis() as u64))).await
    }

    pub async fn connect_with_token(&self, token: String) -> Connection {
        let (connection, _) = Connection::connect(&self.listen, client_options()).await.unwrap();
        connection.hello(Greeting { token, device: "test".into(), ..Greeting::default() }).await.unwrap();
        connection
    }

    /// A path next to the node's data directory.
    pub fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    /// Runs an admin command, using the admin key in the node's data directory.
    pub fn admin(&self, args: &[&str]) -> Vec<Value> {
        let data = self.data();
        self.run(&[args, &["-o", "json", "--data-dir", data.to_str().unwrap()]].concat()).done().json()
    }

    /// Sends a text from alice to bob.
    pub fn send(&self, text: &str) {
        self.run(&["send", "--to", "bob", text, "--profile", "alice"]).done();
    }

    /// The texts exchanged by alice and bob.
    pub fn texts(&self) -> Vec<String> {
        self.run(&["history", "--with", "bob", "--profile", "alice", "-o", "json"]).done().texts()
    }

    /// Replays the sample chat, through the client protocol.
    pub fn replay(&self) {
        let (sample, data) = (concat!(env!("CARGO_MANIFEST_DIR"), "/sample/sample.jsonl"), self.data());
        self.run(&["replay", sample, "--data-dir", data.to_str().unwrap()]).done();
    }

    pub fn save(&self, backups: &Path) -> Value {
        self.admin(&["backup", "save", backups.to_str().unwrap()]).remove(0)
    }

    pub fn restore(&self, backups: &Path, more: &[&str]) -> (TestNode, Value) {
        let dir = tempfile::tempdir().unwrap();
        let data = dir.path().join("data");
        let args = [
            "backup",
            "restore",
            "--keep-sessions",
            backups.to_str().unwrap(),
            "-o",
            "json",
            "--data-dir",
            data.to_str().unwrap(),
        ];
        let restored = self.run(&[&args, more].concat()).done().json().remove(0);
        (TestNode::with(dir, Vec::new()), restored)
    }

    pub fn export(&self, name: &str) -> Vec<u8> {
        self.export_of(name, &[])
    }

    /// Exports the given conversations, or all if none is given.
    pub fn export_of(&self, name: &str, conversations: &[String]) -> Vec<u8> {
        let out = self.path(name);
        let mut args = vec!["export", "--format", "jsonl", "--out", out.to_str().unwrap()];
        conversations.iter().for_each(|id| args.extend(["--conversation", id]));
        self.admin(&args);
        std::fs::read(out).unwrap()
    }

    /// Imports `input` into a new data directory, and starts a second node on it.
    pub fn imported(&self, input: &Path, shards: u16) -> TestNode {
        let dir = tempfile::tempdir().unwrap();
        let (data, shards) = (dir.path().join("data"), shards.to_string());
        let args =
            ["import", input.to_str().unwrap(), "--dev", "--data-dir", data.to_str().unwrap(), "--shards", &shards];
        self.run(&args).done();
        TestNode::with(dir, Vec::new())
    }

    /// Runs `skein import` against the running node.
    pub fn import(&self, input: &str, more: &[&str]) -> CommandOutput {
        let data = self.data();
        self.run(&[&["import", input, "--live", "--data-dir", data.to_str().unwrap(), "-o", "json"], more].concat())
    }
}

/// Every file of a directory, with its contents and modification time.
pub fn snapshot(dir: &Path) -> BTreeMap<PathBuf, (Vec<u8>, SystemTime)> {
    let mut files = BTreeMap::new();
    for entry in std::fs::read_dir(dir).unwrap().map(Result::unwrap) {
        let (path, meta) = (entry.path(), entry.metadata().unwrap());
        if meta.is_dir() {
            files.extend(snapshot(&path));
        } else {
            files.insert(path.clone(), (std::fs::read(&path).unwrap(), meta.modified().unwrap()));
        }
    }
    files
}

/// The path of a file in the v1 fixture.
pub fn fixture(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/fixtures/v1").join(name)
}

pub fn copy_dir(from: &Path, to: &Path) {
    std::fs::create_dir_all(to).unwrap();
    for entry in std::fs::read_dir(from).unwrap().map(Result::unwrap) {
        let (path, to) = (entry.path(), to.join(entry.file_name()));
        if path.is_dir() {
            copy_dir(&path, &to);
        } else {
            std::fs::copy(path, to).unwrap();
        }
    }
}

impl Drop for TestNode {
    fn drop(&mut self) {
        self.kill();
    }
}

/// Runs a command to completion and returns its output. A command that hangs is killed and has no exit code.
pub fn run_to_exit(mut command: Command, input: &[u8]) -> CommandOutput {
    let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    let mut stdin = child.stdin.take().unwrap();
    let pid = child.id();
    let (done, is_done) = mpsc::channel::<()>();
    std::thread::scope(|scope| {
        // Ignore write errors: a command that exits early stops reading stdin, and its output and exit code explain
        // why.
        scope.spawn(move || drop(stdin.write_all(input)));
        scope.spawn(move || {
            if is_done.recv_timeout(TIMEOUT) == Err(mpsc::RecvTimeoutError::Timeout) {
                send_signal(pid, Signal::KILL);
            }
        });
        let output = child.wait_with_output().unwrap();
        drop(done);
        CommandOutput(output)
    })
}

pub struct CommandOutput(pub Output);

impl CommandOutput {
    pub fn done(self) -> CommandOutput {
        self.ended_with(0)
    }

    pub fn ended_with(self, code: i32) -> CommandOutput {
        assert_eq!(self.0.status.code(), Some(code), "{self}");
        self
    }

    pub fn stdout_text(&self) -> String {
        String::from_utf8(self.0.stdout.clone()).unwrap().trim_end().to_owned()
    }

    pub fn stderr_text(&self) -> String {
        String::from_utf8(self.0.stderr.clone()).unwrap()
    }

    /// Every line of stdout as JSON.
    pub fn json(&self) -> Vec<Value> {
        self.stdout_text().lines().map(|line| serde_json::from_str(line).unwrap()).collect()
    }

    pub fn texts(&self) -> Vec<String> {
        let text = |value: &Value| value["text"].as_str().map(str::to_owned);
        self.json().iter().filter_map(text).collect()
    }
}

impl std::fmt::Display for CommandOutput {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}: {}\n{}", self.0.status, self.stdout_text(), self.stderr_text())
    }
}
