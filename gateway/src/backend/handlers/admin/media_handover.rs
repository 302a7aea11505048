//! Arranges for a node that leaves to copy its media files to an heir, and says what that copy waits for.
//!
//! Invariant: the handover is recorded before the removal, so the removal never runs without waiting for it. While the
//! removal lasts, only giving the files up ends that wait.

use fanout::{Code, RequestError};
use logstore::id::NodeId;
use sequencer::Sequencer;
use sequencer::cluster::{ClusterMap, MediaDisposition, NodeState};

use crate::backend::handlers::cluster::collect_node_reports;
use crate::backend::local::LocalCore;
use crate::backend::local::about::NodeMetadata;
use crate::media::{Files, StoreKind, heir_of, removal};

/// Chooses the node to which `node` will copy its files: the one that the operator has `named`, the `replacement`, or
/// the one with the most free space. `None` if the node has no files of its own, or cannot copy them.
pub(super) async fn choose_heir(
    core: &LocalCore,
    node: NodeId,
    named: Option<NodeId>,
    replacement: Option<NodeId>,
) -> Option<NodeId> {
    let sequencer = core.sequencer();
    let map = sequencer.cluster_map().filter(|map| map.node(node).is_some())?;
    // A node that has just started may have described itself a moment ago.
    sequencer.current_facts().await.ok()?;
    let store_of = |node: NodeId| NodeMetadata::media_store_of(node, sequencer);
    // A node of an earlier release would retire the node without waiting for its files.
    let all_wait = map.nodes().iter().all(|one| store_of(one.node).is_some() || !has_started(one.node, sequencer));
    if !all_wait || store_of(node)? == StoreKind::S3 {
        return None;
    }
    if let Some((_, recorded)) = removal(&map).filter(|(leaving, _)| *leaving == node && named.is_none()) {
        return if let MediaDisposition::Heir(heir) = recorded { Some(heir) } else { None };
    }
    let mut running = collect_node_reports(core).await;
    running.retain(|report| report.unreachable.is_empty());
    running.iter().find(|report| report.node == node.0)?;
    running.retain(|report| report.node != node.0 && map.state_of(NodeId(report.node)) == Some(NodeState::Active));
    let best = running.iter().max_by_key(|report| (Some(NodeId(report.node)) == replacement, report.disk_free_bytes));
    named.or(best.map(|report| NodeId(report.node)))
}

fn has_started(node: NodeId, sequencer: &Sequencer) -> bool {
    !NodeMetadata::of(node, sequencer).version.is_empty()
}

/// Records whether the removal of `node` waits until the node has copied its files to `heir`.
pub(super) async fn record(core: &LocalCore, node: NodeId, heir: NodeId, waits: bool) -> Result<(), RequestError> {
    let (sequencer, key) = (core.sequencer(), Sequencer::media_handover_key(node));
    let Some(map) = sequencer.cluster_map() else { return Ok(()) };
    let recorded = heir_of(&map, node);
    if recorded == Some(heir) {
        return Ok(());
    }
    let was_waiting = sequencer.current_facts().await?.get(&key).is_some() && recorded.is_some();
    let waits = waits || was_waiting;
    if waits && map.state_of(node) == Some(NodeState::Retiring) {
        let why = format!("node {node} is retiring, so it can no longer copy its media files to node {heir}");
        return Err(RequestError::new(Code::NotAllowed, why));
    }
    Ok(sequencer.tell(&key, waits.then(|| Files::describe_handover(node, heir)).as_deref()).await?)
}

/// Completes the sentence "waiting for ..." if the removal of `node` waits for its files.
pub(super) fn obstacle(core: &LocalCore, map: &ClusterMap, node: NodeId) -> Option<String> {
    let heir = heir_of(map, node).filter(|_| map.state_of(node) != Some(NodeState::Retiring))?;
    let report = core.sequencer().facts().get(&Sequencer::media_handover_key(node))?.to_owned();
    if node != core.about().node() && !core.sequencer().hears(node) {
        let copy = Files::describe_handover(node, heir);
        return Some(format!("{copy}: start node {node}, or repeat the command with --give-up-media"));
    }
    report.parse::<u64>().is_err().then_some(report)
}
