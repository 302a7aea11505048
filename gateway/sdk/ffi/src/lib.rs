//! The Rust SDK's `store::Client`, exported to Kotlin and Swift with UniFFI. The crate is empty without the feature
//! `bindings`, and has no Rust API.
//!
//! | Module | Job |
//! |---|---|
//! | `client` | `SkeinClient`, with one file of methods for each feature |
//! | `observe` | The objects whose `next` feeds a Kotlin `Flow` or a Swift `AsyncSequence` |
//! | `device` | The running client, and the task that consumes its updates |
//! | `view` | Reads the store into records, with names and delivery states filled in |
//! | `live` | State that is not stored, and the queues and subscriptions through which changes reach readers |
//! | `tokens`, `sign_outs` | The tokens of the present sign-in, and those of sign-outs that the server has missed |
//! | `records` | The plain values that cross the boundary |
//!
//! The doc comments of exported items become those of the generated code. They therefore spell names in camel case,
//! say "null" for `None`, and have no links.

#![cfg(feature = "bindings")]
#![cfg_attr(test, allow(clippy::unwrap_used))]

mod client;
mod convert;
mod device;
mod error;
mod live;
mod observe;
mod options;
mod records;
mod runtime;
#[cfg(test)]
mod samples;
mod sign_outs;
mod tokens;
mod view;

uniffi::setup_scaffolding!();
