//! Check 2, uniqueness: a message has one seq_id, however often it was sent.

use hashbrown::HashMap;

use crate::torture::conversation_history::ConversationHistory;
use crate::torture::finding::{Finding, Findings, Id};

pub fn check(history: &ConversationHistory<'_>, findings: &mut Findings) {
    let mut positions = HashMap::new();
    for seen in history.observations() {
        let one = *positions.entry(seen.id).or_insert(seen.seq);
        if one != seen.seq {
            let conversation = history.conversation;
            findings.add(Finding::TwoPositions { conversation, id: Id(seen.id), one, other: seen.seq });
        }
    }
}
