//! One node under test: its process, its data and the faults that affect only it.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus};
use std::time::{Duration, Instant};

use anyhow::{Context, bail, ensure};
use gateway::node::{EXIT_DISK_FAILED, is_removed_directory};
use logstore::id::NodeId;
use logstore::io::volume;
use rustix::process::{Pid, Signal, kill_process};

use super::disk::Disk;
use super::fault::FaultKind;
use super::network::Location;
use crate::harness::child::{ChildNode, Setting, get, last_log_line};
use crate::harness::metrics_page::MetricsPage;
use crate::harness::nodes::ClusterChild;

/// Configuration overrides that move journal entries to segment files every two seconds, so that restarts load segments
/// and kills interrupt segment writes.
const NODE_CONFIG_OVERRIDES: &[Setting] = &[("sequencer.seal_age", "2s"), ("journal.file_bytes", "4MiB")];
/// How long to wait for a node with a failing disk to exit. It should exit on its next write.
const EXIT_TIMEOUT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(5);
/// Phrases that identify a startup error about data files that are corrupt or come from different points in time.
const CORRUPTION_ERROR_PHRASES: [&str; 2] = ["--read-around-damage", "from the same copy"];

/// A node under test. Dropping it kills its process.
pub struct Node {
    of: ClusterChild,
    /// The number of the node's machine in the test network. It is the id of the first node on that machine.
    machine: u16,
    location: Location,
    /// The binary for the node's next start, or `None` for the current executable.
    pub binary: Option<PathBuf>,
    /// Extra command-line arguments for the node.
    arguments: Vec<String>,
    /// The node's process, or `None` while it is down.
    child: Option<ChildNode>,
    /// Whether the process is paused, in which case a request to it would block.
    is_paused: bool,
    /// The strace process that makes the node's fsync calls slow, or report success without syncing.
    strace: Option<Child>,
    /// The node's metrics at the last scrape.
    seen: MetricsPage,
    /// The node's own disk image, if the run simulates power loss or a full disk. Dropped after the process is killed.
    pub disk: Option<Disk>,
}

impl Node {
    /// Creates the node without starting it.
    pub fn new((of, location): (ClusterChild, Location), binary: Option<PathBuf>, arguments: &[String]) -> Node {
        Node {
            machine: of.node.0 as u16,
            of,
            location,
            binary,
            arguments: arguments.to_vec(),
            child: None,
            is_paused: false,
            strace: None,
            seen: MetricsPage::default(),
            disk: None,
        }
    }

    /// Returns the node's client address.
    pub fn listen(&self) -> SocketAddr {
        self.location.listen
    }

    /// Returns the node's network location and HTTP address.
    pub fn http(&self) -> (Location, SocketAddr) {
        (self.location.clone(), self.of.http)
    }

    /// Stops the node with SIGTERM, and waits for it to exit.
    pub fn drain(&mut self) -> anyhow::Result<()> {
        self.child.take().map_or(Ok(()), ChildNode::drain)
    }

    /// Kills the node with SIGKILL.
    pub fn kill(&mut self) {
        self.child = None;
    }

    /// Whether the node has been started, and not killed since.
    pub fn is_started(&self) -> bool {
        self.child.is_some()
    }

    /// Fails if the node exited without being killed.
    pub fn ensure_running(&mut self) -> anyhow::Result<()> {
        self.child.as_mut().map_or(Ok(()), ChildNode::ensure_running)
    }

    /// Starts the node's process, without waiting for it to become ready.
    pub fn spawn(&mut self) -> anyhow::Result<()> {
        let Node { of, location, binary, arguments, .. } = &*self;
        self.child = Some(location.inside(|| of.spawn_binary(binary.as_deref(), NODE_CONFIG_OVERRIDES, arguments))?);
        self.seen = MetricsPage::default();
        Ok(())
    }

    /// Scrapes the node's metrics, and adds their increase since the last scrape to `counted`. Does nothing if the node
    /// does not answer.
    pub fn scrape_metrics(&mut self, counted: &mut MetricsPage) {
        if !self.is_paused
            && let Ok(page) = self.location.inside(|| MetricsPage::scrape(self.of.http))
        {
            counted.add_growth(&self.seen, &page);
            self.seen = page;
        }
    }

    /// Kills the node and discards its unsynced data.
    pub fn cut_power(&mut self) -> anyhow::Result<()> {
        self.child = None;
        self.disk_image()?.cut_power()
    }

    /// Returns the node's dedicated disk image. Fails if it has none.
    pub fn disk_image(&self) -> anyhow::Result<&Disk> {
        self.disk.as_ref().context("the node has no dedicated disk image")
    }

    /// Makes every later fsync of the node take 200 ms longer.
    pub fn delay_syncs(&mut self) -> anyhow::Result<()> {
        self.strace = Some(self.attach_strace("inject=fdatasync,fsync:delay_enter=200000")?);
        Ok(())
    }

    /// Blocks every later fsync of the node, until strace is detached.
    pub fn hang_syncs(&mut self) -> anyhow::Result<()> {
        self.strace = Some(self.attach_strace("inject=fdatasync,fsync:delay_enter=600000000")?);
        Ok(())
    }

    /// Sets the node's soft limit on open files to the hard limit, or to its three standard streams. At zero, `poll`
    /// would fail too.
    pub fn allow_open_files(&self, is_allowed: bool) -> anyhow::Result<()> {
        let hard_limit = rustix::process::getrlimit(rustix::process::Resource::Nofile).maximum.unwrap_or(u64::MAX);
        let limit = format!("--nofile={}:", if is_allowed { hard_limit } else { 3 });
        let status = Command::new("prlimit").args(["--pid", &self.process()?.pid().to_string(), &limit]).status();
        anyhow::ensure!(status.context("cannot run prlimit")?.success(), "prlimit cannot change the node's limit");
        Ok(())
    }

    /// Detaches strace from the node's process, so that its fsync calls are no longer delayed.
    pub fn detach_strace(&mut self) -> anyhow::Result<()> {
        let mut strace = self.strace.take().context("strace is not attached to this node")?;
        kill_process(Pid::from_child(&strace), Signal::TERM)?;
        Ok(strace.wait().map(drop)?)
    }

    /// Makes every fsync of the node fail, and waits for the node to exit as a result.
    pub fn fail_to_sync(&mut self) -> anyhow::Result<()> {
        let mut strace = self.attach_strace("inject=fdatasync:error=EIO")?;
        let child = self.child.as_mut().context("the node is not running")?;
        let deadline = Instant::now() + EXIT_TIMEOUT;
        let ended = loop {
            match child.ended()? {
                None if Instant::now() < deadline => std::thread::sleep(POLL_INTERVAL),
                ended => break ended,
            }
        };
        // Kill strace in case it is still running. It normally exits with the traced process.
        let _ = (strace.kill(), strace.wait());
        if ended.and_then(|status| status.code()) != Some(EXIT_DISK_FAILED) {
            bail!("a sync failed, but the node did not exit with code {EXIT_DISK_FAILED}; exit status: {ended:?}");
        }
        self.child = None;
        Ok(())
    }

    /// Makes every later fsync of the node report success without writing anything.
    pub fn fake_syncs(&mut self) -> anyhow::Result<()> {
        self.strace = Some(self.attach_strace("inject=fdatasync,fsync,sync_file_range:retval=0")?);
        Ok(())
    }

    /// Ends the `sync-lies` fault (in which fsync reports success without syncing) with a simulated power loss. Fails
    /// if no fsync was actually faked.
    pub fn end_faked_syncs(&mut self) -> anyhow::Result<()> {
        self.cut_power()?;
        let mut strace = self.strace.take().context("cannot end the sync-lies fault: it is not active on this node")?;
        strace.wait()?;
        if !std::fs::read_to_string(self.strace_output_path())?.contains("(INJECTED)") {
            bail!("the sync-lies fault had no effect: the node did not sync while it was active");
        }
        Ok(())
    }

    /// Attaches strace to inject faults into the node's fsync calls. The strace process exits when the node exits.
    fn attach_strace(&self, inject: &str) -> anyhow::Result<Child> {
        let pid = self.process()?.pid().to_string();
        let mut command = Command::new("strace");
        command.args(["-f", "-qq", "-e", "trace=fdatasync,fsync,sync_file_range", "-e", inject, "-p", &pid]);
        command.arg("-o").arg(self.strace_output_path()).spawn().context("cannot run strace")
    }

    /// Returns the path of strace's output.
    fn strace_output_path(&self) -> PathBuf {
        self.of.data_dir.with_extension("strace")
    }

    /// Restarts the node after faked fsyncs and waits until it is ready. If the node rejects its data directory as
    /// corrupt, empties the directory and starts the node again, since the other nodes hold all the data.
    pub fn start_after_faked_syncs(&mut self) -> anyhow::Result<()> {
        self.start_again(FaultKind::SyncLies)?;
        match self.wait_until_ready() {
            Err(why) if self.exited_on_corruption()? => {
                eprintln!("torture: restarting a node with an empty data directory: {why:#}")
            }
            started => return started,
        }
        for part in ["journal", "segments", "store"] {
            let dir = self.of.data_dir.join(part);
            if dir.exists() {
                std::fs::remove_dir_all(dir)?;
            }
        }
        self.spawn()?;
        self.wait_until_ready()
    }

    /// Whether the node exited with an error about its data directory.
    fn exited_on_corruption(&mut self) -> anyhow::Result<bool> {
        let ended = self.child.as_mut().map(ChildNode::ended).transpose()?.flatten();
        let words = last_log_line(&self.of.data_dir);
        let names_damage = CORRUPTION_ERROR_PHRASES.iter().any(|remedy| words.contains(remedy));
        Ok(ended.and_then(|status| status.code()) == Some(1) && names_damage)
    }

    /// Restarts the node after a fault.
    pub fn start_again(&mut self, after: FaultKind) -> anyhow::Result<()> {
        if let Some(disk) = self.disk.as_ref().filter(|_| after.cuts_power()) {
            disk.mount()?;
        }
        self.spawn()
    }

    /// Waits until the node accepts clients, which it does only once it has recovered every entry it ever acknowledged.
    /// Injecting another fault earlier would amount to two simultaneous failures.
    pub fn wait_until_ready(&mut self) -> anyhow::Result<()> {
        let Some(child) = &mut self.child else { return Ok(()) };
        self.location.inside(|| child.wait_until_ready())
    }

    /// Returns the shards that the node reports leading.
    pub fn led_shards(&self) -> anyhow::Result<Vec<u16>> {
        self.reported_shards(|shard| shard["leading"] == true)
    }

    /// Returns the shards of which the node has a replica. Fails while it is starting, because it may have more.
    pub fn held_shards(&self) -> anyhow::Result<Vec<u16>> {
        self.ensure_ready()?;
        self.reported_shards(|_| true)
    }

    /// Returns those shards on the node's status page whose entry satisfies `is_wanted`.
    fn reported_shards(&self, is_wanted: fn(&serde_json::Value) -> bool) -> anyhow::Result<Vec<u16>> {
        ensure!(!self.is_paused, "the node is paused");
        let status: serde_json::Value =
            serde_json::from_str(&self.location.inside(|| get(self.of.http, "/status"))?.body)?;
        let shards = status["shards"].as_array().context("shards")?.iter();
        let wanted = shards.filter(|shard| is_wanted(shard)).filter_map(|shard| shard["shard"].as_u64());
        wanted.map(|shard| Ok(u16::try_from(shard)?)).collect()
    }

    /// Pauses the node with SIGSTOP and waits until it has stopped, so that a response sent just before the pause is
    /// not mistaken for a recovery.
    pub fn pause(&mut self) -> anyhow::Result<()> {
        self.is_paused = true;
        Ok(self.process()?.pause()?)
    }

    /// Resumes the paused node with SIGCONT.
    pub fn resume(&mut self) -> anyhow::Result<()> {
        self.is_paused = false;
        self.signal(Signal::CONT)
    }

    /// Sends a Unix signal to the node's process without waiting for its effect.
    pub fn signal(&self, signal: Signal) -> anyhow::Result<()> {
        Ok(self.process()?.signal(signal)?)
    }

    fn process(&self) -> anyhow::Result<&ChildNode> {
        self.child.as_ref().context("the node is not running")
    }
}

/// Methods for joining, leaving and observing a node, used by the faults that have several steps.
impl Node {
    /// Returns the node's id in its cluster.
    pub fn id(&self) -> NodeId {
        self.of.node
    }

    /// Returns the number of the node's machine in the test network.
    pub fn machine(&self) -> u16 {
        self.machine
    }

    /// Returns the address on which the node accepts other nodes.
    pub fn peer_address(&self) -> SocketAddr {
        self.of.peers
    }

    /// Returns the node's data directory.
    pub fn data_dir(&self) -> &Path {
        &self.of.data_dir
    }

    /// Kills the node with SIGKILL and starts it again. Does not wait for it to become ready.
    pub fn restart(&mut self) -> anyhow::Result<()> {
        self.kill();
        self.spawn()
    }

    /// Like `restart`, but the node listens for its peers on a new port.
    pub fn restart_on_new_port(&mut self) -> anyhow::Result<()> {
        self.of.set_peer_address(self.location.unused_address_after(self.of.peers)?);
        self.restart()
    }

    /// Kills the node, and deletes everything in its data directory.
    pub fn wipe(&mut self) -> anyhow::Result<()> {
        self.kill();
        Ok(volume::clear(&self.of.data_dir)?)
    }

    /// Sets the zone in which the node will join.
    pub fn set_zone(&mut self, zone: String) {
        self.of.set_zone(zone);
    }

    /// Starts a node with the id `id` on an empty data directory. It joins the cluster in `dir` through `seeds`.
    pub fn start_joining(&mut self, dir: &Path, id: NodeId, seeds: &[SocketAddr]) -> anyhow::Result<()> {
        self.wipe()?;
        // Run the current binary, because an older release cannot join a running cluster.
        self.binary = None;
        self.of.prepare_to_join(dir, id, seeds)?;
        self.spawn()
    }

    /// Returns the status with which the node has exited. Fails while it is running.
    pub fn exit_status(&mut self) -> anyhow::Result<ExitStatus> {
        let ended = self.child.as_mut().context("the node was not started")?.ended()?;
        ended.with_context(|| format!("node {} is still running{}", self.id(), last_log_line(self.data_dir())))
    }

    /// Checks that a node that has exited had completed its removal from the cluster, and has deleted its replicas.
    pub fn ensure_has_left(&mut self, has_exited_properly: bool) -> anyhow::Result<()> {
        self.child = None;
        let (id, dir) = (self.id(), self.data_dir());
        let has_left = has_exited_properly && is_removed_directory(dir);
        ensure!(has_left, "node {id} exited without completing its removal{}", last_log_line(dir));
        let kept = ["journal", "segments"].into_iter().find(|part| dir.join(part).exists());
        kept.map_or(Ok(()), |part| Err(anyhow::anyhow!("the removed node {id} has kept its {part} directory")))
    }

    /// Fails unless the node accepts clients. The error includes the node's own explanation of why it is not ready.
    pub fn ensure_ready(&self) -> anyhow::Result<()> {
        ensure!(!self.is_paused, "the node is paused");
        let answer = self.location.inside(|| get(self.of.http, "/readyz"))?;
        ensure!(answer.status == 200, "node {} is not ready: {}", self.id(), answer.body.trim());
        Ok(())
    }

    /// Fails unless every shard makes progress on this node. A node that has been ready stays so while it catches up.
    pub fn ensure_caught_up(&self) -> anyhow::Result<()> {
        let report: serde_json::Value =
            serde_json::from_str(&self.location.inside(|| get(self.of.http, "/readyz"))?.body)?;
        ensure!(report["state"] == "ready", "node {} has not caught up: {report}", self.id());
        Ok(())
    }

    /// Fails unless the node reports this value for a gauge.
    pub fn ensure_gauge(&self, name: &str, expected: f64) -> anyhow::Result<()> {
        let value = self.location.inside(|| MetricsPage::scrape(self.of.http))?.get(name);
        ensure!(value == Some(expected), "node {} reports {name} as {value:?}, not {expected}", self.id());
        Ok(())
    }
}
