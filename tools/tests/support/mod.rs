//! Shared test code: a node or a cluster to run commands against, generated input, and a search of data files.

pub mod chat_checks;
pub mod long_export;
pub mod manual;
pub mod minio;
pub mod placement;
pub mod ports;
pub mod process;
pub mod search;
pub mod small_disk;
pub mod test_node;
pub mod three_nodes;
