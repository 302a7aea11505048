//! Tests that rate limits hold for a whole cluster in which shards are placed on some of the nodes.

use std::sync::Arc;

use fanout::service::Services;
use fanout::{Code, Limits};
use logstore::id::{ConnectionId, ConversationId, UserId};
use sequencer::{Clock, SystemClock};
use tokio::sync::oneshot;

use crate::removals::FrozenClock;
use crate::world::{World, id_now};

/// A node accepts a request if the leader that counts it answers too late, which can happen on a busy machine. The test
/// then starts again with new users.
const ATTEMPTS_MAX: usize = 10;

/// Sends one message on a new connection, and returns its error code, if any.
async fn send(world: &World, services: &Services, sender: UserId, group: ConversationId) -> Option<Code> {
    let connection: ConnectionId = world.connection();
    let (done, outcomes) = oneshot::channel();
    let messages = world.counted(connection, vec![(group, "hello")]);
    services.messages.send(sender, connection, messages, Box::new(move |outcomes| drop(done.send(outcomes))));
    outcomes.await.unwrap().remove(0).err().map(|error| error.code)
}

/// Lets a new user send one message and create one group through each node. Returns the error codes of the sends, and
/// those of the creations.
async fn send_and_create_through_each(world: &World, nodes: &[Services]) -> [Vec<Option<Code>>; 2] {
    let number = world.connection().0;
    let [user, owner] = world.users([format!("user{number}").as_str(), format!("owner{number}").as_str()]).await;
    let group = world.group(owner, &[user]).await;
    let (mut sent, mut created) = (Vec::new(), Vec::new());
    for services in nodes {
        sent.push(send(world, services, user, group).await);
        created.push(services.groups.create(user, "tea", vec![], id_now()).await.err().map(|error| error.code));
    }
    [sent, created]
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_rate_limit_does_not_grow_with_the_number_of_nodes() {
    let world = World::placed(Limits::default()).await;
    let [ben] = world.users(["ben"]).await;
    let limits = Arc::new(Limits { conversation_messages: 2, user_group_adds: 2, ..Limits::default() });
    let clock = Arc::new(FrozenClock(SystemClock.now()));
    let services_of = |sequencer| Services::with_clock(sequencer, Arc::clone(&limits), clock.clone());
    let nodes: Vec<Services> = world.nodes.iter().map(|node| services_of(Arc::clone(&node.sequencer))).collect();

    for attempt in 1..=ATTEMPTS_MAX {
        let codes = send_and_create_through_each(&world, &nodes).await;
        assert!(codes.iter().all(|codes| codes[..2] == [None, None]), "refused within the limit: {codes:?}");
        if codes.iter().all(|codes| codes[2] == Some(Code::RateLimited)) {
            break;
        }
        assert!(attempt < ATTEMPTS_MAX, "not refused above the limit: {codes:?}");
    }
    assert!(nodes[2].groups.create(ben, "coffee", vec![], id_now()).await.is_ok(), "another user has their own limit");
    world.stop().await;
}
