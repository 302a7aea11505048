//! Which connections of a gateway lag, and will read from the log what they miss: a bit for each, by its place.
//!
//! To find that out from the connection takes three waits for memory. Ten thousand members who read nothing would hold up those who do by
//! some milliseconds a message.
//!
//! What always holds: a bit changes under its connection's lock, and is cleared before the connection announces itself again or gives its
//! place up. So an entry that finds it set was applied before that announcement, whose answer has it.

use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

use logstore::id::ConnectionId;

use crate::session::{PLACES_MAX, place_of};

const WORD_BITS: usize = u64::BITS as usize;

/// Of all connections of a gateway.
pub struct Pullers {
    words: Box<[AtomicU64]>,
    count: AtomicUsize,
}

impl Pullers {
    /// Nobody lags.
    pub(super) fn new() -> Pullers {
        let words = std::iter::repeat_with(AtomicU64::default).take(PLACES_MAX / WORD_BITS).collect();
        Pullers { words, count: AtomicUsize::new(0) }
    }

    /// Whether nobody lags.
    pub fn is_empty(&self) -> bool {
        self.count.load(Ordering::Relaxed) == 0
    }

    /// Whether a live entry would be dropped by whoever has the place of this connection.
    pub fn has(&self, connection: ConnectionId) -> bool {
        let (word, bit) = self.bit_of(connection);
        word.load(Ordering::Relaxed) & bit != 0
    }

    /// One that did not lag does now.
    pub(super) fn add(&self, connection: ConnectionId) {
        let (word, bit) = self.bit_of(connection);
        word.fetch_or(bit, Ordering::Relaxed);
        self.count.fetch_add(1, Ordering::Relaxed);
    }

    /// One that did does no more.
    pub(super) fn remove(&self, connection: ConnectionId) {
        let (word, bit) = self.bit_of(connection);
        word.fetch_and(!bit, Ordering::Relaxed);
        self.count.fetch_sub(1, Ordering::Relaxed);
    }

    fn bit_of(&self, connection: ConnectionId) -> (&AtomicU64, u64) {
        let place = place_of(connection);
        (&self.words[place / WORD_BITS], 1 << (place % WORD_BITS))
    }
}
