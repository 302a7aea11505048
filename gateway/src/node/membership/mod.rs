//! A node's part in the membership changes of a running cluster.

mod convert;

pub use convert::convert_to_cluster;
