//! Three nodes and a gateway on free loopback ports. The gateway gets its live updates from node 3, which the test can
//! disconnect from the other nodes.

use std::net::TcpListener as StdListener;
use std::process::{Child, Stdio};

use gateway::cluster_file::ClusterFile;
use logstore::id::NodeId;
use skein_test_support::wait_for;
use tokio::io::{AsyncReadExt, AsyncWriteExt, copy_bidirectional};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;

use crate::support::ports::free_addresses;
use crate::support::test_node::TestNode;

pub struct Cluster {
    pub nodes: Vec<Process>,
    pub gateway: Process,
    gateway_arguments: [String; 2],
    is_cut: watch::Sender<bool>,
    pub env: TestNode,
}

/// A server process, which is killed on drop.
pub struct Process {
    child: Child,
    pub clients: String,
    pub http: String,
}

impl Cluster {
    pub async fn start() -> Cluster {
        Cluster::start_with(false).await
    }

    /// With `has_other_cores`, the gateway may use any of the nodes.
    pub async fn start_with(has_other_cores: bool) -> Cluster {
        let env = TestNode::unstarted(tempfile::tempdir().unwrap());
        let (peers, cores) = (free_addresses::<3>(), free_addresses::<3>());
        // All cores are seeds, because a test may cut node 3 off before it has learned the others' addresses.
        let cores = &cores[..if has_other_cores { 3 } else { 1 }];
        let (plan, is_cut) = (ClusterFile::plan(4, &peers), watch::Sender::new(false));
        gateway::node::create_dev_keys(env.dir.path()).unwrap();
        let mut nodes = Vec::new();
        for (node, listen) in (1..=3).zip(&peers) {
            let (mut seen, name) = (plan.clone(), format!("node-{node}"));
            for other in seen.nodes.iter_mut().filter(|other| (node == 3) != (other.node == NodeId(3))) {
                other.address = start_proxy(other.address.clone(), is_cut.subscribe());
            }
            seen.found(&env.path(&name), NodeId(node), true, "now").unwrap();
            let mut settings = vec![
                format!("--set=cluster.listen={listen}"),
                format!("--set=auth.token_key_file={}", env.path("keys/token.pem").display()),
                format!("--set=auth.admin_key_file={}", env.path("keys/admin.pem").display()),
                "--set=journal.file_bytes=4MiB".to_owned(),
            ];
            settings.extend(cores.get(3 - node as usize).map(|core| format!("--set=core.listen={core}")));
            nodes.push(Process::spawn(&env, &name, &settings));
        }
        let roles = ["--roles=gateway".to_owned(), format!("--core={}", cores.join(","))];
        let gateway = Process::spawn(&env, "gateway", &roles);
        for process in nodes.iter().chain([&gateway]) {
            wait_for("a server to be ready", async || process.is_ready().await).await;
        }
        Cluster { nodes, gateway, gateway_arguments: roles, is_cut, env }
    }

    /// Restarts the gateway until it follows node 3. It chooses its node at random.
    pub async fn make_gateway_follow_node_3(&mut self) {
        while !self.gateway.request("GET /status", "", "").await.unwrap().contains("(node 3)") {
            self.gateway = Process::spawn(&self.env, "gateway", &self.gateway_arguments);
            wait_for("the gateway to be ready", async || self.gateway.is_ready().await).await;
        }
    }

    /// Disconnects node 3 from the other nodes if `is_cut` is true, and otherwise reconnects it.
    pub fn cut_off(&self, is_cut: bool) {
        self.is_cut.send_replace(is_cut);
    }
}

impl Process {
    fn spawn(env: &TestNode, name: &str, arguments: &[String]) -> Process {
        let [clients, http] = free_addresses();
        std::fs::create_dir_all(env.path(name)).unwrap();
        let mut command = env.skein(&["server", "--dev", "--listen", &clients, "--http", &http]);
        command.arg("--data-dir").arg(env.path(name)).args(arguments).env_remove("SKEIN_SERVER");
        Process { child: command.stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap(), clients, http }
    }

    pub async fn is_ready(&self) -> bool {
        self.request("GET /readyz", "", "").await.is_ok_and(|answer| answer.starts_with("HTTP/1.1 200"))
    }

    /// Sends an HTTP request and returns the raw response.
    pub async fn request(&self, line: &str, token: &str, body: &str) -> std::io::Result<String> {
        let mut stream = TcpStream::connect(&self.http).await?;
        let headers = format!("Host: x\r\nAuthorization: Bearer {token}\r\nContent-Length: {}", body.len());
        stream.write_all(format!("{line} HTTP/1.1\r\n{headers}\r\nConnection: close\r\n\r\n{body}").as_bytes()).await?;
        let mut answer = String::new();
        stream.read_to_string(&mut answer).await?;
        Ok(answer)
    }

    pub fn kill(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.kill();
    }
}

/// Starts a proxy to `target` that closes all connections while `is_cut` is true. Returns the proxy's address.
fn start_proxy(target: String, is_cut: watch::Receiver<bool>) -> String {
    let listener = StdListener::bind("127.0.0.1:0").unwrap();
    listener.set_nonblocking(true).unwrap();
    let (address, listener) = (listener.local_addr().unwrap(), TcpListener::from_std(listener).unwrap());
    tokio::spawn(async move {
        while let Ok((incoming, _)) = listener.accept().await {
            let (target, mut is_cut) = (target.clone(), is_cut.clone());
            tokio::spawn(async move {
                tokio::select! {
                    biased;
                    _ = is_cut.wait_for(|is_cut| *is_cut) => {}
                    _ = forward_connection(incoming, target) => {}
                }
            });
        }
    });
    address.to_string()
}

async fn forward_connection(mut incoming: TcpStream, target: String) -> std::io::Result<()> {
    let mut outgoing = TcpStream::connect(target).await?;
    incoming.set_nodelay(true)?;
    outgoing.set_nodelay(true)?;
    copy_bidirectional(&mut incoming, &mut outgoing).await.map(drop)
}
