//! Check 6, sender order: messages that one client pipelines (sends without waiting for acks) are stored in submission
//! order.

use hashbrown::HashMap;

use crate::torture::conversation_history::ConversationHistory;
use crate::torture::finding::{Finding, Findings, Id};

pub fn check(history: &ConversationHistory<'_>, findings: &mut Findings) {
    let positions = history.positions();
    let mut last = HashMap::new();
    for sent in history.sent.iter().filter(|sent| sent.pipeline != 0) {
        let Some(&seq) = positions.get(&sent.id) else { continue };
        let (before, at) = *last.entry((sent.user, sent.pipeline)).or_insert((sent.id, seq));
        if seq < at {
            findings.add(Finding::Reordered {
                conversation: history.conversation,
                user: sent.user,
                first: Id(before),
                second: Id(sent.id),
                first_at: at,
                second_at: seq,
            });
        } else {
            last.insert((sent.user, sent.pipeline), (sent.id, seq));
        }
    }
}
