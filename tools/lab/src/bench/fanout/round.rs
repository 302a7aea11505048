//! One round (a single run) of the fan-out load: the members connect, receive every message and disconnect.

use super::Args;
use crate::bench::cpu::CpuSecondsByThread;
use crate::bench::crowd::plan::WorkerCommand;
use crate::bench::crowd::{ClientWorkerPool, ConnectProgress, CrowdReport};
use crate::bench::group::Group;
use crate::bench::send::plan::{MessageTexts, Window};
use crate::bench::send::sender::{LoadParameters, Senders};
use crate::bench::side_load::{SideLoadReport, measure_alternating};
use crate::bench::target::Target;
use crate::bench::verdict::Verdict;
use crate::common::exit::Failure;
use crate::load::endpoint::Endpoint;
use crate::load::latency::{Latency, Percentiles};

/// The measurements from one round of the fan-out benchmark.
pub struct Round {
    pub window: Window,
    pub arrival: ConnectProgress,
    pub received: CrowdReport,
    /// CPU time that the server used during the measurement window.
    pub cpu: Option<CpuSecondsByThread>,
    pub beside: Option<SideLoadReport>,
    pub senders: Senders,
}

impl Round {
    /// Runs the fan-out load once, and updates `group.head` to the seq_id of the last message sent.
    pub fn run(
        args: &Args,
        load: LoadParameters,
        target: &Target,
        group: &mut Group,
        servers: &[Endpoint],
    ) -> Result<Round, Failure> {
        eprintln!("bench: connecting {} members", args.members);
        let mut crowd = ClientWorkerPool::start(&group.plan(servers.to_vec()), args.receivers)?;
        let arrival = crowd.connect(args.members as usize)?;

        let (owner, texts) = (std::slice::from_ref(&group.owner), MessageTexts::open(None)?);
        let mut senders = Senders::connect(servers, owner, vec![group.pair()], texts, load)?;
        let window = Window::after(args.warmup, args.seconds);
        eprintln!("bench: {} s of load after {} s of warm-up", args.seconds, args.warmup);
        crowd.send(&WorkerCommand::Begin(window))?;
        let mut edges = Vec::with_capacity(2);
        let at_edges = || edges.push(CpuSecondsByThread::of_all(&target.pids));
        send_and_await_delivery(&mut senders, &mut crowd, load, window, at_edges)?;
        let beside = args.beside.map(|rate| {
            eprintln!("bench: {rate} messages/s between two users, alternately with and without the group's load");
            measure_alternating((rate, args.seconds), target, servers, |turn| {
                send_and_await_delivery(&mut senders, &mut crowd, load, turn, || ())
            })
        });
        let beside = beside.transpose()?;
        let received = crowd.finish(senders.counts().acked)?;
        group.head = senders.acked().iter().map(|(_, seq_id)| *seq_id).fold(group.head, u64::max);
        let cpu = match &edges[..] {
            [before, after] if !target.pids.is_empty() => Some(after.since(before)),
            _ => None,
        };
        Ok(Round { window, arrival, received, cpu, beside, senders })
    }

    /// Returns the latency from a message's scheduled send time to its arrival, across all members.
    pub fn receive_ms(&self) -> Percentiles {
        Latency::of(&self.received.receive).percentiles()
    }

    /// Returns the group's counts of lost, duplicated, altered and reordered messages. Losses are counted per member.
    pub fn verdict(&self) -> Verdict {
        Verdict::of(&self.received.findings, self.senders.counts())
    }

    /// Returns the number of message delivery errors that were detected in this round of the benchmark.
    pub fn faults(&self) -> u64 {
        self.verdict().faults() + self.beside.as_ref().map_or(0, |beside| beside.faults)
    }
}

/// Sends messages to the group until the measurement window ends, then waits until every member has received them all.
fn send_and_await_delivery(
    senders: &mut Senders,
    crowd: &mut ClientWorkerPool,
    load: LoadParameters,
    window: Window,
    at_edges: impl FnMut(),
) -> Result<(), Failure> {
    let mut through = || crowd.fully_delivered();
    senders.run(window, at_edges, if load.rate.is_none() { Some(&mut through) } else { None })?;
    crowd.wait_for_delivery(senders.counts().acked);
    Ok(())
}
