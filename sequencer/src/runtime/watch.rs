//! A watch channel that wakes waiters in the order in which they began to wait, so that runs are deterministic. tokio's
//! watch channel wakes them in random order.
//!
//! Invariants: a waiter is notified of any change since the version that it last saw, and when all senders are dropped.
//! Dropping a waiter removes its waker from the channel.

use std::future::poll_fn;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::task::{Context, Poll, Waker};

use openraft::OptionalSend;
use openraft::async_runtime::watch::{RecvError, SendError, Watch, WatchReceiver, WatchSender};
use parking_lot::{Mutex, RwLock, RwLockReadGuard};
use smallvec::SmallVec;

/// Implements openraft's `Watch` trait with this module's watch channel.
pub struct OrderedWatch;

struct Shared<T> {
    value: RwLock<T>,
    /// The number of changes to `value`. Updated only while the write lock on `value` is held.
    version: AtomicU64,
    senders: AtomicUsize,
    receivers: AtomicUsize,
    waiters: Mutex<Waiters>,
}

#[derive(Default)]
struct Waiters {
    next: u64,
    /// The waiters' wakers, in registration order. A channel has about one waiter per follower, and a shard's
    /// channels change with every entry, so waiting does not allocate.
    wakers: SmallVec<[(u64, Waker); 4]>,
}

impl Waiters {
    /// The position of a waiter's waker, or the position at which to insert it.
    fn position(&self, number: u64) -> Result<usize, usize> {
        self.wakers.binary_search_by_key(&number, |(number, _)| *number)
    }
}

/// The sending half, which updates the value.
pub struct Sender<T>(Arc<Shared<T>>);

/// The receiving half, which reads the value and waits for changes.
pub struct Receiver<T> {
    shared: Arc<Shared<T>>,
    seen: u64,
}

impl Watch for OrderedWatch {
    type Sender<T: OptionalSend + openraft::OptionalSync> = Sender<T>;
    type Receiver<T: OptionalSend + openraft::OptionalSync> = Receiver<T>;
    type Ref<'a, T: OptionalSend + 'a> = RwLockReadGuard<'a, T>;

    fn channel<T: OptionalSend + openraft::OptionalSync>(init: T) -> (Sender<T>, Receiver<T>) {
        let shared = Arc::new(Shared {
            value: RwLock::new(init),
            version: AtomicU64::new(0),
            senders: AtomicUsize::new(1),
            receivers: AtomicUsize::new(1),
            waiters: Mutex::default(),
        });
        (Sender(shared.clone()), Receiver { shared, seen: 0 })
    }
}

impl<T> Shared<T> {
    fn wake_all(&self) {
        let woken = match &mut self.waiters.lock().wakers {
            wakers if wakers.is_empty() => return,
            wakers => std::mem::take(wakers),
        };
        woken.into_iter().for_each(|(_, waker)| waker.wake());
    }

    /// Returns the new version if the value has changed since version `seen`, or an error if the channel is closed.
    /// Otherwise returns `None`.
    fn change_since(&self, seen: u64) -> Option<Result<u64, RecvError>> {
        let version = self.version.load(Ordering::Acquire);
        if version != seen {
            return Some(Ok(version));
        }
        (self.senders.load(Ordering::Acquire) == 0).then_some(Err(RecvError(())))
    }
}

impl<T: OptionalSend + openraft::OptionalSync> WatchSender<OrderedWatch, T> for Sender<T> {
    fn send(&self, value: T) -> Result<(), SendError<T>> {
        if self.0.receivers.load(Ordering::Acquire) == 0 {
            return Err(SendError(value));
        }
        self.send_if_modified(|held| {
            *held = value;
            true
        });
        Ok(())
    }

    fn send_if_modified<F>(&self, modify: F) -> bool
    where
        F: FnOnce(&mut T) -> bool,
    {
        let mut value = self.0.value.write();
        if !modify(&mut value) {
            return false;
        }
        self.0.version.fetch_add(1, Ordering::AcqRel);
        drop(value);
        self.0.wake_all();
        true
    }

    fn borrow_watched(&self) -> RwLockReadGuard<'_, T> {
        self.0.value.read()
    }

    fn subscribe(&self) -> Receiver<T> {
        self.0.receivers.fetch_add(1, Ordering::AcqRel);
        let value = self.0.value.read();
        let seen = self.0.version.load(Ordering::Acquire);
        drop(value);
        Receiver { shared: self.0.clone(), seen }
    }
}

impl<T> Clone for Sender<T> {
    fn clone(&self) -> Sender<T> {
        self.0.senders.fetch_add(1, Ordering::AcqRel);
        Sender(self.0.clone())
    }
}

impl<T> Drop for Sender<T> {
    fn drop(&mut self) {
        if self.0.senders.fetch_sub(1, Ordering::AcqRel) == 1 {
            self.0.wake_all();
        }
    }
}

impl<T: OptionalSend + openraft::OptionalSync> WatchReceiver<OrderedWatch, T> for Receiver<T> {
    async fn changed(&mut self) -> Result<(), RecvError> {
        let mut place = WaiterRegistration { shared: &*self.shared, number: None };
        let seen = self.seen;
        self.seen = poll_fn(|context| place.poll(seen, context)).await?;
        Ok(())
    }

    fn borrow_watched(&self) -> RwLockReadGuard<'_, T> {
        self.shared.value.read()
    }

    fn borrow_and_update(&mut self) -> RwLockReadGuard<'_, T> {
        let value = self.shared.value.read();
        self.seen = self.shared.version.load(Ordering::Acquire);
        value
    }
}

impl<T> Clone for Receiver<T> {
    fn clone(&self) -> Receiver<T> {
        self.shared.receivers.fetch_add(1, Ordering::AcqRel);
        Receiver { shared: self.shared.clone(), seen: self.seen }
    }
}

impl<T> Drop for Receiver<T> {
    fn drop(&mut self) {
        self.shared.receivers.fetch_sub(1, Ordering::AcqRel);
    }
}

/// A waiter's registration, removed on drop.
struct WaiterRegistration<'a, T> {
    shared: &'a Shared<T>,
    number: Option<u64>,
}

impl<T> WaiterRegistration<'_, T> {
    fn poll(&mut self, seen: u64, context: &mut Context<'_>) -> Poll<Result<u64, RecvError>> {
        // Check for changes while holding the lock on the waiters, so that a change made after the check is sure to see
        // this task's waker.
        let mut waiters = self.shared.waiters.lock();
        if let Some(news) = self.shared.change_since(seen) {
            return Poll::Ready(news);
        }
        let number = *self.number.get_or_insert_with(|| {
            waiters.next += 1;
            waiters.next
        });
        match waiters.position(number) {
            Ok(at) => waiters.wakers[at].1.clone_from(context.waker()),
            Err(at) => waiters.wakers.insert(at, (number, context.waker().clone())),
        }
        Poll::Pending
    }
}

impl<T> Drop for WaiterRegistration<'_, T> {
    fn drop(&mut self) {
        if let Some(number) = self.number {
            let mut waiters = self.shared.waiters.lock();
            if let Ok(at) = waiters.position(number) {
                waiters.wakers.remove(at);
            }
        }
    }
}
