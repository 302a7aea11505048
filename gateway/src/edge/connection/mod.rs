//! The state of one client connection, shared between its driver task and the rest of the gateway.
//!
//! [`Connection`] is the shared handle. It controls what may be queued for the client, and when the connection's I/O
//! task is woken. `feed` tracks which records the connection has been sent, and `presence` tracks its presence requests
//! to a remote core node. `output_budget` and `lagging` are shared by all connections of a gateway.

pub(crate) mod feed;
mod handle;
mod id;
mod lagging;
mod output_budget;
mod presence;

pub(crate) use handle::{
    Connection, ConnectionIdentity, IDLE_BUFFER_BYTES_MAX, InFlightRequest, SharedState, WakeUrgency,
};
pub(crate) use id::{INDEX_BITS, SLAB_CAPACITY, slab_index};
pub(crate) use lagging::LaggingSet;
pub(crate) use output_budget::OutputBudget;
