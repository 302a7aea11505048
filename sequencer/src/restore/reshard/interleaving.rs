//! Combines the logs of several old shards into the log of a new one.
//!
//! The dedup window and each follower have a position in every old log, together a *cut*, but only one in the new log.
//! So the new log takes the old logs up to the first cut, one after the other, then up to the second cut, and so on:
//!
//! ```text
//!              window   webhook
//!   A:  a1 a2 a3 | a4    | a5
//!   B:  b1       | b2 b3 |           new:  a1 a2 a3 b1 | a4 b2 b3 | a5
//! ```
//!
//! Invariants:
//!
//! - Every old log keeps its order, and no index falls. So an old index that stays in a row is in the new log's past.
//! - An entry that was after a cut is after its new position. Where cuts cross, the slower one moves back, and its
//!   follower gets some records again. The window's cut never moves, because its records must fit in memory.

use logstore::id::LogIndex;

use crate::sort::cold_sort_by_key;

/// A position in each of the old logs.
pub(super) type Cut = Vec<LogIndex>;

/// The order of the old logs' entries in the new log.
pub(super) struct Interleaving {
    /// For each old log, its parts in order. Part `n` ends at cut `n`, and the last part at the end of the log.
    parts: Vec<Vec<Part>>,
}

/// Entries that are consecutive in both an old log and the new one.
#[derive(Clone, Copy)]
struct Part {
    old_after: u64,
    new_after: u64,
    len: u64,
}

impl Interleaving {
    pub fn new<'a>(ends: &Cut, window: &Cut, followers: impl Iterator<Item = &'a Cut>) -> Interleaving {
        let mut cuts: Vec<Cut> = followers.cloned().chain([window.clone(), ends.clone()]).collect();
        cold_sort_by_key(&mut cuts, |cut| {
            let is_inside_window = cut.iter().zip(window).all(|(position, start)| position >= start);
            (is_inside_window, cut.iter().map(|position| position.0).sum::<u64>())
        });
        for later in (1..cuts.len()).rev() {
            cuts[later - 1] = cuts[later - 1].iter().zip(&cuts[later]).map(|(one, next)| *one.min(next)).collect();
        }
        let (mut parts, mut new_after) = (vec![Vec::<Part>::new(); ends.len()], 0);
        for cut in cuts {
            for (parts, upto) in parts.iter_mut().zip(cut) {
                let old_after = parts.last().map_or(0, |part| part.old_after + part.len);
                let len = upto.0 - old_after;
                parts.push(Part { old_after, new_after, len });
                new_after += len;
            }
        }
        Interleaving { parts }
    }

    /// The new index of an entry of the old log number `log`. Index 0, which stands for no entry, is unchanged.
    pub fn new_index(&self, log: usize, old: LogIndex) -> LogIndex {
        self.find(log, old).unwrap_or(old)
    }

    /// The last entry of an old log that is at or before `new` in the new log.
    pub fn old_index(&self, log: usize, new: LogIndex) -> LogIndex {
        LogIndex(self.parts[log].iter().map(|part| new.0.saturating_sub(part.new_after).min(part.len)).sum())
    }

    /// The latest position in the new log that precedes all entries after `cut`.
    pub fn position(&self, cut: &Cut) -> LogIndex {
        let next = cut.iter().enumerate().filter_map(|(log, position)| self.find(log, position.next())).min();
        next.map_or(self.end(), |next| LogIndex(next.0 - 1))
    }

    /// Where the first part of each old log, usually nearly all of it, ends in the new log.
    pub fn ends_of_first_parts(&self) -> impl Iterator<Item = LogIndex> {
        self.parts.iter().map(|parts| LogIndex(parts[0].new_after + parts[0].len))
    }

    pub fn end(&self) -> LogIndex {
        LogIndex(self.parts.iter().flatten().map(|part| part.len).sum())
    }

    fn find(&self, log: usize, LogIndex(old): LogIndex) -> Option<LogIndex> {
        let part = self.parts[log].iter().find(|part| part.old_after < old && old <= part.old_after + part.len)?;
        Some(LogIndex(part.new_after + (old - part.old_after)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Tries every window and every pair of followers on two logs of three and two entries.
    #[test]
    fn logs_keep_their_order_and_no_cut_skips_an_entry() {
        let cuts: Vec<Cut> = (0..12).map(|n| vec![LogIndex(n / 3), LogIndex(n % 3)]).collect();
        let entries = [(0, 1), (0, 2), (0, 3), (1, 1), (1, 2)].map(|(log, old)| (log, LogIndex(old)));
        let precedes = |a: &Cut, b: &Cut| a[0] <= b[0] && a[1] <= b[1];
        for n in 0..12 * 12 * 12 {
            let chosen @ [window, one, other] = [n / 144, n / 12 % 12, n % 12].map(|place| &cuts[place]);
            let order = Interleaving::new(&cuts[11], window, [one, other].into_iter());
            let mut new = entries.map(|(log, old)| order.new_index(log, old));
            assert!(new[..3].is_sorted() && new[3..].is_sorted());
            let none_cross = chosen.iter().all(|a| chosen.iter().all(|b| precedes(a, b) || precedes(b, a)));
            for ((log, old), new) in entries.into_iter().zip(new) {
                assert_eq!(order.old_index(log, new), old);
                for cut in chosen {
                    let (was_ahead, is_ahead) = (old > cut[log], new > order.position(cut));
                    assert!(is_ahead == was_ahead || (is_ahead && !none_cross && cut != window), "{chosen:?}");
                }
            }
            new.sort();
            assert_eq!(new, [1, 2, 3, 4, 5].map(LogIndex));
        }
    }
}
