//! The latest terms of a shard's log, by which it recognizes a position in a log that it has lost (level 12).
//!
//! A server that starts from an old disk fills the lost log indexes with other entries, and reuses its Raft terms too. So
//! a term is identified by the hash of its first entry with commands, which includes the time of day.
//!
//! ```text
//!   log      ··· 40 41 │ 42 │ 43 44 45 │ 46 47 │ 48 ···
//!                term  │ gap│   term   │  gap  │ term
//! ```
//!
//! A *term* here is a run of entries with commands. The entries between two terms, the *gap*, are Raft's own. Every leader
//! begins with one, also after a restart, so a log that continues an old disk always begins a new term.

use std::hash::{Hash, Hasher};
use std::sync::Arc;

use logstore::id::LogIndex;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use crate::codec::{Field, Fields, ListItem, Malformed, Sink, layout, newtypes};

/// Identifies a term, or the gap after it. It is short because it shares a cursor step with a log index, so one lost
/// term in 65,535 passes for the one that replaced it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TermId(pub u16);

/// A reader's position in a shard's log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct LogPosition {
    /// The reader has everything up to this entry.
    pub index: LogIndex,
    /// The newest term that the reader has seen: that of `index`, or a later one.
    pub term: TermId,
}

/// The latest terms of one shard's log.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Terms {
    /// Oldest first.
    earlier: Arc<[Term]>,
    current: Option<Term>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Term {
    id: TermId,
    first: LogIndex,
    last: LogIndex,
}

newtypes!(TermId(u16));
layout!(Term { id, first, last });

impl Terms {
    /// The number of terms that are kept, in 4.5 KiB. A position in an older one counts as lost.
    pub const MAX: usize = 256;

    /// The term of an applied entry.
    pub fn term_at(&self, index: LogIndex) -> TermId {
        match self.iter().rfind(|term| term.first <= index) {
            Some(term) if index <= term.last => term.id,
            Some(term) => term.gap_id(),
            None => TermId::UNKNOWN,
        }
    }

    /// Whether `position` is in this log, which is applied up to `applied`.
    pub fn contains(&self, position: LogPosition, applied: LogIndex) -> bool {
        let mut gap_end = applied;
        for term in self.iter().rev() {
            if position.index > gap_end {
                return false;
            }
            if (position.term == term.id && position.index <= term.last) || position.term == term.gap_id() {
                return true;
            }
            if position.term == TermId::UNKNOWN {
                break;
            }
            gap_end = LogIndex(term.first.0.saturating_sub(1));
        }
        position.term == TermId::UNKNOWN && position.index <= applied
    }

    /// Records an entry with commands, and returns its term.
    #[inline]
    pub(crate) fn record(&mut self, index: LogIndex, payload: &[u8]) -> TermId {
        match &mut self.current {
            Some(term) if term.last.next() == index => {
                term.last = index;
                term.id
            }
            _ => self.begin(index, payload),
        }
    }

    #[cold]
    fn begin(&mut self, index: LogIndex, payload: &[u8]) -> TermId {
        let surplus = (self.iter().count() + 1).saturating_sub(Terms::MAX);
        self.earlier = self.iter().skip(surplus).copied().collect();
        let id = TermId::from_hash(xxh3_64_with_seed(payload, index.0));
        self.current = Some(Term { id, first: index, last: index });
        id
    }

    fn iter(&self) -> impl DoubleEndedIterator<Item = &Term> {
        self.earlier.iter().chain(&self.current)
    }
}

impl TermId {
    /// The term of a position from before format level 12. Only the index of such a position can be checked.
    pub const UNKNOWN: TermId = TermId(0);

    fn from_hash(hash: u64) -> TermId {
        TermId((hash % u64::from(u16::MAX)) as u16 + 1)
    }
}

impl LogPosition {
    /// A position whose term is unknown.
    pub fn at(index: LogIndex) -> LogPosition {
        LogPosition { index, term: TermId::UNKNOWN }
    }
}

impl Term {
    /// The id of the gap after this term. It differs in a log in which the term went on for longer.
    fn gap_id(&self) -> TermId {
        TermId::from_hash(xxh3_64(&(self.last.0 << u16::BITS | u64::from(self.id.0)).to_le_bytes()))
    }
}

impl ListItem for Term {
    const LEN_MIN: usize = 18;
}

/// An empty list adds nothing to the hash, so that earlier releases compute the same state digest.
impl Hash for Terms {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        self.iter().for_each(|term| term.hash(hasher));
    }
}

impl Field for Terms {
    fn write_to(&self, out: &mut impl Sink) {
        out.field(&Vec::from_iter(self.iter().copied()));
    }

    fn read_from(f: &mut Fields<'_>) -> Result<Terms, Malformed> {
        let mut list: Vec<Term> = f.field()?;
        let ascends = list.iter().flat_map(|term| [term.first, term.last]).is_sorted();
        if !ascends || list.len() > Terms::MAX || list.last().is_some_and(|term| term.last.0 == u64::MAX) {
            return f.expected("a list of terms in ascending order");
        }
        let current = list.pop();
        Ok(Terms { earlier: list.into(), current })
    }
}

#[cfg(test)]
mod tests {
    use bytes::BytesMut;

    use super::*;

    /// Builds a log with one entry for each character. A dot is an entry without commands.
    fn log(entries: &str) -> Terms {
        let mut terms = Terms::default();
        for (index, payload) in (1..).zip(entries.bytes()).filter(|(_, payload)| *payload != b'.') {
            assert_eq!(terms.record(LogIndex(index), &[payload]), terms.term_at(LogIndex(index)));
        }
        terms
    }

    /// Whether a reader who has followed the log `seen` to its end can continue in the log `entries`.
    fn continues(seen: &str, entries: &str) -> bool {
        let index = LogIndex(seen.len() as u64);
        log(entries).contains(LogPosition { index, term: log(seen).term_at(index) }, LogIndex(entries.len() as u64))
    }

    #[test]
    fn every_position_of_a_log_stays_valid_as_the_log_grows() {
        let entries = ".abc.d..ef.";
        for (seen, length) in (0..=entries.len()).flat_map(|length| (0..=length).map(move |seen| (seen, length))) {
            assert!(continues(&entries[..seen], &entries[..length]), "{seen} of {length}");
        }
    }

    #[test]
    fn a_position_after_the_end_of_an_old_disk_is_not_in_the_log_that_continues_it() {
        for lost in [".abc", ".abc.", ".abcde", ".ab.c", ".ab.cd.", ".ab.c.d"] {
            for entries in [".ab", ".ab.", ".ab..", ".ab.x", ".ab.xyzxyz", ".ab..x.yz.."] {
                assert!(!continues(lost, entries), "{lost} in {entries}");
            }
        }
    }

    #[test]
    fn a_position_may_name_a_later_term_or_none() {
        let (terms, applied) = (log(".ab.cd"), LogIndex(6));
        assert!(terms.contains(LogPosition { index: LogIndex(2), term: terms.term_at(applied) }, applied));
        assert_eq!(
            [2, 6, 7].map(|index| terms.contains(LogPosition::at(LogIndex(index)), applied)),
            [true, true, false]
        );
    }

    #[test]
    fn the_oldest_term_makes_room() {
        assert!(continues(".a", &".a".repeat(Terms::MAX)));
        assert!(!continues(".a", &".a".repeat(Terms::MAX + 1)));
    }

    #[test]
    fn terms_keep_their_stored_form() {
        let (terms, mut stored) = (log(".ab"), BytesMut::new());
        stored.field(&terms);
        let id = (xxh3_64_with_seed(b"a", 2) % 65_535 + 1) as u16;
        assert_eq!(
            stored,
            [&1u32.to_le_bytes()[..], &id.to_le_bytes(), &2u64.to_le_bytes(), &3u64.to_le_bytes()].concat()
        );
        assert_eq!(Fields::new(&stored, 0).field::<Terms>().unwrap(), terms);
    }
}
