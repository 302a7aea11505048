//! Executes a fault plan.
//!
//! Invariants, which hold even when faults overlap: at any time, each process has at most one fault, at most one fault
//! changes the cluster map, and at most one fault destroys data.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::AtomicU16;
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use futures::future::try_join_all;
use parking_lot::Mutex;
use rand::SeedableRng;
use rand::rngs::SmallRng;
use tokio::sync::{Mutex as AsyncMutex, OwnedMutexGuard};
use tokio::time::{sleep, sleep_until};

use super::cluster::Cluster;
use super::fault::FaultKind;
use super::history::{Fault, Replica};
use super::membership::is_settled;
use super::partition::Cut;
use super::plan::{Injection, RECOVERY_GAP};
use super::recorder::Recorder;
use crate::harness::child::{POLL_INTERVAL, START_TIMEOUT};

/// A longer pause is healed only once the node has caught up. Otherwise a device could wait through two pauses without
/// being served in between, which the limit on silence does not allow for.
const BRIEF_PAUSE_MAX: Duration = Duration::from_secs(5);

/// Injects faults into a cluster.
pub struct Injector {
    pub(super) cluster: Arc<Mutex<Cluster>>,
    pub(super) recorder: Arc<Recorder>,
    /// Whether faults of different processes may be active at the same time.
    pub(super) may_overlap: bool,
    /// Whether the test also kills nodes while they are joining or leaving the cluster.
    pub(super) kills_changing_nodes: bool,
    /// The number of splits that the run has made.
    pub(super) splits_made: AtomicU16,
    /// One lock per process, held while a fault is active on that process.
    processes: Mutex<BTreeMap<Replica, Arc<AsyncMutex<()>>>>,
    /// A lock that is held from when a fault destroys one replica's data until that fault is over, so that such faults
    /// do not overlap.
    redundancy: AsyncMutex<()>,
}

impl Injector {
    /// Creates an injector for one fault at a time.
    pub fn sequential(cluster: &Arc<Mutex<Cluster>>, recorder: &Arc<Recorder>) -> Injector {
        Injector {
            cluster: cluster.clone(),
            recorder: recorder.clone(),
            may_overlap: false,
            kills_changing_nodes: false,
            splits_made: AtomicU16::new(0),
            processes: Mutex::default(),
            redundancy: AsyncMutex::default(),
        }
    }

    /// Creates an injector for the overlapping faults of `plan`.
    pub fn overlapping(cluster: &Arc<Mutex<Cluster>>, recorder: &Arc<Recorder>, plan: &[Injection]) -> Injector {
        let kills_changing_nodes = plan.iter().any(|injection| injection.kind == FaultKind::Kill);
        Injector { may_overlap: true, kills_changing_nodes, ..Injector::sequential(cluster, recorder) }
    }

    /// Injects each fault at its planned time, or [`RECOVERY_GAP`] after the previous one was healed if that is later.
    /// Returns when all are healed. Faults that would not be over by `end` are skipped.
    pub async fn inject_in_turn(self, plan: Vec<Injection>, end: Duration) -> anyhow::Result<()> {
        let began = tokio::time::Instant::now();
        let mut soonest = began;
        for injection in plan {
            let begins = soonest.max(began + injection.at);
            if begins + injection.lasts > began + end {
                break;
            }
            sleep_until(begins).await;
            self.run_fault(injection).await?;
            soonest = tokio::time::Instant::now() + RECOVERY_GAP;
        }
        Ok(())
    }

    /// Injects each fault at its planned time, even if other faults are active, unless it may not overlap with one of
    /// them and must wait. Returns when all are healed. Faults that have waited beyond `end` are skipped.
    pub async fn inject_overlapping(self, plan: Vec<Injection>, end: Option<Duration>) -> anyhow::Result<()> {
        let (began, injector) = (tokio::time::Instant::now(), &self);
        let mut queues: BTreeMap<Replica, Vec<Injection>> = BTreeMap::new();
        for injection in plan {
            let queue = if injection.kind.changes_cluster_map() { Replica::ALL } else { injection.replica };
            queues.entry(queue).or_default().push(injection);
        }
        let in_order = |injections: Vec<Injection>| async move {
            for injection in injections {
                sleep_until(began + injection.at).await;
                if end.is_some_and(|end| began.elapsed() > end) {
                    break;
                }
                injector.run_fault(injection).await?;
            }
            anyhow::Ok(())
        };
        try_join_all(queues.into_values().map(in_order)).await.map(drop)
    }

    /// Injects one fault, heals it and records it.
    pub(super) async fn run_fault(&self, injection: Injection) -> anyhow::Result<()> {
        let Injection { replica, kind, mut lasts, .. } = injection;
        let _redundancy = if kind.destroys_data() { Some(self.redundancy.lock().await) } else { None };
        let targets = match kind.hits_zone() {
            true => with_cluster(&self.cluster, move |cluster| Ok(cluster.zone_mates(replica))).await?,
            false => vec![replica],
        };
        // The targets are in ascending order, so two faults cannot wait for each other's locks.
        let mut processes = Vec::with_capacity(targets.len());
        for target in &targets {
            processes.push(self.lock_process(*target).await);
        }
        if kind == FaultKind::SyncLies {
            // Faked fsyncs have no visible effect until the disk loses power, so the power loss counts as the start of
            // the fault.
            with_cluster(&self.cluster, move |cluster| cluster.fake_syncs(replica)).await?;
            sleep(lasts).await;
        }
        let leaders = targets.clone();
        let look = move |cluster: &mut Cluster| {
            cluster.scrape_metrics();
            Ok(leaders.iter().flat_map(|leader| cluster.led_by(*leader)).collect::<BTreeSet<u16>>())
        };
        let shards = with_cluster(&self.cluster, look).await?.into_iter().collect();
        self.recorder.record_disruption();
        let holds = if kind.is_multi_step() {
            let (began, process) = (Instant::now(), processes.remove(0));
            let completed = self.recorder.disrupting(self.run_multi_step_fault(&injection, process)).await;
            completed.with_context(|| format!("{} of {}", kind.name(), kind.target_name(replica)))?;
            lasts = began.elapsed();
            began
        } else if kind.hits_zone() {
            self.lose_zone(kind, &targets, lasts).await?
        } else {
            self.inject_and_heal(injection).await?
        };
        self.recorder.record_disruption();
        let (from_ns, healed_ns) = (self.recorder.ns_at(holds), Some(self.recorder.now_ns()));
        self.recorder.record_fault(Fault { kind, replica, from_ns, healed_ns, shards });
        print_fault(kind, replica, Duration::from_nanos(from_ns), lasts);
        Ok(())
    }

    /// Waits until a process has no other fault. It gets no other fault until the guard is dropped.
    pub(super) async fn lock_process(&self, process: Replica) -> OwnedMutexGuard<()> {
        let lock = self.processes.lock().entry(process).or_default().clone();
        lock.lock_owned().await
    }

    /// Injects a fault and later heals it. Returns the time at which the fault took effect.
    async fn inject_and_heal(&self, injection: Injection) -> anyhow::Result<Instant> {
        let (Injection { replica, kind, lasts, cuts, .. }, cluster) = (injection, &self.cluster);
        // Record the start time only once the fault is in effect. Otherwise a message acknowledged just before the fault
        // would count as a recovery.
        let mut holds = with_cluster(cluster, move |cluster| cluster.inject_fault(replica, kind)).await?;
        self.recorder.notify_fault_active();
        match kind {
            FaultKind::Partition => holds = run_partition(replica, cuts, cluster, &self.recorder).await?,
            FaultKind::SyncLies => {}
            FaultKind::NoFiles => self.use_up_journal_file(replica, lasts).await?,
            _ => sleep(lasts).await,
        }
        match kind {
            FaultKind::Power if self.may_overlap => {
                self.with_node(replica, |node| node.disk_image()?.mount()).await?;
                restart_and_wait_until_ready(replica, kind, cluster).await?
            }
            FaultKind::Kill | FaultKind::KillGateway if self.may_overlap => {
                restart_and_wait_until_ready(replica, kind, cluster).await?
            }
            _ => with_cluster(cluster, move |cluster| cluster.heal(replica, kind)).await?,
        }
        if kind == FaultKind::Pause && lasts > BRIEF_PAUSE_MAX && !self.may_overlap {
            self.retry(|| self.with_node(replica, |node| node.ensure_caught_up())).await?;
        }
        if kind == FaultKind::SyncLies && self.with_node(replica, |node| Ok(node.binary.is_none())).await? {
            // A node that finds its journal corrupt joins the cluster again. It reports ready shortly before it becomes
            // a voter, so wait until the membership change is complete.
            self.wait_for_node_report(replica, is_settled).await?;
        }
        Ok(holds)
    }

    /// Runs a fault that has several steps. `process` is a lock on the node: once it is dropped, other faults may be
    /// injected into that node.
    async fn run_multi_step_fault(&self, injection: &Injection, process: OwnedMutexGuard<()>) -> anyhow::Result<()> {
        let &Injection { at, replica, kind, lasts, .. } = injection;
        let chance = &mut SmallRng::seed_from_u64(at.as_millis() as u64);
        with_cluster(&self.cluster, Cluster::ensure_all_running).await?;
        self.recorder.notify_fault_active();
        match kind {
            FaultKind::SlowDisk => self.slow_down_disk(replica, lasts).await,
            FaultKind::FullDisk => self.fill_disk(replica, lasts).await,
            FaultKind::CorruptSegment => self.corrupt_segment(replica, chance).await,
            FaultKind::CorruptJournal => self.corrupt_journal(replica, chance).await,
            FaultKind::Replace => self.replace_node(replica, process, chance).await,
            FaultKind::Remove => self.add_and_remove_node(replica, process, chance).await,
            FaultKind::Drain => self.drain_node_then_return_to_service(replica, process, lasts).await,
            FaultKind::LostDisk => self.replace_lost_disk(replica, chance).await,
            FaultKind::Move => self.move_replica(replica, process, chance).await,
            FaultKind::Split => self.split_shard(replica, process, chance).await,
            FaultKind::Grow => self.grow(replica, process, chance).await,
            FaultKind::NewAddress => self.move_to_new_address(replica).await,
            _ => anyhow::bail!("the fault {} cannot be run as a multi-step procedure", kind.name()),
        }
    }
}

/// Starts a killed process and waits until it is ready. The cluster's mutex is not held while waiting, because the
/// process may become ready only after another fault is healed.
pub(super) async fn restart_and_wait_until_ready(
    replica: Replica,
    kind: FaultKind,
    cluster: &Arc<Mutex<Cluster>>,
) -> anyhow::Result<()> {
    let (location, http) = with_cluster(cluster, move |cluster| cluster.spawn(replica)).await?;
    let deadline = Instant::now() + START_TIMEOUT;
    loop {
        let location = location.clone();
        if tokio::task::spawn_blocking(move || location.is_ready(http)).await? {
            return Ok(());
        }
        with_cluster(cluster, Cluster::ensure_all_running).await?;
        ensure!(
            Instant::now() < deadline,
            "{} was not ready within {} s",
            kind.target_name(replica),
            START_TIMEOUT.as_secs()
        );
        sleep(POLL_INTERVAL).await;
    }
}

/// Applies a partition's phases in sequence. Returns the time at which the first took effect.
async fn run_partition(
    replica: Replica,
    cuts: Vec<(Cut, Duration)>,
    cluster: &Arc<Mutex<Cluster>>,
    recorder: &Recorder,
) -> anyhow::Result<Instant> {
    let mut holds = None;
    for (cut, time) in cuts {
        with_cluster(cluster, move |cluster| cluster.set_partition(replica, cut)).await?;
        holds.get_or_insert_with(Instant::now);
        recorder.notify_fault_active();
        sleep(time).await;
    }
    holds.context("the planned network partition has an empty list of phases")
}

/// Runs `act` on the locked cluster in a blocking thread, because starting, querying and waiting for processes would
/// block an async worker.
pub async fn with_cluster<T: Send + 'static>(
    cluster: &Arc<Mutex<Cluster>>,
    act: impl FnOnce(&mut Cluster) -> anyhow::Result<T> + Send + 'static,
) -> anyhow::Result<T> {
    let cluster = cluster.clone();
    tokio::task::spawn_blocking(move || act(&mut cluster.lock()))
        .await
        .context("the task that injects a fault failed")?
}

fn print_fault(kind: FaultKind, replica: Replica, from: Duration, lasts: Duration) {
    let (from, lasts) = (from.as_secs_f64(), lasts.as_secs_f64());
    eprintln!("torture: at {from:.1} s: {} of {}, for {lasts:.1} s", kind.name(), kind.target_name(replica));
}
