//! A WebSocket client. Its framing is tungstenite's own, so it checks the server against another implementation.

use std::collections::VecDeque;
use std::io;
use std::net::SocketAddr;

use serde_json::{Value, json};
use skein_test_support::within_timeout;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tungstenite::protocol::{CloseFrame, Role};
use tungstenite::{Message, WebSocket};

use super::http::{Answer, read_response};
use super::{Raw, Stream};

/// The header that asks for the JSON subprotocol.
pub const JSON_SUBPROTOCOL: &str = "Sec-WebSocket-Protocol: other, skein.json.v1\r\n";
/// A handshake without its final empty line. The key is the example in RFC 6455.
pub const HANDSHAKE: &str = "GET /v1/ws HTTP/1.1\r\nHost: chat.test:7401\r\nConnection: keep-alive, Upgrade\r\n\
    Upgrade: websocket\r\nSec-WebSocket-Version: 13\r\nSec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n";

pub struct WebSocketClient {
    pub stream: Box<dyn Stream>,
    codec: WebSocket<Buffers>,
}

/// The buffers between tungstenite, which expects a blocking stream, and the socket.
#[derive(Default)]
struct Buffers {
    received: VecDeque<u8>,
    unsent: Vec<u8>,
}

impl WebSocketClient {
    /// Opens a WebSocket. Each of `headers` ends with CRLF.
    pub async fn connect(http: SocketAddr, headers: &str) -> WebSocketClient {
        let opened = WebSocketClient::try_connect(http, headers).await;
        opened.unwrap_or_else(|answer| panic!("{}: {}", answer.status, answer.json))
    }

    /// Opens a WebSocket, or returns the response that refuses it.
    pub async fn try_connect(http: SocketAddr, headers: &str) -> Result<WebSocketClient, Answer> {
        WebSocketClient::handshake(TcpStream::connect(http).await.unwrap(), headers).await
    }

    pub async fn handshake(mut stream: impl Stream + 'static, headers: &str) -> Result<WebSocketClient, Answer> {
        stream.write_all(format!("{HANDSHAKE}{headers}\r\n").as_bytes()).await.unwrap();
        WebSocketClient::finish_handshake(stream).await
    }

    /// Reads the response to a handshake that has been written.
    pub async fn finish_handshake(mut stream: impl Stream + 'static) -> Result<WebSocketClient, Answer> {
        let answer = read_response(&mut stream).await;
        if answer.status != 101 {
            return Err(answer);
        }
        assert!(answer.head.contains("sec-websocket-accept: s3pplmbitxaq9kygzzhzrbk+xoo="), "{}", answer.head);
        let codec = WebSocket::from_raw_socket(Buffers::default(), Role::Client, None);
        Ok(WebSocketClient { stream: Box::new(stream), codec })
    }

    /// Sends a message. A write error is ignored, because the server may close the connection before it has read all.
    pub async fn send(&mut self, message: Message) {
        self.codec.send(message).unwrap();
        let _ = self.stream.write_all(&std::mem::take(&mut self.codec.get_mut().unsent)).await;
        let _ = self.stream.flush().await;
    }

    /// Waits for the next message.
    pub async fn receive(&mut self) -> Message {
        within_timeout("a WebSocket message", self.next()).await.expect("an open WebSocket")
    }

    pub async fn receive_json(&mut self) -> Value {
        match self.receive().await {
            Message::Text(text) => serde_json::from_str(&text).unwrap(),
            other => panic!("not a text message: {other:?}"),
        }
    }

    /// Skips JSON messages until one has this operation.
    pub async fn receive_op(&mut self, op: &str) -> Value {
        loop {
            let message = self.receive_json().await;
            if message["op"] == op {
                return message;
            }
        }
    }

    /// Makes a JSON request, and returns the whole response.
    pub async fn call(&mut self, op: &str, body: Value) -> Value {
        self.send(Message::text(json!({"op": op, "id": 7, "body": body}).to_string())).await;
        let response = self.receive_op(op).await;
        assert_eq!(response["id"], 7);
        response
    }

    /// Waits for the server's close frame, which must be the next message.
    pub async fn receive_close(&mut self) -> CloseFrame {
        match self.receive().await {
            Message::Close(Some(close)) => close,
            other => panic!("not a close frame: {other:?}"),
        }
    }

    /// Wraps a binary WebSocket as a `Raw` connection, which sends and receives protocol frames. The WebSocket is read
    /// only as fast as the test reads from the `Raw` connection.
    pub fn into_raw(mut self) -> Raw {
        let (mut ours, theirs) = tokio::io::duplex(16 << 10);
        tokio::spawn(async move {
            loop {
                let mut bytes = Vec::with_capacity(16 << 10);
                tokio::select! {
                    read = ours.read_buf(&mut bytes) => match read {
                        Ok(1..) => self.send(Message::binary(bytes)).await,
                        _ => return,
                    },
                    message = self.next() => {
                        let Some(Message::Binary(bytes)) = message else { return };
                        if ours.write_all(&bytes).await.is_err() {
                            return;
                        }
                    }
                }
            }
        });
        Raw::from_stream(Box::new(theirs))
    }

    /// Returns the next message, or `None` if the socket has closed.
    async fn next(&mut self) -> Option<Message> {
        loop {
            match self.codec.read() {
                Err(tungstenite::Error::Io(error)) if error.kind() == io::ErrorKind::WouldBlock => {}
                read => return Some(read.unwrap()),
            }
            let mut bytes = Vec::with_capacity(16 << 10);
            self.stream.read_buf(&mut bytes).await.ok().filter(|count| *count > 0)?;
            self.codec.get_mut().received.extend(bytes);
        }
    }
}

impl io::Read for Buffers {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        if self.received.is_empty() {
            return Err(io::ErrorKind::WouldBlock.into());
        }
        io::Read::read(&mut self.received, into)
    }
}

impl io::Write for Buffers {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.unsent.extend_from_slice(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
