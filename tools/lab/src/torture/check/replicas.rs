//! Check 12, replica identity: every replica returns the same records and membership changes to the same reader.

use std::collections::BTreeMap;

use logstore::id::{SeqId, UserId};

use crate::torture::conversation_history::{ConversationHistory, Observation};
use crate::torture::finding::{Finding, Findings};
use crate::torture::history::Replica;

pub fn check(history: &ConversationHistory<'_>, findings: &mut Findings) {
    let mut first_of: BTreeMap<UserId, (Replica, &[Observation<'_>])> = BTreeMap::new();
    for &(user, replica) in &history.observers.readers {
        let told = history.finals.get(&(user, replica)).map_or(&[][..], Vec::as_slice);
        let (one, first) = *first_of.entry(user).or_insert((replica, told));
        if let Some(seq) = first_difference(first, told) {
            let conversation = history.conversation;
            findings.add(Finding::ReplicasDiffer { conversation, user, seq, one, other: replica });
        }
    }
}

fn first_difference(one: &[Observation<'_>], other: &[Observation<'_>]) -> Option<SeqId> {
    let same = |(a, b): &(&Observation<'_>, &Observation<'_>)| (a.seq, a.id, a.change) == (b.seq, b.id, b.change);
    let at = one.iter().zip(other).take_while(same).count();
    [one.get(at), other.get(at)].into_iter().flatten().map(|seen| seen.seq).min()
}
