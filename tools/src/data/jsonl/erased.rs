//! The list of erased users, with which a cluster keeps their messages out of later imports and restores.

use std::collections::BTreeMap;
use std::sync::Arc;

use logstore::SegmentSet;
use sequencer::restore::erasure::erasures_recorded_in_segments;
use serde::{Deserialize, Serialize};

use super::value::Number;

/// A user's latest erasure.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ErasedLine {
    /// The user, whose account need not be in the export.
    pub user: Number,
    /// When the erasure was requested.
    pub asked_ms: u64,
}

/// Lists the erasures that any shard records, by user.
pub fn collect(sets: &[Arc<SegmentSet>]) -> anyhow::Result<Vec<ErasedLine>> {
    let mut latest = BTreeMap::<u64, u64>::new();
    for set in sets {
        for (user, erased) in erasures_recorded_in_segments(set)? {
            let asked_ms = latest.entry(user.0).or_default();
            *asked_ms = erased.asked.0.max(*asked_ms);
        }
    }
    Ok(latest.into_iter().map(|(user, asked_ms)| ErasedLine { user: Number(user), asked_ms }).collect())
}
