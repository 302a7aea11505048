//! Per-upload locks.
//!
//! Invariant: each media id has at most one upload in progress. A later request takes over the lock, because the
//! earlier request may have died unnoticed, as when a phone changes network and reconnects.

use std::sync::Arc;

use hashbrown::HashMap;
use hashbrown::hash_map::Entry;
use logstore::id::MediaId;
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

/// The per-upload locks, by media id.
#[derive(Clone, Default)]
pub(crate) struct UploadLocks(Arc<Mutex<HashMap<MediaId, LockHandoverSignals>>>);

/// The signals (cancellation tokens) through which the holder of an upload's lock hands it over to a waiting request.
#[derive(Clone, Default)]
struct LockHandoverSignals {
    /// Cancelled when another request is waiting for the lock.
    wanted: CancellationToken,
    is_over: CancellationToken,
}

/// A lock guard, held while an upload is being worked on.
pub(crate) struct UploadGuard {
    /// The media id whose upload this guard locks.
    pub(crate) media: MediaId,
    ends: LockHandoverSignals,
    all: UploadLocks,
}

impl UploadLocks {
    /// Takes the upload lock for `media`. If another request holds the lock, asks that request to stop and waits until
    /// it has.
    pub(crate) async fn acquire(&self, media: MediaId) -> UploadGuard {
        loop {
            let before = match self.0.lock().entry(media) {
                Entry::Occupied(before) => before.get().clone(),
                Entry::Vacant(free) => {
                    let ends = free.insert(LockHandoverSignals::default()).clone();
                    return UploadGuard { media, ends, all: self.clone() };
                }
            };
            before.wanted.cancel();
            before.is_over.cancelled().await;
        }
    }
}

impl UploadGuard {
    /// A token that is cancelled when another request wants the lock.
    pub(crate) fn takeover_token(&self) -> CancellationToken {
        self.ends.wanted.clone()
    }
}

impl Drop for UploadGuard {
    fn drop(&mut self) {
        self.all.0.lock().remove(&self.media);
        self.ends.is_over.cancel();
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    #[tokio::test]
    async fn a_later_upload_signals_the_earlier_one_and_waits_for_it() {
        let locks = UploadLocks::default();
        let (first, other) = (locks.acquire(MediaId(1)).await, locks.acquire(MediaId(2)).await);
        let mut second = Box::pin(locks.acquire(MediaId(1)));
        assert!((&mut second).now_or_never().is_none());
        assert!(first.takeover_token().is_cancelled() && !other.takeover_token().is_cancelled());
        drop(first);
        let second = second.await;
        assert!(!second.takeover_token().is_cancelled());
        drop((second, other));
        assert!(locks.0.lock().is_empty());
    }
}
