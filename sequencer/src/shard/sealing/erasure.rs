//! The progress of a shard's erasures on each replica, as far as this node knows.
//!
//! Invariant: `clean_upto`, the log index up to which erased data is known to be gone, only covers files that were
//! checked. It is reset when segments from another replica are installed.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use logstore::id::{LogIndex, MediaId, NodeId, UserId};
use logstore::segment::Segment;
use parking_lot::Mutex;

use super::compaction::drops::CleanSegments;
use crate::Level;
use crate::raft::transport::PendingReason;
use crate::shard::Shard;
use crate::shard::core::ShardCore;
use crate::state::Erasure;

/// A replica that has not confirmed an erasure yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct PendingReplica {
    /// The node that holds the replica.
    pub node: NodeId,
    /// Why the replica has not confirmed the erasure.
    pub reason: PendingReason,
}

/// The progress of one shard's erasures.
#[derive(Default)]
pub(crate) struct ErasureProgress(Mutex<ErasureState>, Mutex<CleanSegments>);

#[derive(Default)]
struct ErasureState {
    /// The cleanup step that this replica is in.
    stage: &'static str,
    clean_upto: LogIndex,
    /// The number of times that another replica's segments were installed here.
    installs: u64,
    /// Each other replica's latest response: the log index up to which it has removed erased data, or why that is
    /// unknown.
    others: BTreeMap<NodeId, Result<LogIndex, PendingReason>>,
    /// The nodes on which the cluster map lists a replica of the shard. `None` if any node may hold one.
    holders: Option<BTreeSet<NodeId>>,
    /// The erasures for which this replica has seen the user's media files deleted.
    media_erased: Vec<Erasure>,
    /// The log index up to which this replica, as the leader, has searched for copies of erased text.
    searched_upto: LogIndex,
    /// The segments that a search has yet to read, each with the log index of the newest erasure that needs it.
    held: Vec<(Arc<Segment>, LogIndex)>,
    /// The media files of each user's erased messages that may have lost their last reference.
    attachments: BTreeMap<UserId, BTreeSet<MediaId>>,
}

impl ErasureProgress {
    pub(super) fn clean_segments(&self) -> &Mutex<CleanSegments> {
        &self.1
    }

    /// The log index up to which erased data has been removed from this replica's files.
    pub(crate) fn clean_upto(&self) -> LogIndex {
        self.0.lock().clean_upto
    }

    /// The name of the step that the cleanup of erased data has reached, for display to operators.
    pub(crate) fn stage(&self) -> &'static str {
        self.0.lock().stage
    }

    /// Resets the erasure's progress after another replica's segments were installed, because they may hold data that
    /// this replica had already dropped.
    pub(crate) fn reset_after_install(&self) {
        let mut known = self.0.lock();
        known.clean_upto = LogIndex(0);
        known.installs += 1;
    }

    pub(crate) fn set_stage(&self, stage: &'static str) {
        self.0.lock().stage = stage;
    }

    /// How many times another replica's segments have been installed here. Read it before an erasure cleanup begins,
    /// and pass it to [`ErasureProgress::record_segments_cleaned_upto`].
    pub(crate) fn segment_install_count(&self) -> u64 {
        self.0.lock().installs
    }

    /// Records that erased data up to log index `upto` has been removed from the segment files. `installs` is the
    /// number of times that the segments had been replaced when the cleanup began. If they have been replaced again
    /// since, this does nothing.
    pub(crate) fn record_segments_cleaned_upto(&self, upto: LogIndex, installs: u64) {
        let mut known = self.0.lock();
        if known.installs == installs {
            known.clean_upto = known.clean_upto.max(upto);
            known.stage = "replicas";
        }
    }

    pub(crate) fn record_response(&self, node: NodeId, answer: Result<LogIndex, PendingReason>) {
        self.0.lock().others.insert(node, answer);
    }

    pub(crate) fn set_data_holders(&self, nodes: BTreeSet<NodeId>) {
        self.0.lock().holders = Some(nodes);
    }

    /// Records that the media files of `erasure` are deleted, and forgets the erasures that are no longer `listed`.
    pub(crate) fn record_media_erased(&self, erasure: Erasure, listed: &[Erasure]) {
        let mut known = self.0.lock();
        known.media_erased.retain(|earlier| listed.contains(earlier));
        known.media_erased.push(erasure);
    }

    pub(crate) fn has_erased_media(&self, erasure: &Erasure) -> bool {
        self.0.lock().media_erased.contains(erasure)
    }

    pub(crate) fn searched_upto(&self) -> LogIndex {
        self.0.lock().searched_upto
    }

    pub(crate) fn record_searched_upto(&self, upto: LogIndex) {
        self.0.lock().searched_upto = upto;
    }

    fn hold_segments(&self, segments: &[Arc<Segment>], newest: LogIndex) {
        let mut known = self.0.lock();
        if newest > known.searched_upto {
            known.held.retain(|(held, _)| !segments.iter().any(|segment| Arc::ptr_eq(segment, held)));
            known.held.extend(segments.iter().map(|segment| (segment.clone(), newest)));
        }
    }

    /// The held segments that are not among the `current` ones.
    pub(crate) fn replaced_segments(&self, current: &[Arc<Segment>]) -> Vec<Arc<Segment>> {
        let mut held = Vec::from_iter(self.0.lock().held.iter().map(|(segment, _)| segment.clone()));
        held.retain(|held| !current.iter().any(|segment| Arc::ptr_eq(segment, held)));
        held
    }

    /// Releases the segments that are held only for the erasures up to log index `upto`.
    pub(crate) fn release_segments(&self, upto: LogIndex) {
        // Dropping a replaced segment deletes its file, which must not happen under the lock.
        let released = Vec::from_iter(self.0.lock().held.extract_if(.., |(_, newest)| *newest <= upto));
        drop(released);
    }

    /// Adds the files that a search has `found`, and forgets those of the erasures that are no longer `listed`.
    pub(crate) fn add_attachments(&self, found: BTreeMap<UserId, BTreeSet<MediaId>>, listed: &[Erasure]) {
        let mut known = self.0.lock();
        for (user, files) in found {
            known.attachments.entry(user).or_default().extend(files);
        }
        known.attachments.retain(|user, _| listed.iter().any(|erasure| erasure.user == *user));
    }

    pub(crate) fn attachments_of(&self, user: UserId) -> Vec<MediaId> {
        self.0.lock().attachments.get(&user).into_iter().flatten().copied().collect()
    }

    /// Forgets the files in `released`, which is sorted.
    pub(crate) fn forget_attachments(&self, user: UserId, released: &[MediaId]) {
        if let Some(files) = self.0.lock().attachments.get_mut(&user) {
            files.retain(|media| released.binary_search(media).is_err());
        }
    }

    fn pending_replicas(&self, here: NodeId, members: &[NodeId], upto: LogIndex) -> Vec<PendingReplica> {
        let known = self.0.lock();
        let pending = |&node: &NodeId| {
            let answer = if node == here { Some(Ok(known.clean_upto)) } else { known.others.get(&node).copied() };
            match answer {
                Some(Ok(clean_upto)) if clean_upto >= upto => None,
                Some(Ok(_)) | None => Some(PendingReplica { node, reason: PendingReason::Cleaning }),
                Some(Err(reason)) => Some(PendingReplica { node, reason }),
            }
        };
        members.iter().filter_map(pending).collect()
    }
}

impl Shard {
    /// Returns the replicas that have not confirmed an erasure, according to their last responses to this node. They
    /// are sorted by node id.
    pub fn replicas_pending(&self, erasure: &Erasure) -> Vec<PendingReplica> {
        let Some(group) = &self.group else { return Vec::new() };
        self.core.sealing().erasure().pending_replicas(group.node(), &self.nodes_that_may_hold_data(), erasure.upto)
    }

    /// Keeps the present segments until the leader has searched them for the pending erasures. A compaction drops the
    /// bodies of erased messages, and nothing else names their media files.
    pub(super) fn hold_segments_for_search(&self) {
        let (newest, set) = self.read(|state, records| {
            let newest = state.erasures().list().iter().map(|erasure| erasure.upto).max();
            (newest.filter(|_| state.level() >= Level::SECOND), records.sealed().clone())
        });
        let progress = self.core.sealing().erasure();
        match newest {
            Some(newest) => progress.hold_segments(set.segments(), newest),
            None => progress.release_segments(LogIndex(u64::MAX)),
        }
    }

    /// The nodes that must confirm an erasure, ascending.
    pub(crate) fn nodes_that_may_hold_data(&self) -> Vec<NodeId> {
        let Some(group) = &self.group else { return Vec::new() };
        let holders = self.core.sealing().erasure().0.lock().holders.clone();
        let Some(mut nodes) = holders else { return group.nodes_that_may_hold_data().into_vec() };
        nodes.extend(group.members());
        nodes.into_iter().collect()
    }
}

/// The pending erasures of users' messages for which this replica's files may still contain the erased data.
pub(crate) fn erasures_pending_locally(core: &ShardCore) -> Vec<Erasure> {
    let clean_upto = core.sealing().erasure().clean_upto();
    core.read().0.erasures().list().iter().filter(|erasure| erasure.upto > clean_upto).copied().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pending_reasons(progress: &ErasureProgress, upto: u64) -> Vec<(u64, PendingReason)> {
        let pending = progress.pending_replicas(NodeId(1), &[1, 2, 3].map(NodeId), LogIndex(upto));
        pending.into_iter().map(|replica| (replica.node.0, replica.reason)).collect()
    }

    #[test]
    fn a_member_is_pending_until_it_reports_clean_files() {
        let progress = ErasureProgress::default();
        assert_eq!(pending_reasons(&progress, 7), [1, 2, 3].map(|node| (node, PendingReason::Cleaning)));
        progress.record_segments_cleaned_upto(LogIndex(7), progress.segment_install_count());
        progress.record_response(NodeId(2), Ok(LogIndex(6)));
        progress.record_response(NodeId(3), Err(PendingReason::OldRelease));
        assert_eq!(pending_reasons(&progress, 7), [(2, PendingReason::Cleaning), (3, PendingReason::OldRelease)]);
        progress.record_response(NodeId(3), Ok(LogIndex(9)));
        assert_eq!(pending_reasons(&progress, 6), []);
    }

    #[test]
    fn installing_segments_invalidates_a_finished_or_running_cleanup() {
        let progress = ErasureProgress::default();
        progress.record_segments_cleaned_upto(LogIndex(7), progress.segment_install_count());
        let before = progress.segment_install_count();
        progress.reset_after_install();
        progress.record_segments_cleaned_upto(LogIndex(9), before);
        assert_eq!(progress.clean_upto(), LogIndex(0));
    }
}
