//! Check 10, authorization: no user sees a record outside their membership intervals in the log.

use crate::torture::conversation_history::{ConversationHistory, Observation};
use crate::torture::finding::{Finding, Findings, Reader};

pub fn check(history: &ConversationHistory<'_>, findings: &mut Findings) {
    let feeds = history.feeds.iter().map(|(&user, seen)| (Reader { user, replica: None }, seen));
    let finals = history.finals.iter().map(|(&(user, replica), seen)| (Reader { user, replica: Some(replica) }, seen));
    feeds.chain(finals).for_each(|(reader, seen)| check_reader(history, reader, seen, findings));
    for read in history.reads.iter().filter(|read| read.head.0 != 0 && !history.may_see(read.user, read.head)) {
        let reader = Reader { user: read.user, replica: None };
        findings.add(Finding::Leak { conversation: history.conversation, reader, seq: read.head });
    }
}

fn check_reader(history: &ConversationHistory<'_>, reader: Reader, seen: &[Observation<'_>], findings: &mut Findings) {
    for seen in seen.iter().filter(|seen| !history.may_see(reader.user, seen.seq)) {
        findings.add(Finding::Leak { conversation: history.conversation, reader, seq: seen.seq });
    }
}
