//! Building blocks of load generators.
//!
//! A load generator shares its machine with the server, so its own CPU use affects the results. It uses one thread per
//! process, parses frames in place ([`link`], [`wire`]) and handles all ready sockets in one wakeup ([`poll`]).

pub mod accounts;
pub mod chat;
pub mod endpoint;
pub mod ids;
pub mod latency;
pub mod link;
pub mod poll;
mod tls;
mod websocket;
pub mod wire;
