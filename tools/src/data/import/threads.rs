//! Rebuilds the index of threads from the records of an export, which does not hold it.

use std::collections::BTreeMap;

use logstore::id::{ConversationId, SeqId};
use logstore::segment::SealedRecord;
use sequencer::founding::Content;
use sequencer::state::{Key, ThreadReply, ThreadRow};
use sequencer::store::Row;
use skein_model::ThreadedExtras;

/// The pages of all threads. They are kept in memory, because rows have another order than records.
#[derive(Default)]
pub struct ThreadPages(BTreeMap<(ConversationId, SeqId, u32), ThreadRow>);

impl ThreadPages {
    /// Adds a record if it is a reply.
    pub fn add(&mut self, record: &SealedRecord) {
        let SealedRecord { conversation, seq, kind, sender, client_msg_id, time, index, .. } = *record;
        let Some(root) = record.body.kept().and_then(|body| ThreadedExtras::root_of(kind, body)) else { return };
        let sent_at = client_msg_id.import_parts().map_or(time, |(sent_at, _)| sent_at);
        let newest = self.0.entry((conversation, root, ThreadRow::NEWEST)).or_default();
        if let Some((number, earlier)) = newest.push(ThreadReply { seq, sender, index, time, sent_at }) {
            self.0.insert((conversation, root, number), earlier);
        }
    }

    /// Adds the rows to `content`. They sort after all others.
    pub fn write(self, content: &mut Content<'_>) -> anyhow::Result<()> {
        for ((conversation, root, number), page) in self.0 {
            content.row(conversation, &Key::Thread(conversation, root, number), &Row::Thread(page))?;
        }
        Ok(())
    }
}
