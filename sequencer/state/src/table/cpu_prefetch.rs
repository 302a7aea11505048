//! CPU cache prefetch primitives.
//!
//! Loading a row that is not in the CPU cache takes 100 ns or more, and twice that if its memory page must be looked up
//! first. A prefetch instruction waits for the page lookup, but not for the data. If many cache lines are prefetched at
//! once, some are never loaded (`docs/tuning.md`, "CPU prefetching").
//!
//! Invariant: the addresses stored here are never dereferenced. A stale one only costs time.

use std::ptr;

/// The size of a cache line.
const CACHE_LINE_BYTES: usize = 64;

/// Prefetches a value's first cache line.
pub(crate) fn prefetch_line<T>(value: &T) {
    prefetch_address(ptr::from_ref(value).cast());
}

/// Prefetches all of a value's cache lines.
pub(crate) fn prefetch_value<T>(value: &T) {
    prefetch_lines(ptr::from_ref(value).cast(), size_of::<T>());
}

/// Prefetches a byte range into the CPU cache. The address need not be valid.
#[inline]
pub fn prefetch_lines(first: *const u8, bytes: usize) {
    let before = first.addr() % CACHE_LINE_BYTES;
    let line = first.wrapping_sub(before);
    (0..(before + bytes).div_ceil(CACHE_LINE_BYTES))
        .for_each(|n| prefetch_address(line.wrapping_add(n * CACHE_LINE_BYTES)));
}

#[inline]
fn prefetch_address(address: *const u8) {
    // The locality argument 0 loads the data into every level of the CPU cache.
    branches::prefetch_read_data::<u8, 0>(address);
}

/// A row that is about to be read: its key's hash and its likely address.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PrefetchTarget {
    pub hash: u64,
    first: *const u8,
    /// The row's size in bytes, or 0 until it has been located.
    bytes: usize,
}

impl PrefetchTarget {
    /// Creates a prefetch target from a key's hash. The row's memory address is not known yet.
    pub fn new(hash: u64) -> PrefetchTarget {
        PrefetchTarget { hash, first: ptr::null(), bytes: 0 }
    }

    /// Makes the processor translate the row's address, which loads its page into the TLB. Call it for many rows in
    /// succession, so that the page table walks overlap.
    pub fn prefetch_page(&self) {
        if self.has_target_address() {
            prefetch_address(self.first);
        }
    }

    /// Prefetches all of the row's memory into the CPU cache.
    pub fn prefetch(&self) {
        if self.has_target_address() {
            prefetch_lines(self.first, self.bytes);
        }
    }

    pub(super) fn has_target_address(&self) -> bool {
        self.bytes > 0
    }

    pub(crate) fn set_address<T>(&mut self, row: &T) {
        (self.first, self.bytes) = (ptr::from_ref(row).cast(), size_of::<T>());
    }
}
