//! Decides how much history to have in flight, without I/O.
//!
//! A response waits behind everything that the server has sent before it, and a lost connection loses the page that
//! was arriving. So only about half a second of the link's capacity is requested at a time, beyond what the round trip
//! needs. As in TCP, the window grows while responses are quick, and is halved when one is slow.
//!
//! Invariant: there is always room for a read while none is in flight, and every read asks for at least one record.

use prost::Message;

use crate::Record;

const WINDOW_BYTES_MIN: usize = 2 << 10;
/// Half a second at 64 kbit/s.
const WINDOW_BYTES_FIRST: usize = 4 << 10;
const WINDOW_BYTES_MAX: usize = 512 << 10;
const PAGE_RECORDS_MAX: usize = 500;
const READS_MAX: usize = 16;
/// The window grows after a read that took at most this much longer than a round trip.
const QUICK_MS: u64 = 250;
/// The window shrinks after a read that took more than this much longer than a round trip.
const SLOW_MS: u64 = 750;
/// If a connection ends after this long without a page, the records may be much larger than expected.
const STUCK_MS: u64 = 5000;
/// The size that is expected of a record until a page has arrived.
const RECORD_BYTES_FIRST: usize = 512;
const RECORD_BYTES_MAX: usize = 64 << 10;
/// The size of a record's ids, times and framing.
const RECORD_OVERHEAD_BYTES: usize = 80;

/// The window of a session's history reads.
pub(super) struct Pacer {
    window_bytes: usize,
    /// The expected size of a record. It is kept across connections.
    record_bytes: usize,
    /// The shortest round trip on this connection.
    round_trip_ms: u64,
    bytes_in_flight: usize,
    reads_in_flight: usize,
    /// Since when the reads in flight have brought no page.
    waiting_since_ms: u64,
}

/// A read in flight.
#[derive(Clone, Copy, Debug)]
pub(super) struct PacedRead {
    /// How many records to ask for.
    pub limit: u32,
    expected_bytes: usize,
    began_ms: u64,
    /// The window when the read began.
    window_bytes: usize,
}

impl Default for Pacer {
    fn default() -> Pacer {
        Pacer {
            window_bytes: WINDOW_BYTES_FIRST,
            record_bytes: RECORD_BYTES_FIRST,
            round_trip_ms: 0,
            bytes_in_flight: 0,
            reads_in_flight: 0,
            waiting_since_ms: 0,
        }
    }
}

impl Pacer {
    /// Handles a new connection, which may use another network than the last one.
    pub fn connected(&mut self, round_trip_ms: u64) {
        *self = Pacer { record_bytes: self.record_bytes, round_trip_ms, ..Pacer::default() };
    }

    /// Handles the end of a connection. A page that is too large for one connection is not asked for again and again.
    pub fn disconnected(&mut self, now_ms: u64) {
        if self.reads_in_flight > 0 && now_ms - self.waiting_since_ms >= STUCK_MS {
            self.record_bytes = (self.record_bytes * 4).min(RECORD_BYTES_MAX);
        }
    }

    pub fn has_room(&self) -> bool {
        self.bytes_in_flight < self.window_bytes && self.reads_in_flight < READS_MAX
    }

    /// Begins a read of up to `wanted` records. It takes at most half of the window, so that the link is never idle.
    pub fn begin(&mut self, wanted: usize, now_ms: u64) -> PacedRead {
        let limit = (self.window_bytes / 2 / self.record_bytes).min(wanted).clamp(1, PAGE_RECORDS_MAX);
        let expected_bytes = limit * self.record_bytes;
        if self.reads_in_flight == 0 {
            self.waiting_since_ms = now_ms;
        }
        self.bytes_in_flight += expected_bytes;
        self.reads_in_flight += 1;
        PacedRead { limit: limit as u32, expected_bytes, began_ms: now_ms, window_bytes: self.window_bytes }
    }

    /// Ends a read that has brought `records` records of `bytes` bytes in all.
    pub fn end(&mut self, read: PacedRead, records: usize, bytes: usize, now_ms: u64) {
        let took_ms = now_ms - read.began_ms;
        self.round_trip_ms = self.round_trip_ms.min(took_ms);
        let queued_ms = took_ms - self.round_trip_ms;
        if queued_ms <= QUICK_MS {
            // A quick response says nothing about a window that is far from full.
            let grown = (self.window_bytes + bytes).min(4 * self.bytes_in_flight).min(WINDOW_BYTES_MAX);
            self.window_bytes = self.window_bytes.max(grown);
        } else if queued_ms > SLOW_MS {
            self.window_bytes = self.window_bytes.min(read.window_bytes / 2).max(WINDOW_BYTES_MIN);
        }
        if let Some(average) = bytes.checked_div(records) {
            self.record_bytes = average.max(self.record_bytes.midpoint(average)).max(RECORD_OVERHEAD_BYTES);
        }
        self.bytes_in_flight -= read.expected_bytes;
        self.reads_in_flight -= 1;
        self.waiting_since_ms = now_ms;
    }
}

/// Estimates a record's size in a frame.
pub(super) fn wire_bytes(record: &Record) -> usize {
    let members = record.membership.as_ref().map_or(0, |change| change.joined.len() + change.left.len());
    RECORD_OVERHEAD_BYTES + record.content.len() + record.extras.encoded_len() + members * size_of::<u64>()
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;

    use super::*;

    const ROUND_TRIP_MS: u64 = 300;
    const CONNECTION_MS: u64 = 30_000;

    #[derive(Debug, Default)]
    struct Transfer {
        elapsed_ms: u64,
        /// The bytes that the link has carried, including those of pages that were cut off.
        carried_bytes: u64,
        longest_read_ms: u64,
    }

    /// Reads records over a simulated link that carries one page after the other, and breaks every 30 s.
    fn transfer(pacer: &mut Pacer, mut missing: usize, record_bytes: usize, bytes_per_ms: u64) -> Transfer {
        let mut total = Transfer::default();
        for _ in 0..100 {
            pacer.connected(ROUND_TRIP_MS);
            let (mut pages, mut requested) = (VecDeque::new(), 0);
            let (mut busy_until_ms, broken_ms) = (total.elapsed_ms, total.elapsed_ms + CONNECTION_MS);
            loop {
                while pacer.has_room() && requested < missing {
                    let read = pacer.begin(missing - requested, total.elapsed_ms);
                    let first_byte_ms = busy_until_ms.max(total.elapsed_ms + ROUND_TRIP_MS);
                    busy_until_ms = first_byte_ms + u64::from(read.limit) * record_bytes as u64 / bytes_per_ms;
                    requested += read.limit as usize;
                    pages.push_back((read, first_byte_ms, busy_until_ms));
                }
                let Some((read, first_byte_ms, last_byte_ms)) = pages.pop_front() else { return total };
                total.elapsed_ms = last_byte_ms.min(broken_ms);
                total.carried_bytes += total.elapsed_ms.saturating_sub(first_byte_ms) * bytes_per_ms;
                if last_byte_ms > broken_ms {
                    break;
                }
                let records = read.limit as usize;
                (missing, requested) = (missing - records, requested - records);
                total.longest_read_ms = total.longest_read_ms.max(last_byte_ms - read.began_ms);
                pacer.end(read, records, records * record_bytes, last_byte_ms);
            }
            pacer.disconnected(broken_ms);
        }
        panic!("{missing} records never arrived: {total:?}");
    }

    #[test]
    fn a_slow_link_is_kept_busy_with_a_short_queue() {
        let done = transfer(&mut Pacer::default(), 2400, 800, 8);
        assert!(done.carried_bytes < 2400 * 800 * 11 / 10 && done.elapsed_ms < 270_000, "{done:?}");
        assert!(done.longest_read_ms < 1500, "{done:?}");
    }

    #[test]
    fn a_fast_link_is_filled_within_a_few_round_trips() {
        let done = transfer(&mut Pacer::default(), 2400, 800, 10_000);
        assert!(done.elapsed_ms < 15 * ROUND_TRIP_MS, "{done:?}");
    }

    #[test]
    fn a_page_that_outlasts_its_connection_is_made_smaller() {
        let mut pacer = Pacer { record_bytes: RECORD_OVERHEAD_BYTES, ..Pacer::default() };
        assert!(transfer(&mut pacer, 100, 16_000, 8).carried_bytes < 100 * 16_000 * 3 / 2);
    }
}
