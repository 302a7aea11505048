//! Shared benchmark code: a node's shards without sockets, a load generator and process helpers.

mod load;
mod process;
mod shards;

pub use load::{Load, Texts};
pub use process::{cpu_time, number};
pub use shards::{ScaledClock, Shards, ShardsOptions};
