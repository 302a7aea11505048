//! Compaction: merges segments, and drops the data that was trimmed, recalled, erased or has expired.
//!
//! The leader decides and every replica executes. The `trigger` module proposes a `Merge` command for adjacent
//! segments, or for a segment that the `rewrites` module has chosen. Applying the command adds the merge to the shard's
//! target segment layout. On each replica, the `task` module then runs one `merge` at a time until the segments match
//! that layout. The modules `drops`, `expiry`, `quotes` and `redactions` tell a merge which data to leave out.
//! The `orphans` module finds the edits and reactions of removed messages, and `schedule` says when each step is due.
//! The `manual` module lets an operator list and run the pending merges.
//!
//! Invariant: the data that a compaction drops depends only on the replicated log, so all replicas end up with the same
//! segments.

pub(crate) mod drops;
mod expiry;
mod key_uploads;
pub(crate) mod manual;
pub(crate) mod merge;
mod orphans;
pub(crate) mod propose;
mod quotes;
pub(crate) mod redactions;
pub(crate) mod rewrites;
pub(crate) mod schedule;
pub(super) mod task;
pub(super) mod trigger;
