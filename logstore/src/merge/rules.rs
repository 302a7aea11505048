//! The rules that say which data a merge drops. They cover retention, recalls, erasures and message expiry, according
//! to the replicated state at one log entry.
//!
//! Invariants: a rule removes bodies or whole records, but never a sequence number. Trimmed records are replaced by a
//! placeholder with their range of seq_ids. A recalled, erased or expired record keeps its header, so that a retried
//! send still finds its seq_id. Applying rules is idempotent.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use crate::Lifetime;
use crate::id::{ConversationId, LogIndex, SeqId, TimeMs, UserId};
use crate::segment::{Item, SealedBody, SealedRecord};

/// The rules that determine which data is dropped when segments are merged.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DropRules {
    /// For each conversation, the first seq_id to keep. Earlier records are dropped, including their headers.
    pub trims: BTreeMap<ConversationId, SeqId>,
    /// The recalled records. Their bodies are dropped.
    pub recalls: BTreeSet<(ConversationId, SeqId)>,
    /// For each erased sender, the log index up to which the bodies of all their messages are dropped.
    pub erasures: BTreeMap<UserId, LogIndex>,
    /// Trimmed records above this log index keep their headers for now. They are still in the deduplication window, so
    /// a replica must be able to read their message ids. If `None`, no trimmed record keeps its header.
    pub heads_above: Option<LogIndex>,
    /// For each conversation, the lifetimes after which its messages expire.
    pub lifetimes: BTreeMap<ConversationId, Vec<Lifetime>>,
    /// The time, on the log's clock, that decides which messages have expired.
    pub now: TimeMs,
}

impl DropRules {
    /// Whether there are no rules, so that a merge would drop no data.
    pub fn is_empty(&self) -> bool {
        self.trims.is_empty() && self.recalls.is_empty() && self.erasures.is_empty() && self.lifetimes.is_empty()
    }

    /// Applies the rules for dropping trimmed, recalled, erased and expired data to a record or trimmed range, and
    /// returns what remains of it.
    pub fn apply(&self, item: Item) -> Item {
        let Item::Record(mut record) = item else { return item };
        if self.trims.get(&record.conversation).is_some_and(|before| record.seq < *before) {
            if self.heads_above.is_none_or(|above| record.index <= above) {
                return Item::Trimmed(record.trimmed());
            }
            record.body = SealedBody::Removed;
        }
        let erased = self.erasures.get(&record.sender).is_some_and(|upto| record.index <= *upto);
        let is_gone = (erased && !record.kind.is_made()) || self.has_expired(&record);
        if is_gone || self.is_recalled(&record.conversation, record.seq) {
            record.body = SealedBody::Removed;
        }
        Item::Record(record)
    }

    fn has_expired(&self, record: &SealedRecord) -> bool {
        let lifetimes = self.lifetimes.get(&record.conversation).filter(|_| record.kind.expires_itself());
        lifetimes.is_some_and(|lifetimes| Lifetime::is_over(lifetimes, record.seq, record.time, self.now))
    }

    fn is_recalled(&self, conversation: &ConversationId, seq: SeqId) -> bool {
        !self.recalls.is_empty() && self.recalls.contains(&(*conversation, seq))
    }
}

impl fmt::Display for DropRules {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.is_empty() {
            return f.write_str("nothing");
        }
        let lists = [
            (self.trims.len(), "trims"),
            (self.recalls.len(), "recalls"),
            (self.erasures.len(), "erasures"),
            (self.lifetimes.len(), "lifetimes"),
        ];
        let named: Vec<_> =
            lists.iter().filter(|(count, _)| *count > 0).map(|(n, what)| format!("{n} {what}")).collect();
        f.write_str(&named.join(", "))
    }
}
