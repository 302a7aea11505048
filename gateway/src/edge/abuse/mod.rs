//! Abuse controls: limits on how much of a gateway's resources one connection, IP address, account or user may use.
//!
//! | File | Contents |
//! |---|---|
//! | `limiter` | [`Limiter`], a gateway's limiter state |
//! | `client` | [`Client`], the limits that apply to one connection or HTTP request |
//! | `address`, `traffic` | the state of an address; the cost of a request |
//! | `passwords`, `lane` | limits on wrong passwords, and fair queueing for password hashing |
//! | `service_keys` | the limit on wrong service keys |
//! | `json_memory` | the limit on the memory that parsed JSON takes |
//! | `overload` | overload detection and load shedding |
//! | `bucket`, `table` | token buckets, and bounded tables of them |
//!
//! Invariants:
//!
//! - An address in `abuse.shared_addresses` is exempt from per-address limits, since it may be a load balancer.
//! - Requests that exceed a rate limit are delayed. Only connections, registrations, and guesses of passwords
//!   or service keys are refused.
//! - Failed logins from other IP addresses never lock a user out of their account.

mod address;
mod bucket;
mod client;
mod json_memory;
mod lane;
mod limiter;
mod overload;
mod passwords;
mod service_keys;
mod table;
mod traffic;

pub(crate) use address::network_of;
pub(crate) use client::{Client, LargeFramePermit};
pub(crate) use json_memory::{JsonMemory, bytes_outside_strings};
pub(crate) use lane::AdmissionQueue;
pub(crate) use limiter::Limiter;
pub(crate) use passwords::{PasswordAttempt, requires_password_hashing};
