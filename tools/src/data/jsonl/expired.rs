//! Keeps the content of expired messages and of their edits out of an export, even if that content is still on disk.
//!
//! Records arrive in order, and among messages with the same lifetime the older ones expire first. It is therefore
//! enough to remember, for each lifetime setting, the newest message that has expired.

use logstore::Lifetime;
use logstore::id::{ConversationId, SeqId, TimeMs};
use logstore::segment::{SealedBody, SealedRecord};
use sequencer::state::changed_by;

/// Expiry state of the conversation being exported.
#[derive(Default)]
pub struct ExpiryTracker {
    now: TimeMs,
    conversation: Option<ConversationId>,
    /// One seq_id for each message lifetime that has been set in the conversation: the newest message that has expired
    /// under that lifetime.
    newest: Vec<SeqId>,
}

impl ExpiryTracker {
    /// Advances the time against which expiry is checked. It never goes backwards.
    pub fn advance_time(&mut self, time: TimeMs) {
        self.now = self.now.max(time);
    }

    /// Removes the body of `record` if it is an expired message, or is an edit of or reaction to an expired message.
    /// Records must be passed in order.
    pub fn hide(&mut self, lifetimes: &[Lifetime], record: &mut SealedRecord) {
        if self.conversation != Some(record.conversation) {
            (self.conversation, self.newest) = (Some(record.conversation), vec![SeqId(0); lifetimes.len()]);
        }
        let message = changed_by(record.kind, record.body.kept().map_or(&[], |body| body));
        let begun = lifetimes.partition_point(|lifetime| lifetime.from <= message.unwrap_or(record.seq));
        let Some(at) = begun.checked_sub(1).filter(|_| !record.kind.is_made()) else { return };
        if message.is_none() && Lifetime::is_over(lifetimes, record.seq, record.time, self.now) {
            self.newest[at] = record.seq;
        }
        if message.unwrap_or(record.seq) <= self.newest[at] {
            record.body = SealedBody::Removed;
        }
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use logstore::RecordKind;
    use logstore::id::{BodyHash, ClientMsgId, LogIndex, Ordinal, ServerMsgId, UserId};
    use sequencer::state::EditBody;

    use super::*;

    fn sample_record(seq: u64, time: u64, edits: Option<u64>) -> SealedRecord {
        let content: &'static [u8] = b"said";
        let edit = |seq| EditBody { seq: SeqId(seq), kind: RecordKind::TEXT, content }.encode();
        SealedRecord {
            conversation: ConversationId::group(1),
            seq: SeqId(seq),
            ordinal: Ordinal(seq),
            kind: if edits.is_some() { RecordKind::EDIT } else { RecordKind::TEXT },
            sender: UserId(1),
            server_msg_id: ServerMsgId(seq),
            client_msg_id: ClientMsgId(u128::from(seq)),
            body_hash: BodyHash(0),
            time: TimeMs(time),
            index: LogIndex(seq),
            body: SealedBody::Kept(edits.map_or_else(|| Bytes::from_static(content), edit)),
        }
    }

    #[test]
    fn an_edit_expires_only_when_the_edited_message_expires() {
        let lifetimes = [(2, 100), (9, 0)].map(|(from, ms)| Lifetime { from: SeqId(from), ms });
        let mut expired = ExpiryTracker::default();
        expired.advance_time(TimeMs(1_105));
        let mut left = Vec::new();
        let told = [(1, 1_000, None), (2, 1_005, None), (3, 1_006, None), (4, 1_100, Some(2)), (5, 1_100, Some(3))];
        for (seq, time, edits) in told.into_iter().chain([(6, 1_100, Some(1)), (9, 1_100, None)]) {
            let mut record = sample_record(seq, time, edits);
            expired.hide(&lifetimes, &mut record);
            left.extend(record.body.kept().map(|_| seq));
        }
        assert_eq!(left, [1, 3, 5, 6, 9]);
    }
}
