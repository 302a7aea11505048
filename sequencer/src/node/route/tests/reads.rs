//! Reads without a local replica give the answers of a local replica.

use std::time::Duration;

use bytes::Bytes;
use logstore::id::{ClientMsgId, ConversationId, SeqId, ShardId, UserId};
use skein_model::{Code, RequestError};

use super::{ANN, REPLICA_NODES, group, last_seq, simulate, store};
use crate::runtime::Simulation;
use crate::sim::faults::FaultTarget;
use crate::state::{StateView, name_home};
use crate::{AccountSeed, Command, MessageName, Outcome};

/// Describes what a view shows of its rows, its indexes and the shard itself.
fn describe(state: &StateView<'_>, user: UserId) -> String {
    let members = state.members_after(group(), UserId(1), 3);
    let member_rows: Vec<_> = members.users.iter().map(|user| state.member(group(), *user)).collect();
    let mut conversations = state.conversations_of(ANN);
    conversations.sort_by_key(|(id, _)| *id);
    let rows = (state.conversation(group()), state.conversation(ConversationId::group(99)), state.user(user));
    let owned: Vec<bool> = (0..50).map(|number| state.owns(ConversationId::group(number))).collect();
    let own = (state.shard(), state.level(), state.history(), state.stored(), state.conversation_count());
    let effects = [ShardId(0), ShardId(1)].map(|other| (state.last_effect_for(other), state.inbox(other)));
    let rest = (state.name("ann"), state.facts().get("colour"), state.is_somewhere(ANN), state.buckets_owned());
    format!("{members:?} {member_rows:?} {conversations:?} {rows:?} {owned:?} {own:?} {effects:?} {rest:?}")
}

#[test]
fn a_remote_view_shows_what_a_local_view_shows() {
    simulate(async |world| {
        let seed = AccountSeed { password_phc: "secret".to_owned() };
        let claim = Command::ClaimName { name: "ann".to_owned(), looks: Vec::new(), seed, request: ClientMsgId(1) };
        let name_shard = world.router.handle_of_bucket(name_home("ann").bucket());
        let Ok(Outcome::Claimed { user, .. }) = name_shard.execute(claim).await else { panic!("the claim failed") };
        let home = world.router.handle_of_bucket(ConversationId::system(user).bucket());
        assert_eq!(home.wait_for(Duration::from_secs(10), |state| state.user(user).map(drop)).await, Some(()));
        let tell = Command::Tell { name: "colour".to_owned(), value: Some("green".to_owned()) };
        assert_eq!(world.router.handles()[0].execute(tell).await, Ok(Outcome::Done));
        store(world.remote(), world.message(0)).await;
        // Let the remaining effects arrive, so that both reads see the same state.
        Simulation::sleep(Duration::from_secs(3)).await;

        let (node, mut all) = (world.node(REPLICA_NODES[1]), String::new());
        for (remote, local) in world.router.handles().iter().zip(node.handles()) {
            let expected = local.read_linearizable(|state| describe(state, user)).await.unwrap();
            assert_eq!(remote.read_linearizable(|state| describe(state, user)).await.unwrap(), expected);
            assert_eq!(remote.look_in_memory(|_| ()), None);
            assert_eq!(
                remote.accounts_after(UserId(0), 5).await.unwrap(),
                local.accounts_after(UserId(0), 5).await.unwrap()
            );
            let first = ConversationId(0);
            assert_eq!(remote.groups_after(first, 5).await.unwrap(), local.groups_after(first, 5).await.unwrap());
            assert_eq!(remote.status().await.unwrap().buckets, local.status().await.unwrap().buckets);
            all += &expected;
        }
        assert!(
            ["green", "UserRow", "NameRow", "MemberRow", "InboxRow"].iter().all(|part| all.contains(part)),
            "{all}"
        );
    });
}

#[test]
fn a_read_takes_one_round_trip_for_each_step_that_reveals_more_keys() {
    simulate(async |world| {
        world.remote().read_barrier().await.unwrap();
        let calls = || std::mem::take(&mut *world.cluster.net.query_calls.lock()).len();
        calls();
        let members = |state: &StateView<'_>| (1..=6).filter_map(|user| state.member(group(), UserId(user))).count();
        assert_eq!((world.remote().look(members).await.unwrap(), calls()), (6, 1));
        let has_group = |state: &StateView<'_>| state.conversations_of(ANN).iter().any(|(id, _)| *id == group());
        assert_eq!((world.remote().look(has_group).await.unwrap(), calls()), (true, 2));
        let mut complete_runs = 0;
        world.remote().look(|state| complete_runs += u32::from(state.is_complete())).await.unwrap();
        assert_eq!(complete_runs, 1);
    });
}

#[test]
fn remote_history_equals_local_history_even_if_it_takes_several_calls() {
    simulate(async |world| {
        let (remote, node) = (world.remote(), world.node(REPLICA_NODES[0]));
        let first = world.message(0);
        store(remote, first.clone()).await;
        for number in 1..45 {
            let body = Bytes::from(format!("{number:0>50000}"));
            store(remote, world.message_with_body(number, body)).await;
        }
        assert!(remote.seal().await.unwrap() > 0);
        let local = node.handle_of(group());
        local.read_barrier().await.unwrap();
        let (from, to) = (SeqId(1), SeqId(1000));
        for (records_max, bytes_max, count) in
            [(100, usize::MAX, 46), (3, usize::MAX, 3), (100, 2_175_000, 45), (9, 0, 1)]
        {
            let read = remote.history(group(), from, to, records_max, bytes_max).await.unwrap();
            let expected = local.history(group(), from, to, records_max, bytes_max).await.unwrap();
            // Replicas may differ in whether a body is still in the journal, so the headers are not compared whole.
            let content = |record: &crate::Record| (record.head.seq, record.head.server_msg_id, record.body.clone());
            assert!(read.iter().map(content).eq(expected.iter().map(content)), "at most {records_max}, {bytes_max}");
            assert_eq!(read.len(), count);
        }
        let some = remote.history(group(), from, SeqId(3), 3, usize::MAX).await.unwrap();
        assert_eq!(remote.without_removed(&some).await.unwrap(), some);
        assert_eq!(remote.own_or_removed(group(), (SeqId(2), SeqId(6)), ANN).await.unwrap(), 5);
        let Command::Send(sent) = first else { unreachable!() };
        let name = MessageName { conversation: group(), sender: ANN, id: sent.client_msg_id };
        assert_eq!(remote.place_of(name).await.unwrap(), Some(SeqId(2)));
    });
}

#[test]
fn a_replica_that_lacks_an_answered_command_does_not_answer_the_next_read() {
    simulate(async |world| {
        let nodes = world.leader_first().await;
        world.cut(nodes[1], &[nodes[0], nodes[2]]);
        let seq = store(world.remote(), world.message(0)).await;
        world.remote().set_nodes(vec![nodes[1], nodes[0], nodes[2]]);
        world.cluster.net.query_calls.lock().clear();
        assert_eq!(last_seq(world.remote()).await.unwrap(), Some(seq));
        assert_eq!(*world.cluster.net.query_calls.lock(), [nodes[1], nodes[0]]);
    });
}

#[test]
fn reads_need_one_replica_and_fail_with_the_name_of_the_shard_without_any() {
    simulate(async |mut world| {
        world.node(REPLICA_NODES[2]).handle_of(group()).read_barrier().await.unwrap();
        REPLICA_NODES[..2].iter().for_each(|node| world.cluster.power_off(*node));
        assert_eq!(last_seq(world.remote()).await.unwrap(), Some(SeqId(1)));
        let without_quorum = world.remote().read_barrier().await.unwrap_err();
        world.cluster.power_off(REPLICA_NODES[2]);
        for error in [without_quorum, last_seq(world.remote()).await.unwrap_err()] {
            let error = RequestError::from(error);
            assert_eq!(error.code, Code::Unavailable);
            assert!(error.message.contains(&format!("shard {}", world.remote().id())), "{error}");
        }
    });
}
