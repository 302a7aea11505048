//! Drives one run: starts nodes, creates users, applies load and faults, lets requests finish and reads everything
//! back.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, anyhow};
use futures::future::OptionFuture;
use hashbrown::HashSet;
use parking_lot::Mutex;
use rand::SeedableRng;
use rand::rngs::SmallRng;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::Args;
use super::action::{MESSAGES_PER_ACTION, SINGLE_MESSAGES_PER_ACTION};
use super::cluster::{Cluster, ClusterOptions};
use super::device::{Device, Phase};
use super::fault::FaultKind;
use super::features::{Feature, Features, Files, Ledger, Receiver};
use super::finding::Finding;
use super::inject::Injector;
use super::network::LoadBalancer;
use super::plan::{FAULT_FREE_MARGIN, Injection};
use super::population::Population;
use super::probe::{PROBES, ProbeClientState};
use super::read_back::read_back;
use super::recorder::Recorder;
use super::upgrade::RollingUpgrade;
use crate::common::exit::Failure;
use crate::common::output::GlobalOptions;
use crate::common::signals::ShutdownSignals;
use crate::harness::disk_syncs::SyncBucket;
use crate::harness::interrupt::next_interrupt;

/// How long after the planned end of the load the remaining faults may take to be healed. The load continues meanwhile.
const LAST_FAULT_TIMEOUT: Duration = Duration::from_secs(300);
/// How long the test waits, after the last fault, for all requests in flight to finish.
const IN_FLIGHT_REQUESTS_TIMEOUT: Duration = Duration::from_secs(60);
/// Timeout for all clients to receive every record that the final read of the replicas returned. The checker reports
/// any record still missing.
const FINAL_DELIVERY_TIMEOUT: Duration = Duration::from_secs(20);

/// The results of a torture run, other than its recorded history of events.
pub struct RunOutcome {
    /// Histogram of journal fsync durations on all nodes.
    pub syncs: Vec<SyncBucket>,
    /// The reason why the run was abandoned, if that happened before the conversations were read back for checking.
    pub given_up: Option<Finding>,
    /// The results of the files and of `--with`.
    pub features: Ledger,
}

/// Performs a torture run. Ctrl-C and SIGTERM abort the run and kill its nodes. Even then, the recorder keeps all
/// events recorded so far.
pub async fn run(
    args: &Args,
    globals: &GlobalOptions,
    seed: u64,
    plan: Vec<Injection>,
    recorder: &Arc<Recorder>,
) -> Result<RunOutcome, Failure> {
    // Install the signal handlers first, so that an interrupt cannot leave processes or files behind.
    let mut signals = ShutdownSignals::listen()?;
    tokio::select! {
        outcome = start_cluster_and_run(args, globals, seed, plan, recorder) => outcome,
        () = next_interrupt(&mut signals) => Err(Failure::Interrupted),
    }
}

async fn start_cluster_and_run(
    args: &Args,
    globals: &GlobalOptions,
    seed: u64,
    plan: Vec<Injection>,
    recorder: &Arc<Recorder>,
) -> Result<RunOutcome, Failure> {
    let after_upgrade = (args.upgrade && args.nodes > 1).then_some(FaultKind::Remove);
    let wanted = ClusterOptions {
        spec: args.cluster_spec(),
        gateways: args.gateways,
        // Make the path absolute, because a bare file name would be looked up in PATH.
        binary: args.server_binary.as_ref().map(std::path::absolute).transpose()?,
        arguments: args.server_arguments(),
        faults: plan.iter().map(|injection| injection.kind).chain(after_upgrade).collect(),
        network: args.network,
    };
    let cluster = tokio::task::spawn_blocking(move || Cluster::start(&wanted)).await??;
    let cluster = Arc::new(Mutex::new(cluster));
    let outcome = run_load_and_faults(args, globals, seed, plan, &cluster, recorder).await;
    cluster.lock().kill_all_nodes();
    if let Some(dir) = &args.logs {
        cluster.lock().copy_logs(dir).with_context(|| format!("cannot copy the logs to {}", dir.display()))?;
    }
    outcome
}

async fn run_load_and_faults(
    args: &Args,
    globals: &GlobalOptions,
    seed: u64,
    plan: Vec<Injection>,
    cluster: &Arc<Mutex<Cluster>>,
    recorder: &Arc<Recorder>,
) -> Result<RunOutcome, Failure> {
    // The webhook must see the conversations from their first record on.
    let webhook = subscribe_webhook(args, cluster).await?;
    let mut population = population(args, globals, seed, cluster, recorder).await?;
    let (phase, phases) = watch::channel(Phase::Load);
    let (settled, mut settling) = mpsc::channel(population.people.len());
    let entries = cluster.lock().all_client_addresses();
    let balancer = args.failover.then(|| LoadBalancer::new(entries.iter().copied())).transpose()?;
    let place = (entries.clone(), cluster.lock().data_dir());
    let features = OptionFuture::from((!args.with.is_empty()).then(|| Features::start(&args.with, place, webhook)));
    let features = features.await.transpose()?;
    // Another release may not replicate files. After an upgrade, those that it has stored must be safe too.
    let has_files = args.server_binary.is_none() || args.upgrade;
    let files = OptionFuture::from(has_files.then(|| Files::start(cluster, entries.clone()))).await.transpose()?;
    recorder.begin_load();
    let mut devices =
        spawn_clients(args, seed, (&population, &entries, balancer.as_ref()), recorder, &phases, &settled)?;
    let end = args.duration.saturating_sub(FAULT_FREE_MARGIN);
    let mut faults = match args.server_binary.as_ref().filter(|_| args.upgrade) {
        Some(older) => {
            let (older, nodes, gateways) = (std::path::absolute(older)?, args.nodes, args.gateways);
            let (cluster, recorder) = (cluster.clone(), recorder.clone());
            tokio::spawn(RollingUpgrade { older, nodes, gateways, cluster, recorder }.run(end))
        }
        None if args.allows_overlapping_faults() => {
            // With an explicit fault schedule there is no deadline: the schedule is carried out in full, however long
            // that takes.
            let end = args.schedule.is_none().then_some(end);
            tokio::spawn(Injector::overlapping(cluster, recorder, &plan).inject_overlapping(plan, end))
        }
        None => tokio::spawn(Injector::sequential(cluster, recorder).inject_in_turn(plan, end)),
    };
    let healed = async {
        let made = timeout(args.duration + LAST_FAULT_TIMEOUT, &mut faults).await;
        let made = made.context("timed out waiting for the last fault to be healed")?;
        Ok::<_, Failure>(made.context("the task that injects faults failed")??)
    };
    let loaded = tokio::try_join!(wait_for_load_duration(args.duration, &mut devices, recorder), healed);
    recorder.end_load();
    loaded?;
    let syncs = {
        let mut cluster = cluster.lock();
        cluster.ensure_all_running()?;
        cluster.scrape_metrics();
        cluster.syncs()
    };
    phase.send_replace(Phase::Settle);
    let given_up = wait_for_pending_responses(&mut settling, &mut devices).await?;
    if given_up.is_some() {
        return Ok(RunOutcome { syncs, given_up, features: Ledger::default() });
    }
    population.listen.extend(cluster.lock().added_addresses());
    let heads = Arc::new(read_back(&population, recorder).await?);
    phase.send_replace(Phase::Finish(heads.clone()));
    wait_for_clients_to_finish(&mut devices).await?;
    let features = OptionFuture::from(features.map(|features| features.finish(&heads))).await.transpose()?;
    let mut features = features.unwrap_or_default();
    OptionFuture::from(files.map(|files| files.finish(&mut features))).await.transpose()?;
    cluster.lock().ensure_all_running()?;
    let events = recorder.event_count().context("the event buffer is full: use a shorter run, or a lower --rate")?;
    eprintln!("torture: {events} events");
    Ok(RunOutcome { syncs, given_up, features })
}

async fn subscribe_webhook(args: &Args, cluster: &Arc<Mutex<Cluster>>) -> Result<Option<Receiver>, Failure> {
    if !args.with.contains(&Feature::Webhook) {
        return Ok(None);
    }
    let (locations, server, dir) = {
        let cluster = cluster.lock();
        (cluster.networks(), cluster.listen()[0], cluster.data_dir())
    };
    Receiver::subscribe(&locations, server, &dir).await.map(Some)
}

async fn population(
    args: &Args,
    globals: &GlobalOptions,
    seed: u64,
    cluster: &Arc<Mutex<Cluster>>,
    recorder: &Arc<Recorder>,
) -> Result<Population, Failure> {
    let (listen, data_dir) = {
        let cluster = cluster.lock();
        (cluster.listen(), cluster.data_dir())
    };
    Population::build((listen, data_dir), globals, (args.users, args.groups, seed), recorder).await
}

fn spawn_clients(
    args: &Args,
    seed: u64,
    (population, entries, balancer): (&Population, &[SocketAddr], Option<&LoadBalancer>),
    recorder: &Arc<Recorder>,
    phases: &watch::Receiver<Phase>,
    settled: &mpsc::Sender<logstore::id::UserId>,
) -> std::io::Result<JoinSet<anyhow::Result<()>>> {
    let mut devices = JoinSet::new();
    let messages_a_choice = if args.single_messages { SINGLE_MESSAGES_PER_ACTION } else { MESSAGES_PER_ACTION };
    for (number, person) in population.people.iter().enumerate() {
        let device = Device {
            user: person.user,
            token: person.token.clone(),
            listen: entries.to_vec(),
            first_entry: Some(number % entries.len()),
            failover: balancer.map(|balancer| balancer.open_round_robin_port(number)).transpose()?,
            keeps_connection: args.keep_connections,
            sends_singly: args.single_messages,
            rooms: population.rooms_of(person.user),
            probe: (number < PROBES).then(|| ProbeClientState {
                at: number % population.listen.len(),
                of_shards: population.of_shards.values().copied().collect(),
                faults: recorder.faults(),
            }),
            pace: Duration::from_secs_f64(f64::from(args.users) * messages_a_choice / f64::from(args.rate)),
            chance: SmallRng::seed_from_u64(seed.wrapping_add(number as u64 + 1)),
            recorder: recorder.clone(),
            phase: phases.clone(),
            cuts: Arc::default(),
            inside: HashSet::new(),
            settled: settled.clone(),
        };
        devices.spawn(device.run());
    }
    Ok(devices)
}

/// Waits for `duration` while the clients generate load. Fails if a client exits early.
async fn wait_for_load_duration(
    duration: Duration,
    devices: &mut JoinSet<anyhow::Result<()>>,
    recorder: &Recorder,
) -> Result<(), Failure> {
    let began = tokio::time::Instant::now();
    while began.elapsed() < duration {
        tokio::select! {
            () = sleep(Duration::from_millis(100)) => {}
            Some(ended) = devices.join_next() => return Err(early_exit_failure(ended)),
        }
        if recorder.event_count().is_none() {
            return Err(anyhow!("the event buffer is full: use a shorter run, or a lower --rate").into());
        }
    }
    Ok(())
}

/// Waits until every client has received all its responses. A timeout is returned as a violation (`Finding`).
async fn wait_for_pending_responses(
    settling: &mut mpsc::Receiver<logstore::id::UserId>,
    devices: &mut JoinSet<anyhow::Result<()>>,
) -> Result<Option<Finding>, Failure> {
    let mut quiet = HashSet::new();
    let wanted = devices.len();
    let all = async {
        while quiet.len() < wanted {
            tokio::select! {
                Some(user) = settling.recv() => drop(quiet.insert(user)),
                Some(ended) = devices.join_next() => return Err(early_exit_failure(ended)),
            }
        }
        Ok(())
    };
    match timeout(IN_FLIGHT_REQUESTS_TIMEOUT, all).await {
        Ok(settled) => settled.map(|()| None),
        Err(_) => Ok(Some(Finding::Unanswered {
            quiet: quiet.len(),
            clients: wanted,
            seconds: IN_FLIGHT_REQUESTS_TIMEOUT.as_secs(),
        })),
    }
}

async fn wait_for_clients_to_finish(devices: &mut JoinSet<anyhow::Result<()>>) -> Result<(), Failure> {
    let all = async {
        while let Some(ended) = devices.join_next().await {
            ended.context("a client")??;
        }
        anyhow::Ok(())
    };
    match timeout(FINAL_DELIVERY_TIMEOUT, all).await {
        Ok(finished) => Ok(finished?),
        Err(_) => {
            eprintln!(
                "torture: {} clients did not receive everything within {} s",
                devices.len(),
                FINAL_DELIVERY_TIMEOUT.as_secs()
            );
            devices.shutdown().await;
            Ok(())
        }
    }
}

fn early_exit_failure(ended: Result<anyhow::Result<()>, tokio::task::JoinError>) -> Failure {
    match ended {
        Ok(Ok(())) => anyhow!("a test client exited before the end of the run").into(),
        Ok(Err(error)) => Failure::Failed(error.context("a test client exited before the end of the run")),
        Err(error) => anyhow!(error).context("a client").into(),
    }
}
