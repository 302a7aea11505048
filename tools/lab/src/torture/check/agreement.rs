//! Check 1, agreement: all observers see the same message at each seq_id.

use hashbrown::HashMap;

use crate::torture::conversation_history::ConversationHistory;
use crate::torture::finding::{Finding, Findings, Id};

pub fn check(history: &ConversationHistory<'_>, findings: &mut Findings) {
    let mut at = HashMap::new();
    for seen in history.observations() {
        let one = *at.entry(seen.seq).or_insert(seen.id);
        if one != seen.id {
            let (conversation, seq) = (history.conversation, seen.seq);
            findings.add(Finding::TwoMessages { conversation, seq, one: Id(one), other: Id(seen.id) });
        }
    }
}
