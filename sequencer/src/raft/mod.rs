//! The facade over openraft: log storage, networking, elections and catch-up.
//!
//! Invariant: openraft's entry `i` is [`LogIndex`](logstore::id::LogIndex) `i + 1`, because openraft counts from 0 and
//! Skein reserves 0 for "before the first entry". The conversion is in [`types`] and nowhere else.

pub(crate) mod catch_up;
pub(crate) mod checkpoint;
pub(crate) mod group;
mod hand_over;
mod home;
pub(crate) mod log_store;
pub(crate) mod membership;
pub(crate) mod memory;
pub(crate) mod network;
pub(crate) mod owed;
mod receive;
#[cfg(test)]
mod simulated;
#[cfg(test)]
mod simulated_voters;
pub(crate) mod state_machine;
#[cfg(test)]
mod suite;
pub(crate) mod ticker;
pub(crate) mod types;
