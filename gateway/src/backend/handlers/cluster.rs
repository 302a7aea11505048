//! Cluster-wide admin operations, and requests between nodes.
//!
//! The node that receives a request queries the others, each with a timeout. A node that does not respond is reported
//! as unreachable.
//!
//! ```text
//! request to a node   operation u16 (little-endian, as in a frame's header) | its body, with `here_only` set
//! ```

use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use bytes::{Buf, BufMut, Bytes, BytesMut};
use fanout::{Code, RequestError};
use futures::FutureExt;
use futures::future::join_all;
use logstore::id::{NodeId, ShardId};
use prost::Message;
use sequencer::{ClusterNode, Shard};

use super::account::device;
use super::admin::{media_heir, membership};
use super::member::receipt;
use super::{Answer, presence};
use crate::backend::Caller;
use crate::backend::ipconf::{LISTINGS_REQUEST, listings_for_peer};
use crate::backend::local::about::NodeMetadata;
use crate::backend::local::{LocalCore, gateway_status};
use crate::wire::body::{encode, parse};
use crate::wire::operation::Operation;
use crate::wire::{convert, proto};

/// Timeout for a node's status report. A working node responds in milliseconds.
const REPORT_TIMEOUT: Duration = Duration::from_secs(2);
/// Timeout per node when a client's request is fanned out to all nodes.
const PEER_TIMEOUT: Duration = Duration::from_millis(500);

/// Starts answering requests from other nodes, until this node's `LocalCore` is dropped.
pub(crate) fn serve_peers(core: &Arc<LocalCore>) {
    let here = Arc::downgrade(core);
    let answers = move |question| handle_peer_request(here.clone(), question).boxed();
    core.sequencer().answer_nodes(Box::new(answers));
}

async fn handle_peer_request(core: Weak<LocalCore>, mut question: Bytes) -> Result<Bytes, String> {
    let core = core.upgrade().ok_or("the node is stopping")?;
    if question[..] == LISTINGS_REQUEST {
        return Ok(listings_for_peer(&core));
    }
    let operation = question.try_get_u16_le().ok().and_then(Operation::from_number);
    let answer = match operation {
        Some(Operation::LookAtCluster) => cluster_report(&core, Caller::NOBODY, question).await,
        Some(Operation::TransferLeads) => transfer(&core, Caller::NOBODY, question).await,
        Some(Operation::AskPresence) => presence::local_presence(&core, question),
        Some(Operation::PresenceHint) => presence::handle_peer_presence_change(&core, question).await,
        Some(Operation::Typing) => presence::handle_peer_typing(&core, question).await,
        Some(Operation::Receipts) => receipt::handle_forwarded_receipts(&core, question),
        Some(Operation::ListDevices) => device::list_devices_for_peer(&core, question),
        Some(Operation::CloseDevices) => device::close_devices_for_peer(&core, question),
        Some(Operation::RemoveNode) => media_heir::stored_media_for_peer(&core, question).await,
        _ => return Err("unknown request from a node that runs a newer version".into()),
    };
    answer.map(BytesMut::freeze).map_err(|fault| fault.message)
}

pub(super) async fn request_from_node<T: Message + Default>(
    core: &LocalCore,
    node: NodeId,
    operation: Operation,
    body: &impl Message,
) -> Result<T, String> {
    let mut question = BytesMut::with_capacity(2 + body.encoded_len());
    question.put_u16_le(operation.number());
    body.encode_raw(&mut question);
    let answer = core.sequencer().ask_node(node, question.freeze()).await?;
    T::decode(answer).map_err(|error| format!("cannot decode the node's response: {error}"))
}

/// Sends a request to all other nodes, and returns the responses that arrive in time.
pub(super) async fn query_peers<T: Message + Default>(
    core: &LocalCore,
    operation: Operation,
    body: &impl Message,
) -> Vec<T> {
    query_each_peer(core, operation, body).await.into_iter().filter_map(|(_, answer)| answer).collect()
}

/// Like `query_peers`, but returns a separate result for each queried node. A result of `None` means that the node did
/// not respond in time.
pub(super) async fn query_each_peer<T: Message + Default>(
    core: &LocalCore,
    operation: Operation,
    body: &impl Message,
) -> Vec<(NodeId, Option<T>)> {
    let others = core.sequencer().nodes().into_iter().filter(|other| other.node != core.about().node());
    let asked = others.map(async |other| {
        let answer =
            tokio::time::timeout(PEER_TIMEOUT, request_from_node::<T>(core, other.node, operation, body)).await;
        (other.node, answer.ok().and_then(Result::ok))
    });
    join_all(asked).await
}

pub(super) async fn cluster_report(core: &LocalCore, _: Caller, body: Bytes) -> Answer {
    let request: proto::LookAtCluster = parse(body)?;
    if request.here_only {
        return Ok(encode(&proto::ClusterReport { nodes: vec![local_node_report(core)], gateways: Vec::new() }));
    }
    let nodes = collect_node_reports(core).await;
    let gateways = gateway_status::live_gateway_reports(core.sequencer(), core.now(), &nodes);
    Ok(encode(&proto::ClusterReport { nodes, gateways }))
}

/// Collects every node's status report, ordered by node id.
pub(super) async fn collect_node_reports(core: &LocalCore) -> Vec<proto::NodeReport> {
    let here = local_node_report(core);
    let others = core.sequencer().nodes().into_iter().filter(|other| other.node.0 != here.node);
    let mut nodes = join_all(others.map(|other| fetch_node_report(core, other))).await;
    nodes.push(here);
    nodes.sort_by_key(|node| node.node);
    if let Some(map) = core.sequencer().cluster_map() {
        nodes.iter_mut().for_each(|one| one.membership = membership::describe_node(core, &map, NodeId(one.node)));
    }
    nodes
}

fn local_node_report(core: &LocalCore) -> proto::NodeReport {
    proto::NodeReport {
        connections: core.connections() as u64,
        directory_level: core.level.get().0.into(),
        gateways: core.followers.levels(),
        ..core.about().report(core.sequencer(), core.now())
    }
}

async fn fetch_node_report(core: &LocalCore, ClusterNode { node, address, .. }: ClusterNode) -> proto::NodeReport {
    let (began, began_ms) = (Instant::now(), core.now().0);
    let question = proto::LookAtCluster { here_only: true };
    let answer = request_from_node::<proto::ClusterReport>(core, node, Operation::LookAtCluster, &question);
    let answer = tokio::time::timeout(REPORT_TIMEOUT, answer).await;
    let answer = answer.unwrap_or_else(|_| Err(format!("no answer within {} s", REPORT_TIMEOUT.as_secs())));
    match answer.map(|report| report.nodes.into_iter().next()) {
        Ok(Some(mut report)) => {
            // Assume that the other node read its clock halfway between request and response.
            let half_way_ms = began_ms + began.elapsed().as_millis() as u64 / 2;
            report.clock_ahead_ms = report.now_ms.wrapping_sub(half_way_ms) as i64;
            proto::NodeReport { node: node.0, address, ..report }
        }
        unanswered => {
            let unreachable = unanswered.err().unwrap_or_else(|| "the node returned no report".into());
            let NodeMetadata { zone, roles, version, .. } = NodeMetadata::of(node, core.sequencer());
            proto::NodeReport { node: node.0, address, unreachable, zone, roles, version, ..Default::default() }
        }
    }
}

/// A planned leadership transfer.
struct LeadershipTransfer {
    shard: Arc<Shard>,
    from: NodeId,
    to: NodeId,
}

pub(super) async fn transfer(core: &LocalCore, _: Caller, body: Bytes) -> Answer {
    let request: proto::TransferLeads = parse(body)?;
    let heirs = if request.to == 0 {
        leadership_candidates(core, NodeId(request.from)).await
    } else {
        vec![NodeId(request.to)]
    };
    let moves = plan_transfers(core, &request, &heirs)?;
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
    map.is_voter(node) && map.node(node).is_some_and(|record| !record.state.is_out_of_service())
}

/// Plans the leadership transfers for a request, assigning the shards round-robin to the candidate nodes in `heirs`.
fn plan_transfers(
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
    let shards: Vec<Arc<Shard>> = match request.from {
        0 => request.shards.iter().map(|number| shard_by_number(core, *number)).collect::<Result<_, RequestError>>()?,
        from => sequencer.shards().iter().filter(|shard| shard.leader() == Some(NodeId(from))).cloned().collect(),
    };
    let of = |(at, shard): (usize, Arc<Shard>)| {
        let to = heirs.get(at % heirs.len().max(1)).copied();
        let to =
            to.ok_or_else(|| RequestError::new(Code::BadField, "no other node is reachable to take over leadership"))?;
        let from = shard.leader().ok_or_else(|| {
            RequestError::later(
                Code::Busy,
                format!("shard {} has no leader at the moment", shard.id()),
                Duration::from_millis(500),
            )
        })?;
        Ok(LeadershipTransfer { shard, from, to })
    };
    shards.into_iter().enumerate().map(of).collect()
}

fn shard_by_number(core: &LocalCore, number: u32) -> Result<Arc<Shard>, RequestError> {
    let shard = u16::try_from(number).ok().and_then(|number| core.sequencer().shard(ShardId(number)));
    shard.cloned().ok_or_else(|| RequestError::new(Code::BadField, format!("no shard {number}")))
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
