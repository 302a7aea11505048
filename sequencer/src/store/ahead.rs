//! Asking memory for a row some time before it is read.
//!
//! A row that is not in the processor's cache takes 100 ns and more to come, and as long again where the processor has to find its page first.
//! Who asks waits for the page alone; who asks for many lines at once is not given all of them (`benches/README.md`, "Asking ahead").
//!
//! What always holds: nothing is read through what is kept here. An address that a row has left costs time, and nothing else.

use std::ptr;

/// What memory hands to the cache at once.
const LINE_BYTES: usize = 64;

/// Asks for the line that a value begins on.
pub(crate) fn ask_for<T>(value: &T) {
    ask_at(ptr::from_ref(value).cast());
}

/// Asks for all of its lines.
pub(crate) fn ask_for_all<T>(value: &T) {
    ask_for_lines(ptr::from_ref(value).cast(), size_of::<T>());
}

/// Asks for the lines of so many bytes, wherever they are.
#[inline]
pub fn ask_for_lines(first: *const u8, bytes: usize) {
    let before = first.addr() % LINE_BYTES;
    let line = first.wrapping_sub(before);
    (0..(before + bytes).div_ceil(LINE_BYTES)).for_each(|n| ask_at(line.wrapping_add(n * LINE_BYTES)));
}

#[inline]
fn ask_at(address: *const u8) {
    // 0: into every level of the cache.
    branches::prefetch_read_data::<u8, 0>(address);
}

/// A row that is about to be read: its key's hash, and where it most likely is.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Sought {
    pub hash: u64,
    first: *const u8,
    /// 0 until it is found.
    bytes: usize,
}

impl Sought {
    /// Not looked for yet.
    pub fn new(hash: u64) -> Sought {
        Sought { hash, first: ptr::null(), bytes: 0 }
    }

    /// Has the processor find the page of the row. Of many in a row, for then it looks for several at once.
    pub fn ask_for_page(&self) {
        if self.is_found() {
            ask_at(self.first);
        }
    }

    /// Asks for all lines of the row.
    pub fn ask(&self) {
        ask_for_lines(self.first, self.bytes);
    }

    pub(super) fn is_found(&self) -> bool {
        self.bytes > 0
    }

    pub(super) fn found<T>(&mut self, row: &T) {
        (self.first, self.bytes) = (ptr::from_ref(row).cast(), size_of::<T>());
    }
}
