//! The server's side of the public protocol.
//!
//! Frames, operations, messages, limits and the JSON mapping are re-exported from [`skein_protocol`]. The modules here
//! convert between those messages and types that only a server has: stored records, service results, webhook payloads
//! and the pre-send hook's requests.

pub mod before_send;
pub(crate) mod body;
pub mod changes;
pub mod convert;
pub mod group;
pub mod policy;
pub(crate) mod receipt;
pub mod record;
pub mod row;
pub mod send;
pub mod step;
pub mod webhook;
mod writer;

pub(crate) use skein_protocol::bounds;
use skein_protocol::reader;
pub use skein_protocol::{frame, json, limits as fixed_limits, operation, proto, schema, scope, service_scope};
/// The former name of [`webhook`].
#[doc(hidden)]
pub use webhook as told;
