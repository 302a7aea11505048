//! Buffers the live log entries that arrive for a connection while its subscription to the shard awaits a response.
//!
//! Invariant: the total bytes buffered across a connection's shards are bounded. If a shard's next entry does not fit,
//! its buffer is discarded and the connection subscribes to that shard again.

use sequencer::state::LogPosition;

use crate::backend::RecordSpan;

/// The memory that a buffered log entry uses in addition to its own bytes.
const ENTRY_OVERHEAD_BYTES: usize = 128;

/// The live log entries of one shard that are buffered until the subscription response arrives.
#[derive(Default)]
pub(super) struct BufferedLiveEntries {
    /// The buffered entries, in log order.
    pub(super) entries: Vec<HeldEntry>,
    /// Total size of the buffered entries, which counts against the connection's buffer limit.
    pub(super) bytes: usize,
    /// Whether buffering was abandoned, because an entry did not fit or the pending response became stale.
    pub(super) is_given_up: bool,
}

/// A buffered log entry, reduced to the records that one connection receives.
pub(super) struct HeldEntry {
    pub(super) position: LogPosition,
    pub(super) spans: Vec<RecordSpan>,
    pub(super) bytes: Box<[u8]>,
}

impl BufferedLiveEntries {
    /// Buffers a log entry if it fits in `room`, the connection's remaining budget in bytes.
    pub(super) fn push_if_fits<'a>(
        &mut self,
        position: LogPosition,
        spans: impl Iterator<Item = &'a RecordSpan> + Clone,
        bytes: &[u8],
        room: usize,
    ) {
        if self.is_given_up {
            return;
        }
        let length: usize = spans.clone().map(|span| (span.end - span.start) as usize + size_of::<RecordSpan>()).sum();
        if length + ENTRY_OVERHEAD_BYTES > room {
            return self.discard_entries();
        }
        self.bytes += length + ENTRY_OVERHEAD_BYTES;
        self.entries.push(HeldEntry::copy_entry(position, spans, bytes));
    }

    /// Discards the log entries that were buffered while waiting for a subscription response. Once that response
    /// arrives, the connection subscribes to the shard again.
    pub(super) fn discard_entries(&mut self) {
        *self = BufferedLiveEntries { is_given_up: true, ..BufferedLiveEntries::default() };
    }
}

impl HeldEntry {
    fn copy_entry<'a>(position: LogPosition, spans: impl Iterator<Item = &'a RecordSpan>, bytes: &[u8]) -> HeldEntry {
        let (mut own, mut moved) = (Vec::new(), Vec::new());
        for span in spans {
            let start = own.len() as u32;
            own.extend_from_slice(&bytes[span.start as usize..span.end as usize]);
            moved.push(RecordSpan { start, end: own.len() as u32, ..*span });
        }
        HeldEntry { position, spans: moved, bytes: own.into_boxed_slice() }
    }
}
