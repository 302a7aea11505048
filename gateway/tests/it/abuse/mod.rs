//! Abuse controls with their default limits. Each client connects from a loopback address of its own, as if it were
//! on another machine. Only Linux has those addresses without configuration.

#![cfg(target_os = "linux")]

mod connections;
mod logins;
mod proxies;
mod senders;
mod service_keys;

use std::net::SocketAddr;

use fanout::Code;
use gateway::config::Config;
use gateway::node::{GatewayNode, Node};
use gateway::wire::operation::Operation;
use gateway::wire::proto;
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpSocket, TcpStream};

use crate::raw::{Raw, start_with};
use crate::standalone_gateway::{any, gateway_of};

/// A test node, with the ports that clients connect to: its own, or those of its standalone gateway.
struct Server {
    node: Node,
    gateway: Option<GatewayNode>,
    clients: SocketAddr,
    http: SocketAddr,
    _dir: tempfile::TempDir,
}

impl Server {
    async fn node() -> Server {
        Server::node_with_config(|_| {}).await
    }

    async fn node_with_config(change: impl FnOnce(&mut Config)) -> Server {
        let dir = tempfile::tempdir().unwrap();
        let node = start_with(dir.path(), change).await;
        Server { clients: node.client_addr(), http: node.http_addr(), node, gateway: None, _dir: dir }
    }

    async fn standalone_gateway() -> Server {
        let server = Server::node_with_config(|config| config.core.listen = Some(any())).await;
        let gateway = gateway_of(vec![server.node.gateways_addr().unwrap()]).await;
        Server { clients: gateway.client_addr(), http: gateway.http_addr(), gateway: Some(gateway), ..server }
    }

    async fn stop(self) {
        if let Some(gateway) = self.gateway {
            gateway.drain().await;
        }
        self.node.drain().await;
    }

    /// Connects to the client port from 127.0.0.`host`.
    async fn connect(&self, host: u8) -> Raw {
        Raw::over(connect(host, self.clients).await)
    }

    /// Calls an operation over HTTP from 127.0.0.`host`. Each of `headers` ends with CRLF.
    async fn post(&self, host: u8, operation: &str, headers: &str, body: Value) -> (u16, Value) {
        let body = body.to_string();
        let head = format!("POST /v1/{operation} HTTP/1.1\r\nHost: x\r\n{headers}Content-Length: {}", body.len());
        let response = send_http_request(connect(host, self.http).await, &format!("{head}\r\n\r\n{body}")).await;
        let (head, body) = response.split_once("\r\n\r\n").unwrap();
        (head.split(' ').nth(1).unwrap().parse().unwrap(), serde_json::from_str(body).unwrap())
    }

    async fn http_login(&self, host: u8, headers: &str, name: &str, password: &str) -> u16 {
        self.post(host, "account.login", headers, json!({"name": name, "password": password})).await.0
    }

    /// Returns the value of a Prometheus series, or 0 if it is missing. All servers in this process share their
    /// metrics.
    async fn metric(&self, series: &str) -> u64 {
        let request = "GET /metrics HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n";
        let page = send_http_request(connect(1, self.http).await, request).await;
        page.lines().find_map(|line| line.strip_prefix(series)?.trim().parse().ok()).unwrap_or(0)
    }
}

async fn connect(host: u8, server: SocketAddr) -> TcpStream {
    let socket = TcpSocket::new_v4().unwrap();
    socket.bind(SocketAddr::from(([127, 0, 0, host], 0))).unwrap();
    socket.connect(server).await.unwrap()
}

async fn send_http_request(mut stream: TcpStream, request: &str) -> String {
    stream.write_all(request.as_bytes()).await.unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).await.unwrap();
    response
}

fn code(error: proto::Error) -> Code {
    Code::from_number(error.code).unwrap()
}

async fn login(raw: &mut Raw, name: &str, password: &str) -> Result<proto::Tokens, Code> {
    raw.call(Operation::Login, &proto::Login { name: name.into(), password: password.into() }).await.map_err(code)
}
