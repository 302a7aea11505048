//! JSON lines for the recalled messages and hidden records that the line of a conversation or member has no room for.
//!
//! Invariants: the lines of a conversation ascend by user, recalls first, and then by seq_id. Each seq_id lies within
//! the range that the conversation's or member's line gives, and is not in that line's own list.

use hashbrown::HashMap;
use logstore::id::{LogIndex, SeqId, UserId};
use sequencer::state::{PagedSeqs, SeqPage};
use serde::{Deserialize, Serialize};

use super::value::Number;

/// Maximum number of seq_ids per line, so that a line fits in one request of a live import.
pub const LINE_SEQS_MAX: usize = 1024;

/// Export line with recalled messages or hidden records. It belongs to the most recent conversation line.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PagedLine {
    /// The member who has hidden the records. Omitted for recalled messages.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub hidden_by: Option<Number>,
    /// The seq_ids, in ascending order.
    pub seqs: Vec<u64>,
}

/// Checks the `paged` lines of one conversation.
#[derive(Default)]
pub struct PagedVerifier {
    /// For each user, and for recalls, the declared range and the seq_ids that its line lists itself.
    sets: HashMap<UserId, (PagedSeqs, Vec<u64>)>,
    last: Option<(UserId, u64)>,
}

impl PagedLine {
    /// Builds the line for some seq_ids of the page of `user`.
    pub fn of(user: UserId, seqs: &[SeqId]) -> PagedLine {
        let hidden_by = (user != SeqPage::RECALLS).then_some(Number(user.0));
        PagedLine { hidden_by, seqs: seqs.iter().map(|seq| seq.0).collect() }
    }

    /// The user in the keys of the line's pages.
    pub fn user(&self) -> UserId {
        self.hidden_by.as_ref().map_or(SeqPage::RECALLS, |user| UserId(user.0))
    }

    /// The line's seq_ids.
    pub fn seq_ids(&self) -> impl Iterator<Item = SeqId> {
        self.seqs.iter().copied().map(SeqId)
    }
}

impl PagedVerifier {
    /// Checks and remembers the range that a line declares for `user`. `listed` is the line's own ascending list.
    pub fn declare(&mut self, user: UserId, range: (u64, u64), listed: Vec<u64>, last_seq: u64) -> Result<(), String> {
        let set = range_to_row(range, LogIndex(0));
        if range.0 == 0 || range.1 > last_seq || !set.is_sound() {
            return Err("the range of paged recalls or hidden records is not within the conversation".into());
        }
        self.sets.insert(user, (set, listed));
        Ok(())
    }

    /// Checks the conversation's next `paged` line.
    pub fn verify(&mut self, line: &PagedLine) -> Result<(), String> {
        let user = line.user();
        let (set, listed) = self.sets.get(&user).ok_or("found a paged line without paged_recalls or paged_hidden")?;
        if !(1..=LINE_SEQS_MAX).contains(&line.seqs.len()) {
            return Err(format!("a paged line must have 1 to {LINE_SEQS_MAX} records"));
        }
        for &seq in &line.seqs {
            if self.last >= Some((user, seq)) || !set.may_hold(SeqId(seq)) || listed.binary_search(&seq).is_ok() {
                return Err(format!("paged record {seq} is out of order, out of range or listed twice"));
            }
            self.last = Some((user, seq));
        }
        Ok(())
    }
}

/// The exported form of a range.
pub fn range_of_row(set: PagedSeqs) -> (u64, u64) {
    (set.first.0, set.last.0)
}

/// The stored form of a range that the log entry `since` imports.
pub fn range_to_row((first, last): (u64, u64), since: LogIndex) -> PagedSeqs {
    PagedSeqs { first: SeqId(first), last: SeqId(last), since }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paged_records_must_be_declared_new_and_in_order() {
        let verify = |user, seqs: &[u64]| {
            let mut verifier = PagedVerifier::default();
            verifier.declare(SeqPage::RECALLS, (3, 9), vec![5], 9).unwrap();
            verifier.verify(&PagedLine { hidden_by: user, seqs: seqs.to_vec() }).is_ok()
        };
        assert!(verify(None, &[3, 9]) && !verify(Some(Number(1)), &[3]));
        for wrong in [&[][..], &[2], &[10], &[5], &[4, 4], &[6, 4]] {
            assert!(!verify(None, wrong), "{wrong:?}");
        }
        assert!(PagedVerifier::default().declare(SeqPage::RECALLS, (3, 10), Vec::new(), 9).is_err());
    }
}
