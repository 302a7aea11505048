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
use futures::FutureExt;
use futures::future::join_all;
use logstore::id::{NodeId, ReplicaId};
use prost::Message;
use sequencer::cluster::{SplitReport, redundancy};
use sequencer::{Clock, ClusterNode, NodeHealth, Sequencer, Shard, SystemClock};

use super::account::device;
use super::admin::placement::{encode_split, growth_notice};
use super::admin::{leadership, media, membership, replica_queries, webhook};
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
/// The start of the reason that is given for a node whose report has timed out.
const NO_ANSWER: &str = "no answer within";

/// Starts answering requests from other nodes, until this node's `LocalCore` is dropped.
pub(crate) fn serve_peers(core: &Arc<LocalCore>) {
    let here = Arc::downgrade(core);
    let answers = move |question| handle_peer_request(here.clone(), question).boxed();
    core.sequencer().answer_nodes(Box::new(answers));
    replica_queries::serve(core.sequencer());
}

async fn handle_peer_request(core: Weak<LocalCore>, mut question: Bytes) -> Result<Bytes, String> {
    let core = core.upgrade().ok_or("the node is stopping")?;
    if question[..] == LISTINGS_REQUEST {
        return Ok(listings_for_peer(&core));
    }
    let operation = question.try_get_u16_le().ok().and_then(Operation::from_number);
    let answer = match operation {
        Some(Operation::LookAtCluster) => cluster_report(&core, Caller::NOBODY, question).await,
        Some(Operation::TransferLeads) => leadership::transfer(&core, Caller::NOBODY, question).await,
        Some(Operation::AskPresence) => presence::local_presence(&core, question),
        Some(Operation::PresenceHint) => presence::handle_peer_presence_change(&core, question).await,
        Some(Operation::Typing) => presence::handle_peer_typing(&core, question).await,
        // Releases before 0.4.0 announce receipts ahead of the log, which repeats them.
        Some(Operation::Receipts) => Ok(bytes::BytesMut::new()),
        Some(Operation::ListDevices) => device::list_devices_for_peer(&core, question),
        Some(Operation::CloseDevices) => device::close_devices_for_peer(&core, question),
        Some(Operation::SetWebhook) => webhook::handle_announcement(&core).await,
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

pub(super) async fn cluster_report(core: &LocalCore, _: Caller, body: Bytes) -> Answer {
    let request: proto::LookAtCluster = parse(body)?;
    if request.here_only {
        return Ok(encode(&proto::ClusterReport { nodes: vec![local_node_report(core)], ..Default::default() }));
    }
    let mut nodes = collect_node_reports(core).await;
    let known = nodes.iter().filter_map(health_shown_by).collect();
    let health = core.sequencer().cluster_health(&known).await;
    if let Some((map, health)) = &health {
        for one in &mut nodes {
            one.membership = membership::describe_node(core, map, health, NodeId(one.node)).await;
        }
    }
    let splits = health.as_ref().map(|(map, health)| SplitReport::of(map, health)).unwrap_or_default();
    let rebalance_pending = splits.is_rebalance_pending;
    let splits = splits.unfinished.into_iter().map(encode_split).collect();
    let losses = health.map(|(map, health)| redundancy::losses(&map, &health)).unwrap_or_default();
    let gateways = gateway_status::live_gateway_reports(core.sequencer(), core.now(), &nodes);
    let (replicas, placement) = describe_placement(core.sequencer()).unwrap_or_default();
    let notices = [media::replication_notice(core), growth_notice(core.sequencer(), &nodes)];
    let notices = notices.into_iter().flatten().collect();
    let warnings =
        nodes.iter().flat_map(warnings_of).chain(gateway_status::warnings(core.sequencer(), core.now())).collect();
    Ok(encode(&proto::ClusterReport {
        nodes,
        gateways,
        placement,
        replicas,
        losses,
        notices,
        splits,
        rebalance_pending,
        warnings,
    }))
}

fn warnings_of(report: &proto::NodeReport) -> impl Iterator<Item = String> {
    report.health.iter().flat_map(|health| &health.warnings).map(|warning| format!("node {}: {warning}", report.node))
}

/// A node's health, if its report settles it. A report gives problems only as text, and a node that is still joining
/// refuses to give one although it runs.
fn health_shown_by(report: &proto::NodeReport) -> Option<(NodeId, Option<NodeHealth>)> {
    let is_well = report.health.as_ref().is_some_and(|health| health.problems.is_empty());
    (is_well || report.unreachable.starts_with(NO_ANSWER))
        .then(|| (NodeId(report.node), is_well.then(NodeHealth::default)))
}

/// The cluster's replica count, and the nodes of each shard. `None` if every node has every shard.
fn describe_placement(sequencer: &Sequencer) -> Option<(u32, Vec<proto::ShardNodes>)> {
    let map = sequencer.cluster_map()?;
    let count = map.replica_count()?;
    let numbers = |replicas: Vec<ReplicaId>| replicas.into_iter().map(|replica| replica.node().0).collect();
    let nodes_of = |shard| proto::ShardNodes {
        shard: convert::slot(shard),
        nodes: numbers(map.replicas_of(shard)),
        voters: numbers(map.voters_of(shard)),
    };
    Some((count.into(), map.shard_table().live().map(nodes_of).collect()))
}

/// Collects every node's status report, ordered by node id.
pub(super) async fn collect_node_reports(core: &LocalCore) -> Vec<proto::NodeReport> {
    let here = local_node_report(core);
    let others = core.sequencer().nodes().into_iter().filter(|other| other.node.0 != here.node);
    let mut nodes = join_all(others.map(|other| fetch_node_report(core, other))).await;
    nodes.push(here);
    nodes.sort_by_key(|node| node.node);
    measure_clocks_from_median(&mut nodes);
    nodes
}

/// Takes offsets from this node's clock. Since that may be the wrong one, measures from the median if three are known.
fn measure_clocks_from_median(nodes: &mut [proto::NodeReport]) {
    let mut answered: Vec<_> = nodes.iter_mut().filter(|node| node.unreachable.is_empty()).collect();
    answered.sort_by_key(|node| node.clock_ahead_ms);
    let median = if answered.len() < 3 { 0 } else { answered[answered.len() / 2].clock_ahead_ms };
    answered.into_iter().for_each(|node| node.clock_ahead_ms -= median);
}

fn local_node_report(core: &LocalCore) -> proto::NodeReport {
    let mut report = proto::NodeReport {
        connections: core.connections() as u64,
        directory_level: core.level.get().0.into(),
        gateways: core.followers.levels(),
        workers: tokio::runtime::Handle::current().metrics().num_workers() as u32,
        sizes: core.sequencer().local_replicas().iter().map(|shard| replica_size(shard)).collect(),
        // The machine's own clock, since the node corrects the one that it uses.
        ..core.about().report(core.sequencer(), SystemClock.now())
    };
    let ailment = core.ailment().map(|reason| format!("waiting for {reason}"));
    let health = report.health.get_or_insert_default();
    health.problems.extend(ailment);
    health.unrepaired_media_files = core.files.as_ref().map_or(0, |files| files.unrepaired_files());
    health.warnings = (core.warnings)();
    report
}

fn replica_size(shard: &Shard) -> proto::ReplicaSize {
    let sealed = shard.read(|_, records| records.sealed().clone());
    let segment_bytes = sealed.manifest().segments().iter().map(|info| info.file_bytes).sum();
    proto::ReplicaSize { shard: convert::slot(shard.id()), segment_bytes }
}

pub(super) async fn fetch_node_report(
    core: &LocalCore,
    ClusterNode { node, address, .. }: ClusterNode,
) -> proto::NodeReport {
    let (began, began_ms) = (Instant::now(), SystemClock.now().0);
    let question = proto::LookAtCluster { here_only: true };
    let answer = request_from_node::<proto::ClusterReport>(core, node, Operation::LookAtCluster, &question);
    let answer = tokio::time::timeout(REPORT_TIMEOUT, answer).await;
    let answer = answer.unwrap_or_else(|_| Err(format!("{NO_ANSWER} {} s", REPORT_TIMEOUT.as_secs())));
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wrong_clock_shows_on_its_own_node_whichever_node_is_asked() {
        let shown = |offsets: &[i64]| {
            let report = |&clock_ahead_ms| proto::NodeReport { clock_ahead_ms, ..Default::default() };
            let mut nodes: Vec<_> = offsets.iter().map(report).collect();
            measure_clocks_from_median(&mut nodes);
            nodes.iter().map(|node| node.clock_ahead_ms).collect::<Vec<_>>()
        };
        assert_eq!(shown(&[0, 1, -8000]), [0, 1, -8000]);
        assert_eq!(shown(&[8000, 8001, 0]), [0, 1, -8000]);
        assert_eq!(shown(&[0, 8000]), [0, 8000]);
    }

    #[test]
    fn a_node_that_is_well_or_silent_is_not_asked_again() {
        let answers = |unreachable: &str, problems: Option<Vec<String>>| {
            let health = problems.map(|problems| proto::NodeHealth { problems, ..Default::default() });
            let report = proto::NodeReport { unreachable: unreachable.into(), health, ..Default::default() };
            health_shown_by(&report).map(|(_, health)| health.is_some())
        };
        assert_eq!(answers("", Some(vec![])), Some(true));
        assert_eq!(answers("no answer within 2 s", None), Some(false));
        assert_eq!(answers("", Some(vec!["the disk is full".into()])), None);
        assert_eq!(answers("the node is starting", None), None);
    }
}
