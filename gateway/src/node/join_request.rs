//! Sends this node's join request to the nodes of a cluster, until one of them answers.

use std::sync::Arc;
use std::time::Duration;

use sequencer::{JoinError, JoinRequest, Joined, PeerTls, request_join_in_zone};
use tokio::time::{Instant, sleep};

use super::error::StartError;
use crate::edge::http::Readiness;

/// Interval between repeated join requests. The nodes of a new cluster wait until the last node has joined, and learn
/// of that within this time.
pub(super) const JOIN_RETRY_INTERVAL: Duration = Duration::from_millis(500);

/// A join request, and the nodes to send it to.
pub(super) struct JoinClient {
    pub(super) addresses: Vec<String>,
    pub(super) request: JoinRequest,
    /// This node's zone. Empty if it has none.
    pub(super) zone: String,
    /// The join key with which this node is already registered in the cluster. Set only if the node is rejoining to get
    /// new replicas.
    pub(super) former_key: Option<u128>,
    pub(super) tls: Option<PeerTls>,
    /// The node's readiness status. While the node waits to join, the reason for the wait is published there.
    pub(super) readiness: Arc<Readiness>,
}

/// Why this node's request to join a cluster failed.
pub(super) enum JoinFailure {
    /// The cluster has refused this node.
    Refused(StartError),
    /// No node answered in time. The cluster may still have admitted this node.
    TimedOut(StartError),
}

impl From<JoinFailure> for StartError {
    fn from((JoinFailure::Refused(error) | JoinFailure::TimedOut(error)): JoinFailure) -> StartError {
        error
    }
}

impl JoinClient {
    /// Repeats the join request until a cluster node admits or refuses this node. Gives up once `patience` has elapsed.
    pub(super) async fn retry_until_admitted_or_refused(&self, patience: Duration) -> Result<Joined, JoinFailure> {
        let (began, mut last_reason) = (Instant::now(), String::new());
        loop {
            let why = match self.ask_each_node().await.map_err(JoinFailure::Refused)? {
                Ok(joined) => return Ok(joined),
                Err(why) => why,
            };
            if began.elapsed() > patience {
                return Err(JoinFailure::TimedOut(StartError::new(
                    format!("no node of the cluster is reachable and ready to admit this node: {why}"),
                    "fix the problem above, or correct --join; then start this node again",
                )));
            }
            if why != last_reason {
                tracing::info!(%why, "the cluster has not admitted this node yet");
                self.readiness.wait_for(format!("the cluster to admit this node: {why}"));
                last_reason = why;
            }
            sleep(JOIN_RETRY_INTERVAL).await;
        }
    }

    /// Sends the join request to each address. Returns the first response that admits this node, or else each node's
    /// reason for not admitting it.
    async fn ask_each_node(&self) -> Result<Result<Joined, String>, StartError> {
        let (mut reasons, mut refusals) = (Vec::new(), 0);
        for address in &self.addresses {
            match request_join_in_zone(address, &self.request, &self.zone, self.former_key, self.tls.as_ref()).await {
                Ok(joined) => return Ok(Ok(joined)),
                Err(JoinError::Unreachable(why)) => reasons.push(format!("{address} ({why})")),
                Err(JoinError::Refused(why)) => {
                    refusals += 1;
                    // A node that is rejoining gives up only after all the peers that it knows have refused. A single
                    // peer may refuse because it has left the cluster, or because its certificate does not name its
                    // host.
                    if self.former_key.is_none() || refusals == self.addresses.len() {
                        let what = format!("{address} refused to admit this node: {why}");
                        return Err(StartError::new(what, "nothing was changed"));
                    }
                    reasons.push(format!("{address} ({why})"));
                }
            }
        }
        Ok(Err(reasons.join(", ")))
    }
}
