//! Check 3, durability: in the end, every replica returns every acknowledged record to every user who may see it.

use hashbrown::HashSet;

use crate::torture::conversation_history::{ConversationHistory, Observation};
use crate::torture::finding::{Finding, Findings, Id, Reader};

pub fn check(history: &ConversationHistory<'_>, findings: &mut Findings) {
    if history.observers.readers.is_empty() {
        return;
    }
    for ack in acks_with_seq(history) {
        if history.log.get(&ack.seq).is_none_or(|told| told.id != ack.id) {
            let conversation = history.conversation;
            findings.add(Finding::Vanished { conversation, seq: ack.seq, id: Id(ack.id) });
        }
    }
    for &(user, replica) in &history.observers.readers {
        let read = history.finals.get(&(user, replica)).map_or(&[][..], Vec::as_slice);
        let held: HashSet<_> = read.iter().map(|seen| (seen.seq, seen.id)).collect();
        for ack in
            acks_with_seq(history).filter(|ack| history.may_see(user, ack.seq) && !held.contains(&(ack.seq, ack.id)))
        {
            let reader = Reader { user, replica: Some(replica) };
            let conversation = history.conversation;
            findings.add(Finding::Lost { conversation, seq: ack.seq, id: Id(ack.id), reader });
        }
    }
}

/// Returns the acks that were assigned a seq_id.
fn acks_with_seq<'a>(history: &'a ConversationHistory<'_>) -> impl Iterator<Item = &'a Observation<'a>> {
    history.acks.iter().filter(|ack| ack.seq.0 != 0)
}
