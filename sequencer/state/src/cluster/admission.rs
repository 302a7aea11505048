//! Admission: whether a node may join a running cluster, and which number and generation it gets.
//!
//! | The request has | It is | Result |
//! |---|---|---|
//! | the key of a joining node | a retry | the same answer |
//! | the former key of a node | that node, which has lost its journal | its number, the next generation |
//! | the certificate of a node (without TLS: its address) | a new disk, if the node is being replaced | the same |
//! | none of these | a new node | a new number, generation 1 |
//!
//! Invariants: a removed node's number is never assigned again. A node that comes back without its replicas gets a
//! generation that it has never had.

use logstore::id::NodeId;

use super::plants::{InjectedBug, is_planted};
use super::{ClusterHealth, ClusterMap, NODES_MAX, NodeRecord, NodeState, PLACED_NODES_MAX, placement};
use crate::cluster::join::{JoinCall, JoinError};
use crate::row::Successor;

/// Maximum number of removed nodes that the cluster map lists. The limit keeps the map small enough for one log entry.
const REMOVED_NODES_MAX: usize = 2_000;
/// Maximum length of an address: a DNS name, a colon and a port.
const ADDRESS_BYTES_MAX: usize = 253 + 6;
/// The highest node number. A replica id stores the node number in 32 bits.
const NODE_NUMBER_MAX: u64 = u32::MAX as u64;

/// Returns the cluster map after the joining node is admitted. In that map, the node's record is the one that has the
/// key from its join request. [`JoinError::Unreachable`] means that the same request may succeed later.
pub fn admit(map: &ClusterMap, call: &JoinCall, health: &ClusterHealth) -> Result<ClusterMap, JoinError> {
    if call.request.address.len() > ADDRESS_BYTES_MAX {
        return refuse_join(format!("the joining node's address is longer than {ADDRESS_BYTES_MAX} bytes"));
    }
    if let Some(node) = call.certified.filter(|node| map.is_removed(*node)) {
        return refuse_join(format!(
            "node {node} has been removed from the cluster, and its number cannot be used again: issue a certificate \
             for a new number"
        ));
    }
    let with_key = |key: u128| map.nodes.iter().find(|record| record.key == key);
    if let Some(record) = with_key(call.request.key) {
        return handle_repeated_join_request(map, record, call);
    }
    if let Some(former_key) = call.former_key {
        return match with_key(former_key) {
            Some(record) => readmit_node_with_next_generation(map, record, call, health),
            None => {
                refuse_join("this data directory belongs to a removed or replaced node, or to another cluster".into())
            }
        };
    }
    let claimed = match call.certified {
        Some(node) => map.node(node),
        None => map.nodes.iter().find(|record| record.address == call.request.address),
    };
    match claimed {
        Some(record) => admit_new_disk(map, record, call, health),
        None => admit_new_node(map, call),
    }
}

fn handle_repeated_join_request(
    map: &ClusterMap,
    record: &NodeRecord,
    call: &JoinCall,
) -> Result<ClusterMap, JoinError> {
    check_identity(map, record.node, call)?;
    if record.state != NodeState::Joining {
        return refuse_join(format!("this data directory has already joined the cluster, as node {}", record.node));
    }
    Ok(map_with_node_record(map, joining_record(record.node, record.generation, call)))
}

fn admit_new_disk(
    map: &ClusterMap,
    record: &NodeRecord,
    call: &JoinCall,
    health: &ClusterHealth,
) -> Result<ClusterMap, JoinError> {
    let node = record.node;
    let is_for_new_disk = |successor| successor == Successor::Awaited || successor == Successor::Node(node);
    if !map.removal.is_some_and(|removal| removal.node == node && is_for_new_disk(removal.successor)) {
        return retryable_join_error(format!(
            "node {node} is registered with a different data directory; if that one is lost, run `skein cluster \
             replace {node}`"
        ));
    }
    let mut next = readmit_node_with_next_generation(map, record, call, health)?;
    next.removal.iter_mut().for_each(|removal| removal.successor = Successor::Node(node));
    Ok(next)
}

/// Readmits a node that has lost its replicas, and increments its generation number so that its new replicas get new
/// ids. Its old replicas are removed from the placement plan.
fn readmit_node_with_next_generation(
    map: &ClusterMap,
    record: &NodeRecord,
    call: &JoinCall,
    health: &ClusterHealth,
) -> Result<ClusterMap, JoinError> {
    let node = record.node;
    check_identity(map, node, call)?;
    if record.state == NodeState::Retiring {
        return refuse_join(format!("node {node} is being removed from the cluster"));
    }
    if health.answering.contains(&node) {
        return retryable_join_error(format!("node {node} is still running at {}: stop it first", record.address));
    }
    let Some(generation) = record.generation.checked_add(u32::from(!is_planted(InjectedBug::ReuseReplicaId))) else {
        return refuse_join(format!(
            "node {node} has reached the limit on rejoining: remove it, and add a node with a new number"
        ));
    };
    let mut next = map_with_node_record(map, joining_record(node, generation, call));
    next.placement.plans.iter_mut().for_each(|plan| plan.discard_replicas_of(node));
    match health.check_quorums(map, &next).and_then(|()| health.check_shard_quorums(map, node)) {
        Ok(()) => Ok(next),
        Err(why) => retryable_join_error(format!("the lost replicas of node {node} cannot be replaced: {why}")),
    }
}

fn admit_new_node(map: &ClusterMap, call: &JoinCall) -> Result<ClusterMap, JoinError> {
    let used = map.nodes.iter().map(|record| record.node).chain(map.removed.iter().map(|removed| removed.node));
    let node = call.certified.unwrap_or_else(|| NodeId(used.max().map_or(1, |highest| highest.0 + 1)));
    check_identity(map, node, call)?;
    let is_replacement = map.removal.is_some_and(|removal| removal.successor == Successor::Awaited);
    let (nodes_max, remedy) = match map.replica_count() {
        Some(_) => (PLACED_NODES_MAX, ": remove or replace one first"),
        None => (NODES_MAX, " while every node holds every shard: first run `skein cluster set-replicas`"),
    };
    if map.nodes.len() >= nodes_max + usize::from(is_replacement) {
        return refuse_join(format!("a cluster has at most {nodes_max} nodes{remedy}"));
    }
    if !(1..=NODE_NUMBER_MAX).contains(&node.0) {
        return refuse_join(format!("node number {node} is not between 1 and {NODE_NUMBER_MAX}"));
    }
    if map.removed.len() >= REMOVED_NODES_MAX {
        return refuse_join(format!("this cluster has removed {REMOVED_NODES_MAX} nodes, and cannot list any more"));
    }
    let mut next = map.clone();
    if let Some(removal) = next.removal.as_mut().filter(|_| is_replacement) {
        removal.successor = Successor::Node(node);
    }
    Ok(map_with_node_record(&next, joining_record(node, 1, call)))
}

/// Checks that the caller may be `node`: its certificate is for that node, and no other node has its address.
fn check_identity(map: &ClusterMap, node: NodeId, call: &JoinCall) -> Result<(), JoinError> {
    if let Some(certified) = call.certified.filter(|certified| *certified != node) {
        return refuse_join(format!(
            "the data directory belongs to node {node}, but the certificate to node {certified}"
        ));
    }
    match map.nodes.iter().find(|other| other.node != node && other.address == call.request.address) {
        Some(other) => refuse_join(format!("node {} is already registered at {}", other.node, other.address)),
        None => Ok(()),
    }
}

fn joining_record(node: NodeId, generation: u32, call: &JoinCall) -> NodeRecord {
    let (address, key) = (call.request.address.clone(), call.request.key);
    NodeRecord { node, address, has_moved: false, key, generation, state: NodeState::Joining }
}

/// Returns a copy of the cluster map with `record` added. It replaces any earlier record of the same node.
fn map_with_node_record(map: &ClusterMap, mut record: NodeRecord) -> ClusterMap {
    let mut next = map.clone();
    match next.nodes.binary_search_by_key(&record.node, |known| known.node) {
        Ok(at) => {
            record.has_moved = next.nodes[at].has_moved || next.nodes[at].address != record.address;
            next.nodes[at] = record;
        }
        Err(at) => next.nodes.insert(at, record),
    }
    placement::recompute_replica_placement(next)
}

fn refuse_join<T>(why: String) -> Result<T, JoinError> {
    Err(JoinError::Refused(why))
}

fn retryable_join_error<T>(why: String) -> Result<T, JoinError> {
    Err(JoinError::Unreachable(why))
}
