//! Lets a node with a new address find peers that have new addresses too. Every call announces the caller's address, so
//! one call is enough: the peer then calls back, and announces its own.
//!
//! Invariant: a configured address says nothing about who is there. Each call names the node that it is for, and is
//! authenticated like any other.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;

use super::client::LazyChannel;
use super::{ClusterIdentity, HELLO_PATH};
use crate::sort::cold_sort_by_key;

const RETRY_INTERVAL: Duration = Duration::from_secs(1);
const CALL_TIMEOUT: Duration = Duration::from_secs(1);

/// Calls each of `seeds` until the cluster has recorded this node's new address, and no peer is still listed there.
pub(crate) async fn announce_at_seeds(us: Arc<ClusterIdentity>, mut seeds: Vec<String>) {
    let own = us.new_address().map(str::to_owned).or_else(|| us.own_recorded_address());
    seeds.retain(|seed| Some(seed) != own.as_ref());
    let is_moving = || us.own_recorded_address() != own || us.other_nodes().any(|peer| us.has_displaced(&peer));
    while !seeds.is_empty() && !us.has_stopped() && is_moving() {
        let calls: Vec<_> = seeds.iter().map(|seed| is_peer_at(&us, seed, CALL_TIMEOUT)).collect();
        join_all(calls).await;
        tokio::time::sleep(RETRY_INTERVAL).await;
        let has_moved_to =
            |seed: &String| us.other_nodes().any(|peer| us.peers().announced_address(&peer).as_ref() == Some(seed));
        seeds.retain(|seed| !has_moved_to(seed));
    }
}

/// Whether any peer accepts a call at `address`. Tries each in turn, starting with the one that was last known to be
/// there, and gives up if a call takes longer than `timeout`.
pub(super) async fn is_peer_at(us: &Arc<ClusterIdentity>, address: &str, timeout: Duration) -> bool {
    let mut peers: Vec<_> = us.other_nodes().collect();
    cold_sort_by_key(&mut peers, |peer| peer.address != address);
    for peer in peers {
        let Ok(channel) = LazyChannel::for_peer(us, peer.node, address) else { return false };
        match tokio::time::timeout(timeout, channel.call(HELLO_PATH, Bytes::new())).await {
            Ok(Err(_)) => {}
            answer => return answer.is_ok(),
        }
    }
    false
}
