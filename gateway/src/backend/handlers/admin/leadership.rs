//! Transfers the leadership of shards at an operator's request. Each transfer runs on the shard's current leader.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use fanout::{Code, RequestError};
use futures::future::join_all;
use logstore::id::{NodeId, ShardId};
use sequencer::ShardHandle;

use crate::backend::Caller;
use crate::backend::handlers::Answer;
use crate::backend::handlers::cluster::{collect_node_reports, fetch_node_report, request_from_node};
use crate::backend::local::LocalCore;
use crate::wire::body::{encode, parse};
use crate::wire::operation::Operation;
use crate::wire::{convert, proto};

/// A planned leadership transfer.
struct LeadershipTransfer {
    shard: Arc<ShardHandle>,
    from: NodeId,
    to: NodeId,
}

pub(crate) async fn transfer(core: &LocalCore, _: Caller, body: Bytes) -> Answer {
    let request: proto::TransferLeads = parse(body)?;
    let heirs = if request.to == 0 {
        leadership_candidates(core, NodeId(request.from)).await
    } else {
        vec![NodeId(request.to)]
    };
    let moves = plan_transfers(core, &request, &heirs).await?;
    let leads = join_all(moves.into_iter().map(|one| transfer_leadership(core, one, request.here_only))).await;
    Ok(encode(&proto::TransferredLeads { leads }))
}

/// The nodes that could take over leadership from `from`: the other nodes that are reachable, are Raft voters and are
/// in service.
async fn leadership_candidates(core: &LocalCore, from: NodeId) -> Vec<NodeId> {
    let others = core.sequencer().nodes().into_iter().filter(|other| other.node != from && can_lead(core, other.node));
    let answers = others.map(async |other| {
        let node = other.node;
        let is_there = node == core.about().node() || fetch_node_report(core, other).await.unreachable.is_empty();
        is_there.then_some(node)
    });
    join_all(answers).await.into_iter().flatten().collect()
}

/// Whether the cluster map lets a node lead shards.
fn can_lead(core: &LocalCore, node: NodeId) -> bool {
    let Some(map) = core.sequencer().cluster_map() else { return true };
    let is_voter = map.replica_count().is_some() || map.is_voter(node);
    is_voter && map.node(node).is_some_and(|record| !record.state.is_out_of_service())
}

/// Whether a node has a voting replica of the shard, if the nodes do not all have every shard.
fn has_voter_of(core: &LocalCore, node: NodeId, shard: ShardId) -> bool {
    let map = core.sequencer().cluster_map().filter(|map| map.replica_count().is_some());
    map.is_none_or(|map| map.voters_of(shard).iter().any(|voter| voter.node() == node))
}

/// Plans the leadership transfers for a request. Each shard goes to the next of the nodes in `heirs` that vote in it.
async fn plan_transfers(
    core: &LocalCore,
    request: &proto::TransferLeads,
    heirs: &[NodeId],
) -> Result<Vec<LeadershipTransfer>, RequestError> {
    let sequencer = core.sequencer();
    let nodes: Vec<NodeId> = sequencer.nodes().into_iter().map(|one| one.node).collect();
    let known = |node: u64| node == 0 || nodes.contains(&NodeId(node));
    if !known(request.from) || !known(request.to) {
        return Err(RequestError::new(Code::BadField, "this cluster has no such node"));
    }
    if request.to != 0 && !can_lead(core, NodeId(request.to)) {
        let what = format!("node {} cannot lead shards, because it is drained or does not vote", request.to);
        return Err(RequestError::new(Code::BadField, what));
    }
    let shards: Vec<&Arc<ShardHandle>> = match request.from {
        0 => request.shards.iter().map(|number| core.shard_by_number(*number)).collect::<Result<_, RequestError>>()?,
        _ => sequencer.handles().iter().collect(),
    };
    let remote_leaders = find_remote_leaders(core, &shards).await;
    let mut planned = Vec::new();
    for shard in shards {
        let leader = if shard.local().is_some() { shard.leader() } else { remote_leaders.get(&shard.id()).copied() };
        if request.from == 0 || leader == Some(NodeId(request.from)) {
            let to = choose_heir(core, shard.id(), heirs, planned.len())?;
            planned.push(LeadershipTransfer { shard: shard.clone(), from: require_leader(shard.id(), leader)?, to });
        }
    }
    Ok(planned)
}

/// Asks the nodes which shards they lead, if this node lacks some of `shards`. What it knows about the leaders of those
/// shards is only a hint for routing.
async fn find_remote_leaders(core: &LocalCore, shards: &[&Arc<ShardHandle>]) -> BTreeMap<ShardId, NodeId> {
    if shards.iter().all(|shard| shard.local().is_some()) {
        return BTreeMap::new();
    }
    let mut claims = Vec::new();
    for report in collect_node_reports(core).await {
        let led = report.shards.iter().filter(|shard| shard.leading);
        claims.extend(led.map(|shard| (shard.term, ShardId(shard.shard as u16), NodeId(report.node))));
    }
    // A deposed leader may not know it yet, so the claim with the highest term must come last.
    claims.sort_unstable();
    claims.into_iter().map(|(_, shard, node)| (shard, node)).collect()
}

fn choose_heir(core: &LocalCore, shard: ShardId, heirs: &[NodeId], turn: usize) -> Result<NodeId, RequestError> {
    let voters: Vec<NodeId> = heirs.iter().copied().filter(|node| has_voter_of(core, *node, shard)).collect();
    let what = match heirs {
        _ if !voters.is_empty() => return Ok(voters[turn % voters.len()]),
        [] => "no other node is reachable to take over leadership".to_owned(),
        [node] => format!("node {node} cannot lead shard {shard}, because it has no voting replica of it"),
        _ => format!("no other node with a voting replica of shard {shard} is reachable"),
    };
    Err(RequestError::new(Code::BadField, what))
}

fn require_leader(shard: ShardId, leader: Option<NodeId>) -> Result<NodeId, RequestError> {
    let what = || format!("shard {shard} has no leader at the moment");
    leader.ok_or_else(|| RequestError::later(Code::Busy, what(), Duration::from_millis(500)))
}

/// Runs a leadership transfer on the shard's current leader, forwarding the request if that is another node.
async fn transfer_leadership(
    core: &LocalCore,
    LeadershipTransfer { shard, from, to }: LeadershipTransfer,
    here_only: bool,
) -> proto::TransferredLead {
    let lead =
        proto::TransferredLead { shard: convert::slot(shard.id()), from: from.0, to: to.0, ..Default::default() };
    if from == core.about().node() {
        return match shard.hand_over(to).await {
            Ok(took) => proto::TransferredLead { took_us: took.as_micros() as u64, ..lead },
            Err(error) => proto::TransferredLead { refused: error.to_string(), ..lead },
        };
    }
    if here_only {
        return proto::TransferredLead { refused: format!("leadership has already moved to node {from}"), ..lead };
    }
    let question = proto::TransferLeads { shards: vec![lead.shard], to: to.0, here_only: true, from: 0 };
    let answer = request_from_node::<proto::TransferredLeads>(core, from, Operation::TransferLeads, &question).await;
    match answer.map(|answer| answer.leads.into_iter().next()) {
        Ok(Some(answered)) => answered,
        Ok(None) => {
            proto::TransferredLead { refused: format!("node {from} returned no result for this shard"), ..lead }
        }
        Err(why) => proto::TransferredLead {
            refused: format!("the shard's leader, node {from}, does not answer: {why}"),
            ..lead
        },
    }
}
