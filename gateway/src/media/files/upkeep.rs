//! The files' part in scrubs and erasures, and their repair.
//!
//! Invariant: a corrupt file is replaced only by a verified copy, and is never just deleted.

use std::sync::Weak;
use std::sync::atomic::Ordering;

use fanout::RequestError;
use fanout::media_store::MediaStore;
use fanout::service::Media;
use futures::future::{BoxFuture, join, join_all};
use futures::stream::BoxStream;
use futures::{FutureExt, StreamExt, stream};
use logstore::id::MediaId;
use sequencer::state::{Erasure, MediaRow};
use sequencer::{MediaFiles, ScrubbedFile};

use super::Files;
use super::scan::Scan;
use crate::media::call::{Action, FileCall, unavailable};
use crate::media::node_store::bucket_error;

/// The interface through which the sequencer's scrubs and erasures reach the files.
pub(crate) struct Upkeep {
    pub(crate) service: Weak<Media>,
    /// Empty if the media store is off.
    pub(crate) files: Weak<Files>,
}

/// A scrub in progress.
#[derive(Default)]
struct Scrub {
    scan: Scan,
    unrepaired: u64,
    /// The number of lost files that are yet to be reported, once the directory is done.
    lost: Option<u64>,
}

impl Scrub {
    fn next_lost_file(&mut self) -> Option<ScrubbedFile> {
        self.lost = Some(self.lost?.checked_sub(1)?);
        Some(ScrubbedFile { bytes: 0, was_corrupt: true })
    }
}

impl MediaFiles for Upkeep {
    fn has_store(&self) -> bool {
        self.files.strong_count() > 0
    }

    fn erase(&self, erasure: Erasure) -> BoxFuture<'static, bool> {
        let service = self.service.upgrade();
        let erasing = async move {
            let Some(service) = service else { return false };
            service.erase_files(erasure).await.unwrap_or_else(|fault| {
                tracing::info!(%fault, user = erasure.user.0, "cannot delete an erased user's media files; will retry");
                false
            })
        };
        erasing.boxed()
    }

    fn release(&self, erasure: Erasure, attached: Vec<MediaId>) -> BoxFuture<'static, bool> {
        let service = self.service.upgrade();
        let releasing = async move {
            let Some(service) = service else { return false };
            let released = service.erase_forwarded_files(erasure, &attached).await;
            if let Err(fault) = &released {
                tracing::info!(%fault, user = erasure.user.0, "cannot delete the files of erased forwards; will retry");
            }
            released.is_ok()
        };
        releasing.boxed()
    }

    fn scrub(&self) -> BoxStream<'static, ScrubbedFile> {
        let next = |(files, mut scrub): (Weak<Files>, Scrub)| async move {
            let scrubbed = files.upgrade()?.scrub_next(&mut scrub).await?;
            Some((scrubbed, (files, scrub)))
        };
        stream::unfold((self.files.clone(), Scrub::default()), next).boxed()
    }
}

impl Files {
    /// The number of corrupt or lost files that the latest scrub could not repair.
    pub(crate) fn unrepaired_files(&self) -> u32 {
        self.unrepaired.load(Ordering::Relaxed).try_into().unwrap_or(u32::MAX)
    }

    /// Tells the operator about those files.
    pub(crate) fn corruption_warning(&self) -> Option<String> {
        let count = self.unrepaired_files();
        (count > 0).then(|| {
            format!("{count} media files are corrupt or lost, and no node had an intact copy; the log names them")
        })
    }

    /// Verifies this node's copy, if it has one, and replaces a corrupt one. Returns whether it was corrupt.
    pub(super) async fn verify_or_repair(&self, media: MediaId, row: &MediaRow) -> Result<bool, RequestError> {
        let Err(corruption) = self.require_intact(media, row).await else { return Ok(false) };
        self.fetch(media, row, &self.store.nodes.running_others()).await.map_err(|_| corruption)?;
        tracing::warn!(%media, "replaced a corrupt media file with another node's copy");
        Ok(true)
    }

    /// Repairs a file after a download has found it corrupt. Any node's copy may have been served.
    pub(super) async fn repair_everywhere(&self, media: MediaId) -> Result<(), RequestError> {
        let nodes = &self.store.nodes;
        let ask = |node| nodes.peers.call(node, FileCall::new(Action::Repair, media), None);
        let others = join_all(nodes.running_others().into_iter().map(ask));
        join(self.repair_here(media), others).await.0
    }

    pub(super) async fn repair_here(&self, media: MediaId) -> Result<(), RequestError> {
        let row = self.live_row(media).await?;
        let repaired = self.verify_or_repair(media, &row).await.map(drop);
        repaired.inspect_err(|fault| tracing::error!(%fault, "cannot repair a corrupt media file"))
    }

    pub(super) async fn delete_here(&self, media: MediaId) -> Result<(), RequestError> {
        let row =
            self.sequencer()?.owner_of_media(media).read_linearizable(|state| state.media(media).cloned()).await?;
        match row {
            Some(row) if row.is_leaving => self.store.remove(media).await.map_err(bucket_error),
            Some(row) if !row.is_there() => self.on_disk(move |directory| directory.remove(media)).await,
            _ => Err(unavailable("the file is not marked for deletion")),
        }
    }

    async fn scrub_next(&self, scrub: &mut Scrub) -> Option<ScrubbedFile> {
        if scrub.lost.is_some() {
            return scrub.next_lost_file();
        }
        let (media, row) = match self.next_file(&mut scrub.scan).await {
            Ok(Some(file)) => file,
            Ok(None) => {
                let lost = self.count_lost_files().await;
                scrub.lost = Some(lost);
                self.unrepaired.store(scrub.unrepaired + lost, Ordering::Relaxed);
                // A file that has vanished from the disk shows only in a comparison.
                self.catch_up.request();
                return scrub.next_lost_file();
            }
            Err(fault) => {
                tracing::warn!(%fault, "cannot finish the scrub of the media files");
                return None;
            }
        };
        let was_corrupt = self.verify_or_repair(media, &row).await.unwrap_or_else(|fault| {
            tracing::error!(%fault, "cannot repair a corrupt media file");
            scrub.unrepaired += 1;
            self.unrepaired.fetch_max(scrub.unrepaired, Ordering::Relaxed);
            true
        });
        Some(ScrubbedFile { bytes: row.about.size, was_corrupt })
    }
}
