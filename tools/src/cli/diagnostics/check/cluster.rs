//! Checks that compare this machine with the rest of the cluster: clocks and versions.

use std::collections::BTreeMap;
use std::time::{Duration, SystemTime};

use serde_json::Value;

use super::{Finding, Verdict};
use crate::cli::diagnostics::local_node::LocalNode;

const VERSION: &str = env!("CARGO_PKG_VERSION");
/// A node whose clock is further than this from the cluster's median gives up its leaderships.
const CLOCK_OFFSET_MS_MAX: u64 = 500;
/// How far in the future a file's timestamp may be. Some tolerance is needed because a network file system has its own
/// clock.
const FILE_TIME_TOLERANCE: Duration = Duration::from_secs(60);

/// Checks this machine's clock against the time at which the node last started, and against the clocks of the other
/// nodes.
pub(super) fn check_clock(node: &LocalNode) -> Finding {
    let lock_file = node.config.data_dir.join("skein.lock");
    let last_written = lock_file.metadata().and_then(|file| file.modified()).ok().filter(|_| node.directory.is_some());
    if let Some(time) = last_written.filter(|time| *time > SystemTime::now() + FILE_TIME_TOLERANCE) {
        let behind = time.duration_since(SystemTime::now()).unwrap_or_default().as_secs();
        return Finding::new(
            "clock",
            Verdict::Failed,
            format!("the clock is {behind} s earlier than when the node last ran"),
        );
    }
    match &node.cluster {
        Ok(cluster) => clock_offset_finding(cluster),
        Err(why) => Finding::new("clock", Verdict::Skipped, format!("cannot compare it with other nodes: {why}")),
    }
}

fn clock_offset_finding(cluster: &Value) -> Finding {
    let offsets: Vec<(&Value, i64)> = reachable_node_reports(cluster)
        .filter_map(|node| Some((&node["node"], node["clock_ahead_ms"].as_i64()?)))
        .collect();
    let furthest = offsets.iter().max_by_key(|(_, ms)| ms.unsigned_abs()).filter(|_| offsets.len() > 1);
    let Some((node, ms)) = furthest else {
        return Finding::new("clock", Verdict::Skipped, "no other node answers to compare it with");
    };
    let difference = format!("the largest difference is {ms:+} ms, at node {node}");
    match ms.unsigned_abs() > CLOCK_OFFSET_MS_MAX {
        true => Finding::new("clock", Verdict::Warning, format!("{difference}; synchronize the clocks with NTP")),
        false => Finding::new("clock", Verdict::Ok, difference),
    }
}

/// Compares this program's version with those of the running processes.
pub(super) fn check_versions(node: &LocalNode) -> Finding {
    let running = node.status.as_ref().and_then(|status| status["version"].as_str());
    if let Some(running) = running.filter(|running| *running != VERSION) {
        let detail = format!("this program is {VERSION}, but the running process is {running}; restart it");
        return Finding::new("versions", Verdict::Warning, detail);
    }
    match &node.cluster {
        Ok(cluster) => version_finding(cluster),
        Err(why) => {
            Finding::new("versions", Verdict::Skipped, format!("cannot compare {VERSION} with other nodes: {why}"))
        }
    }
}

fn version_finding(cluster: &Value) -> Finding {
    let mut counts = BTreeMap::<&str, usize>::new();
    for process in reachable_node_reports(cluster).chain(items(&cluster["gateways"])) {
        *counts.entry(process["version"].as_str().unwrap_or("unknown")).or_default() += 1;
    }
    let versions: Vec<String> = counts.iter().map(|(version, count)| format!("{version} on {count}")).collect();
    let silent = items(&cluster["nodes"]).count() - reachable_node_reports(cluster).count();
    let can_upgrade = |node: &Value| node["known_level"].as_u64() > node["level"].as_u64();
    let problem = if silent > 0 {
        format!("{silent} of the nodes did not answer; see skein cluster status")
    } else if versions.len() > 1 {
        format!("the processes run different versions: {}", versions.join(", "))
    } else if reachable_node_reports(cluster).all(can_upgrade) {
        "every node supports a newer format level; finish the upgrade with skein cluster upgrade".into()
    } else {
        return Finding::new("versions", Verdict::Ok, format!("every node and gateway runs {VERSION}"));
    };
    Finding::new("versions", Verdict::Warning, problem)
}

fn reachable_node_reports(cluster: &Value) -> impl Iterator<Item = &Value> {
    items(&cluster["nodes"]).filter(|node| node["unreachable"] == "")
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// A cluster of two nodes, in which the second has one other value.
    fn cluster_with(field: &str, value: Value) -> Value {
        let node = json!({"node": 1, "unreachable": "", "version": VERSION, "clock_ahead_ms": 0, "level": 4, "known_level": 4});
        let mut other = node.clone();
        (other["node"], other[field]) = (json!(2), value);
        json!({"nodes": [node, other], "gateways": []})
    }

    #[test]
    fn a_clock_passes_only_if_it_is_close_to_that_of_another_node() {
        assert_eq!(clock_offset_finding(&cluster_with("clock_ahead_ms", json!(-20))).result, Verdict::Ok);
        let off = clock_offset_finding(&cluster_with("clock_ahead_ms", json!(-900)));
        assert!(off.result == Verdict::Warning && off.detail.contains("-900 ms, at node 2"), "{off:?}");
        assert_eq!(clock_offset_finding(&cluster_with("unreachable", json!("refused"))).result, Verdict::Skipped);
    }

    #[test]
    fn mixed_versions_silent_nodes_and_an_unfinished_upgrade_are_warnings() {
        assert_eq!(version_finding(&cluster_with("known_level", json!(5))).result, Verdict::Ok);
        let mut upgradable = cluster_with("known_level", json!(5));
        upgradable["nodes"][0]["known_level"] = json!(5);
        for (cluster, words) in [
            (cluster_with("version", json!("9.9.9")), "9.9.9 on 1"),
            (cluster_with("unreachable", json!("refused")), "1 of the nodes did not answer"),
            (upgradable, "skein cluster upgrade"),
        ] {
            let finding = version_finding(&cluster);
            assert!(finding.result == Verdict::Warning && finding.detail.contains(words), "{finding:?}");
        }
    }
}
