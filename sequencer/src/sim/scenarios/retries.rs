//! A user writes from devices whose clocks differ, and retries messages of every age. Whether an id is in memory, in a
//! segment or outside the dedup window, a retry gets the first answer and a new message is never taken for one.

use std::time::Duration;

use logstore::RecordKind;
use logstore::id::{ClientMsgId, ConnectionId, ConversationId, TimeMs, UserId};

use super::membership::for_seeds;
use crate::runtime::{self, Simulation};
use crate::sim::SimulatedClock;
use crate::sim::clients::{client_msg_id_at, execute_with_retries, make_groups};
use crate::sim::cluster::Cluster;
use crate::sim::faults::{FaultTarget, inject_random_fault};
use crate::sim::invariants::{Ack, body};
use crate::{Clock, Command, Outcome, Refusal, Send, Stored};

/// How far each device's clock is ahead. The slowest writes ids that are older than the dedup window.
const DEVICE_CLOCKS_MS: [i64; 5] = [-200_000, -60_000, -3_000, 0, 20_000];
/// Together with the steps of the clocks, enough for the window to move on more than once.
const ROUNDS: usize = 60;
const CLOCK_STEP_MAX_MS: u64 = 8_000;
const USER: UserId = UserId(1);

#[test]
fn retries_of_any_age_are_recognized_whatever_the_clocks_of_the_devices() {
    for ages in for_seeds("retries_of_any_age_are_recognized", run_scenario) {
        assert!(ages.in_memory > 0 && ages.sealed > 0 && ages.outside > 0, "some ages were not tried: {ages:?}");
    }
}

async fn run_scenario() -> RetriedAges {
    let mut user = User { cluster: Cluster::start(3), ahead_ms: 0, sent: Vec::new(), ages: RetriedAges::default() };
    runtime::spawn(user.cluster.open.clone().check_invariants_periodically());
    make_groups(&user.cluster.open).await;
    for _ in 0..ROUNDS {
        user.write().await;
        user.write().await;
        match Simulation::draw() % 8 {
            0 => inject_random_fault(&mut user.cluster).await,
            1..4 => assert_eq!(user.execute(Command::Seal).await, Outcome::Done),
            _ => {}
        }
        user.retry_among_last(4).await;
        user.retry_among_last(user.sent.len()).await;
        user.advance_clocks().await;
    }
    user.cluster.heal();
    user.cluster.check_final_state(&[]).await;
    user.ages
}

/// The number of retries by where a replica had their ids.
#[derive(Debug, Default)]
struct RetriedAges {
    in_memory: usize,
    /// Inside the dedup window, but only in a segment.
    sealed: usize,
    outside: usize,
}

struct User {
    cluster: Cluster,
    /// How far all clocks have been set ahead, which is cheaper than simulating that time.
    ahead_ms: i64,
    sent: Vec<(ClientMsgId, Stored)>,
    ages: RetriedAges,
}

impl User {
    async fn write(&mut self) {
        let device_ms = DEVICE_CLOCKS_MS[Simulation::draw() as usize % DEVICE_CLOCKS_MS.len()];
        let now_ms = SimulatedClock.now().0;
        let number = self.sent.len();
        let id =
            client_msg_id_at(TimeMs(now_ms.saturating_add_signed(self.ahead_ms + device_ms)), 1 << 40 | number as u128);
        let Outcome::Sent(stored) = self.execute(message(id, number)).await else { panic!("{id:?} was refused") };
        assert_eq!(stored.seq.0, number as u64 + 2, "a new message follows the last one");
        self.cluster.open.record_ack(Ack { conversation: group(), sender: USER, id, stored });
        self.sent.push((id, stored));
    }

    /// Sends one of the last `count` messages again, and then another text with its id.
    async fn retry_among_last(&mut self, count: usize) {
        let number = self.sent.len() - 1 - Simulation::draw() as usize % count.min(self.sent.len());
        let (id, stored) = self.sent[number];
        self.count_age(id);
        assert_eq!(self.execute(message(id, number)).await, Outcome::Sent(Stored { duplicate: true, ..stored }));
        assert_eq!(self.execute(message(id, number + 1)).await, Outcome::Refused(Refusal::IdempotencyConflict));
    }

    fn count_age(&mut self, id: ClientMsgId) {
        let Some(shard) = self.cluster.open.any().and_then(|node| node.handle_of(group()).local()) else { return };
        let ages = &mut self.ages;
        shard.read(|state, _| match state.look_up_old(group(), USER, id) {
            Some(_) => ages.in_memory += 1,
            None if state.needs_look_up(id) => ages.outside += 1,
            None => ages.sealed += 1,
        });
    }

    async fn advance_clocks(&mut self) {
        self.ahead_ms += (Simulation::draw() % CLOCK_STEP_MAX_MS) as i64;
        self.cluster.nodes().iter().for_each(|node| self.cluster.set_clock(*node, self.ahead_ms));
        Simulation::sleep(Duration::from_millis(Simulation::draw() % 300)).await;
    }

    /// Repeats the command until its outcome is final.
    async fn execute(&self, command: Command) -> Outcome {
        loop {
            match execute_with_retries(&self.cluster.open, |node| node.handle_of(group()).clone(), command.clone())
                .await
            {
                Outcome::Refused(refusal) if refusal.may_turn_out_otherwise() => {}
                outcome => return outcome,
            }
            Simulation::sleep(Duration::from_millis(50)).await;
        }
    }
}

fn group() -> ConversationId {
    ConversationId::group(1)
}

fn message(id: ClientMsgId, number: usize) -> Command {
    let body = body(number);
    Command::Send(Send {
        conversation: group(),
        sender: USER,
        origin: ConnectionId(1),
        client_msg_id: id,
        kind: RecordKind::TEXT,
        body_hash: Send::hash_of(RecordKind::TEXT, &body),
        checked_upto: 0,
        body,
    })
}
