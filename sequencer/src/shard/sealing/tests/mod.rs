//! Tests of sealing and compaction. They feed one log to several replicas (`replica`) and compare the results.

mod compaction;
mod drops;
mod eviction;
mod expiry;
mod filter;
mod install;
mod redactions;
mod replica;
