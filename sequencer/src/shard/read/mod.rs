//! Reads from a shard on this node.
//!
//! `view` reads state rows and `history` reads records, from memory or from files. `removed` and `expired` hide message
//! bodies that were removed but are still in files. `tally`, `member_scan` and `media` answer queries that read more
//! than one row or page.

pub(super) mod account_scan;
pub(super) mod expired;
mod group_scan;
pub(super) mod history;
mod media;
pub(super) mod member_scan;
pub(super) mod removed;
pub(super) mod tally;
mod view;
