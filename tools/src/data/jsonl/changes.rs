//! JSON lines for the edits and reactions of a conversation's messages, and for the users who reacted.
//!
//! Invariant: recalled, erased and trimmed messages have no line. The state that detects retried reactions is not
//! exported, because it matters only for minutes.

use logstore::id::{LogIndex, SeqId, UserId};
use sequencer::state::{Changed, Reaction, Reactor, ReactorsRow};
use serde::{Deserialize, Serialize};

use super::value::Number;

/// Export line with the edits and reactions of one message. It belongs to the most recent conversation line.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ChangedLine {
    /// The message's seq_id.
    pub seq: u64,
    /// The seq_ids of the records that edited the message.
    pub edits: Vec<u64>,
    /// Each reaction, with the number of users who chose it. The number is 0 if all of them have removed it.
    pub reactions: Vec<(String, u32)>,
}

/// Export line for a user who reacted to a message. It belongs to the most recent conversation line.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ReactorLine {
    /// The message's seq_id.
    pub seq: u64,
    /// Id of the user who reacted.
    pub user: Number,
    /// The user's reactions as a bit mask: bit n stands for the message's reaction n.
    pub reactions: u32,
}

impl ChangedLine {
    /// Builds the export line from one message's stored edits and reactions.
    pub fn of(changed: &Changed) -> ChangedLine {
        ChangedLine {
            seq: changed.seq.0,
            edits: changed.edits.iter().map(|edit| edit.0).collect(),
            reactions: changed.reactions.iter().map(|reaction| (reaction.text.clone(), reaction.count)).collect(),
        }
    }

    /// Converts this line to the stored form of the message's edits and reactions.
    pub fn changed(self) -> Changed {
        let reaction = |(text, count): (String, u32)| Reaction { text, count };
        Changed {
            seq: SeqId(self.seq),
            edits: self.edits.into_iter().map(SeqId).collect(),
            reactions: self.reactions.into_iter().map(reaction).collect(),
            is_untold: false,
            recalled_at: LogIndex(0),
        }
    }
}

impl ReactorLine {
    /// Builds the export line from one user's stored reactions to message `seq`. Returns `None` if the user has removed
    /// all their reactions.
    pub fn of(seq: SeqId, reactor: &Reactor) -> Option<ReactorLine> {
        let Reactor { user, reactions, .. } = *reactor;
        (reactions != 0).then_some(ReactorLine { seq: seq.0, user: Number(user.0), reactions })
    }

    /// Converts this line of the export to the seq_id of a message and the stored form of one user's reactions to it.
    pub fn reactor(&self) -> (SeqId, Reactor) {
        let reactor = Reactor { user: UserId(self.user.0), reactions: self.reactions, ..Reactor::default() };
        (SeqId(self.seq), reactor)
    }

    /// Returns the sort key of this line in an export. The resulting order matches that of the state rows in segment
    /// files.
    pub fn sort_key(&self) -> (u64, u8, u64) {
        (self.seq, ReactorsRow::part_of(UserId(self.user.0)), self.user.0)
    }
}
