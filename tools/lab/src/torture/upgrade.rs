//! Tests a rolling upgrade under load: switches every process from an older binary to the current one, rolls back,
//! switches again, runs `skein cluster upgrade`, and then changes the cluster's nodes.
//!
//! Invariant: one process is down at a time, and the next step begins only when it is ready again.

use std::path::PathBuf;
use std::process::{Command, Output};
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use parking_lot::Mutex;
use sequencer::Level;
use serde_json::Value;
use tokio::time::sleep_until;

use super::cluster::Cluster;
use super::fault::FaultKind;
use super::history::{Fault, Replica};
use super::inject::{Injector, with_cluster};
use super::plan::{Injection, RECOVERY_GAP};
use super::recorder::Recorder;

/// The exit code of a command that the server refused.
const EXIT_REFUSED: i32 = 3;

/// One step of the upgrade that a torture run performs on the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum UpgradeStep {
    /// Stops a process with SIGTERM and restarts it from the current binary.
    Forward(Replica),
    /// Kills a process and restarts it from the older binary, which must replay the journal entries that the newer
    /// binary had not yet moved to segments.
    Back(Replica),
    /// The step that runs `skein cluster upgrade` too early. The command must fail and name the last node, which still
    /// runs the older binary.
    UpgradeIsRefused,
    /// The step that runs `skein cluster upgrade`, which must raise the format level of every node.
    Upgrade,
    /// Checks that the older binary refuses to open an upgraded node's data directory, then restarts the node with the
    /// current binary.
    ShutOut(Replica),
    /// Adds a node to the upgraded cluster, and removes node 1.
    ChangeNodes,
}

/// A rolling upgrade of a cluster whose processes all start on the `older` binary.
pub struct RollingUpgrade {
    pub older: PathBuf,
    pub nodes: u16,
    pub gateways: u16,
    pub cluster: Arc<Mutex<Cluster>>,
    pub recorder: Arc<Recorder>,
}

/// Lists the steps of the upgrade test. The last gateway keeps the older binary until after `skein cluster upgrade`,
/// because older gateways must work at the new format level.
fn upgrade_steps(nodes: u16, gateways: u16) -> Vec<UpgradeStep> {
    let all = || (1..=nodes + gateways).map(Replica);
    let mut steps: Vec<UpgradeStep> = all().map(UpgradeStep::Forward).chain(all().map(UpgradeStep::Back)).collect();
    if nodes > 1 {
        steps.insert(usize::from(nodes) - 1, UpgradeStep::UpgradeIsRefused);
    }
    let before_upgrade = usize::from(nodes + gateways.saturating_sub(1));
    steps.extend(all().take(before_upgrade).map(UpgradeStep::Forward));
    steps.push(UpgradeStep::Upgrade);
    steps.extend(all().skip(before_upgrade).map(UpgradeStep::Forward));
    steps.extend((1..=nodes).map(Replica).map(UpgradeStep::ShutOut));
    steps.extend((nodes > 1).then_some(UpgradeStep::ChangeNodes));
    steps
}

impl RollingUpgrade {
    /// Performs all steps of the upgrade test, spread evenly over the time until `end`.
    pub async fn run(self, end: Duration) -> anyhow::Result<()> {
        let (began, mut steps) = (tokio::time::Instant::now(), upgrade_steps(self.nodes, self.gateways));
        let status = with_cluster(&self.cluster, |cluster| cluster_status(cluster)).await?;
        if supports_newest_level(&status) {
            eprintln!("torture: the older binary supports format level {}, so no refusal is expected", Level::NEWEST);
            steps.retain(|step| !matches!(step, UpgradeStep::UpgradeIsRefused | UpgradeStep::ShutOut(_)));
        }
        let gap = end / (steps.len() as u32 + 1);
        for (step, number) in steps.into_iter().zip(1..) {
            sleep_until((began + gap * number).max(tokio::time::Instant::now() + RECOVERY_GAP)).await;
            self.run_step(step).await.with_context(|| format!("{step}"))?;
            eprintln!("torture: {:.1} s: {step}", began.elapsed().as_secs_f64());
        }
        Ok(())
    }

    async fn run_step(&self, step: UpgradeStep) -> anyhow::Result<()> {
        let (older, last) = (self.older.clone(), self.nodes);
        match step {
            UpgradeStep::Forward(replica) => self.restart(replica, None, move |cluster| cluster.drain(replica)).await,
            UpgradeStep::Back(replica) => {
                let kind = self.kill_fault_kind(replica);
                self.restart(replica, Some(older), move |cluster| cluster.inject_fault(replica, kind).map(drop)).await
            }
            UpgradeStep::UpgradeIsRefused => {
                with_cluster(&self.cluster, move |cluster| expect_upgrade_refused(cluster, last)).await
            }
            UpgradeStep::Upgrade => {
                // The upgrade reopens the streams between nodes, so messages in flight may be sent twice.
                self.recorder.record_disruption();
                let upgraded = with_cluster(&self.cluster, |cluster| run_cluster_upgrade(cluster)).await;
                self.recorder.record_disruption();
                upgraded
            }
            UpgradeStep::ShutOut(replica) => {
                self.restart(replica, None, move |cluster| {
                    expect_older_binary_refuses_data_dir(cluster, replica, older)
                })
                .await
            }
            UpgradeStep::ChangeNodes => {
                let (at, lasts) = (Duration::ZERO, Duration::ZERO);
                let removal = Injection { at, replica: Replica(1), kind: FaultKind::Remove, lasts, cuts: Vec::new() };
                Injector::sequential(&self.cluster, &self.recorder).run_fault(removal).await
            }
        }
    }

    /// Ends a process with `stop` and restarts it from `binary`. The history records this as a kill fault.
    async fn restart(
        &self,
        replica: Replica,
        binary: Option<PathBuf>,
        stop: impl FnOnce(&mut Cluster) -> anyhow::Result<()> + Send + 'static,
    ) -> anyhow::Result<()> {
        let (kind, recorder) = (self.kill_fault_kind(replica), self.recorder.clone());
        let restart = move |cluster: &mut Cluster| {
            cluster.ensure_all_running()?;
            cluster.scrape_metrics();
            let shards = cluster.led_by(replica);
            recorder.record_disruption();
            stop(cluster)?;
            let from_ns = recorder.ns_at(Instant::now());
            recorder.notify_fault_active();
            cluster.set_binary(replica, binary)?;
            cluster.heal(replica, kind)?;
            recorder.record_disruption();
            recorder.record_fault(Fault { kind, replica, from_ns, healed_ns: Some(recorder.now_ns()), shards });
            Ok(())
        };
        with_cluster(&self.cluster, restart).await
    }

    fn kill_fault_kind(&self, replica: Replica) -> FaultKind {
        if replica.0 > self.nodes { FaultKind::KillGateway } else { FaultKind::Kill }
    }
}

fn expect_upgrade_refused(cluster: &Cluster, older_node: u16) -> anyhow::Result<()> {
    let output = run_cluster_command(cluster, "upgrade")?;
    let complaint = String::from_utf8_lossy(&output.stderr);
    let names_it = complaint.contains(&format!("node {older_node} at ")) && complaint.contains("runs an older build");
    ensure!(
        output.status.code() == Some(EXIT_REFUSED) && names_it,
        "`skein cluster upgrade` exited with {}: {complaint}",
        output.status
    );
    ensure_all_nodes_at_level(cluster, Level::FIRST)
}

fn run_cluster_upgrade(cluster: &Cluster) -> anyhow::Result<()> {
    let output = run_cluster_command(cluster, "upgrade")?;
    ensure!(
        output.status.success(),
        "`skein cluster upgrade` exited with {}: {}",
        output.status,
        String::from_utf8_lossy(&output.stderr)
    );
    ensure_all_nodes_at_level(cluster, Level::NEWEST)
}

fn ensure_all_nodes_at_level(cluster: &Cluster, level: Level) -> anyhow::Result<()> {
    let status = cluster_status(cluster)?;
    let nodes = status["nodes"].as_array().context("skein cluster status lists no nodes")?;
    let are_there = status["level"] == level.0 && nodes.iter().all(|node| node["directory_level"] == level.0);
    ensure!(are_there, "not every node is at format level {level}: {}", status["nodes"]);
    Ok(())
}

/// Whether the binary that all nodes run supports the newest format level. An unreachable node reports no level.
fn supports_newest_level(status: &Value) -> bool {
    status["nodes"].as_array().into_iter().flatten().any(|node| node["known_level"] == Level::NEWEST.0)
}

fn cluster_status(cluster: &Cluster) -> anyhow::Result<Value> {
    serde_json::from_slice(&run_cluster_command(cluster, "status")?.stdout)
        .context("cannot parse the output of `skein cluster status`")
}

/// Runs `skein cluster VERB` against node 1, using the current binary.
fn run_cluster_command(cluster: &Cluster, verb: &str) -> anyhow::Result<Output> {
    let mut command = Command::new(std::env::current_exe()?);
    command.args(["cluster", verb, "-o", "json", "--server", &cluster.listen()[0].to_string()]);
    command.arg("--data-dir").arg(cluster.data_dir()).output().context("cannot run skein")
}

fn expect_older_binary_refuses_data_dir(cluster: &mut Cluster, node: Replica, older: PathBuf) -> anyhow::Result<()> {
    cluster.drain(node)?;
    cluster.set_binary(node, Some(older))?;
    let refusal =
        cluster.heal(node, FaultKind::Kill).err().context("the older binary did not refuse the data directory")?;
    ensure!(format!("{refusal:#}").contains("has format"), "the older binary failed for another reason: {refusal:#}");
    Ok(())
}

impl std::fmt::Display for UpgradeStep {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            UpgradeStep::Forward(process) => write!(f, "process {} switches to the current binary", process.0),
            UpgradeStep::Back(process) => write!(f, "process {} switches back to the older binary", process.0),
            UpgradeStep::UpgradeIsRefused => write!(f, "skein cluster upgrade refuses a node with the older binary"),
            UpgradeStep::Upgrade => write!(f, "skein cluster upgrade raises the format level"),
            UpgradeStep::ShutOut(node) => write!(f, "the older binary refuses the directory of {}", node.name()),
            UpgradeStep::ChangeNodes => write!(f, "a new node joins, and node 1 is removed"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn refusals_are_expected_unless_the_older_binary_reports_the_newest_level() {
        let supports = |level| supports_newest_level(&serde_json::json!({"nodes": [{"known_level": level}]}));
        assert_eq!([None, Some(Level::NEWEST.0 - 1), Some(Level::NEWEST.0)].map(supports), [false, false, true]);
    }

    #[test]
    fn nodes_switch_binaries_three_times_before_the_cluster_upgrade_and_the_last_gateway_after_it() {
        let each =
            |step: fn(Replica) -> UpgradeStep, numbers: &[u16]| numbers.iter().map(|n| step(Replica(*n))).collect();
        let expected: [Vec<UpgradeStep>; 9] = [
            each(UpgradeStep::Forward, &[1, 2]),
            vec![UpgradeStep::UpgradeIsRefused],
            each(UpgradeStep::Forward, &[3, 4]),
            each(UpgradeStep::Back, &[1, 2, 3, 4]),
            each(UpgradeStep::Forward, &[1, 2, 3]),
            vec![UpgradeStep::Upgrade],
            each(UpgradeStep::Forward, &[4]),
            each(UpgradeStep::ShutOut, &[1, 2, 3]),
            vec![UpgradeStep::ChangeNodes],
        ];
        assert_eq!(upgrade_steps(3, 1), expected.concat());
    }
}
