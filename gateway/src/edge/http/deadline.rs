//! Decides when an HTTP connection closes.
//!
//! Invariants:
//!
//! - A connection that must make room for another still has its requests answered, and finishes its transfers.
//! - Apart from that, it waits only briefly for its client, so idle or slow clients cannot keep their places.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout_at};
use tokio_util::sync::CancellationToken;

use crate::config::HttpLimits;

/// How long a request or its response may go without progress.
const STALL_TIMEOUT: Duration = Duration::from_secs(60);
/// How long a connection that should close still waits for its client: a few round trips on a slow network.
pub(super) const GRACE: Duration = Duration::from_secs(2);

/// A shared handle to an HTTP connection's deadline and its client's IP address.
#[derive(Clone)]
pub(super) struct Deadline(Arc<Shared>);

struct Shared {
    state: Mutex<State>,
    /// Notified when the deadline may have become earlier.
    changed: Notify,
    displaced: CancellationToken,
}

struct State {
    peer: IpAddr,
    idle_timeout: Duration,
    queue_timeout: Duration,
    active_at: Instant,
    /// How many activities of each kind are in progress.
    activities: [usize; 2],
    is_transferring: bool,
    /// How long to wait for the client, once another connection needs this one's place.
    grace: Option<Duration>,
}

/// What keeps a connection from being idle.
#[derive(Clone, Copy)]
pub(super) enum Activity {
    /// A handshake or a handler, each of which has its own timeouts.
    Working,
    /// A request whose response has not been written completely.
    Exchanging,
}

/// Ends an activity when it is dropped.
pub(super) struct ActivityGuard(Deadline, Activity);

impl Deadline {
    pub fn new(peer: IpAddr, limits: &HttpLimits) -> Deadline {
        let active_at = Instant::now();
        let state = State {
            peer,
            idle_timeout: limits.idle_timeout.0,
            queue_timeout: limits.queue_timeout.0,
            active_at,
            activities: [0; 2],
            is_transferring: false,
            grace: None,
        };
        Deadline(Arc::new(Shared { state: state.into(), changed: Notify::new(), displaced: CancellationToken::new() }))
    }

    pub fn peer(&self) -> IpAddr {
        self.0.state.lock().peer
    }

    pub fn set_peer(&self, peer: IpAddr) {
        self.0.state.lock().peer = peer;
    }

    /// Notes that a media transfer has made progress.
    pub fn extend(&self) {
        let mut state = self.0.state.lock();
        (state.active_at, state.is_transferring) = (Instant::now(), true);
    }

    pub fn begin(&self, activity: Activity) -> ActivityGuard {
        self.update(|state| {
            state.activities[activity as usize] += 1;
            state.active_at = Instant::now();
        });
        ActivityGuard(self.clone(), activity)
    }

    /// Closes the connection soon after it is idle, so that its client does not keep it for a later request.
    pub fn shorten_idle_timeout(&self) {
        self.update(|state| state.idle_timeout = state.idle_timeout.min(GRACE));
    }

    /// Asks the connection to make room for another.
    pub fn displace(&self, grace: Duration) {
        self.update(|state| state.grace = Some(grace));
        self.0.displaced.cancel();
    }

    /// The token that is cancelled by [`Deadline::displace`].
    pub fn displaced(&self) -> &CancellationToken {
        &self.0.displaced
    }

    /// Waits until the deadline has passed. Only the connection's task may call it.
    pub async fn expired(&self) {
        loop {
            let expiry = self.0.state.lock().expiry();
            if expiry <= Instant::now() {
                return;
            }
            let _ = timeout_at(expiry, self.0.changed.notified()).await;
        }
    }

    fn update(&self, change: impl FnOnce(&mut State)) {
        change(&mut self.0.state.lock());
        self.0.changed.notify_one();
    }
}

impl State {
    fn expiry(&self) -> Instant {
        let patience = match self.activities {
            [0, 0] => self.grace.unwrap_or(self.idle_timeout),
            [0, _] if !self.is_transferring => self.grace.unwrap_or(STALL_TIMEOUT),
            _ if self.is_transferring => STALL_TIMEOUT,
            _ => STALL_TIMEOUT + self.queue_timeout,
        };
        self.active_at + patience
    }
}

impl Drop for ActivityGuard {
    fn drop(&mut self) {
        self.0.update(|state| {
            state.activities[self.1 as usize] -= 1;
            state.is_transferring &= state.activities != [0; 2];
            state.active_at = Instant::now();
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn seconds_until_expiry(activity: Option<Activity>, is_transfer: bool, is_displaced: bool) -> u64 {
        skein_test_support::with_paused_clock(async {
            let (began, deadline) = (Instant::now(), Deadline::new([127, 0, 0, 1].into(), &HttpLimits::default()));
            let _guard = activity.map(|activity| deadline.begin(activity));
            if is_transfer {
                deadline.extend();
            }
            tokio::join!(biased; deadline.expired(), async { is_displaced.then(|| deadline.displace(GRACE)) });
            began.elapsed().as_secs()
        })
    }

    #[test]
    fn a_displaced_connection_waits_for_handlers_and_transfers_but_not_for_its_client() {
        for (activity, is_transfer, seconds) in [
            (None, false, [600, 2]),
            (Some(Activity::Working), false, [70, 70]),
            (Some(Activity::Exchanging), false, [60, 2]),
            (Some(Activity::Exchanging), true, [60, 60]),
        ] {
            assert_eq!([false, true].map(|displaced| seconds_until_expiry(activity, is_transfer, displaced)), seconds);
        }
    }
}
