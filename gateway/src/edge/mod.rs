//! The gateway role: everything between a client's socket and the [`Core`](crate::backend::Core) trait.
//!
//! Each module imports only those above it in this table.
//!
//! | Module | Contents |
//! |---|---|
//! | `descriptors` | the file descriptors that clients cannot take |
//! | `abuse` | rate limits, fair queueing for passwords, and load shedding |
//! | `connection` | one connection's shared state: its output queue, identity and delivery position |
//! | `session` | the registry of all connections, authentication, catch-up and live delivery |
//! | `driver` | the task that reads a connection's requests and writes its output |
//! | `transport`, `tls` | the client listener and its TLS configuration |
//! | `websocket` | the client protocol in WebSocket messages, binary or JSON |
//! | `http` | health checks, metrics, the JSON API, the WebSocket handshake and media transfers |
//!
//! Invariant: the `edge` module contains no business rules and no durable state.

pub(crate) mod abuse;
pub(crate) mod connection;
pub(crate) mod descriptors;
pub(crate) mod driver;
pub(crate) mod http;
pub(crate) mod session;
pub(crate) mod tls;
pub(crate) mod transport;
pub(crate) mod websocket;
