//! CORS and the origin check.

use super::*;

const PREFLIGHT: &str = "Access-Control-Request-Method: POST\r\nAccess-Control-Request-Headers: authorization\r\n";

/// Whether a page may use the server. Checks that the WebSocket, the preflight request and the API agree.
async fn is_allowed(node: &Node, origin: &str) -> bool {
    let (http, header) = (node.http_addr(), format!("Origin: {origin}\r\n"));
    let preflight = request(http, "OPTIONS /v1/ping", &format!("{header}{PREFLIGHT}"), "").await;
    let call = request(http, "POST /v1/user.find", &header, "").await;
    let allow_origin = format!("access-control-allow-origin: {origin}\r\n");
    let Err(handshake) = WebSocketClient::try_connect(http, &header).await else {
        assert_eq!((preflight.status, call.status), (204, 401), "{origin}");
        assert!(preflight.head.contains("access-control-allow-headers: authorization, content-type"));
        assert!([preflight, call].iter().all(|answer| answer.head.contains(&allow_origin)), "{origin}");
        return true;
    };
    for answer in [handshake, preflight, call] {
        assert_eq!((answer.status, answer.refused()), (403, "forbidden"), "{origin}");
        let message = answer.json["error"]["message"].as_str().unwrap();
        assert!(message.contains(origin) && message.contains("http_origins"), "{message}");
        assert!(!answer.head.contains("access-control-allow-origin"));
    }
    false
}

#[tokio::test(flavor = "multi_thread")]
async fn only_listed_origins_and_the_listeners_own_are_allowed() {
    let dir = tempfile::tempdir().unwrap();
    let node = start_with(dir.path(), |config| {
        config.dev = false;
        config.http_origins = vec!["https://App.example.org/".parse().unwrap()];
        gateway::node::create_keys(&config.data_dir).unwrap();
    })
    .await;
    for origin in ["https://app.example.org", "http://chat.test:7401", "https://chat.test:7401"] {
        assert!(is_allowed(&node, origin).await, "{origin}");
    }
    for origin in
        ["http://app.example.org", "https://app.example.org.test", "http://chat.test", "http://localhost:3000", "null"]
    {
        assert!(!is_allowed(&node, origin).await, "{origin}");
    }
    node.drain().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn dev_mode_allows_loopback_origins_and_a_refused_request_stores_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let node = start(dir.path()).await;
    for origin in ["http://localhost:5173", "http://127.0.0.1:8080", "https://[::1]"] {
        assert!(is_allowed(&node, origin).await, "{origin}");
    }
    assert!(!is_allowed(&node, "http://localhost.example.org").await);
    let account = json!({"name": "ada", "password": "another-password"}).to_string();
    let refused = request(node.http_addr(), "POST /v1/account.register", "Origin: https://a.test\r\n", &account).await;
    assert_eq!(refused.status, 403);
    assert_eq!(register(&node, "ada").await.name, "ada");
    node.drain().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_wildcard_allows_every_origin() {
    let dir = tempfile::tempdir().unwrap();
    let node = start_with(dir.path(), |config| config.http_origins = vec!["*".parse().unwrap()]).await;
    assert!(is_allowed(&node, "https://anywhere.test").await && is_allowed(&node, "null").await);
    node.drain().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_proxy_may_name_the_host_and_port_and_a_page_may_add_headers() {
    let dir = tempfile::tempdir().unwrap();
    let node = start(dir.path()).await;
    for (forwarded, status) in [
        ("Host: chat.test", 403),
        ("Host: chat.test\r\nX-Forwarded-Port: 443", 403),
        ("Host: chat.test\r\nX-Forwarded-Port: 8443", 204),
        ("Host: node-1\r\nX-Forwarded-Host: chat.test:8443", 204),
    ] {
        let mut stream = TcpStream::connect(node.http_addr()).await.unwrap();
        let page = format!("Origin: https://chat.test:8443\r\n{}", PREFLIGHT.replace("authorization", "traceparent"));
        stream.write_all(format!("OPTIONS /v1/ping HTTP/1.1\r\n{forwarded}\r\n{page}\r\n").as_bytes()).await.unwrap();
        let answer = read_response(&mut stream).await;
        assert_eq!((answer.status, answer.head.contains("traceparent")), (status, status == 204), "{forwarded}");
    }
    node.drain().await;
}

async fn status_of(node: &Node, line: &str, headers: &str) -> u16 {
    let mut stream = TcpStream::connect(node.http_addr()).await.unwrap();
    stream.write_all(format!("{line} HTTP/1.1\r\n{headers}\r\nContent-Length: 0\r\n\r\n").as_bytes()).await.unwrap();
    read_response(&mut stream).await.status
}

#[tokio::test(flavor = "multi_thread")]
async fn a_page_whose_name_was_pointed_at_a_plain_port_is_refused_but_a_backend_is_not() {
    let dir = tempfile::tempdir().unwrap();
    let node = start_with(dir.path(), |config| config.media.url = "http://chat.example.org".into()).await;
    for (host, status) in [("hostile.example:7401", 403), ("chat.example.org", 200), ("192.0.2.1:7401", 200)] {
        assert_eq!(status_of(&node, "POST /v1/ping", &format!("Host: {host}\r\nOrigin: http://{host}")).await, status);
        assert_eq!(status_of(&node, "GET /status", &format!("Host: {host}")).await, status);
        assert_eq!(status_of(&node, "GET /metrics", &format!("Host: {host}")).await, status);
    }
    assert_eq!(status_of(&node, "POST /v1/ping", "Host: skein.production").await, 200);
    let behind_tls_proxy = "Host: talk.example.org\r\nOrigin: https://talk.example.org";
    assert_eq!(status_of(&node, "POST /v1/ping", behind_tls_proxy).await, 200);
    node.drain().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn metrics_and_status_are_not_served_through_a_proxy() {
    let dir = tempfile::tempdir().unwrap();
    let node = start(dir.path()).await;
    for header in ["X-Forwarded-For: 198.51.100.7", "Forwarded: for=198.51.100.7", "X-Real-IP: 198.51.100.7"] {
        for (line, status) in [("GET /metrics", 403), ("GET /status", 403), ("GET /healthz", 200)] {
            assert_eq!(status_of(&node, line, &format!("Host: localhost\r\n{header}")).await, status, "{line}");
        }
    }
    node.drain().await;
}
