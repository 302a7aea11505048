//! Readiness: whether this process is a good place for a client. Its shards are probed at most twice a second.
//!
//! - It becomes ready when they make progress: all of them, or more than half in a cluster with a replica count.
//! - From then on, a shard that waits for another node does not count against it, because no process could serve that
//!   shard better. One sick node would otherwise make all of them unready.
//! - It is never ready while it has an ailment, such as being cut off (see `node::fitness`).
//!
//! A process that is not ready reports what it is waiting for, in the same words on `/readyz` and in its log (see
//! `unready`).

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU8, Ordering};
use std::time::{Duration, Instant};

use futures::future::BoxFuture;
use serde::Serialize;
use tokio::sync::Mutex;

/// How long a readiness result is cached, so that a burst of `/readyz` requests causes only one probe per shard.
const CACHE_TTL: Duration = Duration::from_millis(500);
/// The age from which a scrape renews the result. Without a balancer, nothing else may ever ask for it.
const SCRAPED_RESULT_TTL: Duration = Duration::from_secs(5);

/// Probes every shard, and returns each one's latency or error. Must finish in bounded time.
pub(crate) type ProbeShardsFn = Arc<dyn Fn() -> BoxFuture<'static, Vec<ShardProbe>> + Send + Sync>;

/// A function that returns what the process is waiting for, if known, phrased to follow the words "waiting for". The
/// function contacts no other process.
pub(crate) type WaitReasonFn = Box<dyn Fn() -> Option<String> + Send + Sync>;

/// The result of probing one shard.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
pub(crate) struct ShardProbe {
    pub shard: u16,
    pub ready: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub took_ms: Option<f64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// Descriptions of the shard's problems that do not stop it from committing log entries.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub troubles: Vec<String>,
    /// Whether nothing in this process explains a failure of the probe.
    #[serde(skip)]
    pub is_fault_elsewhere: bool,
}

/// The body of `/readyz`.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub(crate) struct ReadinessReport {
    pub ready: bool,
    pub state: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub waiting_for: Option<String>,
    pub shards: Vec<ShardProbe>,
}

const PHASE_STARTING: u8 = 0;
const PHASE_SERVING: u8 = 1;
const PHASE_DRAINING: u8 = 2;
const PHASE_DRAINED: u8 = 3;

/// Tracks whether this node is ready to receive traffic, as reported by `/readyz`.
pub(crate) struct Readiness {
    phase: AtomicU8,
    needs_every_shard: AtomicBool,
    ailment: parking_lot::Mutex<Option<String>>,
    last: Mutex<ProbeState>,
    waits: parking_lot::Mutex<WaitReasonFn>,
    /// Whether the last readiness probe passed. It is stored separately from `last`, because `last` stays locked while
    /// a probe runs.
    last_probe_passed: parking_lot::Mutex<Option<bool>>,
}

#[derive(Default)]
struct ProbeState {
    probes: Option<ProbeShardsFn>,
    otherwise: &'static str,
    was_ready: bool,
    answer: Option<(Instant, Arc<ReadinessReport>)>,
}

impl Readiness {
    /// Creates the initial state, which is not ready until [`Readiness::serve`] is called.
    pub fn starting() -> Readiness {
        let waits = parking_lot::Mutex::new(Box::new(|| None) as WaitReasonFn);
        let last_probe_passed = parking_lot::Mutex::new(None);
        let (phase, needs_every_shard) = (AtomicU8::new(PHASE_STARTING), AtomicBool::new(true));
        Readiness {
            phase,
            needs_every_shard,
            ailment: Default::default(),
            last: Mutex::default(),
            waits,
            last_probe_passed,
        }
    }

    /// Sets a fixed description of what the process is waiting for.
    pub fn wait_for(&self, what: impl Into<String>) {
        let what = what.into();
        self.set_wait_reason_source(move || Some(what.clone()));
    }

    /// Sets the callback that describes what the process is waiting for before it can become ready.
    pub fn set_wait_reason_source(&self, waits: impl Fn() -> Option<String> + Send + Sync + 'static) {
        *self.waits.lock() = Box::new(waits);
    }

    /// The reason why the process is not ready, or `None` if it is ready or shutting down. The shards are probed only
    /// if there is a sign of a problem.
    pub async fn waiting_for(&self) -> Option<String> {
        let was_unready = self.last.lock().await.answer.as_ref().is_some_and(|(_, answer)| !answer.ready);
        if self.phase.load(Ordering::Acquire) == PHASE_SERVING && !was_unready && self.current_wait_reason().is_none() {
            return None;
        }
        self.report().await.waiting_for.clone()
    }

    /// Sets the gauge `skein_ready`. An old result is renewed in the background, for the next scrape, so that only the
    /// first scrape can wait for a shard that is down.
    pub async fn sample_gauge(self: &Arc<Self>) {
        let probed_at = self.last.try_lock().ok().and_then(|last| last.answer.as_ref().map(|(at, _)| *at));
        if probed_at.is_some_and(|at| at.elapsed() >= SCRAPED_RESULT_TTL) {
            let readiness = self.clone();
            tokio::spawn(async move { readiness.report().await });
        }
        let last_probe_passed = *self.last_probe_passed.lock();
        let passed = match last_probe_passed {
            Some(passed) => passed,
            None => self.report().await.ready,
        };
        let is_serving = self.phase.load(Ordering::Acquire) == PHASE_SERVING;
        let lacks_shard = self.needs_every_shard.load(Ordering::Relaxed) && self.current_wait_reason().is_some();
        let is_ready = passed && is_serving && !lacks_shard && self.ailment().is_none();
        metrics::gauge!("skein_ready").set(f64::from(u8::from(is_ready)));
    }

    fn current_wait_reason(&self) -> Option<String> {
        (self.waits.lock())().or_else(|| self.ailment())
    }

    /// The reason why the process waits, if it is cut off or behind.
    pub fn ailment(&self) -> Option<String> {
        self.ailment.lock().clone()
    }

    pub fn set_ailment(&self, ailment: Option<String>) {
        *self.ailment.lock() = ailment;
    }

    /// From now on, determines readiness by probing the shards. The argument `otherwise` is the state name to report
    /// when a shard does not respond.
    pub async fn serve(&self, probes: ProbeShardsFn, otherwise: &'static str) {
        let mut last = self.last.lock().await;
        (last.probes, last.otherwise) = (Some(probes), otherwise);
        drop(last);
        self.phase.store(PHASE_SERVING, Ordering::Release);
    }

    /// Marks the node as draining for shutdown. It never reports that it is ready again.
    pub fn drain(&self) {
        self.phase.store(PHASE_DRAINING, Ordering::Release);
    }

    /// Whether the process has begun to shut down.
    pub fn is_draining(&self) -> bool {
        self.phase.load(Ordering::Acquire) == PHASE_DRAINING
    }

    /// Marks a serving node as not ready because an operator has drained it, or returns it to service.
    pub fn set_drained(&self, is_drained: bool) {
        let (from, to) = if is_drained { (PHASE_SERVING, PHASE_DRAINED) } else { (PHASE_DRAINED, PHASE_SERVING) };
        if self.phase.compare_exchange(from, to, Ordering::AcqRel, Ordering::Acquire).is_ok() && is_drained {
            metrics::gauge!("skein_ready").set(0.0);
        }
    }

    /// Sets whether every probed shard must commit, as it must at first, or only more than half of them.
    pub fn set_needs_every_shard(&self, needs_every_shard: bool) {
        self.needs_every_shard.store(needs_every_shard, Ordering::Relaxed);
    }

    /// Returns the readiness report. It may be cached for up to half a second.
    pub async fn report(&self) -> Arc<ReadinessReport> {
        self.readiness_report_at(Instant::now()).await
    }

    async fn readiness_report_at(&self, now: Instant) -> Arc<ReadinessReport> {
        let down =
            |state, waiting_for| Arc::new(ReadinessReport { ready: false, state, waiting_for, shards: Vec::new() });
        match self.phase.load(Ordering::Acquire) {
            PHASE_SERVING => self.probe_cached(now).await,
            PHASE_DRAINING => down("draining", None),
            PHASE_DRAINED => down("drained", None),
            _ => down("starting", self.current_wait_reason().or_else(|| Some("startup to finish".into()))),
        }
    }

    /// Probes the shards, or returns a recent cached result. The lock is held while probing, so that concurrent callers
    /// share one result.
    async fn probe_cached(&self, now: Instant) -> Arc<ReadinessReport> {
        let mut last = self.last.lock().await;
        if let Some((asked, answer)) = &last.answer
            && now.saturating_duration_since(*asked) < CACHE_TTL
        {
            return answer.clone();
        }
        let shards = match &last.probes {
            Some(probes) => probes().await,
            None => Vec::new(),
        };
        let failed = shards.iter().filter(|shard| !shard.ready).count();
        let is_excused = |shard: &&ShardProbe| last.was_ready && shard.is_fault_elsewhere;
        let counted = shards.iter().filter(|shard| !shard.ready && !is_excused(shard)).count();
        let passes = 2 * counted < shards.len() && (counted == 0 || !self.needs_every_shard.load(Ordering::Relaxed));
        let ready = passes && self.ailment().is_none();
        last.was_ready |= ready;
        *self.last_probe_passed.lock() = Some(ready);
        let state = match (ready, failed) {
            (true, 0) => "ready",
            (true, _) => "degraded",
            (false, _) => last.otherwise,
        };
        let waiting_for = if ready { None } else { self.current_wait_reason().or_else(|| first_failure(&shards)) };
        let answer = Arc::new(ReadinessReport { ready, state, waiting_for, shards });
        last.answer = Some((now, answer.clone()));
        answer
    }
}

fn first_failure(shards: &[ShardProbe]) -> Option<String> {
    let failed = shards.iter().find(|shard| !shard.ready)?;
    Some(format!("shard {} to commit: {}", failed.shard, failed.reason.as_deref().unwrap_or("reason unknown")))
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::AtomicUsize;

    use futures::FutureExt;

    use super::*;

    fn probe(shard: u16, ready: bool) -> ShardProbe {
        ShardProbe { shard, ready, ..ShardProbe::default() }
    }

    fn mock_probe_with_call_counter(asked: Arc<AtomicUsize>, shards: Vec<ShardProbe>) -> ProbeShardsFn {
        Arc::new(move || {
            asked.fetch_add(1, Ordering::Relaxed);
            let shards = shards.clone();
            async move { shards }.boxed()
        })
    }

    #[tokio::test]
    async fn a_node_is_ready_only_between_startup_and_shutdown_while_every_shard_commits() {
        let readiness = Readiness::starting();
        assert_eq!(readiness.report().await.state, "starting");
        readiness.serve(mock_probe_with_call_counter(Arc::default(), vec![probe(1, true), probe(2, true)]), "no").await;
        readiness.set_drained(true);
        assert_eq!(readiness.report().await.state, "drained");
        readiness.set_drained(false);
        assert!(readiness.report().await.ready);
        readiness.drain();
        readiness.set_drained(false);
        assert_eq!(readiness.report().await.state, "draining");
    }

    #[tokio::test]
    async fn the_report_names_the_shard_that_cannot_commit() {
        let readiness = Readiness::starting();
        readiness
            .serve(mock_probe_with_call_counter(Arc::default(), vec![probe(1, true), probe(2, false)]), "no")
            .await;
        let report = readiness.report().await;
        assert!(!report.ready);
        assert_eq!(report.shards.iter().find(|shard| !shard.ready).unwrap().shard, 2);
    }

    #[tokio::test]
    async fn waiting_for_does_not_probe_a_healthy_node_and_returns_the_reason_for_an_unready_node() {
        let (readiness, asked) = (Readiness::starting(), Arc::new(AtomicUsize::new(0)));
        readiness.wait_for("the journal");
        assert_eq!(readiness.waiting_for().await.as_deref(), Some("the journal"));
        readiness.set_wait_reason_source(|| None);
        let full = ShardProbe { reason: Some("no space".into()), ..probe(2, false) };
        readiness.serve(mock_probe_with_call_counter(asked.clone(), vec![probe(1, true), full]), "no").await;
        assert_eq!((readiness.waiting_for().await, asked.load(Ordering::Relaxed)), (None, 0));
        assert_eq!(readiness.report().await.waiting_for.as_deref(), Some("shard 2 to commit: no space"));
        assert_eq!(readiness.waiting_for().await, readiness.report().await.waiting_for);
    }

    #[tokio::test]
    async fn with_a_replica_count_a_node_is_ready_while_more_than_half_of_its_shards_commit() {
        for (committing, expected) in [(4, (true, "ready")), (3, (true, "degraded")), (2, (false, "no"))] {
            let (readiness, shards) = (Readiness::starting(), (0..4).map(|shard| probe(shard, shard < committing)));
            readiness.set_needs_every_shard(false);
            readiness.serve(mock_probe_with_call_counter(Arc::default(), shards.collect()), "no").await;
            let report = readiness.report().await;
            assert_eq!((report.ready, report.state), expected);
        }
    }

    #[tokio::test]
    async fn a_fault_elsewhere_delays_readiness_but_does_not_end_it() {
        let (readiness, mut now) = (Readiness::starting(), Instant::now());
        for (commits, ailment, state) in
            [(false, None, "no"), (true, None, "ready"), (false, None, "degraded"), (true, Some("its peers"), "no")]
        {
            let shard = ShardProbe { is_fault_elsewhere: true, ..probe(0, commits) };
            readiness.serve(mock_probe_with_call_counter(Arc::default(), vec![shard]), "no").await;
            readiness.set_ailment(ailment.map(String::from));
            now += CACHE_TTL;
            assert_eq!(readiness.readiness_report_at(now).await.state, state);
        }
    }

    #[tokio::test]
    async fn a_node_without_shards_is_not_ready() {
        let readiness = Readiness::starting();
        readiness.serve(mock_probe_with_call_counter(Arc::default(), Vec::new()), "no").await;
        assert!(!readiness.report().await.ready);
    }

    #[tokio::test]
    async fn a_burst_of_probes_costs_one_commit_each_half_second() {
        let (readiness, asked, start) = (Readiness::starting(), Arc::new(AtomicUsize::new(0)), Instant::now());
        readiness.serve(mock_probe_with_call_counter(asked.clone(), vec![probe(1, true)]), "no").await;
        let mut counts = Vec::new();
        for ms in [0, 1, 499, 500, 999, 1000] {
            readiness.readiness_report_at(start + Duration::from_millis(ms)).await;
            counts.push(asked.load(Ordering::Relaxed));
        }
        assert_eq!(counts, [1, 1, 1, 2, 2, 3]);
    }
}
