//! Tests that rate limits hold for a whole cluster in which shards are placed on some of the nodes.

use std::sync::Arc;

use fanout::service::Services;
use fanout::{Code, Limits};
use logstore::id::{ConnectionId, ConversationId, UserId};
use sequencer::{Clock, SystemClock};
use tokio::sync::oneshot;

use crate::removals::FrozenClock;
use crate::world::{World, id_now};

/// Sends one message on a new connection, and returns its error code, if any.
async fn send(world: &World, services: &Services, sender: UserId, group: ConversationId) -> Option<Code> {
    let connection: ConnectionId = world.connection();
    let (done, outcomes) = oneshot::channel();
    let messages = world.counted(connection, vec![(group, "hello")]);
    services.messages.send(sender, connection, messages, Box::new(move |outcomes| drop(done.send(outcomes))));
    outcomes.await.unwrap().remove(0).err().map(|error| error.code)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_rate_limit_does_not_grow_with_the_number_of_nodes() {
    let world = World::placed(Limits::default()).await;
    let [ann, ben] = world.users(["ann", "ben"]).await;
    let group = world.group(ben, &[ann]).await;
    let limits = Arc::new(Limits { conversation_messages: 2, user_group_adds: 2, ..Limits::default() });
    let clock = Arc::new(FrozenClock(SystemClock.now()));
    let services_of = |sequencer| Services::with_clock(sequencer, Arc::clone(&limits), clock.clone());
    let nodes: Vec<Services> = world.nodes.iter().map(|node| services_of(Arc::clone(&node.sequencer))).collect();

    let (mut sent, mut created) = (Vec::new(), Vec::new());
    for services in &nodes {
        sent.push(send(&world, services, ann, group).await);
        created.push(services.groups.create(ann, "tea", vec![], id_now()).await.err().map(|error| error.code));
    }
    assert_eq!(sent, [None, None, Some(Code::RateLimited)]);
    assert_eq!(created, [None, None, Some(Code::RateLimited)]);
    assert!(nodes[2].groups.create(ben, "coffee", vec![], id_now()).await.is_ok(), "another user has their own limit");
    world.stop().await;
}
