//! Looks for media that nothing refers to, and removes its bytes.
//!
//! What always holds: whether a message refers to something is read in the log, however the message went: trimmed, erased, recalled; the
//! log says that media is given up before a byte of it goes; that is decided where its shard is led, and the bytes go where they are. A few rows
//! are looked at at a time, and what a round has no time for the next one begins with. What fails keeps nothing else from being looked at. What was
//! created since the last Seal is left alone.

use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use hashbrown::HashMap;
use logstore::id::{ConversationId, MediaId, SeqId, ShardId, TimeMs};
use parking_lot::Mutex;
use sequencer::state::MediaRow;
use sequencer::{Command, MediaStep, Shard};

use super::Media;
use crate::media_store::UPLOAD_TAKES;
use crate::{Code, Fault, extras};

/// Rows looked for at once.
const ROWS: usize = 256;
/// A round stops here.
const ROUND: Duration = Duration::from_secs(600);
/// By then a message was sent or was not, whatever failed: nobody waits so long for an answer.
const SENT_WITHIN_MS: u64 = 10 * 60 * 1000;

/// Where the next round begins in each shard.
pub(super) type Places = Mutex<HashMap<ShardId, MediaId>>;

/// What a round has done.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct MediaSwept {
    /// Media looked at.
    pub seen: u64,
    /// Given up, its bytes removed.
    pub removed: u64,
    /// Not seen to this time.
    pub failed: u64,
}

/// Sweeps from time to time until the services are gone.
pub(super) async fn run(media: Weak<Media>, every: Duration) {
    let mut tick = tokio::time::interval(every);
    tick.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        tick.tick().await;
        let Some(media) = media.upgrade() else { return };
        let MediaSwept { removed, failed, .. } = media.sweep(Instant::now() + ROUND).await;
        metrics::counter!("skein_media_removed_total").increment(removed);
        if failed > 0 {
            tracing::warn!(failed, "not all media could be looked at, or removed; the next round tries again");
        }
    }
}

impl Media {
    /// Gives up what nothing refers to of the shards that are led here, and removes what was given up and is here, until everything was looked at
    /// or time is over. Each shard has its share of it, and what the ones before it leave.
    pub async fn sweep(self: &Arc<Self>, until: Instant) -> MediaSwept {
        let mut swept = MediaSwept::default();
        let shards = self.core.sequencer.shards();
        for (shard, left) in shards.iter().zip((1..=shards.len() as u32).rev()) {
            let now = Instant::now();
            let share = until.saturating_duration_since(now) / left;
            if let Err(fault) = self.sweep_shard(shard, now + share, &mut swept).await {
                tracing::info!(%fault, shard = %shard.id(), "its media is looked at later");
                swept.failed += 1;
            }
        }
        swept
    }

    async fn sweep_shard(self: &Arc<Self>, shard: &Shard, until: Instant, swept: &mut MediaSwept) -> Result<(), Fault> {
        // A shard that nobody writes to has no time of its own: this moves it on.
        shard.execute(Command::Probe).await?;
        let mut after = self.sweeps.lock().remove(&shard.id()).unwrap_or_default();
        loop {
            let (found, next) = shard.sealed_media(after, ROWS).await?;
            for media in found {
                if Instant::now() >= until {
                    self.sweeps.lock().insert(shard.id(), after);
                    return Ok(());
                }
                swept.seen += 1;
                match self.tidy(shard, media).await {
                    Ok(is_removed) => swept.removed += u64::from(is_removed),
                    Err(fault) => {
                        tracing::info!(%fault, %media, "it is looked at later");
                        swept.failed += 1;
                    }
                }
                after = media;
            }
            match next {
                Some(next) => after = next,
                None => return Ok(()),
            }
        }
    }

    /// Notes what has become of messages that refer to it, and removes it if none is left. Says whether it has.
    async fn tidy(self: &Arc<Self>, shard: &Shard, media: MediaId) -> Result<bool, Fault> {
        let look = shard.look(|state, _| (state.media(media).cloned(), state.time()));
        let (Some(row), now) = look.await? else { return Ok(false) };
        if row.is_there() {
            if !shard.leads() {
                return Ok(false);
            }
            self.settle_old(media, &row, now).await?;
            let gone = self.unreadable(media, &row).await?;
            let idle_before = if gone.is_empty() { self.unused_since(now)? } else { TimeMs(u64::MAX) };
            if gone.is_empty() && !(row.is_idle() && row.idle_since < idle_before) {
                return Ok(false);
            }
            self.step(MediaStep::Release { media, messages: gone, idle_before }).await?;
        }
        self.remove(media).await
    }

    fn unused_since(&self, now: TimeMs) -> Result<TimeMs, Fault> {
        let lifetime_ms = self.policy()?.unused_lifetime.as_millis() as u64;
        Ok(TimeMs(now.0.saturating_sub(lifetime_ms)))
    }

    /// Notes what has become of messages of which that was never said.
    async fn settle_old(&self, media: MediaId, row: &MediaRow, now: TimeMs) -> Result<(), Fault> {
        for &(message, _) in row.sending.iter().filter(|(_, since)| since.0 + SENT_WITHIN_MS < now.0) {
            let place = self.core.shard_of(message.conversation).place_of(message).await?;
            self.step(MediaStep::Settle { media, message, seq: place.unwrap_or_default() }).await?;
        }
        Ok(())
    }

    /// Messages that do not refer to it any more.
    async fn unreadable(&self, media: MediaId, row: &MediaRow) -> Result<Vec<(ConversationId, SeqId)>, Fault> {
        let mut gone = Vec::new();
        for &(conversation, seq) in &row.messages {
            let shard = self.core.shard_of(conversation);
            shard.fresh().await?;
            match shard.history(conversation, seq, seq, 1, usize::MAX).await.map_err(Fault::from) {
                Ok(found) if found.iter().any(|record| extras::refers_to(record, media)) => {}
                Ok(_) => gone.push((conversation, seq)),
                // What cannot be read may refer to it.
                Err(fault) if fault.code == Code::Damaged => {}
                Err(fault) => return Err(fault),
            }
        }
        Ok(gone)
    }

    /// Removes the bytes of media that was given up, after somebody said so.
    pub(super) async fn remove_if_leaving(self: Arc<Self>, media: MediaId) {
        if let Err(fault) = self.remove(media).await {
            tracing::info!(%fault, %media, "its bytes go later");
        }
    }

    /// Removes the bytes of media that was given up, if it was. As long as a signed request may bring them back it is looked at again.
    async fn remove(&self, media: MediaId) -> Result<bool, Fault> {
        let shard = self.core.sequencer.shard_of_media(media);
        shard.fresh().await?;
        let look = shard.look(|state, _| (state.media(media).cloned(), state.time()));
        let (Some(row), now) = look.await? else { return Ok(false) };
        let store = &self.policy()?.store;
        if !row.is_leaving || !store.holds(row.place) {
            return Ok(false);
        }
        store.remove(media).await.map_err(super::failed)?;
        if now.0 > row.until.0 + UPLOAD_TAKES.as_millis() as u64 {
            self.step(MediaStep::Bytes { media, place: row.place, are_there: false }).await?;
        }
        Ok(true)
    }
}
