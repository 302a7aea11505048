//! Check 9, monotonic reads: when one user reads a conversation's latest seq_id twice in a row, the second read never
//! returns a lower value.

use std::collections::BTreeMap;

use logstore::id::{SeqId, UserId};

use crate::torture::conversation_history::{ConversationHistory, Read};
use crate::torture::finding::{Finding, Findings};

pub fn check(history: &ConversationHistory<'_>, findings: &mut Findings) {
    let mut of_user: BTreeMap<UserId, Vec<&Read>> = BTreeMap::new();
    history.reads.iter().for_each(|read| of_user.entry(read.user).or_default().push(read));
    for (user, reads) in of_user {
        check_user(history, user, reads, findings);
    }
}

fn check_user(history: &ConversationHistory<'_>, user: UserId, answered: Vec<&Read>, findings: &mut Findings) {
    let mut asked = answered.clone();
    asked.sort_by_key(|read| read.since_ns);
    let mut answered = answered.into_iter().peekable();
    let mut before = SeqId(0);
    for read in asked {
        while let Some(earlier) = answered.next_if(|earlier| earlier.t_ns < read.since_ns) {
            before = before.max(earlier.head);
        }
        if read.head < before {
            findings.add(Finding::WentBack { conversation: history.conversation, user, before, after: read.head });
        }
    }
}
