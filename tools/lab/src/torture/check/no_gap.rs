//! Check 4, no gap: a client receives exactly the records that its user may see, in order, across reconnects, restarts
//! and membership changes. After the final read-back, it must have all of them.

use logstore::id::SeqId;

use crate::torture::conversation_history::{ConversationHistory, Observation};
use crate::torture::finding::{Finding, Findings, Reader};

pub fn check(history: &ConversationHistory<'_>, findings: &mut Findings) {
    let settled = !history.observers.readers.is_empty();
    if settled {
        check_missing_seq_ids(history, findings);
    }
    let members = history.members();
    for &user in history.observers.listeners.iter().filter(|user| members.contains(user)) {
        let given = history.feeds.get(&user).map_or(&[][..], Vec::as_slice);
        check_reader(history, Reader { user, replica: None }, given, settled, findings);
    }
    for &(user, replica) in history.observers.readers.iter().filter(|(user, _)| members.contains(user)) {
        let read = history.finals.get(&(user, replica)).map_or(&[][..], Vec::as_slice);
        check_reader(history, Reader { user, replica: Some(replica) }, read, true, findings);
    }
}

fn check_missing_seq_ids(history: &ConversationHistory<'_>, findings: &mut Findings) {
    let head = history.log.last_key_value().map_or(0, |(seq, _)| seq.0);
    for seq in (1..=head).map(SeqId).filter(|seq| !history.log.contains_key(seq)) {
        findings.add(Finding::Hole { conversation: history.conversation, seq });
    }
}

/// Checks that one reader received its records in order and without gaps. Reports only the first violation, because
/// every record after it is out of order too.
fn check_reader(
    history: &ConversationHistory<'_>,
    reader: Reader,
    given: &[Observation<'_>],
    to_the_end: bool,
    findings: &mut Findings,
) {
    let conversation = history.conversation;
    let mut visible = history.visible(reader.user);
    // Skip records that the user may not see, because the separate authorization check reports them.
    for seen in given.iter().filter(|seen| history.may_see(reader.user, seen.seq)) {
        let expected = visible.next().unwrap_or(SeqId(u64::MAX));
        if expected != seen.seq {
            return findings.add(Finding::OutOfTurn { conversation, reader, expected, got: seen.seq });
        }
    }
    if let (true, Some(next)) = (to_the_end, visible.next()) {
        findings.add(Finding::EndsEarly { conversation, reader, next });
    }
}
