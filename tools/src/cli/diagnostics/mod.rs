//! Commands that examine one machine and its node: `skein check` and `skein debug bundle`.
//!
//! Both take the configuration that `skein server` takes, and work whether or not the node is running. Neither changes
//! the node's data.

pub mod bundle;
pub mod check;
mod local_node;
