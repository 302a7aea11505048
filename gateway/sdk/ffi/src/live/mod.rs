//! The state of a client that is not in its store, and the ways in which changes reach readers. No I/O.
//!
//! Invariant: a writer never waits for a reader, and a reader that does nothing holds a bounded amount of memory.

mod event_queue;
mod topics;
mod transient;

pub(crate) use event_queue::{Entry, EventQueue, EventQueues, REFILL_MESSAGES_MAX};
pub(crate) use topics::{Subscription, Subscriptions, Topic};
pub(crate) use transient::Transient;
