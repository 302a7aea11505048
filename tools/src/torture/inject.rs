//! Carries out a plan of faults.

use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::Context;
use parking_lot::Mutex;
use tokio::time::{sleep, sleep_until};

use super::cluster::Cluster;
use super::fault::FaultKind;
use super::history::{Fault, Replica};
use super::partition::Cut;
use super::plan::{BREATH, Injection};
use super::recorder::Recorder;

/// Makes every fault at its time, or [`BREATH`] after the one before was healed, if that is later; returns when all are healed. What would not
/// be over at the `end` is left out.
pub async fn inject(
    plan: Vec<Injection>,
    end: Duration,
    cluster: Arc<Mutex<Cluster>>,
    recorder: Arc<Recorder>,
) -> anyhow::Result<()> {
    let began = tokio::time::Instant::now();
    let mut soonest = began;
    for injection in plan {
        let begins = soonest.max(began + injection.at);
        if begins + injection.lasts > began + end {
            break;
        }
        sleep_until(begins).await;
        make(injection, &cluster, &recorder).await?;
        soonest = tokio::time::Instant::now() + BREATH;
    }
    Ok(())
}

async fn make(injection: Injection, cluster: &Arc<Mutex<Cluster>>, recorder: &Recorder) -> anyhow::Result<()> {
    let Injection { replica, kind, lasts, cuts, .. } = injection;
    if kind == FaultKind::SyncLies {
        // Nobody notices before the power is cut: there the fault begins.
        on(cluster, move |cluster| cluster.lie(replica)).await?;
        sleep(lasts).await;
    }
    let look = move |cluster: &mut Cluster| {
        cluster.count();
        Ok(cluster.led_by(replica))
    };
    let shards = on(cluster, look).await?;
    recorder.disturb();
    // What is sent and acknowledged before it holds would count as a recovery.
    let mut holds = on(cluster, move |cluster| cluster.hit(replica, kind)).await?;
    recorder.fault_holds();
    match kind {
        FaultKind::Partition => holds = part(replica, cuts, cluster, recorder).await?,
        FaultKind::SyncLies => {}
        _ => sleep(lasts).await,
    }
    let from_ns = recorder.ns_at(holds);
    on(cluster, move |cluster| cluster.heal(replica, kind)).await?;
    recorder.disturb();
    let healed_ns = Some(recorder.now_ns());
    recorder.note_fault(Fault { kind, replica, from_ns, healed_ns, shards });
    say(kind, replica, Duration::from_nanos(from_ns), lasts);
    Ok(())
}

/// Cuts one after the other; gives the moment from which the first one holds.
async fn part(
    replica: Replica,
    cuts: Vec<(Cut, Duration)>,
    cluster: &Arc<Mutex<Cluster>>,
    recorder: &Recorder,
) -> anyhow::Result<Instant> {
    let mut holds = None;
    for (cut, time) in cuts {
        on(cluster, move |cluster| cluster.cut(replica, cut)).await?;
        holds.get_or_insert_with(Instant::now);
        recorder.fault_holds();
        sleep(time).await;
    }
    holds.context("a partition that cuts nothing")
}

/// Processes are started, asked and waited for off the async workers.
async fn on<T: Send + 'static>(
    cluster: &Arc<Mutex<Cluster>>,
    act: impl FnOnce(&mut Cluster) -> anyhow::Result<T> + Send + 'static,
) -> anyhow::Result<T> {
    let cluster = cluster.clone();
    tokio::task::spawn_blocking(move || act(&mut cluster.lock())).await.context("making a fault")?
}

fn say(kind: FaultKind, replica: Replica, from: Duration, lasts: Duration) {
    let (from, lasts) = (from.as_secs_f64(), lasts.as_secs_f64());
    eprintln!("torture: {from:.1} s: {} of {}, {lasts:.1} s", kind.name(), kind.whom(replica));
}
