//! Calls from this server to other servers.
//!
//! `push` (notification providers), `webhook` (event delivery), `before_send` (the pre-send hook) and `livekit` share the
//! HTTP client in `http` and the configuration checks in `settings`. `follower` reads a shard's log from a replicated
//! position, which gives notifications and webhooks at-least-once delivery without another queue.
//!
//! Invariant: this module never calls the request handlers in `crate::service`.

pub mod before_send;
pub(crate) mod follower;
pub(crate) mod http;
pub(crate) mod livekit;
pub mod push;
pub(crate) mod settings;
#[cfg(test)]
pub(crate) mod testing;
pub mod webhook;
