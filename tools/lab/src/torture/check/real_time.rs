//! Check 5, real-time order: a message sent after another was acknowledged is stored after it.

use logstore::id::SeqId;

use crate::torture::conversation_history::ConversationHistory;
use crate::torture::finding::{Finding, Findings};

pub fn check(history: &ConversationHistory<'_>, findings: &mut Findings) {
    let positions = history.positions();
    let mut placed: Vec<_> = history.sent.iter().filter_map(|sent| Some((*positions.get(&sent.id)?, sent))).collect();
    placed.sort_unstable_by_key(|&(seq, _)| std::cmp::Reverse(seq));
    // The earliest ack, as (time, seq_id), among the records with a higher seq_id than the one being checked.
    let mut earliest: Option<(u64, SeqId)> = None;
    for (seq, sent) in placed {
        if let Some((acked_ns, later)) = earliest
            && acked_ns < sent.invoked_ns
        {
            findings.add(Finding::BackInTime { conversation: history.conversation, earlier: seq, later });
        }
        if let Some((acked_ns, _)) = sent.acked {
            earliest = Some(earliest.map_or((acked_ns, seq), |known| known.min((acked_ns, seq))));
        }
    }
}
