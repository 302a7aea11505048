//! Overload detection and load shedding.
//!
//! A gateway samples the latency of message sends. This works whether the core node is local or remote. The gateway is
//! overloaded when many messages are sent and most are either refused as `busy` or slow. A send is slow if its latency
//! exceeds that of the fastest send by more than `abuse.overload_delay`. Comparing with the fastest send separates
//! queueing delay from disk and network latency.
//!
//! Invariants: message sends are never shed, and never wait for a lock in this module. Shedding stops within a second
//! after the load ends.

use std::sync::Arc;
use std::time::{Duration, Instant};

use fanout::service::SendOutcome;
use fanout::{Code, RequestError};
use parking_lot::Mutex;
use skein_protocol::operation::Operation;
use tokio::sync::Semaphore;

use crate::backend::Answer;

/// The window over which latency samples are evaluated. Two slow windows in a row count as overload; a single one may
/// be a failover.
const SAMPLE_WINDOW: Duration = Duration::from_millis(500);
/// Minimum number of sampled messages for a sampling interval to count as overloaded. With fewer messages, any slowness
/// has a cause other than load.
const OVERLOAD_SAMPLE_MESSAGES_MIN: usize = 64;
/// How long load shedding continues after overload was last detected, if the load persists. Shedding itself makes sends
/// fast again, so it must not stop as soon as latency recovers.
const SHEDDING_DURATION: Duration = Duration::from_secs(5);
/// During load shedding, a finished read keeps its concurrency permit for a further period: the read's duration times
/// this factor. That leaves 80 % of the time for sends.
const READ_COOLDOWN_FACTOR: u32 = 4;
const READ_COOLDOWN_MAX: Duration = Duration::from_millis(200);
/// How long a read request waits for a permit during overload before it is refused.
const READ_WAIT_MAX: Duration = Duration::from_secs(5);
const RETRY_AFTER: Duration = Duration::from_secs(2);

/// Detects whether a gateway is overloaded, and holds the state needed to shed load.
pub(crate) struct LoadShedder {
    detector: Mutex<OverloadDetector>,
    turns: Arc<Semaphore>,
}

impl LoadShedder {
    pub(super) fn new(delay_max: Duration, workers: usize) -> LoadShedder {
        LoadShedder {
            detector: Mutex::new(OverloadDetector::new(delay_max)),
            turns: Arc::new(Semaphore::new(workers.max(2))),
        }
    }

    /// Reports the outcome and latency of a sampled send request to the overload detector. The request started at
    /// `began`.
    pub(crate) fn observe(&self, outcomes: &[SendOutcome], began: Instant, now: Instant) {
        let is_busy = outcomes.iter().any(|outcome| outcome.as_ref().is_err_and(|fault| fault.code == Code::Busy));
        if !is_busy && !outcomes.iter().any(Result::is_ok) {
            return;
        }
        let latency = (!is_busy).then(|| now.saturating_duration_since(began));
        if self.detector.try_lock().is_some_and(|mut detector| detector.observe(outcomes.len(), latency, now)) {
            tracing::warn!(
                "overloaded: dropping or delaying typing, presence and history requests to prioritize message sends"
            );
        }
    }

    /// Whether the gateway is overloaded.
    pub(crate) fn is_shedding(&self) -> bool {
        self.detector.lock().is_shedding(Instant::now())
    }

    /// Whether this request must be dropped or deferred because of overload. If so, it is counted in the metrics.
    pub(crate) fn should_shed(&self, operation: Operation) -> bool {
        use Operation::{AskPresence, History, SearchMessages, Typing, WatchGroup, WatchPresence};
        let sheds = matches!(operation, Typing | AskPresence | WatchPresence | History | SearchMessages | WatchGroup)
            && self.is_shedding();
        if sheds {
            metrics::counter!("skein_requests_shed_total", "operation" => operation.name()).increment(1);
        }
        sheds
    }

    /// Runs a read request during overload, throttled so that most of the time is left for message sends.
    pub(crate) async fn throttle_read(&self, answer: impl Future<Output = Answer>) -> Answer {
        let overloaded = |_| RequestError::later(Code::Busy, "the server is overloaded; retry later", RETRY_AFTER);
        let turn =
            tokio::time::timeout(READ_WAIT_MAX, Arc::clone(&self.turns).acquire_owned()).await.map_err(overloaded)?;
        let began = Instant::now();
        let answer = answer.await;
        if self.is_shedding() {
            let rest = (began.elapsed() * READ_COOLDOWN_FACTOR).min(READ_COOLDOWN_MAX);
            tokio::spawn(async move {
                tokio::time::sleep(rest).await;
                drop(turn);
            });
        }
        answer
    }
}

/// Decides from sampled send latencies whether to shed load. Callers pass in the current time.
struct OverloadDetector {
    delay_max: Duration,
    fastest: Duration,
    window: Option<SampleWindow>,
    was_slow: bool,
    overloaded_at: Option<Instant>,
    shedding_until: Option<Instant>,
}

struct SampleWindow {
    began: Instant,
    messages: usize,
    slow: usize,
}

impl OverloadDetector {
    fn new(delay_max: Duration) -> OverloadDetector {
        let fastest = Duration::MAX;
        OverloadDetector {
            delay_max,
            fastest,
            window: None,
            was_slow: false,
            overloaded_at: None,
            shedding_until: None,
        }
    }

    /// Records a send. Its latency is `None` if it was refused as `busy`. Returns whether an overload has begun.
    fn observe(&mut self, messages: usize, latency: Option<Duration>, now: Instant) -> bool {
        let ended = self.window.take_if(|window| now >= window.began + SAMPLE_WINDOW);
        let has_begun = ended.is_some_and(|window| self.evaluate_window(&window, now));
        self.fastest = self.fastest.min(latency.unwrap_or(Duration::MAX));
        let is_slow = latency.is_none_or(|latency| latency - self.fastest > self.delay_max);
        let window = self.window.get_or_insert(SampleWindow { began: now, messages: 0, slow: 0 });
        window.messages += messages;
        window.slow += if is_slow { messages } else { 0 };
        has_begun
    }

    fn evaluate_window(&mut self, window: &SampleWindow, now: Instant) -> bool {
        let is_loaded = window.messages >= OVERLOAD_SAMPLE_MESSAGES_MIN && now < window.began + 4 * SAMPLE_WINDOW;
        let is_slow = is_loaded && 2 * window.slow > window.messages && !self.delay_max.is_zero();
        let is_overloaded = std::mem::replace(&mut self.was_slow, is_slow) && is_slow;
        let has_begun = is_overloaded && self.overloaded_at.is_none_or(|at| now > at + 2 * SHEDDING_DURATION);
        if is_overloaded {
            self.overloaded_at = Some(now);
        }
        if is_loaded && self.overloaded_at.is_some_and(|at| now < at + SHEDDING_DURATION) {
            self.shedding_until = Some(now + 2 * SAMPLE_WINDOW);
        }
        has_begun
    }

    fn is_shedding(&self, now: Instant) -> bool {
        self.shedding_until.is_some_and(|until| now < until)
    }
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};
    use std::task::{Context, Waker};

    use bytes::Bytes;

    use super::*;

    const DELAY_MAX: Duration = Duration::from_millis(50);

    /// Feeds phases of load to an overload detector. Each phase is (duration in tenths of a second, messages per tenth,
    /// latency in ms). Returns, for each phase, whether the detector is shedding load at its end.
    fn shedding_after_each_phase(delay_max: Duration, phases: &[(u32, usize, Option<u64>)]) -> Vec<bool> {
        let (mut detector, mut now) = (OverloadDetector::new(delay_max), Instant::now());
        let run = |&(tenths, messages, latency): &(u32, usize, Option<u64>)| {
            for _ in 0..tenths {
                now += Duration::from_millis(100);
                detector.observe(messages, latency.map(Duration::from_millis), now);
            }
            detector.is_shedding(now)
        };
        phases.iter().map(run).collect()
    }

    #[test]
    fn sustained_queueing_or_refusals_start_shedding_which_continues_after_they_stop() {
        for slow in [Some(200), None] {
            let phases = [(10, 100, Some(2)), (20, 100, slow), (30, 100, Some(2)), (40, 100, Some(2))];
            assert_eq!(shedding_after_each_phase(DELAY_MAX, &phases), [false, true, true, false]);
            assert_eq!(shedding_after_each_phase(Duration::ZERO, &phases), [false; 4]);
        }
    }

    #[test]
    fn shedding_stops_when_the_load_ends() {
        assert_eq!(shedding_after_each_phase(DELAY_MAX, &[(20, 100, None), (15, 1, Some(2))]), [true, false]);
    }

    #[test]
    fn high_base_latency_a_short_stall_and_a_few_slow_sends_are_not_overload() {
        assert_eq!(shedding_after_each_phase(DELAY_MAX, &[(100, 100, Some(150))]), [false]);
        assert_eq!(
            shedding_after_each_phase(DELAY_MAX, &[(10, 100, Some(2)), (5, 900, Some(900)), (10, 100, Some(2))]),
            [false; 3]
        );
        assert_eq!(shedding_after_each_phase(DELAY_MAX, &[(10, 1, Some(2)), (100, 1, Some(900))]), [false; 2]);
    }

    #[tokio::test]
    async fn throttled_reads_wait_for_a_permit() {
        let (overload, mut cx) = (LoadShedder::new(DELAY_MAX, 2), Context::from_waker(Waker::noop()));
        let mut running =
            vec![Box::pin(overload.throttle_read(pending())), Box::pin(overload.throttle_read(pending()))];
        assert!(running.iter_mut().all(|read| read.as_mut().poll(&mut cx).is_pending()));
        let mut third = Box::pin(overload.throttle_read(ready(Ok(Bytes::new()))));
        assert!(third.as_mut().poll(&mut cx).is_pending());
        running.pop();
        assert_eq!(third.await, Ok(Bytes::new()));
    }
}
