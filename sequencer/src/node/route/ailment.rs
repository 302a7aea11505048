//! Decides whether this node is to blame when its replicas make no progress, by asking their peers.
//!
//! Invariants:
//!
//! - A healthy node asks nobody.
//! - A shard that is equally stuck on all its nodes, as during an election, is nobody's ailment.
//! - Neither is a minority of the node's shards that have lost their other nodes.
//! - A node is behind only a peer that is better on one shard and worse on none, so overload never makes all unwell.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::FutureExt;
use futures::future::{BoxFuture, join_all};
use logstore::id::{LogIndex, NodeId, ShardId};
use smallvec::SmallVec;

use super::builtin::{BUILTIN_KIND, BuiltinQuery, encode};
use crate::node::Sequencer;
use crate::rpc::codec::query::{Answer, Query};
use crate::shard::Shard;
use crate::{Freshness, runtime};

/// A replica that has missed five heartbeats is worth a question.
const HEARTBEAT_SILENCE: Duration = Duration::from_secs(1);
/// So is one whose leader has missed two calls from this node, which then cannot forward proposals either.
const CALL_SILENCE: Duration = Duration::from_millis(2200);
const ANSWER_TIMEOUT: Duration = Duration::from_millis(600);

/// A peer that has answered any call this recently is not silent. It may be busy, or too old for the question.
const RECENT_ANSWER: Duration = Duration::from_millis(1100);

/// A local replica that votes, and its other voters.
struct Voter {
    shard: ShardId,
    is_current: bool,
    peers: SmallVec<[NodeId; 5]>,
}

/// For each shard and peer that has answered, whether its replica is current.
type PeerViews = BTreeMap<(ShardId, NodeId), bool>;

impl Sequencer {
    /// Completes the sentence "waiting for ..." if other nodes may serve clients better than this one. A single verdict
    /// can be wrong, for example just after an election.
    #[doc(hidden)]
    pub fn ailment(&self) -> BoxFuture<'_, Option<String>> {
        let replicas = self.local_replicas();
        if !replicas.iter().any(|shard| self.is_suspect(shard)) {
            return std::future::ready(None).boxed();
        }
        let voters: Vec<_> = replicas.iter().filter_map(|shard| Voter::of(shard)).collect();
        async move { diagnose(&voters, &self.ask_peers(&voters).await) }.boxed()
    }

    fn is_suspect(&self, shard: &Shard) -> bool {
        let answers = |leader| shard.leads() || self.clock.has_responded_within(leader, CALL_SILENCE);
        let is_well = shard.is_current_within(HEARTBEAT_SILENCE) && shard.leader().is_none_or(answers);
        !is_well && Voter::of(shard).is_some()
    }

    /// Asks for the state of the other voters, with one call to each node.
    async fn ask_peers(&self, voters: &[Voter]) -> PeerViews {
        let mut by_node = BTreeMap::<NodeId, Vec<Query>>::new();
        for voter in voters {
            let (shard, request) = (voter.shard, encode(&BuiltinQuery::Nothing));
            let query =
                Query { shard, kind: BUILTIN_KIND, freshness: Freshness::Monotonic, applied_min: LogIndex(0), request };
            voter.peers.iter().for_each(|node| by_node.entry(*node).or_default().push(query.clone()));
        }
        let calls: Vec<_> = by_node.into_iter().map(|(node, queries)| self.ask_peer(node, queries)).collect();
        join_all(calls).await.into_iter().flatten().collect()
    }

    async fn ask_peer(&self, node: NodeId, queries: Vec<Query>) -> PeerViews {
        let answers = match runtime::within(ANSWER_TIMEOUT, self.router.context.call(node, &queries)).await {
            Some(Ok(answers)) => answers,
            _ if self.clock.has_responded_within(node, RECENT_ANSWER) => Vec::new(),
            _ => return PeerViews::new(),
        };
        let is_current =
            |at: usize| matches!(answers.get(at), Some(Answer::Done { replica, .. }) if replica.is_current);
        queries.iter().enumerate().map(|(at, query)| ((query.shard, node), is_current(at))).collect()
    }
}

impl Voter {
    /// Leaves out a damaged replica, which has its own reports and repairs.
    fn of(shard: &Shard) -> Option<Voter> {
        let group = shard.group_with_peers().filter(|_| !shard.is_damaged() && !shard.is_stopping())?;
        let peers = group.voters().into_iter().filter(|node| *node != group.node()).collect();
        Some(Voter { shard: shard.id(), is_current: shard.is_current(), peers })
    }
}

fn diagnose(voters: &[Voter], views: &PeerViews) -> Option<String> {
    let view = |voter: &Voter, node| views.get(&(voter.shard, node)).copied();
    let is_worse = |node| voters.iter().any(|voter| voter.is_current && view(voter, node) == Some(false));
    for voter in voters.iter().filter(|voter| !voter.is_current) {
        if let Some(node) = voter.peers.iter().find(|node| view(voter, **node) == Some(true) && !is_worse(**node)) {
            return Some(format!("its replica of shard {} to catch up with node {node}", voter.shard));
        }
    }
    let answers = |voter: &Voter| voter.peers.iter().filter_map(|node| view(voter, *node)).count();
    let cut_off = voters.iter().filter(|voter| 2 * answers(voter) < voter.peers.len()).count();
    (2 * cut_off > voters.len()).then(|| format!("a majority of the nodes of {cut_off} shards to answer"))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Diagnoses node 1 of three, while node 2 is silent. For each shard, `own` says whether its replica is current, and
    /// `third` what node 3 answers.
    fn verdict(own: [bool; 2], third: [Option<bool>; 2]) -> Option<String> {
        let (shards, peers) = ([0, 1].map(ShardId).into_iter(), || [2, 3].into_iter().map(NodeId).collect());
        let voters = shards.clone().zip(own).map(|(shard, is_current)| Voter { shard, is_current, peers: peers() });
        let views = shards.zip(third).filter_map(|(shard, answer)| Some(((shard, NodeId(3)), answer?)));
        diagnose(&voters.collect::<Vec<_>>(), &views.collect())
    }

    #[test]
    fn a_node_is_unwell_if_a_peer_is_ahead_or_no_majority_answers() {
        assert_eq!(verdict([false, true], [Some(true); 2]).unwrap(), "its replica of shard 0 to catch up with node 3");
        assert!(verdict([false; 2], [None; 2]).unwrap().contains("majority"));
        assert!(verdict([true; 2], [None; 2]).is_some(), "it gets heartbeats, but its own calls are blocked");
    }

    #[test]
    fn the_faults_of_other_nodes_are_no_ailment() {
        assert_eq!(verdict([false; 2], [Some(false); 2]), None, "an election is in progress");
        assert_eq!(verdict([true; 2], [Some(true); 2]), None, "the leader is unreachable");
        assert_eq!(verdict([false, true], [None, Some(true)]), None, "one shard has lost its majority");
        assert_eq!(verdict([false, true], [Some(true), Some(false)]), None, "each node lags on one shard");
    }
}
