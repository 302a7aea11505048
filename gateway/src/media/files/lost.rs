//! Finds the files that are in use, but on no node. They are in no directory's list, so only their rows show them.
//!
//! Invariant: each shard's leader checks its rows. A file counts as lost only if every node has answered.

use fanout::{Code, RequestError};
use logstore::id::MediaId;
use sequencer::Shard;
use sequencer::state::{MediaRow, StateView};

use super::Files;
use crate::media::call::{Action, FileCall};
use crate::media::nodes::BUCKET;

/// The number of media rows that are read at a time.
const BATCH_ROWS: usize = 256;

impl Files {
    /// Counts and logs the lost files of the shards that this node leads, except those that the operator has given up.
    pub(super) async fn count_lost_files(&self) -> u64 {
        let Ok(sequencer) = self.sequencer() else { return 0 };
        // The operator may just have given up files through another node. Without an answer, the local copy serves.
        let _ = sequencer.current_facts().await;
        let mut lost = 0;
        for shard in sequencer.local_replicas() {
            if let Err(fault) = self.add_lost_files(&shard, &mut lost).await {
                tracing::warn!(%fault, shard = shard.id().0, "cannot check a shard for lost media files");
            }
        }
        lost
    }

    async fn add_lost_files(&self, shard: &Shard, lost: &mut u64) -> Result<(), RequestError> {
        let mut next = Some(MediaId(0));
        while let Some(after) = next.filter(|_| shard.leads()) {
            let listed;
            (listed, next) = shard.sealed_media(after, BATCH_ROWS).await?;
            for (media, row) in shard.look(|state, _| rows_in_directories(state, &listed)).await? {
                if self.is_lost(media).await? && !self.is_given_up(&row) {
                    let path = self.store.directory.path_of(media);
                    tracing::error!(%media, path = %path.display(), "no node has this media file");
                    *lost += 1;
                }
            }
        }
        Ok(())
    }

    async fn is_lost(&self, media: MediaId) -> Result<bool, RequestError> {
        let found = self.read_anywhere(FileCall::new(Action::Size, media)).await;
        if !found.is_err_and(|fault| fault.code == Code::NoSuchMedia) {
            return Ok(false);
        }
        // The file may have been deleted meanwhile.
        let sequencer = self.sequencer()?;
        let shard = sequencer.owner_of_media(media);
        Ok(shard.read_linearizable(|state| state.media(media).is_some_and(MediaRow::is_there)).await?)
    }
}

/// The rows of those `listed` files that are in use and were uploaded to a directory.
fn rows_in_directories(state: &StateView<'_>, listed: &[MediaId]) -> Vec<(MediaId, MediaRow)> {
    let rows = listed.iter().filter_map(|media| Some((*media, state.media(*media)?.clone())));
    rows.filter(|(_, row)| row.is_there() && row.is_uploaded && row.place != BUCKET).collect()
}
