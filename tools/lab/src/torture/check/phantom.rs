//! Check 7, no phantom records: every observed record was sent to this conversation before anyone saw it, and was not
//! refused.

use crate::torture::conversation_history::{ConversationHistory, Observation};
use crate::torture::finding::{Finding, Findings, Id, PhantomReason};

pub fn check(history: &ConversationHistory<'_>, findings: &mut Findings) {
    for seen in history.observations() {
        if let Some(why) = phantom_reason(history, seen) {
            let (conversation, seq, id) = (history.conversation, seen.seq, Id(seen.id));
            findings.add(Finding::Phantom { conversation, seq, id, why });
        }
    }
}

fn phantom_reason(history: &ConversationHistory<'_>, seen: &Observation<'_>) -> Option<PhantomReason> {
    let Some(&at) = history.by_id.get(&seen.id) else { return Some(PhantomReason::NeverSent) };
    let sent = &history.sent[at];
    if sent.is_refused {
        return Some(PhantomReason::Refused);
    }
    (seen.t_ns < sent.invoked_ns).then_some(PhantomReason::SentLater)
}
