//! Skein's business logic and delivery: services that turn requests into commands, and tails that turn committed
//! entries into deliveries.
//!
//! This crate never assigns a sequence number and never delivers uncommitted data.
#![cfg_attr(test, allow(clippy::unwrap_used))]

pub mod before_send;
mod changes;
mod directory;
mod expired;
pub mod extras;
mod fault;
mod follow;
mod forwarded;
mod give_way;
pub mod hook;
pub mod issuers;
mod limits;
pub mod media_store;
mod pages;
pub mod push;
mod quotes;
mod row;
pub mod service;
mod spare;
pub mod tail;
mod unread;
mod visible;

pub use changes::{Changes, ReactionCount};
pub use extras::{Extras, Quote};
pub use fault::{Code, Fault};
pub use forwarded::{Forwarded, ForwardedMessage};
pub use give_way::give_way;
pub use limits::{Limit, Limits};
pub use spare::run_when_idle;
