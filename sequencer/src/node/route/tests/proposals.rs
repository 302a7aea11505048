//! Proposals without a local replica find the leader, and keep their order.

use std::time::Duration;

use futures::future::join_all;
use logstore::id::{ConnectionId, NodeId, SeqId};
use tokio::sync::oneshot;

use super::{QUEUED_COMMANDS_MAX, REPLICA_NODES, World, group, last_seq, simulate, store};
use crate::runtime::Simulation;
use crate::sim::faults::FaultTarget;
use crate::{Command, Outcome, PipelineSlot, Proposal, ProposalError, ProposalResult};

/// Proposes `message` as number `n` of a connection's ordered sends.
fn send_in_order(world: &World, message: Command, epoch: u32, n: u64) -> oneshot::Receiver<ProposalResult> {
    let (done, answered) = oneshot::channel();
    let reply = Box::new(move |results: ProposalResult| drop(done.send(results)));
    let pipeline = vec![PipelineSlot { connection: ConnectionId(1), epoch, n }];
    world.remote().propose(Proposal { commands: vec![message], pipeline, reply });
    answered
}

fn stored_seq(results: &ProposalResult) -> Option<SeqId> {
    if let [Ok(Outcome::Sent(stored))] = &results[..] { Some(stored.seq) } else { None }
}

#[test]
fn ordered_sends_stay_in_order_while_they_are_redirected_to_the_leader() {
    simulate(async |world| {
        // The first node has no replica and is not even running, and the second one only follows.
        let nodes = world.leader_first().await;
        world.remote().set_nodes(vec![NodeId(9), nodes[1], nodes[2], nodes[0]]);
        let mut answers = Vec::new();
        for number in 0..20 {
            answers.push(send_in_order(&world, world.message(number), 1, number as u64 + 1));
            Simulation::sleep(Duration::from_micros(Simulation::draw() % 2_000)).await;
        }
        let seqs: Vec<_> = join_all(answers).await.into_iter().map(|results| stored_seq(&results.unwrap())).collect();
        assert_eq!(seqs, (2..22).map(|seq| Some(SeqId(seq))).collect::<Vec<_>>());
        assert_eq!(world.remote().leader(), Some(nodes[0]));
    });
}

#[test]
fn a_sender_who_resends_in_a_new_epoch_loses_nothing_when_the_leader_fails() {
    simulate(async |mut world| {
        let leader = world.leader_first().await[0];
        let messages: Vec<Command> = (0..30).map(|number| world.message(number)).collect();
        let (mut stored, mut epoch) = (0, 0);
        while stored < messages.len() {
            epoch += 1;
            assert!(epoch < 20, "only {stored} messages were stored");
            let mut answers = Vec::new();
            for (n, message) in (1..).zip(&messages[stored..]) {
                answers.push(send_in_order(&world, message.clone(), epoch, n));
                Simulation::sleep(Duration::from_millis(5)).await;
                if (epoch, n) == (1, 15) {
                    world.cluster.power_off(leader);
                }
            }
            stored += join_all(answers).await.iter().map_while(|results| stored_seq(results.as_ref().unwrap())).count();
        }
        let history = world.remote().history(group(), SeqId(2), SeqId(100), 100, usize::MAX).await.unwrap();
        let bodies: Vec<_> = history.iter().map(|record| String::from_utf8_lossy(&record.body).into_owned()).collect();
        assert_eq!(bodies, (0..30).map(|number: u32| number.to_string()).collect::<Vec<_>>());
    });
}

#[test]
fn a_command_reaches_the_new_leader_while_the_old_one_accepts_it_and_cannot_commit() {
    simulate(async |world| {
        let nodes = world.leader_first().await;
        store(world.remote(), world.message(0)).await;
        world.cut(nodes[0], &nodes[1..]);
        assert_eq!(store(world.remote(), world.message(1)).await, SeqId(3));
        assert_eq!(last_seq(world.remote()).await.unwrap(), Some(SeqId(3)));
    });
}

#[test]
fn the_queue_for_an_unreachable_shard_is_bounded_and_every_proposal_is_answered() {
    simulate(async |mut world| {
        REPLICA_NODES.iter().for_each(|node| world.cluster.power_off(*node));
        let results = join_all((0..QUEUED_COMMANDS_MAX + 5).map(|_| world.remote().execute(Command::Probe))).await;
        let count = |why| results.iter().filter(|result| **result == Err(why)).count();
        assert_eq!((count(ProposalError::NotLeading), count(ProposalError::QueueFull)), (QUEUED_COMMANDS_MAX, 5));
        REPLICA_NODES.iter().for_each(|node| world.cluster.power_on(*node));
        while world.remote().execute(Command::Probe).await != Ok(Outcome::Done) {
            assert!(Simulation::elapsed() < Duration::from_secs(60), "the queue was not released");
            Simulation::sleep(Duration::from_secs(1)).await;
        }
    });
}

#[test]
fn the_leader_forgets_the_send_order_of_a_closed_connection() {
    simulate(async |world| {
        assert!(stored_seq(&send_in_order(&world, world.message(0), 1, 1).await.unwrap()).is_some());
        world.remote().forget_connection(ConnectionId(1));
        let next = send_in_order(&world, world.message(1), 1, 2).await.unwrap();
        assert_eq!(next, [Err(ProposalError::PredecessorFailed)]);
    });
}
