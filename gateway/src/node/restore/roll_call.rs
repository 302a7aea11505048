//! The first node's record of which founders have restored their shards.
//!
//! A founder reports in the text that its join requests must have in common with the first node:
//!
//! ```text
//! fingerprint of the keys \n description of the backup [ \n SHARD=DIGEST SHARD=DIGEST ... ]
//! ```
//!
//! Invariants: a request with digests is never granted here, so a founder repeats it until the first node runs. The
//! record is therefore kept only in memory. It holds one report for each founder.

use std::collections::BTreeMap;

use logstore::id::NodeId;
use parking_lot::Mutex;
use sequencer::{JoinError, JoinRequest, Register};

use super::ShardDigests;

/// What all founders must have in common.
#[derive(Clone)]
pub(super) struct Terms {
    pub(super) keys: String,
    pub(super) backup: String,
}

pub(super) struct RollCall {
    terms: Terms,
    /// The digests that each data directory has reported, by its key.
    reports: Mutex<BTreeMap<u128, String>>,
}

impl Terms {
    pub(super) fn application(&self) -> String {
        format!("{}\n{}", self.keys, self.backup)
    }

    pub(super) fn report(&self, digests: &ShardDigests) -> String {
        format!("{}\n{}", self.application(), encode(digests))
    }
}

impl RollCall {
    pub(super) fn new(terms: Terms) -> RollCall {
        RollCall { terms, reports: Mutex::default() }
    }

    /// Checks another founder's request, and records the report in it.
    pub(super) fn answer(&self, founders: &Register, request: &JoinRequest) -> Result<(), JoinError> {
        let Some(digests) = self.check_terms(&request.common).map_err(JoinError::Refused)? else {
            return check_address(founders, request);
        };
        if founders.node(request.key).is_none() {
            return Err(JoinError::Refused("the restore has started over: run this node's command again".into()));
        }
        self.reports.lock().retain(|key, _| founders.node(*key).is_some());
        self.reports.lock().insert(request.key, digests.to_owned());
        let awaited = self.awaited(founders).unwrap_or_else(|| "the first node to start".into());
        Err(JoinError::Unreachable(format!("waiting for {awaited}")))
    }

    pub(super) fn record_own(&self, key: u128, digests: &ShardDigests) {
        self.reports.lock().insert(key, encode(digests));
    }

    /// Names the founders that have not reported, if there are any.
    pub(super) fn awaited(&self, founders: &Register) -> Option<String> {
        let reports = self.reports.lock();
        let silent = founders.nodes.iter().filter(|one| !reports.contains_key(&one.key));
        let silent: Vec<String> = silent.map(|one| format!("node {}", one.node)).collect();
        (!silent.is_empty()).then(|| format!("{} to finish restoring", silent.join(", ")))
    }

    /// Fails if two replicas of a shard differ.
    pub(super) fn compare(&self, founders: &Register) -> Result<(), String> {
        let reports = self.reports.lock();
        let mut seen = BTreeMap::<&str, (NodeId, &str)>::new();
        for (node, report) in founders.nodes.iter().filter_map(|one| Some((one.node, reports.get(&one.key)?))) {
            for (shard, digest) in report.split(' ').filter_map(|item| item.split_once('=')) {
                let (first, expected) = *seen.entry(shard).or_insert((node, digest));
                if digest != expected {
                    return Err(format!("nodes {first} and {node} have restored different data for shard {shard}"));
                }
            }
        }
        Ok(())
    }

    /// Returns the digests in a request, or the reason for refusing it.
    fn check_terms<'a>(&self, common: &'a str) -> Result<Option<&'a str>, String> {
        let (mut lines, ours) = (common.split('\n'), &self.terms.backup);
        if lines.next() != Some(self.terms.keys.as_str()) {
            return Err("its token keys differ from the first node's: copy the keys/ directory from that node".into());
        }
        match lines.next() {
            None => Err("the cluster is being restored from a backup: start this node with --restore too".into()),
            Some(theirs) if theirs != ours => Err(format!("the first node restores {ours}, but this node {theirs}")),
            Some(_) => Ok(lines.next()),
        }
    }
}

/// A new directory replaces the one at its address only once all founders have joined. Before that, two nodes with one
/// address would replace each other forever.
fn check_address(founders: &Register, request: &JoinRequest) -> Result<(), JoinError> {
    match founders.nodes.iter().find(|one| one.address == request.address && one.key != request.key) {
        Some(other) if !founders.is_complete() => Err(JoinError::Unreachable(format!(
            "node {} has joined from {} too; waiting for the remaining nodes before replacing it",
            other.node, other.address
        ))),
        _ => Ok(()),
    }
}

fn encode(digests: &ShardDigests) -> String {
    digests.iter().map(|(shard, digest)| format!("{shard}={digest}")).collect::<Vec<_>>().join(" ")
}

#[cfg(test)]
mod tests {
    use logstore::id::{HistoryId, ShardId};
    use sequencer::{ClusterNode, Level};

    use super::*;

    #[test]
    fn replicas_that_differ_are_named() {
        let nodes = [1, 2].map(|id| ClusterNode { node: NodeId(id), address: String::new(), key: id.into() }).to_vec();
        let founders = Register { cluster: HistoryId(1), shards: 8, wanted: 2, nodes, level: Level::NEWEST };
        let terms = Terms { keys: "keys".into(), backup: "save 1".into() };
        let (call, digests) =
            (RollCall::new(terms.clone()), |digest: &str| ShardDigests::from([(ShardId(7), digest.to_owned())]));
        call.record_own(1, &digests("a"));
        assert_eq!(call.awaited(&founders).as_deref(), Some("node 2 to finish restoring"));
        for (digest, outcome) in [("a", None), ("b", Some("nodes 1 and 2 have restored different data for shard 7"))] {
            let request = JoinRequest { key: 2, address: String::new(), common: terms.report(&digests(digest)) };
            assert!(matches!(call.answer(&founders, &request), Err(JoinError::Unreachable(_))));
            assert_eq!((call.awaited(&founders), call.compare(&founders).err().as_deref()), (None, outcome));
        }
    }
}
