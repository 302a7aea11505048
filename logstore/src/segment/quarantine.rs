//! The quarantine of a segment file. A file is quarantined when a read of it fails, and stays so until it is reopened.
//! Its intact parts are still read. The failed parts can be read from copies that other replicas supply.
//!
//! Invariants: a supplied copy is verified on every use, like the file's own bytes. The numbers of remembered ranges
//! and copies are bounded.

use std::collections::VecDeque;
use std::ops::Range;

use bytes::Bytes;
use parking_lot::Mutex;

use crate::{Error, Result};

/// The maximum number of unreadable byte ranges that may wait for a copy from another replica.
const WANTED_RANGES_MAX: usize = 16;
/// The maximum number of byte ranges copied from other replicas that are kept in memory. The oldest is dropped first.
const COPIES_MAX: usize = 64;

/// Records that a segment file is suspected of corruption, and holds copies of its unreadable parts.
#[derive(Default)]
pub struct Quarantine(Mutex<QuarantineState>);

#[derive(Default)]
struct QuarantineState {
    reason: Option<String>,
    wanted: Vec<Range<u64>>,
    /// Copies of unreadable byte ranges, fetched from other replicas' files, with their offsets.
    copies: VecDeque<(u64, Bytes)>,
}

impl Quarantine {
    /// Marks the segment file as quarantined (not to be trusted). If it already is, the earlier reason is kept.
    pub fn begin(&self, reason: &str) {
        self.0.lock().reason.get_or_insert_with(|| reason.to_owned());
    }

    /// Why the segment file is quarantined (suspected of corruption), or `None` if it is not.
    pub fn reason(&self) -> Option<String> {
        self.0.lock().reason.clone()
    }

    /// Removes and returns the byte ranges that could not be read, and for which no copy from another replica is
    /// available yet.
    pub fn take_wanted_ranges(&self) -> Vec<Range<u64>> {
        std::mem::take(&mut self.0.lock().wanted)
    }

    /// Supplies a copy of a byte range that could not be read locally. The copy comes from another replica's file with
    /// the same content hash and length.
    pub fn supply_copy(&self, offset: u64, bytes: Bytes) {
        let copies = &mut self.0.lock().copies;
        if copies.len() == COPIES_MAX {
            copies.pop_front();
        }
        copies.push_back((offset, bytes));
    }

    /// Handles a read of `len` bytes at `offset` that failed with `error`. Quarantines the segment file, and then
    /// checks other copies of those bytes with `verify`. Returns the result of `verify` for the first copy that passes,
    /// or `error` if none does.
    pub(super) fn quarantine_and_read_intact_copy<T>(
        &self,
        (offset, len): (u64, usize),
        error: Error,
        verify: impl FnMut(Bytes) -> Option<T>,
    ) -> Result<T> {
        self.begin(&error.to_string());
        let mut state = self.0.lock();
        let of_range = state.copies.iter().filter(|(at, bytes)| (*at, bytes.len()) == (offset, len));
        let copies: Vec<Bytes> = of_range.map(|(_, bytes)| bytes.clone()).collect();
        let range = offset..offset + len as u64;
        if copies.is_empty() && state.wanted.len() < WANTED_RANGES_MAX && !state.wanted.contains(&range) {
            state.wanted.push(range);
        }
        drop(state);
        copies.into_iter().find_map(verify).ok_or(error)
    }
}
