//! Starts the Raft group of a child of a split, whose log continues where its parent's ended.

use std::collections::BTreeMap;
use std::time::Duration;

use logstore::id::ReplicaId;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::{BasicNode, ServerState};

use crate::raft::checkpoint::{Checkpoint, Membership};
use crate::raft::group::Group;
use crate::raft::types::RaftMembership;
use crate::runtime;

/// The interval between the first requests for pre-votes. The other replicas open at about the same time.
const CAMPAIGN_INTERVAL: Duration = Duration::from_millis(30);
/// After this many requests, the ticker's ordinary election timeout takes over.
const CAMPAIGN_ROUNDS: usize = 20;

impl Checkpoint {
    /// The first checkpoint of a child with these voters, made from its parent's last.
    pub(crate) fn for_child(&self, voters: impl Iterator<Item = ReplicaId>) -> Checkpoint {
        let members: BTreeMap<_, _> = voters.map(|id| (id.0, BasicNode::default())).collect();
        Checkpoint {
            sealed: self.sealed,
            membership: Membership::new(Some(self.sealed), RaftMembership::from(members)),
        }
    }
}

impl Group {
    /// Stands for election without waiting for a timeout, in a group that has never had a leader.
    pub(crate) async fn campaign(&self) {
        for _ in 0..CAMPAIGN_ROUNDS {
            let is_follower = self.server_metrics().borrow_watched().state == ServerState::Follower;
            if self.leader().is_some() || (is_follower && self.raft().trigger().elect(true).await.is_err()) {
                return;
            }
            runtime::sleep(CAMPAIGN_INTERVAL).await;
        }
    }
}
