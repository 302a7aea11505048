use futures::FutureExt;
use skein_test_support::within_timeout;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio_util::sync::CancellationToken;

use super::ready::ShardProbe;
use super::*;
use crate::config::{HttpLimits, Size};

struct Server {
    addr: std::net::SocketAddr,
    readiness: Arc<Readiness>,
    stop: CancellationToken,
    task: tokio::task::JoinHandle<()>,
}

async fn start() -> Server {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let addr = listener.local_addr().unwrap();
    let limits = HttpLimits::default().fitted_to(Size(1 << 30), 1024);
    let options = ListenerOptions { limits, ..ListenerOptions::default() };
    let (readiness, stop) = (Arc::new(Readiness::starting()), options.shutdown.stop.clone());
    let status = |query: StatusQuery| {
        StatusPage::Node(Status {
            version: "1",
            node: 1,
            history: "h".into(),
            dev: true,
            durability: status::DURABILITY_GUARANTEE,
            memory: MemoryStatus::default(),
            data_dir: "d".into(),
            listen: "l".into(),
            tls: false,
            roles: Vec::new(),
            connections: 3,
            gateways: 0,
            uptime_seconds: 0,
            written_bytes: Default::default(),
            clock_off_ms: None,
            cluster_shards: 1,
            health: Default::default(),
            shards: vec![
                sequencer::ShardStatus { digest: query.digest.then_some(0xfeed), ..Default::default() }.into(),
            ],
        })
    };
    let pages = HttpState {
        readiness: readiness.clone(),
        metrics: metrics::install_recorder(),
        status: Arc::new(status),
        calls: Arc::new(ApiState::new(&limits)),
        ipconf: IpConfState::default(),
        transfers: Arc::new(MediaTransferState::new(limits.transfers)),
        origins: AllowedOrigins::default(),
        has_admin_listener: false,
        web_client: Default::default(),
        admin_page: Default::default(),
    };
    let task = tokio::spawn(serve(listener, options, pages));
    Server { addr, readiness, stop, task }
}

impl Server {
    async fn get(&self, path: &str) -> String {
        let mut stream = TcpStream::connect(self.addr).await.unwrap();
        let request = format!("GET {path} HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n");
        stream.write_all(request.as_bytes()).await.unwrap();
        let mut answer = String::new();
        stream.read_to_string(&mut answer).await.unwrap();
        answer
    }
}

#[tokio::test]
async fn health_answers_before_the_node_is_ready() {
    let server = start().await;
    assert!(server.get("/healthz").await.starts_with("HTTP/1.1 200"));
    let answer = server.get("/readyz").await;
    assert!(answer.starts_with("HTTP/1.1 503") && answer.contains("starting"), "{answer}");
}

#[tokio::test]
async fn readiness_follows_the_shards_and_names_one_that_cannot_commit() {
    let server = start().await;
    let probes = |ready: bool| -> ProbeShardsFn {
        let reason = (!ready).then(|| "no answer".into());
        let bad = ShardProbe { shard: 3, ready, reason, ..ShardProbe::default() };
        Arc::new(move || {
            let shards = vec![bad.clone()];
            async move { shards }.boxed()
        })
    };
    server.readiness.serve(probes(false), "no").await;
    let answer = server.get("/readyz").await;
    assert!(
        answer.starts_with("HTTP/1.1 503") && answer.contains("\"shard\":3") && answer.contains("no answer"),
        "{answer}"
    );
    let server = start().await;
    server.readiness.serve(probes(true), "no").await;
    assert!(server.get("/readyz").await.starts_with("HTTP/1.1 200"));
}

#[tokio::test]
async fn the_stored_messages_metric_exists_from_startup() {
    let server = start().await;
    let answer = server.get("/metrics").await;
    assert!(answer.starts_with("HTTP/1.1 200") && answer.contains("\nskein_messages_stored_total "), "{answer}");
}

#[tokio::test]
async fn status_reports_the_durability_guarantee() {
    let server = start().await;
    let answer = server.get("/status").await;
    assert!(answer.contains("\"durability\":\"every acknowledged message is fsynced\""), "{answer}");
}

#[tokio::test]
async fn status_has_a_digest_only_if_it_is_asked_for() {
    let server = start().await;
    assert!(!server.get("/status").await.contains("digest"));
    assert!(!server.get("/status?digest=false").await.contains("feed"));
    let asked = server.get("/status?digest=true").await;
    assert!(asked.contains("\"digest\":\"0000000000000000000000000000feed\""), "{asked}");
    assert!(server.get("/status?digset=true").await.starts_with("HTTP/1.1 400"));
}

#[tokio::test]
async fn an_unknown_page_is_not_found_and_the_server_can_be_stopped() {
    let server = start().await;
    assert!(server.get("/nothing").await.starts_with("HTTP/1.1 404"));
    server.stop.cancel();
    within_timeout("the server to stop", server.task).await.unwrap();
}
