//! Shared test code: a node or a cluster to run commands against, generated input, and a search of data files.

pub mod long_export;
pub mod polling;
pub mod search;
pub mod test_node;
pub mod three_nodes;
