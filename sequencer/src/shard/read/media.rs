//! Queries for finding media files that no message refers to. They list a shard's media files, and check whether a
//! message that was about to attach a file was actually stored.

use logstore::id::{MediaId, SeqId, TimeMs};

use crate::shard::Shard;
use crate::state::{Key, SKEW_MS};
use crate::store::Scanned;
use crate::{Error, MessageName, Result, runtime};

impl Shard {
    /// Lists about `rows_max` of this shard's media ids above `after`, in ascending order, including files whose bytes
    /// are deleted. Also returns the cursor for the next page. Only segment files are read, so media created since the
    /// last `Seal` command is not listed.
    pub async fn sealed_media(&self, after: MediaId, rows_max: usize) -> Result<(Vec<MediaId>, Option<MediaId>)> {
        let (shard, source) = (self.id(), self.core.prefetcher().source().clone());
        let scan = move || {
            let from = Key::Media(after).encode();
            source.scan(&from[..1], Some(&from), rows_max)
        };
        let read = runtime::blocking(scan).await.and_then(|read| read);
        let Scanned { rows, next_after } = read.map_err(|source| Error::SealedState { shard, source })?;
        let media = |key: &Key| if let Key::Media(media) = key { Some(*media) } else { None };
        let next = next_after.and_then(|last| Key::decode(&last).ok()).as_ref().and_then(media);
        Ok((rows.iter().filter_map(|(key, _)| media(key)).collect(), next))
    }

    /// The seq_id of the message with this conversation, sender and client id, or `None` if no such message was ever
    /// accepted. The message is found however old it is, and even if its content has been removed.
    pub async fn place_of(&self, message: MessageName) -> Result<Option<SeqId>> {
        self.read_barrier().await?;
        let MessageName { conversation, sender, id } = message;
        let held = self.read(|state, _| state.look_up_old(conversation, sender, id));
        if let Some((stored, _)) = held {
            return Ok(Some(stored.seq));
        }
        let made = id.import_parts().map_or(id.timestamp(), |(time, _)| time);
        let not_before = TimeMs(made.0.saturating_sub(SKEW_MS));
        let found = self.read_segments(move |segments| segments.find_id(conversation, sender, id, not_before)).await;
        let found = found.map_err(|error| error.of_read(self.id(), conversation))?;
        Ok(found.map(|record| record.seq))
    }
}
