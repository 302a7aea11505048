//! A handle, and the tasks of each replica, while a local replica stops and starts serving.

use std::sync::Arc;
use std::time::Duration;

use logstore::id::ShardId;
use parking_lot::Mutex;

use super::{group, last_seq, simulate, store};
use crate::runtime::Simulation;
use crate::state::StateView;

/// Lists a shard for as long as it exists.
struct Listed(ShardId, Arc<Mutex<Vec<ShardId>>>);

impl Drop for Listed {
    fn drop(&mut self) {
        self.1.lock().retain(|shard| *shard != self.0);
    }
}

#[test]
fn a_replicas_task_runs_exactly_while_the_replica_serves() {
    simulate(async |world| {
        let node = world.node(world.leader_first().await[1]);
        let running = Arc::new(Mutex::new(Vec::new()));
        let list = running.clone();
        let tasks = node.for_each_replica(move |shard| {
            list.lock().push(shard.id());
            let listed = Listed(shard.id(), list.clone());
            async move {
                let _listed = listed;
                std::future::pending::<()>().await;
            }
        });
        let running_soon = async || {
            Simulation::sleep(Duration::from_millis(10)).await;
            running.lock().iter().map(|shard| shard.0).collect::<Vec<_>>()
        };
        assert_eq!(running_soon().await, [0, 1]);
        let (handle, watch) = (&node.handles()[0], node.watch_local_replicas());
        let replica = handle.local();
        handle.set_local(None);
        assert_eq!((running_soon().await, watch.borrow().len()), (vec![1], 1));
        handle.set_local(replica);
        assert_eq!(running_soon().await, [1, 0]);
        tasks.stop().await;
        assert!(running.lock().is_empty());
    });
}

#[test]
fn a_replica_that_starts_serving_is_not_read_until_it_has_what_the_node_wrote() {
    simulate(async |world| {
        let nodes = world.leader_first().await;
        // The outsider borrows the replica of a node that is cut off, and therefore falls behind.
        let replica = world.node(nodes[1]).handle_of(group()).local();
        world.cut(nodes[1], &[nodes[0], nodes[2]]);
        let handle = world.remote();
        let seq = store(handle, world.message(0)).await;
        handle.set_local(replica.clone());
        assert_eq!(handle.look_in_memory(|_| ()), None);
        assert_eq!(last_seq(handle).await.unwrap(), Some(seq));

        world.cluster.net.cut.lock().clear();
        let has_message = |state: &StateView<'_>| state.conversation(group()).map(|row| row.last_seq) == Some(seq);
        let replica = replica.unwrap();
        let seen = handle.applied();
        replica.wait_for(Duration::from_secs(20), |state| (state.applied() >= seen).then_some(())).await.unwrap();
        assert_eq!(handle.look_in_memory(has_message), Some(true));
    });
}
