//! Tests of shard handles. Three simulated nodes hold both shards, and a fourth node reaches them without any replica.

mod local;
mod proposals;
mod queries;
mod reads;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use logstore::RecordKind;
use logstore::id::{ConnectionId, ConversationId, NodeId, SeqId, UserId};

use super::{ForwardLimits, RouterOptions, ShardHandle, ShardRouter};
use crate::node::Sequencer;
use crate::raft::clock::ClusterClock;
use crate::runtime::Simulation;
use crate::sim::clients::{client_msg_id_at, make_groups};
use crate::sim::clocks::WallClock;
use crate::sim::cluster::Cluster;
use crate::sim::network::SimulatedTransport;
use crate::sim::{PrintSeedOnPanic, seeds};
use crate::{Command, Outcome, Send, ShardTable};

const REPLICA_NODES: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];
/// The node without replicas.
const OUTSIDER: NodeId = NodeId(4);
/// A member of [`group`].
const ANN: UserId = UserId(1);
/// Small enough that a test can fill the queue.
const QUEUED_COMMANDS_MAX: usize = 200;

fn group() -> ConversationId {
    ConversationId::group(1)
}

struct World {
    cluster: Cluster,
    /// The router of [`OUTSIDER`].
    router: Arc<ShardRouter>,
}

/// Runs `test` on a new cluster for each seed.
fn simulate(test: impl AsyncFn(World)) {
    for seed in seeds() {
        let _replay = PrintSeedOnPanic(seed, "node::route");
        Simulation::new(seed).run(async { test(World::start().await).await });
    }
}

impl World {
    async fn start() -> World {
        let cluster = Cluster::start(3);
        while cluster.open.all().len() < REPLICA_NODES.len() {
            Simulation::sleep(Duration::from_millis(50)).await;
        }
        make_groups(&cluster.open).await;
        let options = RouterOptions {
            node: OUTSIDER,
            transport: Some(Arc::new(SimulatedTransport::new(OUTSIDER, cluster.net.clone()))),
            clock: ClusterClock::new(Arc::new(WallClock::default())),
            limits: ForwardLimits { commands_max: QUEUED_COMMANDS_MAX, bytes_max: 16 << 20 },
        };
        let router = ShardRouter::new(options, &ShardTable::even(2), &[]);
        router.handles().iter().for_each(|handle| handle.set_nodes(REPLICA_NODES.to_vec()));
        World { cluster, router }
    }

    /// The outsider's handle of the shard that holds [`group`].
    fn remote(&self) -> &Arc<ShardHandle> {
        self.router.handle_of_bucket(group().bucket())
    }

    fn node(&self, node: NodeId) -> Arc<Sequencer> {
        self.cluster.open.get(node).unwrap()
    }

    /// The leader of the shard that holds [`group`], followed by its followers.
    async fn leader_first(&self) -> Vec<NodeId> {
        loop {
            let mut nodes = REPLICA_NODES.to_vec();
            if let Some(index) = nodes.iter().position(|node| self.node(*node).handle_of(group()).leads()) {
                nodes.swap(0, index);
                return nodes;
            }
            Simulation::sleep(Duration::from_millis(10)).await;
        }
    }

    /// Cuts both directions of the links between `node` and each of `others`.
    fn cut(&self, node: NodeId, others: &[NodeId]) {
        self.cluster.net.cut.lock().extend(others.iter().flat_map(|other| [(node, *other), (*other, node)]));
    }

    /// The command that sends Ann's message number `number` to [`group`].
    fn message(&self, number: usize) -> Command {
        self.message_with_body(number, Bytes::from(number.to_string()))
    }

    fn message_with_body(&self, number: usize, body: Bytes) -> Command {
        Command::Send(Send {
            conversation: group(),
            sender: ANN,
            origin: ConnectionId(1),
            client_msg_id: client_msg_id_at(self.remote().now(), number as u128),
            kind: RecordKind::TEXT,
            body_hash: Send::hash_of(RecordKind::TEXT, &body),
            checked_upto: 0,
            body,
        })
    }
}

/// Executes a send, and returns the message's seq_id.
async fn store(handle: &ShardHandle, message: Command) -> SeqId {
    match handle.execute(message).await {
        Ok(Outcome::Sent(stored)) => stored.seq,
        other => panic!("the message was not stored: {other:?}"),
    }
}

async fn last_seq(handle: &ShardHandle) -> crate::Result<Option<SeqId>> {
    handle.look(|state| state.conversation(group()).map(|row| row.last_seq)).await
}
