//! Check 14, frame order: on one connection, the seq_ids pushed for a conversation strictly increase.

use hashbrown::HashMap;

use crate::torture::conversation_history::{ConversationHistory, PushedRecord};
use crate::torture::finding::{Finding, Findings};

pub fn check(history: &ConversationHistory<'_>, findings: &mut Findings) {
    let mut previous = HashMap::new();
    for &PushedRecord { user, replica, connection, seq } in &history.pushes {
        // Compare with the previous seq_id, not the highest so far, so that a repeated range of records is reported as
        // one violation.
        if let Some(before) = previous.insert(connection, seq).filter(|before| seq <= *before) {
            let conversation = history.conversation;
            findings.add(Finding::PushedBackwards { conversation, user, replica, before, after: seq });
        }
    }
}
