//! Witnesses: the replicas whose answers a starting replica needs before it can trust its own log.
//!
//! Invariants:
//!
//! - The witnesses are the voters according to the most up-to-date log that the starting replica has heard of, which
//!   may be its own. In a joint configuration, each of the two voter sets must give enough answers. Every change of
//!   voters is stored by a majority of the old voters, so enough answers from an outdated voter set always reveal the
//!   next set.
//! - A node is a witness only if it still has the replica that the Raft membership names. Otherwise it has forgotten
//!   what was acknowledged to it. The answer of such a node counts only while the voters are still the cluster's
//!   initial ones, because in a new cluster no node has a replica at first.
//! - A node that has deleted its replica is never a witness. Its tombstone proves that the shard is not new.

use std::collections::{BTreeMap, BTreeSet};

use logstore::id::{LogIndex, NodeId, ReplicaId, ShardId};
use logstore::{Journal, Manifest};

use crate::raft::acknowledged::{AckReport, ReplicaAck};
use crate::raft::change::voter_sets_of;
use crate::raft::checkpoint::Checkpoint;
use crate::raft::group::Group;
use crate::raft::lost_entries::{last_log_position, newest_term_in_log};
use crate::raft::membership::decode_membership;
use crate::raft::replica_id::stored_generation;
use crate::raft::restart::Leadership;
use crate::runtime::ReadThreads;
use crate::{Error, Result};

/// One set of voters, or the two sets of a joint configuration. Empty if no membership is known.
pub(crate) type VoterSets = Vec<BTreeSet<ReplicaId>>;

/// A node's report on its replica of one shard.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct ReplicaReport {
    /// Two log positions: the one that the replica asking for this report has acknowledged to the replica that reports,
    /// and the end of the reporting replica's own log.
    pub(crate) acks: AckReport,
    /// The replica's generation number, which distinguishes it from earlier replicas of the shard on the same node.
    /// `None` if the node has no replica of the shard.
    pub(crate) generation: Option<u32>,
    /// The voters of the newest membership in the replica's log.
    pub(crate) voter_sets: VoterSets,
    /// The index of the last log entry that the replica has applied. `None` if the replica is not running, has lost
    /// entries, or awaits the first election after a restart.
    pub(crate) applied: Option<LogIndex>,
    /// Whether the node had a replica of the shard, and deleted it after the shard had moved away.
    pub(crate) is_deleted: bool,
}

impl ReplicaReport {
    /// Builds the report on a running replica's state that the replica `by` requested.
    pub(crate) fn from_running_replica(group: &Group, journal: &Journal, by: ReplicaId) -> ReplicaReport {
        let mut report = ReplicaReport::from_shard_log(journal, group.shard(), group.membership().voter_sets);
        report.acks.of_you = group.acknowledged_by(by);
        ReplicaReport { applied: group.applied_index().filter(|_| !group.awaits_first_election()), ..report }
    }

    /// Builds the report for a replica that is not running, by reading its files.
    pub(crate) async fn from_stored_replica(
        journal: &Journal,
        shard: ShardId,
        threads: &ReadThreads,
    ) -> Result<ReplicaReport> {
        if journal.tombstone(shard).is_some() {
            return Ok(ReplicaReport::from_shard_log(journal, shard, Vec::new()));
        }
        let files = journal.clone();
        let voter_sets = threads.run_for_shard(shard, move || read_voter_sets(&files, shard)).await?;
        Ok(ReplicaReport::from_shard_log(journal, shard, voter_sets))
    }

    fn from_shard_log(journal: &Journal, shard: ShardId, voter_sets: VoterSets) -> ReplicaReport {
        let log = journal.shard_log(shard);
        let (term, own) = (newest_term_in_log(&log), last_log_position(&log));
        let acks = AckReport { of_you: ReplicaAck::default(), term, own };
        // Read the tombstone after the log, so that a replica that is being deleted is never reported as merely absent.
        let is_deleted = journal.tombstone(shard).is_some();
        ReplicaReport { acks, generation: stored_generation(&log), voter_sets, applied: None, is_deleted }
    }
}

/// Reads the voters of a replica's newest membership, from its journal or else from its segments' checkpoint.
fn read_voter_sets(journal: &Journal, shard: ShardId) -> Result<VoterSets> {
    let manifest = Manifest::load(&**journal.disk(), shard)?;
    let checkpoint = manifest.and_then(|manifest| Checkpoint::decode(&manifest.checkpoint()?.state));
    let sealed = checkpoint.as_ref().map_or(LogIndex(0), Checkpoint::index);
    let Some(index) = journal.last_membership_index(shard).filter(|index| *index > sealed) else {
        return Ok(checkpoint.map(|checkpoint| voter_sets_of(checkpoint.membership.membership())).unwrap_or_default());
    };
    let entries = journal.read(shard, index..index.next(), 1)?;
    let membership = entries.first().and_then(|entry| decode_membership(&entry.payload));
    let undecodable = || Error::Raft { shard, what: format!("entry {index}: cannot decode the Raft membership") };
    Ok(voter_sets_of(&membership.ok_or_else(undecodable)?))
}

/// The responses that a starting replica received from its peers in one round of queries.
pub(super) struct StartupPeerResponses<'a> {
    /// The starting replica.
    pub(super) us: ReplicaId,
    /// The starting replica's report on itself.
    pub(super) own: &'a ReplicaReport,
    /// The Raft group's initial members. The group may not have been created yet.
    pub(super) founders: &'a [NodeId],
    pub(super) reports: BTreeMap<NodeId, ReplicaReport>,
}

impl StartupPeerResponses<'_> {
    /// Whether enough witnesses have answered. Witnesses are the voters whose reports a starting replica needs before
    /// it can trust its own log.
    ///
    /// A replica that has lost data needs an answer from at least one member of every majority that it may have been
    /// part of. An intact replica counts as its own witness.
    pub(super) fn suffice(&self, has_lost_data: bool) -> bool {
        let (voter_sets, have_changed) = (self.newest_voter_sets(), self.have_voters_changed());
        let has_answered = |id: &&ReplicaId| match self.reports.get(&id.node()).map(|report| report.generation) {
            Some(Some(generation)) => generation == id.generation(),
            Some(None) => !have_changed,
            None => false,
        };
        let has_enough = |voters: &BTreeSet<ReplicaId>| {
            let needed = match (voters.contains(&self.us), has_lost_data) {
                (true, true) => voters.len().div_ceil(2).min(voters.len() - 1),
                (true, false) => voters.len() / 2,
                (false, _) => voters.len() / 2 + 1,
            };
            voters.iter().filter(has_answered).count() >= needed
        };
        !voter_sets.is_empty() && voter_sets.iter().all(has_enough)
    }

    /// Whether the group may have a leader. A new group and a sole voter elect one at once in any case.
    pub(super) fn leadership(&self) -> Leadership {
        let is_starting = |id: &&ReplicaId| {
            let report = if **id == self.us { Some(self.own) } else { self.reports.get(&id.node()) };
            report.is_some_and(|report| report.generation == Some(id.generation()) && report.applied.is_none())
        };
        let lacks_quorum = |voters: &BTreeSet<ReplicaId>| {
            voters.len() > 1 && voters.iter().filter(is_starting).count() > voters.len() / 2
        };
        if !self.own.voter_sets.is_empty() && self.newest_voter_sets().iter().any(lacks_quorum) {
            Leadership::Vacant
        } else {
            Leadership::Unknown
        }
    }

    /// Whether the Raft voters are known to differ from the cluster's initial nodes (its founders).
    pub(super) fn have_voters_changed(&self) -> bool {
        self.newest_voter_sets() != [self.founding_voters()] || self.has_a_founder_deleted_its_replica()
    }

    /// The voter sets according to the most up-to-date log that any replica reported. If no log names any voters, a
    /// founder (one of the cluster's initial nodes) assumes that the Raft group is new and that the founders are its
    /// voters.
    fn newest_voter_sets(&self) -> VoterSets {
        let informed = self.reports.values().chain([self.own]).filter(|report| !report.voter_sets.is_empty());
        match informed.max_by_key(|report| report.acks.own) {
            Some(newest) => newest.voter_sets.clone(),
            None if self.us.generation() == 0 => vec![self.founding_voters()],
            None => Vec::new(),
        }
    }

    fn has_a_founder_deleted_its_replica(&self) -> bool {
        self.founders.iter().any(|node| self.reports.get(node).is_some_and(|report| report.is_deleted))
    }

    fn founding_voters(&self) -> BTreeSet<ReplicaId> {
        self.founders.iter().copied().map(ReplicaId::from).collect()
    }
}

#[cfg(test)]
mod tests {
    use logstore::id::Term;

    use super::*;

    const FOUNDERS: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];

    /// In these tests the founders have generation 0, and all later nodes generation 1.
    fn id(node: u64) -> ReplicaId {
        ReplicaId::new(NodeId(node), u32::from(node > 3))
    }

    fn report(node: u64, last: u64, voter_sets: &[&[u64]]) -> (NodeId, ReplicaReport) {
        let acks = AckReport { own: ReplicaAck { term: Term(1), last: LogIndex(last) }, ..AckReport::default() };
        let voter_sets = voter_sets.iter().map(|voters| voters.iter().copied().map(id).collect()).collect();
        let generation = Some(id(node).generation());
        (NodeId(node), ReplicaReport { acks, generation, voter_sets, ..ReplicaReport::default() })
    }

    fn absent(node: u64) -> (NodeId, ReplicaReport) {
        (NodeId(node), ReplicaReport::default())
    }

    /// Whether the answers suffice for node 1.
    fn suffice(own: &ReplicaReport, has_lost_data: bool, reports: &[(NodeId, ReplicaReport)]) -> bool {
        let reports = reports.iter().cloned().collect();
        StartupPeerResponses { us: id(1), own, founders: &FOUNDERS, reports }.suffice(has_lost_data)
    }

    #[test]
    fn an_absent_replica_is_a_witness_only_while_the_voters_are_the_founders() {
        assert!(suffice(&ReplicaReport::default(), true, &[absent(2), absent(3)]));
        assert!(!suffice(&ReplicaReport::default(), true, &[absent(2)]));
        let (_, own) = report(1, 9, &[&[1, 2, 4]]);
        assert!(!suffice(&own, false, &[absent(2), absent(4)]));
        let recreated = ReplicaReport { generation: Some(2), ..report(2, 3, &[&[1, 2, 3]]).1 };
        assert!(!suffice(&own, false, &[(NodeId(2), recreated)]), "another generation has forgotten everything");
        assert!(suffice(&own, false, &[absent(2), report(4, 9, &[&[1, 2, 4]])]));
    }

    #[test]
    fn a_deleted_replica_is_no_witness_and_shows_that_the_shard_is_not_new() {
        let deleted = |node| (NodeId(node), ReplicaReport { is_deleted: true, ..ReplicaReport::default() });
        assert!(!suffice(&ReplicaReport::default(), true, &[deleted(2), absent(3)]));
        let (_, own) = report(1, 9, &[&[1, 2, 3]]);
        assert!(!suffice(&own, false, &[deleted(2), deleted(3)]), "only the new voters know what was acknowledged");
        assert!(suffice(&own, false, &[deleted(2), deleted(3), report(4, 40, &[&[1, 4, 5]])]));
    }

    #[test]
    fn a_replica_that_was_away_does_not_wait_for_voters_that_have_left() {
        let (_, own) = report(1, 9, &[&[1, 2, 3]]);
        assert!(suffice(&own, false, &[report(5, 40, &[&[1, 4, 5]])]));
    }

    #[test]
    fn a_sole_founder_that_has_joined_again_needs_witnesses() {
        let (us, own) = (ReplicaId::new(NodeId(1), 1), &ReplicaReport::default());
        assert!(!StartupPeerResponses { us, own, founders: &[NodeId(1)], reports: BTreeMap::new() }.suffice(false));
    }

    #[test]
    fn a_group_has_no_leader_if_a_majority_of_its_voters_is_starting() {
        let starting = |node| report(node, 9, &[&[1, 2, 3]]);
        let running = |node| (NodeId(node), ReplicaReport { applied: Some(LogIndex(9)), ..starting(node).1 });
        let is_vacant = |own: &ReplicaReport, reports: &[(NodeId, ReplicaReport)]| {
            let reports = reports.iter().cloned().collect();
            StartupPeerResponses { us: id(1), own, founders: &FOUNDERS, reports }.leadership() == Leadership::Vacant
        };
        let (_, own) = starting(1);
        assert!(is_vacant(&own, &[starting(2)]));
        assert!(is_vacant(&own, &[starting(2), running(3)]));
        assert!(!is_vacant(&own, &[running(2)]), "node 3 may lead");
        assert!(!is_vacant(&own, &[running(2), starting(4)]), "node 4 is no voter");
        assert!(!is_vacant(&ReplicaReport::default(), &[absent(2), absent(3)]), "the group is new");
    }

    #[test]
    fn a_joint_configuration_needs_answers_from_both_voter_sets() {
        let (_, own) = report(1, 9, &[&[1, 2, 3]]);
        let joint = |node| report(node, 20, &[&[1, 2, 3], &[1, 4, 5]]);
        assert!(!suffice(&own, true, &[joint(2), report(3, 9, &[&[1, 2, 3]])]));
        assert!(!suffice(&own, true, &[joint(2), joint(3), joint(4)]));
        assert!(suffice(&own, true, &[joint(2), joint(3), joint(4), joint(5)]));
        assert!(suffice(&own, false, &[joint(2), joint(4)]));
    }
}
