//! A bitmap of a gateway's lagging connections, indexed by their position in the connection registry. Live delivery
//! skips these connections, and they later catch up from the log.
//!
//! Without the bitmap, delivery would have to check each connection's own state, which costs three cache misses. Ten
//! thousand group members who are not reading would then delay delivery to the other members by several milliseconds
//! per message.
//!
//! Invariant: a connection's bit changes only under that connection's lock. The bit is cleared before the connection
//! resubscribes or releases its registry position. So a skipped log entry is not lost: it was applied before the next
//! subscription, and that subscription's response includes it.

use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

use logstore::id::ConnectionId;

use super::id::{SLAB_CAPACITY, slab_index};

const WORD_BITS: usize = u64::BITS as usize;

/// A bitmap that marks which of a gateway's connections are lagging.
pub struct LaggingSet {
    words: Box<[AtomicU64]>,
    count: AtomicUsize,
}

impl LaggingSet {
    /// Creates an empty set.
    pub(super) fn new() -> LaggingSet {
        let words = std::iter::repeat_with(AtomicU64::default).take(SLAB_CAPACITY / WORD_BITS).collect();
        LaggingSet { words, count: AtomicUsize::new(0) }
    }

    /// Whether no connection is lagging, that is, too slow at reading its output to receive live records.
    pub fn is_empty(&self) -> bool {
        self.count.load(Ordering::Relaxed) == 0
    }

    /// Whether this connection has fallen behind, and so would drop a newly delivered log entry. The flag belongs to a
    /// position in the connection registry, not to the connection itself. If another connection has reused that
    /// position, the result describes the new connection.
    pub fn has(&self, connection: ConnectionId) -> bool {
        let (word, bit) = self.bitmap_word_and_mask(connection);
        word.load(Ordering::Relaxed) & bit != 0
    }

    /// Marks a connection as lagging behind live delivery. The connection must not be marked already.
    pub(super) fn add(&self, connection: ConnectionId) {
        let (word, bit) = self.bitmap_word_and_mask(connection);
        word.fetch_or(bit, Ordering::Relaxed);
        self.count.fetch_add(1, Ordering::Relaxed);
    }

    /// Removes a connection from the set of lagging connections. The connection must be in the set.
    pub(super) fn remove(&self, connection: ConnectionId) {
        let (word, bit) = self.bitmap_word_and_mask(connection);
        word.fetch_and(!bit, Ordering::Relaxed);
        self.count.fetch_sub(1, Ordering::Relaxed);
    }

    fn bitmap_word_and_mask(&self, connection: ConnectionId) -> (&AtomicU64, u64) {
        let place = slab_index(connection);
        (&self.words[place / WORD_BITS], 1 << (place % WORD_BITS))
    }
}
