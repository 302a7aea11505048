//! Client addresses behind a load balancer at 127.0.0.9.

use super::*;
use crate::raw::http::read_response;

const BALANCER_HOST: u8 = 9;

/// Starts a server that rate-limits an IP address after one wrong password, so that a test can see which address a
/// request was attributed to.
async fn behind_balancer() -> Server {
    Server::node_with_config(|config| {
        config.abuse.proxy_protocol_from = vec!["127.0.0.9".parse().unwrap()];
        config.abuse.http_proxy_protocol_from = vec!["127.0.0.10".parse().unwrap()];
        config.abuse.forwarded_for_from = vec!["127.0.0.8/31".parse().unwrap()];
        config.abuse.address_login_failures = "1/1h".parse().unwrap();
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn the_proxy_protocol_names_the_client_only_from_a_trusted_address() {
    let server = behind_balancer().await;
    let guess = async |header: &[u8]| {
        let mut raw = server.connect(BALANCER_HOST).await;
        raw.write(header).await;
        login(&mut raw, "alice", "a guess").await.unwrap_err()
    };
    let v1: &[u8] = b"PROXY TCP4 192.0.2.7 10.0.0.1 5000 7400\r\n";
    let v2: &[u8] = b"\r\n\r\n\0\r\nQUIT\n\x21\x11\0\x0c\xc0\0\x02\x07\x0a\0\0\x01\x13\x88\x1c\xe8";
    assert_eq!((guess(v1).await, guess(v2).await), (Code::BadCredentials, Code::RateLimited));
    for (client, expected) in
        [("1::1", Code::BadCredentials), ("1::2", Code::RateLimited), ("2::1", Code::BadCredentials)]
    {
        assert_eq!(guess(format!("PROXY TCP6 2001:db8:0:{client} ::1 5000 7400\r\n").as_bytes()).await, expected);
    }

    let mut untrusted = server.connect(2).await;
    untrusted.write(v1).await;
    assert_eq!(untrusted.closing().await.map(code), Some(Code::BadFrame));
    let mut without_header = server.connect(BALANCER_HOST).await;
    without_header.send(Operation::Ping, &proto::Ping::default()).await;
    assert_eq!(without_header.frame().await, None);
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn x_forwarded_for_names_the_client_only_from_a_trusted_address() {
    let server = behind_balancer().await;
    let attempts = [
        (BALANCER_HOST, "192.0.2.7", 401),
        (BALANCER_HOST, "198.51.100.1, 192.0.2.7, 127.0.0.8", 429),
        (BALANCER_HOST, "192.0.2.8", 401),
        (2, "192.0.2.9", 401),
        (2, "192.0.2.10", 429),
    ];
    for (host, hops, status) in attempts {
        let header = format!("X-Forwarded-For: {hops}\r\n");
        assert_eq!(server.http_login(host, &header, "alice", "a guess").await, status, "{hops}");
    }
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_http_port_takes_the_proxy_header_only_from_its_own_list_of_balancers() {
    let server = behind_balancer().await;
    let body = json!({"name": "alice", "password": "a guess"}).to_string();
    let guess = format!("POST /v1/account.login HTTP/1.1\r\nHost: x\r\nContent-Length: {}\r\n\r\n{body}", body.len());
    for (host, client, status) in [(10, 7, 401), (10, 7, 429), (10, 8, 401), (BALANCER_HOST, 9, 400)] {
        let mut stream = connect(host, server.http).await;
        stream
            .write_all(format!("PROXY TCP4 192.0.2.{client} 10.0.0.1 5000 7401\r\n{guess}").as_bytes())
            .await
            .unwrap();
        assert_eq!(read_response(&mut stream).await.status, status);
    }
    let (status, refusal) = server.post(10, "ping", "", json!({})).await;
    assert!(status == 400 && refusal.to_string().contains("abuse.http_proxy_protocol_from"), "{refusal}");
    server.stop().await;
}
