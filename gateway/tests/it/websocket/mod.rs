//! The WebSocket at `/v1/ws`, and the settings of the HTTP listener that browsers and operators need.

mod admin_listener;
mod binary;
mod capacity;
mod https;
mod json;
mod leaving;
mod limits;
mod origins;
mod prefix;

use std::net::SocketAddr;

use fanout::Code;
use gateway::node::Node;
use gateway::wire::operation::Operation;
use gateway::wire::proto;
use serde_json::json;
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;
use tungstenite::Message;
use tungstenite::protocol::frame::coding::CloseCode;

use crate::raw::http::{Answer, read_response};
use crate::raw::websocket::{JSON_SUBPROTOCOL, WebSocketClient};
use crate::raw::{Raw, hello, open, register, start, start_with};

/// Opens a binary WebSocket.
async fn connect(node: &Node) -> Raw {
    WebSocketClient::connect(node.http_addr(), "").await.into_raw()
}

async fn ping(raw: &mut Raw) {
    assert_eq!(raw.call::<proto::Pong>(Operation::Ping, &proto::Ping { echo: 7 }).await.unwrap().echo, 7);
}

/// Formats an HTTP request. Each of `headers` ends with CRLF.
fn format_request(line: &str, headers: &str, body: &str) -> String {
    format!("{line} HTTP/1.1\r\nHost: chat.test:7401\r\n{headers}Content-Length: {}\r\n\r\n{body}", body.len())
}

/// Begins a request whose body has `length` bytes, and waits until the server asks for that body.
async fn begin_call(http: SocketAddr, name: &str, length: usize) -> TcpStream {
    let mut stream = TcpStream::connect(http).await.unwrap();
    let head =
        format!("POST /v1/{name} HTTP/1.1\r\nHost: x\r\nExpect: 100-continue\r\nContent-Length: {length}\r\n\r\n");
    stream.write_all(head.as_bytes()).await.unwrap();
    assert_eq!(read_response(&mut stream).await.status, 100);
    stream
}

/// Makes an HTTP request on a new connection.
async fn request(http: SocketAddr, line: &str, headers: &str, body: &str) -> Answer {
    let mut stream = TcpStream::connect(http).await.unwrap();
    stream.write_all(format_request(line, headers, body).as_bytes()).await.unwrap();
    read_response(&mut stream).await
}
