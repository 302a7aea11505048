//! Deletes the files of an erased user.
//!
//! Invariants:
//!
//! - A file that the user uploaded before the erasure is deleted, unless something that the erasure spares refers to
//!   it, such as another user's forward.
//! - So is another user's file, if an erased message was the last to refer to it.
//! - A file counts as spared only after the other shards have finished the erasure. Until then, one of them may still
//!   show it as a group's avatar.

use futures::future::{join_all, try_join_all};
use logstore::id::{ConversationId, MediaId, TimeMs, UserId};
use sequencer::state::{Erasure, MediaRow, ReportLog, ReportedContent, StateView};

use super::{Media, stored_media_row};
use crate::all_shards::on_all_shards;
use crate::{Code, RequestError};

/// The number of media rows that are listed at a time.
const BATCH_ROWS: usize = 256;
/// The number of files that are deleted at once, so that their commands share syncs.
const CONCURRENT_FILES: usize = 32;

impl Media {
    /// Deletes the user's files from every node. Their shard must have sealed the erasure. Returns false if the call
    /// must be repeated, because other shards are still erasing.
    pub async fn erase_files(&self, erasure: Erasure) -> Result<bool, RequestError> {
        // This is read first, because a reference that is found before the other shards are done may still go.
        let are_others_done = self.have_other_shards_erased(erasure.user).await;
        let home = ConversationId::system(erasure.user).bucket();
        let (mut next, mut has_spared) = (Some(MediaId(MediaId::new(home, 1).0 - 1)), false);
        while let Some(after) = next {
            let shard = self.core.home_shard_of(erasure.user).handle();
            let (listed, last) = shard.sealed_media(after, BATCH_ROWS).await?;
            let own = Vec::from_iter(listed.into_iter().filter(|media| media.home() == home));
            for some in own.chunks(CONCURRENT_FILES) {
                let erasing = Vec::from_iter(some.iter().map(|media| self.erase_file(*media, erasure)));
                has_spared |= try_join_all(erasing).await?.contains(&true);
            }
            next = last.filter(|last| last.home() == home);
        }
        Ok(!has_spared || are_others_done?)
    }

    /// Deletes from every node those of the files `attached` to erased messages that other users have uploaded, and that
    /// nothing else refers to.
    pub async fn erase_forwarded_files(&self, erasure: Erasure, attached: &[MediaId]) -> Result<(), RequestError> {
        // A failure does not keep the other files from being marked for deletion, which ends access to them.
        let mut outcome = Ok(());
        for some in attached.chunks(CONCURRENT_FILES) {
            let erasing = Vec::from_iter(some.iter().map(|media| self.erase_forwarded_file(*media, erasure)));
            outcome = join_all(erasing).await.into_iter().fold(outcome, Result::and);
        }
        outcome
    }

    async fn erase_forwarded_file(&self, media: MediaId, erasure: Erasure) -> Result<(), RequestError> {
        let shard = self.core.sequencer.owner_of_media(media);
        let (row, now) = shard.read_linearizable(|state| (state.media(media).cloned(), state.confirmed_time())).await?;
        let Some(row) = row.filter(|row| ![erasure.user, UserId(0)].contains(&row.owner)) else { return Ok(()) };
        if row.is_there() {
            let is_spared = row.is_idle()
                || self.has_spared_message(media, &row, now, erasure).await?
                || self.release_unless_spared(media, row, now, erasure).await?;
            if is_spared {
                return Ok(());
            }
        }
        self.remove_everywhere(media).await
    }

    /// Stops at the first such message, so that a sticker does not cost a read for each time that it was sent.
    async fn has_spared_message(
        &self,
        media: MediaId,
        row: &MediaRow,
        now: TimeMs,
        erasure: Erasure,
    ) -> Result<bool, RequestError> {
        for &message in &row.messages {
            let one = MediaRow { messages: vec![message], ..MediaRow::default() };
            if message.0 != ReportLog::conversation()
                && self.find_stale_references(media, &one, now, Some(erasure)).await?.is_empty()
            {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Returns whether the erasure covers the file, but a reference keeps it.
    async fn erase_file(&self, media: MediaId, erasure: Erasure) -> Result<bool, RequestError> {
        let shard = self.core.sequencer.owner_of_media(media);
        let (row, now) = shard.look(|state| (state.media(media).cloned(), state.confirmed_time())).await?;
        // A deleted file's row no longer names its owner, although a node that was down may still have a copy. A store
        // that is off keeps an erasure waiting only for the user's own files.
        let is_covered =
            |row: &MediaRow| row.owner == erasure.user || (row.owner == UserId(0) && self.policy().is_ok());
        let Some(row) = row.filter(is_covered) else { return Ok(false) };
        if row.is_there() && self.is_uploaded_after(&row, erasure.asked)? {
            return Ok(false);
        }
        if row.is_there() && self.release_unless_spared(media, row, now, erasure).await? {
            return Ok(true);
        }
        self.remove_everywhere(media).await.map(|()| false)
    }

    /// A row does not store when its upload began, but has two bounds for that. Releasing a reference moves
    /// `idle_since`, and declaring the upload again moves `until`.
    fn is_uploaded_after(&self, row: &MediaRow, time: TimeMs) -> Result<bool, RequestError> {
        let declared = TimeMs(row.until.0.saturating_sub(self.policy()?.url_lifetime.as_millis() as u64));
        Ok(row.idle_since.min(declared) > time)
    }

    /// Returns whether the file still has a reference.
    async fn release_unless_spared(
        &self,
        media: MediaId,
        row: MediaRow,
        now: TimeMs,
        erasure: Erasure,
    ) -> Result<bool, RequestError> {
        let mut row = Some(row);
        // One release moves a limited number of pages back to the row.
        while let Some(before) = row {
            let pages = before.pages;
            let release = async {
                let Some(step) = self.plan_release(media, before, now, Some(erasure)).await? else { return Ok(()) };
                self.execute_media_command(step).await
            };
            release.await.or_else(|fault| if fault.code == Code::NoSuchMedia { Ok(()) } else { Err(fault) })?;
            row = stored_media_row(&self.core, media).await?;
            if row.as_ref().is_some_and(|row| row.pages >= pages) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    async fn have_other_shards_erased(&self, user: UserId) -> Result<bool, RequestError> {
        let (home, authors) = (self.core.home_shard_of(user).id(), [user, ReportedContent::held_author(user)]);
        let is_erasing =
            move |state: &StateView<'_>| state.erasures().list().iter().any(|it| authors.contains(&it.user));
        let pending = on_all_shards(&self.core.sequencer, |shard| async move {
            Ok::<_, RequestError>(shard.id() != home && shard.read_linearizable(is_erasing).await?)
        });
        Ok(!pending.await?.contains(&true))
    }
}
