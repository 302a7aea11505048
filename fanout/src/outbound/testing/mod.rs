//! Test helpers: local mock providers over TLS, and sample notifications.

use std::convert::Infallible;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt;
use futures::stream::{iter, pending, repeat_with};
use http_body_util::combinators::BoxBody;
use http_body_util::{BodyExt, Full, StreamBody};
use hyper::body::{Frame, Incoming};
use hyper::service::service_fn;
use hyper::{HeaderMap, Method, Request, Response, Version};
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::server::conn::auto::Builder;
use logstore::id::{ConversationId, SeqId, TimeMs, UserId};
use parking_lot::Mutex;
use rustls::ServerConfig;
use rustls_pki_types::PrivateKeyDer;
use sequencer::Clock;
use serde_json::Value;
use skein_test_support::TIMEOUT;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinHandle;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;

use super::http::client::Bounds;
use super::push::{Notification, PushTarget};

/// The initial time of a test's clock.
pub(super) const START_TIME: TimeMs = TimeMs(1_765_432_100_000);
pub(super) const RING: super::push::Ring = super::push::Ring { caller: UserId(7), is_video: true, expires: START_TIME };

/// A recorded request.
#[derive(Clone, Debug)]
pub(crate) struct RecordedRequest {
    pub version: Version,
    pub method: Method,
    /// The path, including the query.
    pub path: String,
    pub headers: HeaderMap,
    pub body: Bytes,
}

impl RecordedRequest {
    /// Returns a header's value, or "" if it is missing.
    pub fn header(&self, name: &str) -> &str {
        self.headers.get(name).map_or("", |value| value.to_str().unwrap())
    }

    /// Parses the body as JSON.
    pub fn json(&self) -> Value {
        serde_json::from_slice(&self.body).unwrap()
    }

    /// Parses the body as a form and returns one field.
    pub fn field(&self, name: &str) -> String {
        let url = format!("https://form/?{}", str::from_utf8(&self.body).unwrap());
        let url = reqwest::Url::parse(&url).unwrap();
        url.query_pairs().find(|(found, _)| found == name).map(|(_, value)| value.into_owned()).unwrap_or_default()
    }
}

/// A mock server's reaction to a request.
#[derive(Clone, Debug)]
pub(crate) enum MockReply {
    /// Responds with this status, header and body.
    This(u16, (&'static str, &'static str), String),
    /// Never answers.
    Nothing,
    /// Responds with an endless body.
    Endless(u16),
    /// Answers with a body that stops in the middle.
    Stuck(u16),
}

/// A plain response with a status and body.
pub(crate) fn mock_reply(status: u16, body: impl ToString) -> MockReply {
    MockReply::This(status, ("x-fake", "yes"), body.to_string())
}

type Responder = dyn Fn(&RecordedRequest) -> MockReply + Send + Sync;

enum MockBehavior {
    Http(Box<Responder>),
    /// Responds to every connection with these bytes.
    Nonsense(&'static [u8]),
}

/// A mock server that records its requests.
pub(crate) struct MockServer {
    pub url: String,
    /// The certificate file that clients must trust.
    pub ca_file: PathBuf,
    asked: Arc<Mutex<Vec<RecordedRequest>>>,
    serving: JoinHandle<()>,
    _dir: tempfile::TempDir,
}

impl Drop for MockServer {
    fn drop(&mut self) {
        self.serving.abort();
    }
}

impl MockServer {
    /// Starts a server that supports HTTP/1.1 and HTTP/2.
    pub async fn start(answer: impl Fn(&RecordedRequest) -> MockReply + Send + Sync + 'static) -> MockServer {
        MockServer::start_with(MockBehavior::Http(Box::new(answer))).await
    }

    /// Starts a server that completes the TLS handshake and then sends garbage.
    pub async fn babbling(bytes: &'static [u8]) -> MockServer {
        MockServer::start_with(MockBehavior::Nonsense(bytes)).await
    }

    async fn start_with(speaks: MockBehavior) -> MockServer {
        let made = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
        let dir = tempfile::tempdir().unwrap();
        let ca_file = dir.path().join("ca.pem");
        std::fs::write(&ca_file, made.cert.pem()).unwrap();
        let key = PrivateKeyDer::Pkcs8(made.signing_key.serialize_der().into());
        let tls = ServerConfig::builder_with_provider(Arc::new(sequencer::crypto_provider()));
        let tls = tls.with_safe_default_protocol_versions().unwrap().with_no_client_auth();
        let mut tls = tls.with_single_cert(vec![made.cert.der().clone()], key).unwrap();
        tls.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("https://{}", listener.local_addr().unwrap());
        let asked = Arc::default();
        let serving =
            tokio::spawn(serve(listener, TlsAcceptor::from(Arc::new(tls)), Arc::new(speaks), Arc::clone(&asked)));
        MockServer { url, ca_file, asked, serving, _dir: dir }
    }

    /// All requests received so far, in order.
    pub fn asked(&self) -> Vec<RecordedRequest> {
        self.asked.lock().clone()
    }

    /// Returns the recorded request, asserting that there is exactly one.
    pub fn asked_once(&self) -> RecordedRequest {
        let mut asked = self.asked();
        assert_eq!(asked.len(), 1, "{asked:?}");
        asked.remove(0)
    }
}

async fn serve(
    listener: TcpListener,
    acceptor: TlsAcceptor,
    speaks: Arc<MockBehavior>,
    asked: Arc<Mutex<Vec<RecordedRequest>>>,
) {
    while let Ok((stream, _)) = listener.accept().await {
        let (acceptor, speaks, asked) = (acceptor.clone(), speaks.clone(), asked.clone());
        tokio::spawn(async move {
            // A client that does not trust our certificate disconnects here.
            let Ok(stream) = acceptor.accept(stream).await else { return };
            match &*speaks {
                MockBehavior::Nonsense(bytes) => send_garbage(stream, bytes).await,
                MockBehavior::Http(_) => {
                    let service = service_fn(move |request| handle_request(speaks.clone(), asked.clone(), request));
                    let _ = Builder::new(TokioExecutor::new()).serve_connection(TokioIo::new(stream), service).await;
                }
            }
        });
    }
}

async fn send_garbage(mut stream: TlsStream<TcpStream>, bytes: &[u8]) {
    let _ = stream.read(&mut [0; 1024]).await;
    let _ = stream.write_all(bytes).await;
    let _ = stream.shutdown().await;
}

async fn handle_request(
    speaks: Arc<MockBehavior>,
    all: Arc<Mutex<Vec<RecordedRequest>>>,
    request: Request<Incoming>,
) -> Result<Response<BoxBody<Bytes, Infallible>>, Infallible> {
    let (head, body) = request.into_parts();
    let body = body.collect().await.unwrap().to_bytes();
    let path = head.uri.path_and_query().unwrap().to_string();
    let asked = RecordedRequest { version: head.version, method: head.method, path, headers: head.headers, body };
    all.lock().push(asked.clone());
    let MockBehavior::Http(say) = &*speaks else {
        unreachable!("a mock that sends garbage never serves HTTP requests")
    };
    let piece = || Ok(Frame::data(Bytes::from_static(&[b' '; 4096])));
    let (status, header, body) = match say(&asked) {
        MockReply::This(status, header, body) => (status, header, Full::new(Bytes::from(body)).boxed()),
        MockReply::Nothing => std::future::pending().await,
        MockReply::Endless(status) => (status, ("x-fake", "yes"), BodyExt::boxed(StreamBody::new(repeat_with(piece)))),
        MockReply::Stuck(status) => {
            (status, ("x-fake", "yes"), BodyExt::boxed(StreamBody::new(iter([piece()]).chain(pending()))))
        }
    };
    Ok(Response::builder().status(status).header(header.0, header.1).body(body).unwrap())
}

/// A manually advanced clock.
pub(crate) struct ManualClock(AtomicU64);

impl ManualClock {
    pub fn new() -> Arc<ManualClock> {
        Arc::new(ManualClock(AtomicU64::new(START_TIME.0)))
    }

    pub fn advance(&self, by: Duration) {
        self.0.fetch_add(by.as_millis() as u64, Ordering::Relaxed);
    }
}

impl Clock for ManualClock {
    fn now(&self) -> TimeMs {
        TimeMs(self.0.load(Ordering::Relaxed))
    }
}

/// HTTP client limits that are high enough for any mock server that responds normally.
pub(super) const TEST_CLIENT_LIMITS: Bounds =
    Bounds { requests: 64, within: TIMEOUT, request_bytes: 64 << 10, answer_bytes: 16 << 10 };

/// Creates a temporary file that only its owner can read.
pub(super) fn secret_file(text: &str) -> tempfile::TempPath {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), text).unwrap();
    file.into_temp_path()
}

/// Creates a temporary CA certificate file, for tests that parse settings but never connect.
pub(super) fn temporary_ca_file() -> tempfile::TempPath {
    secret_file(&rcgen::generate_simple_self_signed(["nobody".to_owned()]).unwrap().cert.pem())
}

/// Converts a path to the `PathBuf` that provider options need.
pub(super) fn path(file: &Path) -> PathBuf {
    file.to_path_buf()
}

/// A sample notification for the device with this token.
pub(crate) fn notice(token: &str) -> Notification {
    Notification {
        target: PushTarget { provider: "phone".into(), token: token.into() },
        user: UserId(7),
        collapse_id: "c-12".into(),
        title: "Ann \"the\" Smith".into(),
        body: "Lunch?\nAt 12 – é".into(),
        badge: 3,
        conversation: ConversationId::group(12),
        seq: SeqId(45),
        is_mention: true,
        keep_secs: 3600,
        extra: String::new(),
    }
}
