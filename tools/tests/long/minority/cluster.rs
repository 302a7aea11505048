//! Three nodes and a gateway on free loopback ports. The gateway gets its live updates from node 3, which the test can
//! disconnect from the other nodes.

use std::net::{SocketAddr, TcpListener as StdListener};

use skein_test_support::wait_for;
use tokio::io::{AsyncReadExt, AsyncWriteExt, copy_bidirectional};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;

use crate::support::cluster::TestCluster;

pub struct Cluster {
    pub nodes: Vec<Process>,
    pub gateway: Process,
    pub servers: TestCluster,
    seeds: &'static [u64],
    is_cut: watch::Sender<bool>,
}

/// The addresses of a node or of the gateway.
pub struct Process {
    pub clients: String,
    pub http: String,
}

impl Cluster {
    pub async fn start() -> Cluster {
        Cluster::start_with(false).await
    }

    /// With `has_other_cores`, the gateway may use any of the nodes.
    pub async fn start_with(has_other_cores: bool) -> Cluster {
        Cluster::start_with_args(has_other_cores, Vec::new()).await
    }

    pub async fn start_with_args(has_other_cores: bool, server_args: Vec<String>) -> Cluster {
        let (is_cut, watched) = watch::channel(false);
        let builder =
            TestCluster::builder().shards(4).server_args(server_args).proxied_peers(move |from, to, address| {
                if from == 3 || to == 3 { start_proxy(address, watched.clone()) } else { address }
            });
        let mut servers = builder.cores(if has_other_cores { |_| true } else { |node| node == 3 }).start();
        let mut nodes = Vec::new();
        for machine in servers.machines.values() {
            nodes.push(Process::when_ready(&machine.clients, &machine.http).await);
        }
        // All cores are seeds, because a test may cut node 3 off before it has learned the others' addresses.
        let seeds: &[u64] = if has_other_cores { &[3, 2, 1] } else { &[3] };
        let gateway = start_gateway(&mut servers, seeds).await;
        Cluster { nodes, gateway, servers, seeds, is_cut }
    }

    /// Restarts the gateway until it follows node 3. It chooses its node at random.
    pub async fn make_gateway_follow_node_3(&mut self) {
        while self.servers.followed_node() != Some(3) {
            self.gateway = start_gateway(&mut self.servers, self.seeds).await;
        }
    }

    /// Disconnects node 3 from the other nodes if `is_cut` is true, and otherwise reconnects it.
    pub fn cut_off(&self, is_cut: bool) {
        self.is_cut.send_replace(is_cut);
    }
}

impl Process {
    async fn when_ready(clients: &str, http: &str) -> Process {
        let process = Process { clients: clients.to_owned(), http: http.to_owned() };
        wait_for("a server to be ready", async || process.is_ready().await).await;
        process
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
}

async fn start_gateway(servers: &mut TestCluster, seeds: &[u64]) -> Process {
    servers.start_gateway_with(seeds, &["--dev"]);
    Process::when_ready(&servers.env.listen, &servers.env.http).await
}

/// Starts a proxy to `target` that closes all connections while `is_cut` is true. Returns the proxy's address.
fn start_proxy(target: SocketAddr, is_cut: watch::Receiver<bool>) -> SocketAddr {
    let listener = StdListener::bind("127.0.0.1:0").unwrap();
    listener.set_nonblocking(true).unwrap();
    let (address, listener) = (listener.local_addr().unwrap(), TcpListener::from_std(listener).unwrap());
    tokio::spawn(async move {
        while let Ok((incoming, _)) = listener.accept().await {
            let mut is_cut = is_cut.clone();
            tokio::spawn(async move {
                tokio::select! {
                    biased;
                    _ = is_cut.wait_for(|is_cut| *is_cut) => {}
                    _ = forward_connection(incoming, target) => {}
                }
            });
        }
    });
    address
}

async fn forward_connection(mut incoming: TcpStream, target: SocketAddr) -> std::io::Result<()> {
    let mut outgoing = TcpStream::connect(target).await?;
    incoming.set_nodelay(true)?;
    outgoing.set_nodelay(true)?;
    copy_bidirectional(&mut incoming, &mut outgoing).await.map(drop)
}
