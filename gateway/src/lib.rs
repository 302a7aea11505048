//! Skein's access layer: sockets, TLS, framing, authentication, sessions, limits and HTTP. Also contains node
//! composition and the client library.
//!
//! It holds no business rules.

#![cfg_attr(test, allow(clippy::unwrap_used))]

pub mod about;
pub mod auth;
pub mod client;
pub mod cluster_ca;
pub mod cluster_file;
pub mod config;
mod connection;
mod core;
pub mod data_dir;
mod http;
mod known_gateway;
mod link;
mod media;
pub mod new_data_dir;
pub mod node;
mod operation;
pub mod session;
mod tls;
mod transport;
pub mod wire;
