//! Typed queries: their batching, their choice of replica, and their errors.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use logstore::id::{NodeId, ShardId};
use skein_model::{Code, RequestError};

use super::{REPLICA_NODES, World, group, simulate};
use crate::shard::Shard;
use crate::{Error, Freshness};

const KIND: u8 = 200;

fn refusal() -> RequestError {
    RequestError::later(Code::RateLimited, "too often", Duration::from_secs(1))
}

/// Installs a handler that responds with as many bytes as the request states, each of them the node's number.
fn install_handler(world: &World, node: NodeId) {
    world.node(node).set_query_handler(KIND, move |_: Arc<Shard>, request: Bytes| {
        let len = String::from_utf8_lossy(&request).parse::<usize>().map_err(|_| refusal());
        std::future::ready(len.map(|len| Bytes::from(vec![node.0 as u8; len]))).boxed()
    });
}

fn request(response_bytes: usize) -> Bytes {
    Bytes::from(response_bytes.to_string())
}

#[test]
fn queries_to_one_node_share_a_call_unless_their_responses_are_too_large() {
    simulate(async |world| {
        REPLICA_NODES.iter().for_each(|node| install_handler(&world, *node));
        for (bytes, calls) in [(10, 1), (4 << 20, 2)] {
            world.cluster.net.query_calls.lock().clear();
            let requests = [1, 7, 0].map(|shard| (ShardId(shard), request(bytes))).to_vec();
            let results = world.router.query_shards(Freshness::Monotonic, KIND, requests).await;
            let lengths: Vec<_> =
                results.iter().map(|(id, result)| (id.0, result.as_ref().ok().map(Bytes::len))).collect();
            assert_eq!(lengths, [(1, Some(bytes)), (7, None), (0, Some(bytes))]);
            assert!(matches!(results[1].1, Err(Error::NoSuchShard(ShardId(7)))));
            assert_eq!(*world.cluster.net.query_calls.lock(), vec![REPLICA_NODES[0]; calls]);
        }
        let too_large = world.remote().query(KIND, request(8 << 20)).await.unwrap_err();
        assert_eq!(RequestError::from(too_large).code, Code::TooMany);
    });
}

#[test]
fn a_query_skips_nodes_without_its_handler_and_returns_the_handlers_error_unchanged() {
    simulate(async |world| {
        install_handler(&world, REPLICA_NODES[2]);
        let first = world.node(REPLICA_NODES[0]);
        for handle in [world.remote(), first.handle_of(group())] {
            assert_eq!(handle.query(KIND, request(1)).await.unwrap(), vec![3]);
            assert_eq!(RequestError::from(handle.query(KIND, Bytes::new()).await.unwrap_err()), refusal());
            let pinned = handle.query_on(REPLICA_NODES[1], KIND, request(1)).await;
            assert!(matches!(pinned, Err(Error::Unreachable { .. })), "{pinned:?}");
        }
    });
}

#[test]
fn a_query_for_the_leader_follows_a_leadership_transfer() {
    simulate(async |world| {
        REPLICA_NODES.iter().for_each(|node| install_handler(&world, *node));
        let nodes = world.leader_first().await;
        let follower = world.node(nodes[2]);
        for leader in [nodes[0], nodes[1]] {
            world.remote().hand_over(leader).await.unwrap();
            for handle in [world.remote(), follower.handle_of(group())] {
                assert_eq!(handle.query_with(Freshness::Leader, KIND, request(1)).await.unwrap(), vec![leader.0 as u8]);
            }
        }
        assert!(matches!(world.remote().hand_over(NodeId(9)).await, Err(Error::NotHandedOver { .. })));
    });
}
