//! `ClientWorkerPool`: thousands of simulated clients (members) in worker processes, which attach, receive messages and check
//! them.
//!
//! The clients are spread over as many processes as the open file limit requires. Every record is checked for every
//! client.

use std::time::{Duration, Instant};

use anyhow::{bail, ensure};

use super::helper::HelperProcess;
use crate::common::open_files::open_files_max;
use plan::{ConnectParams, WorkerCommand, WorkerMessage};
pub use plan::{ConnectProgress, CrowdPlan, CrowdReport};
pub use worker::run as run_worker;

mod member;
pub mod plan;
mod tally;
mod viewers;
mod worker;

/// The number of file descriptors that a process needs in addition to those of its connections.
const RESERVED_DESCRIPTORS: usize = 64;
/// Default number of concurrent connects across all processes; below the kernel's default listen backlog.
pub const DEFAULT_CONCURRENT_CONNECTS: usize = 64;
/// Timeout for all clients to connect, and for all clients to receive every message.
const CONNECT_AND_RECEIVE_TIMEOUT: Duration = Duration::from_secs(600);
/// How long to wait for all members to receive the messages sent in one period of load. After this time, the delivery
/// checker reports any message that is still missing.
const DELIVERY_TIMEOUT: Duration = Duration::from_secs(15);
/// Polling interval while waiting for all members to receive the messages.
const DELIVERY_POLL_INTERVAL: Duration = Duration::from_millis(5);

/// Handle to the worker processes that run the simulated clients.
pub struct ClientWorkerPool {
    workers: Vec<WorkerHandle>,
}

struct WorkerHandle {
    process: HelperProcess<WorkerMessage>,
    members: usize,
    through: u64,
}

impl ClientWorkerPool {
    /// Starts at least `processes` worker processes for the simulated clients. The clients do not connect yet.
    pub fn start(plan: &CrowdPlan, processes: usize) -> anyhow::Result<ClientWorkerPool> {
        let room = open_files_max().saturating_sub(RESERVED_DESCRIPTORS).max(1);
        let each = plan.members.len().div_ceil(processes.max(1)).clamp(1, room);
        let start = |(at, some): (usize, &[crate::load::accounts::Account])| {
            let plan = CrowdPlan { members: some.to_vec(), before: plan.before + at * each, ..plan.clone() };
            Ok(WorkerHandle { process: HelperProcess::start("crowd", &plan)?, members: some.len(), through: 0 })
        };
        let workers: Vec<WorkerHandle> =
            plan.members.chunks(each).enumerate().map(start).collect::<anyhow::Result<_>>()?;
        ensure!(!workers.is_empty(), "there are no members to connect");
        Ok(ClientWorkerPool { workers })
    }

    /// Connects the first `upto` clients, skipping any that are already connected, and waits until all are caught up.
    pub fn connect(&mut self, upto: usize) -> anyhow::Result<ConnectProgress> {
        self.connect_at_once(upto, DEFAULT_CONCURRENT_CONNECTS)
    }

    /// Like `connect`, but opens up to `at_once` connections concurrently.
    pub fn connect_at_once(&mut self, upto: usize, at_once: usize) -> anyhow::Result<ConnectProgress> {
        let (mut left, processes) = (upto, self.workers.len());
        for worker in &mut self.workers {
            let arriving = ConnectParams { upto: left.min(worker.members), at_once: at_once.div_ceil(processes) };
            left -= arriving.upto;
            worker.process.send(&WorkerCommand::Connect(arriving))?;
        }
        let mut all = ConnectProgress::default();
        for worker in &mut self.workers {
            all.add(worker.wait_for_connect_stats()?);
        }
        Ok(all)
    }

    /// Disconnects all members.
    pub fn leave(&mut self) -> anyhow::Result<()> {
        self.send(&WorkerCommand::Leave)
    }

    /// Sends a command to all workers.
    pub fn send(&mut self, order: &WorkerCommand) -> anyhow::Result<()> {
        self.workers.iter_mut().try_for_each(|worker| worker.process.send(order))
    }

    /// Waits until `members` members have reconnected.
    pub fn wait_for_reconnects(&mut self, members: u64) -> anyhow::Result<ConnectProgress> {
        let (mut all, begun) = (ConnectProgress::default(), Instant::now());
        while all.members < members {
            ensure!(
                begun.elapsed() < CONNECT_AND_RECEIVE_TIMEOUT,
                "only {} of {members} members have reconnected",
                all.members
            );
            for worker in &mut self.workers {
                worker.poll_messages().into_iter().for_each(|arrival| all.add(arrival));
            }
            std::thread::sleep(Duration::from_millis(1));
        }
        Ok(all)
    }

    /// Returns the number of records that every simulated group member has received.
    pub fn fully_delivered(&mut self) -> u64 {
        self.workers.iter_mut().for_each(|worker| drop(worker.poll_messages()));
        self.workers.iter().map(|worker| worker.through).min().unwrap_or(0)
    }

    /// Waits until every member has received this many records, but no longer than `DELIVERY_TIMEOUT`.
    pub fn wait_for_delivery(&mut self, records: u64) {
        let began = Instant::now();
        while self.fully_delivered() < records && began.elapsed() < DELIVERY_TIMEOUT {
            std::thread::sleep(DELIVERY_POLL_INTERVAL);
        }
    }

    /// Waits until every member has received the given number of records, or until nothing more arrives.
    pub fn finish(mut self, records: u64) -> anyhow::Result<CrowdReport> {
        self.send(&WorkerCommand::Finish(records))?;
        let mut all: Option<CrowdReport> = None;
        for worker in &mut self.workers {
            let report = worker.wait_for_report()?;
            match &mut all {
                Some(all) => all.add(report),
                None => all = Some(report),
            }
        }
        Ok(all.unwrap_or_default())
    }
}

impl WorkerHandle {
    /// Handles the worker's pending messages. Returns the connect statistics if the worker has reported that its
    /// clients are caught up.
    fn poll_messages(&mut self) -> Option<ConnectProgress> {
        let mut arrived = None;
        while let Some(said) = self.process.try_receive() {
            match said {
                WorkerMessage::Through(records) => self.through = records,
                WorkerMessage::Here(arrival) => arrived.get_or_insert_with(ConnectProgress::default).add(arrival),
                WorkerMessage::Report(_) => {}
            }
        }
        arrived
    }

    fn wait_for_connect_stats(&mut self) -> anyhow::Result<ConnectProgress> {
        loop {
            match self.process.receive(CONNECT_AND_RECEIVE_TIMEOUT)? {
                WorkerMessage::Here(arrival) => return Ok(arrival),
                WorkerMessage::Through(records) => self.through = records,
                WorkerMessage::Report(_) => bail!("a client process exited before the run began"),
            }
        }
    }

    fn wait_for_report(&mut self) -> anyhow::Result<CrowdReport> {
        loop {
            if let WorkerMessage::Report(report) = self.process.receive(CONNECT_AND_RECEIVE_TIMEOUT)? {
                return Ok(report);
            }
        }
    }
}
