//! The snapshots of some part of a client's data.
//!
//! Invariants:
//!
//! - The store is read only while the application waits for a snapshot. Changes in between are merged.
//! - A snapshot that equals the previous one is not returned.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::CancellationToken;

use crate::device::{Device, Focus};
use crate::error::SkeinError;
use crate::live::Subscription;
use crate::runtime::run;
use crate::view::View;

/// The least time between two reads. During a sync, it leaves the store to the client and the screen to the user.
const READ_INTERVAL_MIN: Duration = Duration::from_millis(50);

type ReadSnapshot<T> = dyn Fn(&mut View<'_>) -> Result<T, SkeinError> + Send + Sync;

pub(crate) struct Feed<T> {
    source: Arc<Source<T>>,
    delivered: Mutex<Option<Snapshot<T>>>,
    focus: Mutex<Option<Focus>>,
}

/// The part of a feed that its tasks use.
struct Source<T> {
    device: Arc<Device>,
    subscription: Arc<Subscription>,
    read: Arc<ReadSnapshot<T>>,
    /// The earliest time of the next read. The lock is held during a read, so that its topics are set last.
    next_read: tokio::sync::Mutex<Instant>,
    stop: CancellationToken,
}

#[derive(Clone)]
struct Snapshot<T> {
    value: Arc<T>,
    /// The version of the subscription that the value includes.
    version: u64,
}

impl<T: Clone + PartialEq + Send + Sync + 'static> Feed<T> {
    pub(crate) fn new(
        device: &Arc<Device>,
        focus: Option<Focus>,
        read: impl Fn(&mut View<'_>) -> Result<T, SkeinError> + Send + Sync + 'static,
    ) -> Feed<T> {
        let source = Source {
            device: device.clone(),
            subscription: device.subscriptions.subscribe(),
            read: Arc::new(read),
            next_read: tokio::sync::Mutex::new(Instant::now()),
            stop: device.stop.child_token(),
        };
        Feed { source: Arc::new(source), delivered: Mutex::new(None), focus: Mutex::new(focus) }
    }

    /// Returns the first snapshot at once, and then waits for another. Returns `None` once the feed has ended.
    pub(crate) async fn next(&self) -> Result<Option<T>, SkeinError> {
        let previous = self.delivered.lock().clone();
        let Some(snapshot) = self.while_open(self.source.clone().read_other_than(previous)).await? else {
            return Ok(None);
        };
        let value = T::clone(&snapshot.value);
        *self.delivered.lock() = Some(snapshot);
        Ok(Some(value))
    }

    /// Runs `work` as a task. Returns `None` if the feed ends first.
    pub(super) async fn while_open<R: Send + 'static>(
        &self,
        work: impl Future<Output = Result<R, SkeinError>> + Send + 'static,
    ) -> Result<Option<R>, SkeinError> {
        let work = self.source.stop.clone().run_until_cancelled_owned(Box::pin(work));
        let outcome = run(async move { work.await.transpose() }).await;
        if self.source.stop.is_cancelled() { Ok(None) } else { outcome }
    }

    pub(super) fn device(&self) -> Arc<Device> {
        self.source.device.clone()
    }

    pub(super) fn has_delivered(&self) -> bool {
        self.delivered.lock().is_some()
    }

    /// Makes the feed read again, because the observer now shows something else.
    pub(super) fn refresh(&self) {
        self.source.subscription.wake();
    }

    pub(super) fn cancel(&self) {
        self.source.stop.cancel();
        *self.focus.lock() = None;
    }
}

impl<T: PartialEq + Send + Sync + 'static> Source<T> {
    async fn read_other_than(self: Arc<Self>, previous: Option<Snapshot<T>>) -> Result<Snapshot<T>, SkeinError> {
        let mut seen = previous.as_ref().map_or(0, |previous| previous.version);
        loop {
            self.subscription.wait_for_change(seen).await;
            let snapshot = self.read_snapshot().await?;
            if previous.as_ref().is_none_or(|previous| previous.value != snapshot.value) {
                return Ok(snapshot);
            }
            seen = snapshot.version;
        }
    }

    async fn read_snapshot(&self) -> Result<Snapshot<T>, SkeinError> {
        let mut next_read = self.next_read.lock().await;
        sleep_until(*next_read).await;
        let (version, read) = (self.subscription.begin_read(), self.read.clone());
        let (value, topics) = self.device.read(move |view| Ok((read(view)?, view.take_topics()))).await?;
        self.subscription.finish_read(topics);
        *next_read = Instant::now() + READ_INTERVAL_MIN;
        Ok(Snapshot { value: Arc::new(value), version })
    }
}
