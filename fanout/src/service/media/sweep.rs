//! Garbage collection of media that no message or avatar refers to.
//!
//! Invariants:
//!
//! - The sweep reads the log to learn whether a message still refers to a file. This one check handles trimmed, erased
//!   and recalled messages.
//! - Media is marked as abandoned in the log before any of its bytes are removed. The shard's leader decides that, and
//!   each node removes its copy. Such a node need not have a replica of the shard.
//! - Media rows are examined in small batches. If a sweep runs out of time, the next sweep continues where it stopped.
//!   The children of a split start from the beginning, in the next sweep.
//! - One failure does not stop the rest of the sweep.
//! - The sweep skips media created since the shard last wrote a segment file.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use futures::FutureExt;
use hashbrown::HashMap;
use logstore::id::{ConversationId, MediaId, NodeId, SeqId, ShardId, TimeMs};
use parking_lot::Mutex;
use prost::Message;
use sequencer::state::{Erasure, MediaRow, ReportLog, StateView};
use sequencer::{Command, MediaStep, Sequencer, Shard, ShardHandle};

use super::{Media, avatar, no_such_media, stored_media_row};
use crate::media_store::UPLOAD_TAKES;
use crate::query::{self, Answer, Query, QueryKind};
use crate::{Code, RequestError, extras};

/// The number of media rows that garbage collection fetches per batch.
const BATCH_ROWS: usize = 256;
/// Time limit of one garbage collection run.
const SWEEP_DURATION_MAX: Duration = Duration::from_secs(600);
/// After this long, a send has definitely either succeeded or failed, even if a node crashed. No caller waits this long
/// for a response.
const SEND_OUTCOME_SETTLED_AFTER_MS: u64 = 10 * 60 * 1000;

/// For each shard, the media id at which the next garbage collection run starts.
pub(super) type SweepPositions = Mutex<HashMap<ShardId, MediaId>>;

/// The result of one media garbage collection run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct MediaSwept {
    /// Number of media files examined.
    pub seen: u64,
    /// Number of unreferenced files that were removed.
    pub removed: u64,
    /// Number of files that could not be checked or removed. A later run retries them.
    pub failed: u64,
}

impl MediaSwept {
    /// Counts a file that was examined, given whether it was removed.
    fn count(&mut self, media: MediaId, is_removed: Result<bool, RequestError>) {
        self.seen += 1;
        match is_removed {
            Ok(is_removed) => self.removed += u64::from(is_removed),
            Err(fault) => {
                tracing::info!(%fault, %media, "cannot check a media file; will retry");
                self.failed += 1;
            }
        }
    }
}

/// Periodically deletes unreferenced media files, until the services are dropped.
pub(super) async fn run_periodic_sweeps(media: Weak<Media>, every: Duration) {
    let mut tick = tokio::time::interval(every);
    tick.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        tick.tick().await;
        let Some(media) = media.upgrade() else { return };
        let MediaSwept { removed, failed, .. } = media.sweep(Instant::now() + SWEEP_DURATION_MAX).await;
        metrics::counter!("skein_media_removed_total").increment(removed);
        if failed > 0 {
            tracing::warn!(failed, "some media could not be checked or removed; the next sweep will retry");
        }
    }
}

impl Media {
    /// Marks unreferenced media for deletion on the shards that this node leads, and removes marked files that are
    /// stored on this node. Runs until it is done or `until` is reached. Each shard gets an equal share of the
    /// remaining time.
    pub async fn sweep(self: &Arc<Self>, until: Instant) -> MediaSwept {
        let mut swept = MediaSwept::default();
        let shards = self.core.sequencer.handles();
        self.sweeps.lock().retain(|shard, _| self.core.sequencer.shard_table().is_live(*shard));
        for (shard, left) in shards.iter().zip((1..=shards.len() as u32).rev()) {
            let now = Instant::now();
            let share = until.saturating_duration_since(now) / left;
            let result = match shard.local() {
                Some(replica) => self.sweep_shard(&replica, now + share, &mut swept).await,
                None => self.sweep_remote_shard(shard, now + share, &mut swept).await,
            };
            if let Err(fault) = result {
                tracing::info!(%fault, shard = %shard.id(), "cannot sweep a shard's media for unreferenced files; will retry");
                swept.failed += 1;
            }
        }
        swept
    }

    async fn sweep_shard(
        self: &Arc<Self>,
        shard: &Shard,
        until: Instant,
        swept: &mut MediaSwept,
    ) -> Result<(), RequestError> {
        // A shard's clock (its log time) advances only with new entries, so write a `Probe` command in case the shard
        // is idle.
        shard.execute(Command::Probe).await?;
        let mut after = self.sweeps.lock().remove(&shard.id()).unwrap_or_default();
        loop {
            let (found, next) = shard.sealed_media(after, BATCH_ROWS).await?;
            for media in found {
                if Instant::now() >= until {
                    self.sweeps.lock().insert(shard.id(), after);
                    return Ok(());
                }
                swept.count(media, self.remove_media_if_unreferenced(shard, media).await);
                after = media;
            }
            match next {
                Some(next) => after = next,
                None => return Ok(()),
            }
        }
    }

    /// Removes the files on this node that belong to a shard without a local replica and are marked for deletion.
    async fn sweep_remote_shard(
        &self,
        shard: &ShardHandle,
        until: Instant,
        swept: &mut MediaSwept,
    ) -> Result<(), RequestError> {
        let Some(policy) = self.policy.get() else { return Ok(()) };
        let mut next = Some(self.sweeps.lock().remove(&shard.id()).unwrap_or_default());
        while let Some(after) = next {
            if Instant::now() >= until {
                self.sweeps.lock().insert(shard.id(), after);
                break;
            }
            let page = query::ask(&self.core.sequencer, shard, ListAbandonedMedia { after: after.0 }).await?;
            for (media, place) in page.places_by_media {
                // The shard's replicas remove the files of a store that all nodes share.
                if place != 0 && policy.store.holds(NodeId(place)) {
                    swept.count(MediaId(media), self.remove(MediaId(media)).await);
                }
            }
            next = page.next_after.map(MediaId);
        }
        Ok(())
    }

    /// Updates a file's references, and removes the file if none remain. Returns whether it was removed.
    async fn remove_media_if_unreferenced(
        self: &Arc<Self>,
        shard: &Shard,
        media: MediaId,
    ) -> Result<bool, RequestError> {
        let look = shard.look(|state, _| (state.media(media).cloned(), state.confirmed_time()));
        let (Some(row), now) = look.await? else { return Ok(false) };
        if row.is_there() {
            if !shard.leads() {
                return Ok(false);
            }
            let Some(release) = self.plan_release(media, row, now, None).await? else { return Ok(false) };
            self.execute_media_command(release).await?;
        }
        self.remove(media).await
    }

    /// Settles a file's references, and returns the command that releases the stale ones, if one is needed. The command
    /// marks the file for deletion if none remains. With an `erasure`, a file gets no grace period.
    pub(super) async fn plan_release(
        &self,
        media: MediaId,
        row: MediaRow,
        now: TimeMs,
        erasure: Option<Erasure>,
    ) -> Result<Option<MediaStep>, RequestError> {
        let row = self.resolve_stale_sends(media, row, now, erasure).await?;
        let row = self.release_stale_pages(media, row, now, erasure).await?;
        let gone = self.find_stale_references(media, &row, now, erasure).await?;
        let settled_before = TimeMs(now.0.saturating_sub(SEND_OUTCOME_SETTLED_AFTER_MS));
        let final_before = settled_before.max(erasure.map_or(TimeMs(0), |erasure| erasure.asked));
        let was_used =
            avatar::sweep_avatar_references(&self.core, media, &row, final_before).await? || !gone.is_empty();
        let idle_before = if was_used || erasure.is_some() { TimeMs(u64::MAX) } else { self.unused_cutoff_time(now)? };
        let is_unused = row.is_idle() && row.idle_since < idle_before;
        if !was_used && !is_unused {
            return Ok(None);
        }
        avatar::add_missing_profile_reference(&self.core, media, &row).await?;
        Ok(Some(MediaStep::Release { media, messages: gone, idle_before }))
    }

    fn unused_cutoff_time(&self, now: TimeMs) -> Result<TimeMs, RequestError> {
        let lifetime_ms = self.policy()?.unused_lifetime.as_millis() as u64;
        Ok(TimeMs(now.0.saturating_sub(lifetime_ms)))
    }

    /// Resolves old sends that referred to the file but never reported a result: looks up whether each message was
    /// stored, and records the answer. A send that `erasure` covers counts as old. Returns the updated row.
    async fn resolve_stale_sends(
        &self,
        media: MediaId,
        mut row: MediaRow,
        now: TimeMs,
        erasure: Option<Erasure>,
    ) -> Result<MediaRow, RequestError> {
        for (message, since) in row.sending.clone() {
            let is_erased = erasure.is_some_and(|erasure| message.sender == erasure.user && since <= erasure.asked);
            if is_erased || since.0 + SEND_OUTCOME_SETTLED_AFTER_MS < now.0 {
                let seq = self.core.shard_of(message.conversation).place_of(message).await?.unwrap_or_default();
                self.execute_media_command(MediaStep::Settle { media, message, seq }).await?;
                row = stored_media_row(&self.core, media).await?.ok_or_else(no_such_media)?;
            }
        }
        Ok(row)
    }

    /// Returns the messages that are recorded as referring to the media file, but no longer do.
    pub(super) async fn find_stale_references(
        &self,
        media: MediaId,
        row: &MediaRow,
        confirmed: TimeMs,
        erasure: Option<Erasure>,
    ) -> Result<Vec<(ConversationId, SeqId)>, RequestError> {
        // The erasure may still be on its way to the message's shard.
        let is_erased =
            |head: &logstore::RecordHead| erasure.is_some_and(|it| head.sender == it.user && head.time <= it.asked);
        let mut gone = Vec::new();
        for &(conversation, seq) in &row.messages {
            let shard = self.core.shard_of(conversation);
            shard.read_barrier().await?;
            let before = shard.now();
            let found = shard.history(conversation, seq, seq, 1, usize::MAX).await.map_err(RequestError::from);
            // A message that has expired only by an unconfirmed time reappears if the clock is corrected.
            let now = before.max(shard.now());
            let may_reappear = |head: &logstore::RecordHead| head.has_expired(now) && !head.has_expired(confirmed);
            match found {
                Ok(found) if conversation == ReportLog::conversation() && !found.is_empty() => {
                    if !self.is_kept_by_report(&found[0], media).await? {
                        gone.push((conversation, seq));
                    }
                }
                Ok(found) if found.iter().any(|record| is_erased(&record.head)) => gone.push((conversation, seq)),
                Ok(found) if found.iter().any(|record| may_reappear(&record.head)) => {}
                Ok(found) if found.iter().any(|record| extras::references_media(record, media)) => {}
                Ok(_) => gone.push((conversation, seq)),
                // The message is corrupt and cannot be read. It might still refer to the media file, so keep its
                // reference to the file.
                Err(fault) if fault.code == Code::Damaged => {}
                Err(fault) => return Err(fault),
            }
        }
        Ok(gone)
    }

    /// Deletes a media file's content from every node if the file has just been marked for deletion.
    pub(super) async fn remove_if_abandoned(self: Arc<Self>, media: MediaId) {
        let removal = async {
            let shard = self.core.sequencer.owner_of_media(media);
            if shard.read_linearizable(|state| state.media(media).is_some_and(|row| row.is_leaving)).await? {
                self.remove_everywhere(media).await?;
            }
            Ok::<_, RequestError>(())
        };
        if let Err(fault) = removal.await {
            tracing::info!(%fault, %media, "cannot delete a media file; will retry");
        }
    }

    pub(super) async fn remove_everywhere(&self, media: MediaId) -> Result<(), RequestError> {
        let removed = self.policy()?.store.remove_everywhere(media).await;
        removed.map_err(|error| RequestError::later(Code::Busy, error.to_string(), super::STORE_RETRY_AFTER))
    }

    /// Deletes a file's bytes if the file is marked for deletion. A signed upload URL could recreate the file, so later
    /// garbage collection runs check it again for as long as such a URL may be valid.
    async fn remove(&self, media: MediaId) -> Result<bool, RequestError> {
        let shard = self.core.sequencer.owner_of_media(media);
        shard.read_barrier().await?;
        let look = shard.look(|state| (state.media(media).cloned(), state.confirmed_time()));
        let (Some(row), now) = look.await? else { return Ok(false) };
        let store = &self.policy()?.store;
        if !row.is_leaving || !store.holds(row.place) {
            return Ok(false);
        }
        match store.remove(media).await {
            Err(error) if error.kind() == std::io::ErrorKind::ResourceBusy => return Ok(false),
            removed => removed.map_err(super::store_error)?,
        }
        if now.0 > row.until.0 + UPLOAD_TAKES.as_millis() as u64 {
            self.execute_media_command(MediaStep::Bytes { media, place: row.place, are_there: false }).await?;
        }
        Ok(true)
    }
}

/// Scans one batch of a shard's media rows for the files that are marked for deletion.
#[derive(Message)]
pub(in crate::service) struct ListAbandonedMedia {
    #[prost(uint64, tag = "1")]
    after: u64,
}

#[derive(Message)]
pub(in crate::service) struct AbandonedMedia {
    /// For each file, the node that stores its bytes.
    #[prost(btree_map = "uint64, uint64", tag = "1")]
    places_by_media: BTreeMap<u64, u64>,
    /// The cursor of the next batch, if there is one.
    #[prost(uint64, optional, tag = "2")]
    next_after: Option<u64>,
}

impl Query for ListAbandonedMedia {
    const KIND: QueryKind = QueryKind::AbandonedMedia;
    type Context = Sequencer;
    type Reply = AbandonedMedia;

    fn answer<'a>(self, _: &'a Arc<Sequencer>, shard: &'a Shard) -> Answer<'a, AbandonedMedia> {
        list_abandoned_media(shard, MediaId(self.after)).boxed()
    }
}

async fn list_abandoned_media(shard: &Shard, after: MediaId) -> Result<AbandonedMedia, RequestError> {
    let (found, next) = shard.sealed_media(after, BATCH_ROWS).await?;
    let abandoned = |state: &StateView<'_>| -> BTreeMap<u64, u64> {
        let rows = found.iter().filter_map(|media| Some((media.0, state.media(*media)?)));
        rows.filter(|(_, row)| row.is_leaving).map(|(media, row)| (media, row.place.0)).collect()
    };
    let places_by_media = shard.look(|state, _| abandoned(state)).await?;
    Ok(AbandonedMedia { places_by_media, next_after: next.map(|next| next.0) })
}
