//! Segment merging (compaction). A pure planning step chooses the segments, and a separate step merges them.
//!
//! Invariants:
//!
//! - A merge plan depends only on the manifest, the merge policy and the rules for dropping data, so every replica of a
//!   shard performs the same merges.
//! - The input segments of a merge are consecutive.
//! - The merged segment holds everything in the input segments, except data removed by retention, recall, erasure or
//!   expiry.
//! - seq_ids never change.

mod heads;
mod k_way;
mod plan;
mod rules;
mod run;

pub(crate) use k_way::{KWayMerge, SortedRowSource};
pub use plan::{MergePlan, MergePolicy};
pub use rules::DropRules;
pub use run::{MergeEdit, MergeRun, run, run_merge_with_edits, run_while, run_with_rows};
