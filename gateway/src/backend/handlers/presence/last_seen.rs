//! Stores last-seen times, so that they outlast the node that holds them in memory.
//!
//! Invariant: a node writes at most 16 bytes to the log for each user and interval, however often they reconnect.

use std::sync::Weak;
use std::time::Duration;

use fanout::RequestError;
use fanout::tail::{Presence, PresenceStatus};
use logstore::id::UserId;

use crate::backend::local::LocalCore;

/// How often the times of the users who have connected or disconnected are stored.
const SAVE_INTERVAL: Duration = Duration::from_mins(10);
/// The time of a user who stays connected is stored once an hour.
const INTERVALS_PER_FULL_SAVE: u32 = 6;
/// A stopping node gives up on the remaining times after this long.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(10);

/// Stores last-seen times until the `LocalCore` is dropped. It also keeps the blocks of the same users up to date, since
/// their accounts are in use anyway.
pub(crate) async fn save_last_seen_periodically(core: Weak<LocalCore>) {
    for intervals in 1u32.. {
        tokio::time::sleep(SAVE_INTERVAL).await;
        let Some(core) = core.upgrade() else { return };
        let users = save(&core, intervals.is_multiple_of(INTERVALS_PER_FULL_SAVE)).await;
        if let Err(fault) = core.services().relations.refresh_blocked_bots(&users).await {
            tracing::debug!(%fault, "cannot extend blocks to new bots");
        }
    }
}

/// Stores the times of all users who are connected to a stopping node, or have left since the last save.
pub(crate) async fn save_last_seen_at_shutdown(core: &Weak<LocalCore>) {
    let Some(core) = core.upgrade() else { return };
    if tokio::time::timeout(SHUTDOWN_TIMEOUT, save(&core, true)).await.is_err() {
        tracing::info!("storing last-seen times took too long; some users keep an earlier time");
    }
}

/// Gives each offline user their stored last-seen time, unless a node remembers a later one.
pub(super) async fn add_stored_times(core: &LocalCore, presences: &mut [Presence]) -> Result<(), RequestError> {
    let offline = Vec::from_iter(presences.iter_mut().filter(|one| one.standing == PresenceStatus::Offline));
    let users = Vec::from_iter(offline.iter().map(|one| one.user));
    let stored = core.services().relations.last_seen(&users).await?;
    for (presence, stored) in offline.into_iter().zip(stored) {
        presence.last_seen = presence.last_seen.max(stored);
    }
    Ok(())
}

/// Returns the users whose times were due. After a failure, they are due again the next time.
async fn save(core: &LocalCore, with_all_connected: bool) -> Vec<UserId> {
    let (presences, now) = (core.tails().presences(), core.now());
    let unsaved = presences.unsaved(with_all_connected, now);
    match core.services().relations.record_last_seen(&unsaved).await {
        Ok(()) => presences.mark_saved(now),
        Err(fault) => tracing::debug!(%fault, "cannot store last-seen times"),
    }
    unsaved.into_iter().map(|(user, _)| user).collect()
}
