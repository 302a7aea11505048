//! A wall clock that is checked against the cluster: it polls the other nodes' clocks and reports a time close to their
//! median.
//!
//! Invariants: the reported time is never more than half a second from the median of all known clocks. Ordering,
//! deduplication and durability do not depend on this accuracy, because they use only the times in the log.

mod offsets;

use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use futures::future::join_all;
use futures::stream::FuturesUnordered;
use logstore::id::{NodeId, TimeMs};
use parking_lot::Mutex;
use tokio::sync::{OnceCell, oneshot};

use crate::clock::Clock;
use crate::raft::transport::Transport;
use crate::runtime::{self, Instant};
use offsets::{ClockMedianBounds, ClockOffset, PeerClocks, SKEW_TOLERANCE_MS};

/// How often the peers' clocks are polled.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Polling interval at startup, until every peer's clock has been sampled. A node whose clock is not confirmed stands
/// for no election in its first 600 ms, which leaves time to check that clock.
const STARTUP_POLL_INTERVAL: Duration = Duration::from_millis(200);
/// Maximum number of polls at the short startup interval. A peer that has not responded by then may be down for a long
/// time.
const STARTUP_POLLS_MAX: usize = 25;
/// A peer that has not responded for this long counts as down. This is ten polling intervals, because a busy machine
/// responds late.
const PEER_DOWN_AFTER: Duration = Duration::from_secs(10);
/// Timeout for asking a peer for its clock's time. A slower response would give too imprecise a reading.
const POLL_TIMEOUT: Duration = Duration::from_millis(400);

/// A node's clock, clamped to stay close to the cluster's median.
pub(crate) struct ClusterClock {
    own: Arc<dyn Clock>,
    peers: Mutex<PeerClocks>,
    agreement: Mutex<Option<ClockMedianBounds>>,
    /// The one poll that starting replicas share, so that they need not wait for the next regular one.
    early_poll: OnceCell<()>,
}

/// Guard that keeps the polling task running until it is dropped.
pub(crate) struct PollGuard {
    _until: oneshot::Sender<()>,
}

impl Clock for ClusterClock {
    fn now(&self) -> TimeMs {
        let (shown, at) = (self.own.now(), Instant::runtime_now());
        let agreement = *self.agreement.lock();
        agreement.map_or(shown, |agreement| agreement.clamp_offset(ClockOffset::from_reading(shown, at)).time_at(at))
    }

    fn may_be_wrong(&self) -> bool {
        self.own.may_be_wrong()
    }
}

impl ClusterClock {
    /// Wraps the local clock. Until the peers' clocks have been polled, the local time is reported without correction.
    pub(crate) fn new(own: Arc<dyn Clock>) -> Arc<ClusterClock> {
        Arc::new(ClusterClock {
            own,
            peers: Mutex::default(),
            agreement: Mutex::default(),
            early_poll: OnceCell::new(),
        })
    }

    /// Milliseconds by which this node's clock is ahead of the median of all known clocks, its own included. `None` if
    /// fewer than three are known.
    pub(crate) fn offset_from_median_ms(&self) -> Option<i64> {
        let own = ClockOffset::from_reading(self.own.now(), Instant::runtime_now());
        self.agreement.lock().map(|agreement| agreement.offset_from_median_ms(own))
    }

    /// Whether the local clock differs so much from the cluster's median that other nodes should lead the shards.
    pub(crate) fn is_skewed(&self) -> bool {
        self.offset_from_median_ms().is_some_and(|off| off.abs() > SKEW_TOLERANCE_MS)
    }

    /// Whether some peer's clock is known, and the local clock agrees with all that are.
    pub(crate) async fn is_confirmed(&self, transport: &dyn Transport) -> bool {
        self.early_poll.get_or_init(|| self.poll_until_a_clock_is_known(transport)).await;
        self.largest_difference_ms().is_some_and(|difference| difference <= SKEW_TOLERANCE_MS as u64)
    }

    /// Whether the peer has answered recently.
    pub(crate) fn has_responded_recently(&self, peer: NodeId) -> bool {
        self.has_responded_within(peer, PEER_DOWN_AFTER)
    }

    pub(crate) fn has_responded_within(&self, peer: NodeId, limit: Duration) -> bool {
        self.peers.lock().last_response_at(peer).is_some_and(|at| Instant::runtime_now() - at <= limit)
    }

    /// Whether the peer's clock has been sampled, and its offset is within the tolerated clock skew.
    pub(crate) fn is_peer_clock_in_tolerance(&self, peer: NodeId) -> bool {
        let now = Instant::runtime_now();
        self.peers.lock().is_peer_clock_in_tolerance(peer, ClockOffset::from_reading(self.own.now(), now), now)
    }

    /// Milliseconds by which the log timestamp `log_time` is ahead of this clock. `None` if the gap is within the
    /// normal skew between two correct clocks.
    pub(crate) fn lag_behind_log_time_ms(&self, log_time: TimeMs) -> Option<u64> {
        let ahead = log_time.0.saturating_sub(self.now().0);
        (ahead > 2 * SKEW_TOLERANCE_MS as u64).then_some(ahead)
    }

    /// A human-readable warning, if the local clock differs too much from the other nodes' clocks.
    pub(crate) fn skew_warning(&self) -> Option<String> {
        let off = self.offset_from_median_ms().filter(|off| off.abs() > SKEW_TOLERANCE_MS)?;
        let way = if off > 0 { "ahead of" } else { "behind" };
        Some(format!(
            "this node's clock is {} ms {way} the other nodes': this node leads a shard only if no other node can",
            off.abs()
        ))
    }

    /// Polls the cluster's current nodes until the returned guard is dropped.
    pub(crate) fn start_polling(self: &Arc<Self>, transport: Arc<dyn Transport>) -> PollGuard {
        let (until, mut ended) = oneshot::channel();
        let clock = self.clone();
        runtime::spawn(async move {
            let (mut rounds, mut was_off) = (0, false);
            let mut pause = Duration::ZERO;
            while runtime::within(pause, &mut ended).await.is_none() {
                join_all(transport.other_nodes().into_iter().map(|other| clock.poll_peer(other, &*transport))).await;
                rounds += 1;
                pause = if clock.update_median_clock_bounds(&transport.other_nodes()) || rounds >= STARTUP_POLLS_MAX {
                    POLL_INTERVAL
                } else {
                    STARTUP_POLL_INTERVAL
                };
                was_off = clock.report_clock_offset(was_off);
            }
        });
        PollGuard { _until: until }
    }

    async fn poll_until_a_clock_is_known(&self, transport: &dyn Transport) {
        let mut polls: FuturesUnordered<_> =
            transport.other_nodes().into_iter().map(|other| self.poll_peer(other, transport)).collect();
        while self.largest_difference_ms().is_none() && polls.next().await.is_some() {}
    }

    fn largest_difference_ms(&self) -> Option<u64> {
        let now = Instant::runtime_now();
        self.peers.lock().largest_difference_ms(ClockOffset::from_reading(self.own.now(), now), now)
    }

    async fn poll_peer(&self, other: NodeId, transport: &dyn Transport) {
        let asked = Instant::runtime_now();
        if let Some(Some(shown)) = runtime::within(POLL_TIMEOUT, transport.read_clock(other)).await {
            self.peers.lock().record_sample(other, shown, asked, Instant::runtime_now());
        }
    }

    /// Recomputes the bounds on the median clock from the samples of `others`. Returns whether all peers' clocks are known.
    fn update_median_clock_bounds(&self, others: &[NodeId]) -> bool {
        let now = Instant::runtime_now();
        let mut peers = self.peers.lock();
        peers.retain(others);
        *self.agreement.lock() = peers.median_bounds(now);
        others.iter().all(|other| peers.has_recent_sample(*other, now))
    }

    /// Updates the clock offset metric, and warns once when the local clock goes out of tolerance. Returns whether the
    /// clock is out of tolerance.
    fn report_clock_offset(&self, was_off: bool) -> bool {
        metrics::gauge!("skein_clock_off_seconds")
            .set(self.offset_from_median_ms().unwrap_or_default() as f64 / 1000.0);
        let trouble = self.skew_warning();
        if let Some(trouble) = trouble.as_ref().filter(|_| !was_off) {
            tracing::warn!("{trouble}");
        }
        trouble.is_some()
    }
}
