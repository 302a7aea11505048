//! Measures what stalled members (who stop reading their sockets) cost in server memory, and how they affect the
//! members who keep reading.
//!
//! The load is measured twice. The first time, the members that will stall are connected and idle. They then stop
//! reading, are sent far more data than socket buffers hold, and join the group before the second measurement. Nothing
//! else changes between the two.

use std::time::Duration;

use anyhow::Context;
use gateway::client::{Connection, Greeting, MessageClock, Outgoing, Push, Pushes};
use logstore::id::{ConversationId, SeqId};
use serde::Serialize;

use super::round::Round;
use crate::bench::crowd::plan::WorkerCommand;
use crate::bench::crowd::{ClientWorkerPool, CrowdPlan};
use crate::bench::group::Group;
use crate::bench::memory::resident_bytes;
use crate::bench::send::setup::greet;
use crate::bench::target::Target;
use crate::common::exit::Failure;
use crate::load::latency::Percentiles;

/// The number and size of the messages sent to each member that has stopped reading. Their total size is more than four
/// times that of the kernel's socket buffers, and a third of the server's limit on queued output for one connection.
const BACKLOG_MESSAGES: usize = 80;
const BACKLOG_TEXT_BYTES: usize = 4000;
/// Time to wait for the server's memory use to stabilize before sampling it.
const SETTLE_TIME: Duration = Duration::from_secs(2);

/// The group members that have stopped reading their sockets.
pub struct StalledMembers {
    // Holds the connections of the group members that have stopped reading, so that they stay open.
    _crowd: ClientWorkerPool,
    members: usize,
    resident_bytes: Option<(u64, u64)>,
    /// The delivery latency and the number of faults, measured under load before the stalled members stopped reading.
    before: (Percentiles, u64),
}

/// The results of the benchmark phase in which some members stop reading from their connections.
#[derive(Clone, Debug, Serialize)]
pub struct StalledReport {
    /// Number of group members that stop reading from their connections during the benchmark.
    members: usize,
    /// The server's resident bytes before and after the stalled members stopped reading. `None` if the server's process
    /// id is unknown.
    resident_bytes: Option<(u64, u64)>,
    /// The delivery latency that the members who keep reading had under the same load, before the other members stopped
    /// reading.
    receive_before_ms: Percentiles,
    /// The p99 latency of the reading members while other members are stalled, divided by their p99 before.
    pub ratio: f64,
    /// Delivery faults found before any member stopped reading.
    pub faults: u64,
}

impl StalledMembers {
    /// Sets up group members that do not read their sockets. Connects `members` extra users and runs the load once. The
    /// extra users then stop reading and join the group.
    pub fn beside(
        target: &Target,
        group: &mut Group,
        members: u32,
        load: impl FnOnce(&mut Group) -> Result<Round, Failure>,
    ) -> Result<StalledMembers, Failure> {
        let members = members as usize;
        eprintln!("bench: connecting {members} more members");
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let others = runtime.block_on(Group::create_with_label(target, "stalled", members))?;
        let plan = CrowdPlan { far: true, ..others.plan(target.servers(&others.server)) };
        let mut crowd = ClientWorkerPool::start(&plan, 1)?;
        crowd.connect(members)?;
        let before = load(group).map(|round| (round.receive_ms(), round.faults()))?;

        eprintln!("bench: making {members} members stop reading from their connections");
        std::thread::sleep(SETTLE_TIME);
        let reading = total_resident_bytes(&target.pids);
        crowd.send(&WorkerCommand::StopReading)?;
        runtime.block_on(fill_socket_buffers(&others))?;
        std::thread::sleep(SETTLE_TIME);
        let resident_bytes = reading.zip(total_resident_bytes(&target.pids));
        runtime.block_on(group.add(&others.members))?;
        Ok(StalledMembers { _crowd: crowd, members, resident_bytes, before })
    }

    /// Builds the report. `after` is the benchmark round during which the stalled members were not reading.
    pub fn report(self, after: &Round) -> StalledReport {
        let StalledMembers { members, resident_bytes, before: (receive_before_ms, faults), .. } = self;
        let ratio = after.receive_ms().p99 / receive_before_ms.p99;
        StalledReport { members, resident_bytes, receive_before_ms, ratio, faults }
    }
}

/// Fills the socket buffers of the members who do not read, by sending messages to their group. Each message is sent
/// once the previous one has been dispatched to all members.
async fn fill_socket_buffers(group: &Group) -> Result<(), Failure> {
    let (writer, clock) = (greet(&group.server, &group.owner).await?, MessageClock::default());
    let (probe, mut pushes) = Connection::connect(&group.server.name, group.server.options()?).await?;
    let token = group.owner.token.clone();
    probe.hello(Greeting { token, device: "bench-witness".into(), attach: true, ..Greeting::default() }).await?;
    wait_for_push(&mut pushes, |push| matches!(push, Push::CaughtUp { all: true, .. })).await?;
    let (conversation, text) = (ConversationId::from_bytes(group.id), "x".repeat(BACKLOG_TEXT_BYTES));
    for _ in 0..BACKLOG_MESSAGES {
        let outcome = writer.send(1, &[Outgoing::text(conversation, text.as_str(), clock)]).await?.remove(0);
        let stored = outcome.map_err(anyhow::Error::from)?.seq_id;
        wait_for_push(&mut pushes, |push| push_contains_seq_id(push, stored)).await?;
    }
    Ok(())
}

async fn wait_for_push(pushes: &mut Pushes, is_it: impl Fn(&Push) -> bool) -> anyhow::Result<()> {
    while !is_it(&pushes.next().await.context("the connection that watches for deliveries was closed")?) {}
    Ok(())
}

fn push_contains_seq_id(push: &Push, seq_id: SeqId) -> bool {
    matches!(push, Push::Deliver { records, .. } if records.iter().any(|record| record.seq_id >= seq_id))
}

/// Returns the total resident bytes of these processes.
fn total_resident_bytes(pids: &[u32]) -> Option<u64> {
    let bytes: Option<u64> = pids.iter().map(|pid| resident_bytes(*pid)).sum();
    bytes.filter(|_| !pids.is_empty())
}

impl StalledReport {
    /// Returns the server's memory growth in MiB.
    pub fn memory_growth_mib(&self) -> Option<f64> {
        self.resident_bytes.map(|(before, after)| (after as f64 - before as f64) / f64::from(1u32 << 20))
    }

    /// Formats the results as text.
    pub fn to_text(&self) -> String {
        let grown = self.memory_growth_mib().map_or("an unknown amount".into(), |mib| format!("{mib:.0} MiB"));
        let StalledReport { members, receive_before_ms, ratio, .. } = self;
        format!(
            "{members} stalled members use {grown} of memory; p99 over all members is {ratio:.2} x the earlier \
             {:.2} ms",
            receive_before_ms.p99
        )
    }
}
