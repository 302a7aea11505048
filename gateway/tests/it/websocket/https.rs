//! TLS, keep-alive and HTTP/2 on the HTTP listener.

use std::path::Path;
use std::sync::Arc;

use axum::body::{Body, to_bytes};
use axum::http::Request;
use gateway::config::Config;
use hyper_util::rt::{TokioExecutor, TokioIo};
use rustls_pki_types::{CertificateDer, ServerName};
use serde_json::Value;
use tokio_rustls::client::TlsStream;

use super::*;
use crate::raw::{Stream, new_id, texts};

async fn start_with_certificate(dir: &Path, change: fn(&mut Config)) -> (Node, CertificateDer<'static>) {
    let made = rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap();
    let (cert, key) = (dir.join("cert.pem"), dir.join("key.pem"));
    std::fs::write(&cert, made.cert.pem()).unwrap();
    std::fs::write(&key, made.signing_key.serialize_pem()).unwrap();
    let node = start_with(&dir.join("data"), |config| {
        (config.tls.cert, config.tls.key, config.tls.https) = (cert, key, true);
        change(config);
    })
    .await;
    (node, made.cert.der().clone())
}

async fn connect_tls(node: &Node, certificate: &CertificateDer<'static>, protocol: &str) -> TlsStream<TcpStream> {
    let mut roots = rustls::RootCertStore::empty();
    roots.add(certificate.clone()).unwrap();
    let provider = Arc::new(sequencer::crypto_provider());
    let builder = rustls::ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions().unwrap();
    let mut config = builder.with_root_certificates(roots).with_no_client_auth();
    config.alpn_protocols = vec![protocol.as_bytes().to_vec()];
    let (tcp, name) = (TcpStream::connect(node.http_addr()).await.unwrap(), ServerName::try_from("localhost").unwrap());
    let stream = tokio_rustls::TlsConnector::from(Arc::new(config)).connect(name, tcp).await.unwrap();
    assert_eq!(stream.get_ref().1.alpn_protocol(), Some(protocol.as_bytes()));
    stream
}

async fn assert_keeps_alive(mut stream: impl Stream, headers: &str) {
    for echo in 0..3 {
        let request = format_request("POST /v1/ping", headers, &json!({"echo": echo}).to_string());
        stream.write_all(request.as_bytes()).await.unwrap();
        assert_eq!(read_response(&mut stream).await.json["echo"], echo);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_certificate_alone_does_not_enable_https_and_plain_http_keep_alive_is_opt_in() {
    let dir = tempfile::tempdir().unwrap();
    let (node, _) = start_with_certificate(dir.path(), |config| config.tls.https = false).await;
    assert!(request(node.http_addr(), "POST /v1/ping", "", "").await.head.contains("connection: close"));
    assert_keeps_alive(TcpStream::connect(node.http_addr()).await.unwrap(), "Connection: keep-alive\r\n").await;
    node.drain().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn https_keeps_connections_alive_and_carries_websockets() {
    let dir = tempfile::tempdir().unwrap();
    let (node, certificate) = start_with_certificate(dir.path(), |_| {}).await;
    assert_keeps_alive(connect_tls(&node, &certificate, "http/1.1").await, "").await;

    let open_from = async |origin: &str| {
        let header = format!("Origin: {origin}\r\n");
        WebSocketClient::handshake(connect_tls(&node, &certificate, "http/1.1").await, &header).await
    };
    assert_eq!(open_from("http://chat.test:7401").await.err().unwrap().status, 403);
    let mut raw = open_from("https://chat.test:7401").await.ok().unwrap().into_raw();
    let login = proto::Login { name: "alice".into(), password: "alice-demo".into() };
    let tokens: proto::Tokens = raw.call(Operation::Login, &login).await.unwrap();
    raw.hello(hello(&tokens.access_token)).await;
    let (chat, text) = (open(&mut raw, "alice").await, "x".repeat(4000));
    for _ in 0..10 {
        raw.send_texts(&chat, &[text.as_str(); 4]).await;
    }
    assert_eq!(texts(&raw.history(&chat).await), vec![text; 40]);

    let (sha256, request_id) = (vec![0u8; 32].into(), new_id());
    let file = proto::CreateMedia { conversation: chat, size: 1, sha256, request_id, ..Default::default() };
    let upload: proto::MediaUpload = raw.call(Operation::CreateMedia, &file).await.unwrap();
    assert!(upload.request.unwrap().url.starts_with(&format!("https://{}/media/", node.http_addr())));
    drop(raw);
    node.drain().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn one_http2_connection_carries_many_concurrent_requests() {
    let dir = tempfile::tempdir().unwrap();
    let (node, certificate) = start_with_certificate(dir.path(), |_| {}).await;
    let stream = TokioIo::new(connect_tls(&node, &certificate, "h2").await);
    let (sender, connection) =
        hyper::client::conn::http2::handshake::<_, _, Body>(TokioExecutor::new(), stream).await.unwrap();
    tokio::spawn(connection);
    // Wait for one response first, so that the client knows the server's limit on streams.
    for echoes in [0..1u64, 1..50] {
        let calls = echoes.map(|echo| {
            let request = Request::post("https://chat.test/v1/ping").header("origin", "https://chat.test");
            let response = sender.clone().send_request(request.body(json!({"echo": echo}).to_string().into()).unwrap());
            async move {
                let body = to_bytes(Body::new(response.await.unwrap().into_body()), usize::MAX).await.unwrap();
                assert_eq!(serde_json::from_slice::<Value>(&body).unwrap()["echo"], echo);
            }
        });
        futures::future::join_all(calls).await;
    }
    drop(sender);
    node.drain().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_proxy_header_comes_before_tls_and_only_https_can_allow_tls_1_2() {
    let dir = tempfile::tempdir().unwrap();
    let (node, certificate) = start_with_certificate(dir.path(), |config| {
        config.tls.https_allows_tls12 = true;
        config.abuse.http_proxy_protocol_from = vec!["127.0.0.1".parse().unwrap()];
    })
    .await;
    let mut roots = rustls::RootCertStore::empty();
    roots.add(certificate).unwrap();
    let builder = rustls::ClientConfig::builder_with_provider(Arc::new(sequencer::crypto_provider()));
    let builder = builder.with_protocol_versions(&[&rustls::version::TLS12]).unwrap().with_root_certificates(roots);
    let connector = tokio_rustls::TlsConnector::from(Arc::new(builder.with_no_client_auth()));
    let connect = async |address: SocketAddr, header: &str| {
        let mut tcp = TcpStream::connect(address).await.unwrap();
        tcp.write_all(header.as_bytes()).await.unwrap();
        connector.connect(ServerName::try_from("localhost").unwrap(), tcp).await
    };
    assert_keeps_alive(connect(node.http_addr(), "PROXY TCP4 192.0.2.7 192.0.2.1 5000 443\r\n").await.unwrap(), "")
        .await;
    assert!(connect(node.client_addr(), "").await.is_err());
    node.drain().await;
}

#[test]
fn https_needs_a_certificate_and_then_allows_a_public_address() {
    let mut config = Config { http: "0.0.0.0:7401".parse().unwrap(), ..Default::default() };
    config.tls.https = true;
    assert_eq!(config.check().unwrap_err().0, "tls.https");
    (config.tls.cert, config.tls.key) = ("cert.pem".into(), "key.pem".into());
    assert_eq!(config.check(), Ok(()));
    config.admin_listen = Some("0.0.0.0:7404".parse().unwrap());
    assert_eq!(config.check().unwrap_err().0, "admin_listen");
}
