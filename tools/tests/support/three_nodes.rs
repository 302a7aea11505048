//! A three-node development cluster on free ports, with each node a child process of the test.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::sync::mpsc;

use gateway::cluster_file::ClusterFile;
use logstore::id::NodeId;
use rustix::process::Signal;
use sequencer::Level;
use serde_json::Value;
use skein_test_support::wait_for_blocking;

pub use crate::support::ports::free_addresses;
use crate::support::process::{send_signal, wait_for_exit_code};
use crate::support::test_node::{CommandOutput, TestNode};

/// A three-node test cluster. Nodes are numbered 1 to 3.
pub struct ThreeNodes {
    running: [Option<Server>; 3],
    /// The client, HTTP and peer address of each node.
    addresses: [[String; 3]; 3],
    /// Provides the home directory for the operator's commands. This `TestNode` runs no server.
    pub env: TestNode,
}

/// A server process and its log. Dropping it kills the process.
pub struct Server {
    process: Child,
    lines: mpsc::Receiver<String>,
}

impl ThreeNodes {
    /// Bootstraps a cluster and waits until all its nodes are ready.
    pub fn start(shards: u16) -> ThreeNodes {
        let mut cluster = ThreeNodes::create(shards);
        (1..=3).for_each(|node| cluster.spawn(node));
        (1..=3).for_each(|node| drop(cluster.server(node).wait_for_line("is ready")));
        cluster
    }

    /// Creates the data directories and starts nothing.
    pub fn create(shards: u16) -> ThreeNodes {
        ThreeNodes::create_at_level(shards, Level::NEWEST)
    }

    /// Like `create`, at the given format level.
    pub fn create_at_level(shards: u16, level: Level) -> ThreeNodes {
        let addresses = free_addresses::<9>();
        let addresses = [0, 3, 6].map(|first| [0, 1, 2].map(|port| addresses[first + port].clone()));
        let plan = ClusterFile::plan(shards, &addresses.clone().map(|[.., peers]| peers));
        let env = TestNode::unstarted(tempfile::tempdir().unwrap());
        let cluster = ThreeNodes { running: [None, None, None], addresses, env };
        gateway::node::create_dev_keys(&cluster.data(1)).unwrap();
        for node in 1..=3 {
            plan.init_node_at_level(&cluster.data(node), NodeId(node as u64), level, true, "now").unwrap();
        }
        for node in [2, 3] {
            let copy = Command::new("cp").arg("-a").arg(cluster.data(1).join("keys")).arg(cluster.data(node)).status();
            assert!(copy.unwrap().success());
        }
        cluster
    }

    /// Starts a node without waiting for it.
    pub fn spawn(&mut self, node: usize) {
        let [clients, http, peers] = &self.addresses[node - 1];
        let mut command = self.env.skein(&["server", "--dev", "--listen", clients, "--http", http]);
        command.args(["--set", "journal.file_bytes=4MiB", "--set", &format!("cluster.listen={peers}")]);
        command.arg("--data-dir").arg(self.data(node));
        self.running[node - 1] = Some(Server::spawn(command));
    }

    /// Kills the node with SIGKILL.
    pub fn kill(&mut self, node: usize) {
        self.running[node - 1] = None;
    }

    pub fn server(&self, node: usize) -> &Server {
        self.running[node - 1].as_ref().unwrap()
    }

    pub fn data(&self, node: usize) -> PathBuf {
        self.env.path(&format!("node-{node}"))
    }

    pub fn clients(&self, node: usize) -> &str {
        &self.addresses[node - 1][0]
    }

    pub fn http(&self, node: usize) -> &str {
        &self.addresses[node - 1][1]
    }

    pub fn peers(&self, node: usize) -> &str {
        &self.addresses[node - 1][2]
    }

    /// Runs a command against one node.
    pub fn run(&self, node: usize, args: &[&str]) -> CommandOutput {
        self.env.run(&[args, &["--server", self.clients(node)]].concat())
    }

    /// Runs an administrator's command against one node.
    pub fn admin(&self, node: usize, args: &[&str]) -> Vec<Value> {
        let data = self.data(node);
        self.run(node, &[args, &["-o", "json", "--data-dir", data.to_str().unwrap()]].concat()).done().json()
    }

    /// Signs in as one of the demo users, whose accounts node 1 creates.
    pub fn sign_in(&self, name: &str) {
        let args = ["login", name, "--password-stdin", "--server", self.clients(1)];
        self.env.run_with_input(&args, format!("{name}-demo\n").as_bytes()).done();
    }
}

impl Server {
    pub fn spawn(mut command: Command) -> Server {
        let mut process = command.env_remove("SKEIN_SERVER").stderr(Stdio::piped()).spawn().unwrap();
        let (log, pid) = (BufReader::new(process.stderr.take().unwrap()), process.id());
        let (sender, lines) = mpsc::channel();
        std::thread::spawn(move || {
            for line in log.lines().map_while(Result::ok) {
                eprintln!("server {pid}: {line}");
                // Ignore the error: the test may have stopped reading the server's log.
                let _ = sender.send(line);
            }
        });
        Server { process, lines }
    }

    /// Sends SIGTERM, which makes the server drain and exit.
    pub fn terminate(&self) {
        send_signal(self.process.id(), Signal::TERM);
    }

    /// Sends SIGHUP.
    pub fn hang_up(&self) {
        send_signal(self.process.id(), Signal::HUP);
    }

    /// Waits until the process ends by itself, and returns its exit code.
    pub fn wait_for_exit(mut self) -> Option<i32> {
        wait_for_exit_code(&mut self.process)
    }

    /// Returns the next line of the log that contains `words`.
    pub fn wait_for_line(&self, words: &str) -> String {
        self.lines_until(words).pop().unwrap()
    }

    /// Returns the next lines of the log, up to and including the first that contains `words`.
    pub fn lines_until(&self, words: &str) -> Vec<String> {
        let mut lines = Vec::new();
        wait_for_blocking(format!("the server to log {words:?}"), || {
            loop {
                match self.lines.try_recv() {
                    Ok(line) => lines.push(line),
                    Err(mpsc::TryRecvError::Empty) => return false,
                    Err(mpsc::TryRecvError::Disconnected) => panic!("the server exited without logging {words:?}"),
                }
                if lines.last().unwrap().contains(words) {
                    return true;
                }
            }
        });
        lines
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

/// Sends a GET request to a server's HTTP port and returns the JSON body.
pub fn get_json(http: &str, path: &str) -> Value {
    serde_json::from_str(&get_text(http, path)).unwrap()
}

/// Sends a GET request to a server's HTTP port and returns the body.
pub fn get_text(http: &str, path: &str) -> String {
    let mut stream = TcpStream::connect(http).unwrap();
    write!(stream, "GET {path} HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n").unwrap();
    let mut answer = String::new();
    stream.read_to_string(&mut answer).unwrap();
    answer.split_once("\r\n\r\n").unwrap().1.to_owned()
}
