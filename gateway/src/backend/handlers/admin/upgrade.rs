//! Raises the format level (the version of the stored data formats) of a cluster, or of a single node.
//!
//! 1. Every node reports the highest format level that its build supports. An unreachable node must be listed in the
//!    request's `without` field.
//! 2. This node raises the format level in its `node.toml` and queries the other nodes again. Each of them raises its
//!    own level before it responds.
//! 3. Every shard writes the new format level to its log.
//!
//! Invariants: a refused upgrade changes nothing. Once a node has begun to raise the level in its `node.toml`, the
//! upgrade cannot be rolled back. Every step is idempotent.

use std::time::Duration;

use bytes::Bytes;
use fanout::{Code, RequestError};
use sequencer::Level;

use crate::backend::Caller;
use crate::backend::handlers::Answer;
use crate::backend::handlers::cluster::collect_node_reports;
use crate::backend::local::LocalCore;
use crate::wire::body::{encode, parse};
use crate::wire::convert;
use crate::wire::proto::{self, NodeReport};

/// Retry delay for an unfinished upgrade: about the time it takes to detect a failed node and elect new leaders for its
/// shards.
const RETRY_AFTER: Duration = Duration::from_secs(2);

pub(crate) async fn upgrade(core: &LocalCore, _: Caller, body: Bytes) -> Answer {
    let request: proto::UpgradeCluster = parse(body)?;
    let (nodes, from, to) = (collect_node_reports(core).await, core.sequencer().level(), Level::NEWEST);
    if let Some(unknown) = request.without.iter().find(|number| nodes.iter().all(|node| node.node != **number)) {
        return Err(RequestError::new(Code::BadField, format!("this cluster has no node {unknown}")));
    }
    let obstacles = if from < to { upgrade_blockers(&nodes, &request.without, to) } else { Vec::new() };
    if from < to && obstacles.is_empty() && !request.dry_run {
        raise_format_level(core, &request.without, to).await.map_err(|why| {
            let what = format!("the upgrade to format level {to} is not finished ({why}): run it again");
            RequestError::later(Code::Busy, what, RETRY_AFTER)
        })?;
    }
    let adds = from.steps_to(to).flat_map(Level::adds).map(|what| what.to_string()).collect();
    Ok(encode(&proto::UpgradedCluster { from_level: from.0.into(), to_level: to.0.into(), adds, obstacles }))
}

/// Returns an error message for each reason why these nodes cannot be upgraded to `level`.
fn upgrade_blockers(nodes: &[NodeReport], without: &[u64], level: Level) -> Vec<String> {
    let mut obstacles: Vec<String> =
        nodes.iter().filter_map(|node| node_upgrade_blocker(node, without, level)).collect();
    let answering = nodes.iter().filter(|node| node.unreachable.is_empty()).count();
    if answering * 2 <= nodes.len() {
        obstacles.push(format!("only {answering} of {} nodes answer: an upgrade needs a majority", nodes.len()));
    }
    obstacles
}

fn node_upgrade_blocker(report: &NodeReport, without: &[u64], level: Level) -> Option<String> {
    let NodeReport { node, address, unreachable, .. } = report;
    if !unreachable.is_empty() {
        let remedy = format!("start it, or leave it out with --without {node}");
        let what = format!("node {node} at {address} does not answer ({unreachable}): {remedy}");
        return (!without.contains(node)).then_some(what);
    }
    let known = convert::level(report.known_level);
    (known < level).then(|| {
        format!(
            "node {node} at {address} runs an older build that supports only format level {known}: restart it \
             with this build"
        )
    })
}

/// Raises the format level in every node's `node.toml`, then in every shard's log (steps 2 and 3 in the module docs).
async fn raise_format_level(core: &LocalCore, without: &[u64], level: Level) -> Result<(), String> {
    core.level.raise(level).await.map_err(|error| error.to_string())?;
    let is_missing = |node: &NodeReport| convert::level(node.directory_level) < level && !without.contains(&node.node);
    if let Some(node) = collect_node_reports(core).await.into_iter().find(is_missing) {
        return Err(format!("node {} has not confirmed the new format level: {}", node.node, node.unreachable));
    }
    core.sequencer().upgrade_shard_formats(level).await.map_err(|error| error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn new(node: u64) -> NodeReport {
        NodeReport { node, address: format!("n{node}:1"), known_level: 2, ..NodeReport::default() }
    }

    /// Builds the report of a node that runs Skein's first release. That release does not report a format level.
    fn first_release_report(node: u64) -> NodeReport {
        NodeReport { known_level: 0, ..new(node) }
    }

    fn unreachable_report(node: u64) -> NodeReport {
        NodeReport { unreachable: "refused".into(), ..first_release_report(node) }
    }

    #[test]
    fn a_running_node_with_an_older_build_blocks_the_upgrade_and_cannot_be_excluded() {
        for without in [&[][..], &[2]] {
            let found = upgrade_blockers(&[new(1), first_release_report(2), new(3)], without, Level::SECOND);
            assert!(found.len() == 1 && found[0].starts_with("node 2 at n2:1 runs an older build"), "{found:?}");
        }
    }

    #[test]
    fn an_unreachable_node_blocks_the_upgrade_unless_it_is_explicitly_excluded() {
        let nodes = [new(1), new(2), unreachable_report(3)];
        let found = upgrade_blockers(&nodes, &[2], Level::SECOND);
        assert!(found.len() == 1 && found[0].contains("--without 3"), "{found:?}");
        assert_eq!(upgrade_blockers(&nodes, &[3], Level::SECOND), Vec::<String>::new());
    }

    #[test]
    fn an_upgrade_cannot_exclude_a_majority_of_nodes() {
        let found = upgrade_blockers(&[new(1), unreachable_report(2), unreachable_report(3)], &[2, 3], Level::SECOND);
        assert_eq!(found, ["only 1 of 3 nodes answer: an upgrade needs a majority"]);
    }
}
