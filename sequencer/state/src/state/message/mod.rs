//! Messages. `send` is the hot path; `changes` applies edits and reactions, and `removal` recalls, trims and erases.
//!
//! The `thread` module indexes replies, `mentions` indexes mentions, and `call` keeps the state of calls.
//! The `signal` module writes notifications to users' system logs. The `generated` module appends the records whose
//! bodies the state machine produces, and the `body` module encodes and decodes those bodies.

pub(super) mod body;
mod call;
mod changes;
pub(super) mod generated;
mod mentions;
mod paged;
pub(super) mod removal;
mod requests;
pub(super) mod send;
pub(super) mod signal;
mod stream;
mod thread;
