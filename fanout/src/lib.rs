//! The business logic and delivery layer of Skein, between [`sequencer`], which orders messages, and the gateway, which
//! talks to clients.
//!
//! - [`service::Services`] validates requests and turns them into commands. A refusal is a [`RequestError`].
//! - [`tail::Tails`] turns committed entries into deliveries for the connections that have subscribed.
//! - [`push`], [`hook`] and [`before_send`] call other servers: notification providers, webhook receivers and the
//!   pre-send hook.
//! - [`issuers`] verifies the tokens of external identity providers, and [`media_store`] is the interface to file
//!   storage.
//! - [`text`] compares users' text in any script, and escapes it for terminals.
//!
//! This crate never assigns sequence numbers (the sequencer does), and never delivers uncommitted data.
//!
//! ```
//! use std::sync::Arc;
//!
//! use fanout::service::Services;
//! use fanout::{Limits, RequestError};
//! use logstore::id::UserId;
//! use sequencer::Sequencer;
//!
//! /// Starts the services on a node's shards, and counts a user's devices that receive notifications.
//! async fn count_devices(sequencer: Arc<Sequencer>, user: UserId) -> Result<usize, RequestError> {
//!     let services = Services::new(sequencer, Arc::new(Limits::default()));
//!     Ok(services.devices.list(user).await?.len())
//! }
//! ```
#![cfg_attr(test, allow(clippy::unwrap_used))]

mod all_shards;
mod compat;
pub mod device_limits;
mod exact_number;
pub mod extras;
pub mod issuers;
#[doc(hidden)]
pub mod live;
pub mod media_store;
mod outbound;
mod outcome;
mod outgoing;
mod place_index;
pub mod push;
mod query;
mod read;
mod scheduling;
mod search;
pub mod service;
pub mod tail;
pub mod text;

#[doc(hidden)]
pub use compat::*;
pub use extras::{Extras, Quote};
#[doc(hidden)]
pub use outbound::http::presigned::PresignedUploads;
pub use outbound::{before_send, webhook as hook};
pub use place_index::shards_of_user;
pub use scheduling::idle_pool::{hash_passwords_at_normal_priority, run_when_idle};
pub use scheduling::yielding::yield_now;
#[doc(hidden)]
pub use search::{delete_search_indexes, text::MatchedRanges};
#[doc(hidden)]
pub use skein_model::{CallInfo, ThreadedExtras};
pub use skein_model::{Changes, Code, Fault, Forwarded, ForwardedMessage, Limit, Limits, ReactionCount, RequestError};
