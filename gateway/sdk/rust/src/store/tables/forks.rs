//! Compares stored messages with the history of a server that has lost data, to find the record up to which they agree.
//!
//! Such a server still has the beginning of each conversation, so the search goes back from the newest stored message.
//! It does not end at the first that the server has, because an own message may have been stored on top of lost ones
//! before the reset arrived. It ends at a page that has stored messages, and contradicts none.

use rusqlite::Row;
use skein_ids::{ConversationId, SeqId};

use super::messages::decode_position;
use super::{Store, StoreError};
use crate::Record;

/// The oldest and the newest message of a conversation's stored history.
#[derive(Clone, Copy)]
pub(in crate::store) struct StoredRange {
    pub conversation: ConversationId,
    pub first: SeqId,
    pub last: SeqId,
}

/// The result of a search for a fork so far.
pub(in crate::store) struct Comparison {
    /// The newest stored message that the server has, and below which none differs. 0 if there is none.
    pub fork: SeqId,
    /// Whether older pages need not be compared.
    pub is_final: bool,
}

impl Store {
    /// Lists the conversations that have messages. Those after a gap do not count.
    pub(in crate::store) fn stored_ranges(&self) -> Result<Vec<StoredRange>, StoreError> {
        let sql = "SELECT m.conversation, min(m.seq_id), max(m.seq_id) \
                   FROM messages AS m JOIN conversations AS c ON c.id = m.conversation \
                   WHERE m.seq_id <= c.highest GROUP BY m.conversation";
        self.read(|tables| tables.query_all(sql, [], decode_range))
    }

    /// Corrects the `fork` that newer pages have shown by a page of the server's, which is newest first.
    pub(in crate::store) fn correct_fork(
        &self,
        conversation: ConversationId,
        fork: SeqId,
        page: &[Record],
    ) -> Result<Comparison, StoreError> {
        self.read(|tables| {
            let (mut fork, mut agrees, mut differs) = (fork, false, false);
            for current in page {
                match tables.find_message(conversation, current.seq_id)? {
                    Some(stored) if is_same_record(&stored, current) => {
                        (agrees, fork) = (true, fork.max(current.seq_id));
                    }
                    Some(_) => (differs, fork) = (true, SeqId(0)),
                    None => {}
                }
            }
            Ok(Comparison { fork, is_final: agrees && !differs })
        })
    }
}

/// A server whose clock is behind its log may issue an id again, so the sender's id counts too.
fn is_same_record(a: &Record, b: &Record) -> bool {
    a.server_msg_id == b.server_msg_id && (a.removed || b.removed || a.client_msg_id == b.client_msg_id)
}

fn decode_range(row: &Row<'_>) -> rusqlite::Result<StoredRange> {
    let (conversation, first) = decode_position(row)?;
    Ok(StoredRange { conversation, first, last: SeqId(row.get(2)?) })
}
