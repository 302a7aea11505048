//! Saves the bounds of the deduplication window, and refills the window with message ids from the record headers in
//! segment files.

use logstore::RecordHead;
use logstore::id::{LogIndex, TimeMs};

use super::{Dedup, Generation};
use crate::row::{EndedGeneration, MessageKey};
use crate::{Level, Stored};

impl Dedup {
    /// Returns the bounds of the deduplication window: the log timestamp just before it begins, and the completed
    /// generations that it covers. A generation is the entries between two flushes of the journal to a segment.
    pub fn window(&self) -> (Option<TimeMs>, Vec<EndedGeneration>) {
        let ended = |g: &Generation| EndedGeneration { number: g.number, after: g.after, ended: g.ended };
        (self.floor, self.window.iter().map(ended).collect())
    }

    /// Moves the window's bounds back with log time, so that the window keeps advancing. No id leaves it.
    pub fn rewind(&mut self, now: TimeMs) {
        self.floor = self.floor.map(|floor| floor.min(now));
        self.window.iter_mut().for_each(|generation| generation.ended = generation.ended.min(now));
    }

    /// Creates an empty deduplication window with the bounds that it had right after a `Seal` command. `sealed_at` is
    /// that command's log index. `ended` lists the window's generations (the ranges of entries between two `Seal`
    /// commands), and that command ended the last of them.
    pub fn with_bounds(floor: Option<TimeMs>, ended: &[EndedGeneration], sealed_at: LogIndex) -> Dedup {
        let generation =
            |e: &EndedGeneration| Generation { number: e.number, after: e.after, first: 0, ended: e.ended };
        let number = ended.last().map_or(0, |last| last.number) + 1;
        Dedup {
            floor,
            window: ended.iter().map(generation).collect(),
            current: Generation { number, after: sealed_at, first: 0, ended: TimeMs(0) },
            ..Dedup::new()
        }
    }

    /// Iterates over the completed generations (runs of log entries between two `Seal` commands) in the dedup window.
    /// Each item is the generation's number, the log index just before its first entry, and the index of its last
    /// entry.
    pub fn parts(&self) -> impl Iterator<Item = (u64, LogIndex, LogIndex)> {
        let ends = self.window.iter().skip(1).chain([&self.current]).map(|next| next.after);
        self.window.iter().zip(ends).map(|(generation, end)| (generation.number, generation.after, end))
    }

    /// Adds the message id of a record read from a segment file back to the deduplication window, unless the record is
    /// older than the window. Records must be restored in the order of the `Seal` commands that moved them to segment
    /// files.
    pub fn restore(&mut self, head: &RecordHead, level: Level) -> Result<(), &'static str> {
        if head.index > self.current.after {
            return Err("the record was accepted after the last seal, so it cannot come from a segment file");
        }
        let Some(place) = self.window.iter().rposition(|generation| generation.after < head.index) else {
            return Ok(());
        };
        let following = self.window.get(place + 1).unwrap_or(&self.current);
        if following.first != self.next {
            return Err("message ids of a later segment were restored before this record's id");
        }
        let key = MessageKey { conversation: head.conversation, sender: head.sender, id: head.client_msg_id };
        if !key.is_possible(level) {
            return Err("the record's sender is not valid for the conversation");
        }
        let stored = Stored { seq: head.seq, server_msg_id: head.server_msg_id, time: head.time, duplicate: false };
        self.remember(head.kind, &key, &stored, head.body_hash);
        let next = self.next;
        self.window.iter_mut().skip(place + 1).for_each(|generation| generation.first = next);
        self.current.first = next;
        Ok(())
    }
}
