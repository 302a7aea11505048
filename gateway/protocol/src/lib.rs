//! Skein's client protocol, without I/O. Servers, the client library and tools that inspect traffic share it.
//!
//! To write an application or a bot, use `skein-client`, which adds connections, retries and ordering.
//!
//! - [`frame`] encodes and decodes the 12-byte header that precedes every message.
//! - [`operation::Operation`] is the operation table: each operation's number, name, messages, permitted callers,
//!   error codes and limits. [`scope`] derives from it what a bot's API key may do.
//! - [`proto`] has the messages, generated from `client.proto`. [`convert`] maps them to and from value types.
//! - [`json`] is the JSON mapping used over HTTP, built on the reflection in [`schema`].
//! - [`limits`] has the fixed limits, and [`bounds`] names the limit that applies to each field.
//!
//! # Example
//!
//! Encode a request, and decode it as a server would:
//!
//! ```
//! use bytes::BytesMut;
//! use prost::Message;
//! use skein_protocol::operation::Operation;
//! use skein_protocol::{frame, proto};
//!
//! let mut buffer = BytesMut::new();
//! frame::encode(&mut buffer, 0, Operation::Ping.number(), 1, &proto::Ping { echo: 7 });
//!
//! let request = frame::decode(&mut buffer, frame::CLIENT_FRAME_BYTES_MAX)?.expect("the frame is complete");
//! assert_eq!(Operation::from_number(request.header.operation), Some(Operation::Ping));
//! assert_eq!(proto::Ping::decode(request.body)?.echo, 7);
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```

#![cfg_attr(test, allow(clippy::unwrap_used))]

pub mod audit;
pub mod bounds;
pub mod capability;
pub mod convert;
pub mod frame;
pub mod json;
pub mod limits;
pub mod operation;
pub mod reader;
pub mod schema;
pub mod scope;
pub mod service_scope;
pub mod thread;

/// The messages, generated from `proto/client.proto`.
#[allow(missing_docs, clippy::all)]
pub mod proto {
    include!(concat!(env!("OUT_DIR"), "/skein.v1.rs"));
}
