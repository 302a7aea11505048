//! Carries a follower's proposals inside the replication stream that the leader has opened to it. A proposal then shares
//! its message with the follower's acknowledgements, and its response with the commit notice.
//!
//! Invariants:
//!
//! - A follower uses a tunnel only if the leader has offered one, so an older release sees nothing of it.
//! - A tunnel ends with its replication stream, and never keeps that stream open or makes it wait.
//! - It also ends when the follower's format level exceeds the leader's, because only a new call raises that.

use std::collections::HashMap;

use bytes::Bytes;
use futures::StreamExt;
use futures::stream::BoxStream;
use logstore::id::NodeId;
use parking_lot::Mutex;
use tokio::sync::{mpsc, watch};

use super::client::receiver_stream;
use super::codec::proposals::encode_proposal_answers;
use super::proposals::{PROPOSAL_RESPONSES_MAX, PROPOSALS_IN_FLIGHT_MAX, ProposalLink, serve_proposals};
use super::{NodeLevel, Replicas};
use crate::Level;

/// The header with which the caller of a replication stream offers a tunnel.
pub(super) const TUNNEL_HEADER: &str = "skein-tunnel";
/// Each message holds a proposal that is in flight, or its response, so a correct peer never sends this many unread.
const UNREAD_MESSAGES_MAX: usize = 2 * PROPOSALS_IN_FLIGHT_MAX;

/// A replication stream's view of its tunnel.
pub(super) struct TunnelEnd {
    /// Takes the peer's messages.
    pub(super) incoming: mpsc::Sender<Bytes>,
    /// Yields the messages for the peer.
    pub(super) outgoing: BoxStream<'static, Bytes>,
}

/// Connects a node's RPC server and client, because a tunnel reverses their roles.
#[derive(Default)]
pub(super) struct Tunnels {
    /// The replicas that take proposals, while the server runs.
    replicas: watch::Sender<Option<Replicas>>,
    /// The newest tunnel to each leader, until it is taken.
    offered: Mutex<HashMap<NodeId, ProposalLink>>,
}

impl Tunnels {
    pub(super) fn serve(&self, replicas: Option<Replicas>) {
        self.replicas.send_replace(replicas);
    }

    /// Creates the leader's end of a tunnel, which passes proposals to the local replicas until the server stops or
    /// the follower leaves the cluster.
    pub(super) fn offer(&self, follower_leaves: impl Future<Output = ()> + Send + 'static) -> Option<TunnelEnd> {
        let (incoming, proposals) = mpsc::channel(UNREAD_MESSAGES_MAX);
        let mut served = self.replicas.subscribe();
        let responses = serve_proposals(served.borrow_and_update().clone()?, receiver_stream(proposals));
        let responses = responses.take_until(async move { served.changed().await }).take_until(follower_leaves);
        let outgoing = responses.ready_chunks(PROPOSAL_RESPONSES_MAX).map(|some| encode_proposal_answers(&some));
        Some(TunnelEnd { incoming, outgoing: outgoing.boxed() })
    }

    /// Creates the follower's end of a tunnel that `leader` has offered at the format `level`.
    pub(super) fn accept(&self, leader: NodeId, level: Level, own: &NodeLevel) -> TunnelEnd {
        let ((incoming, responses), (leaving, proposals)) = (mpsc::channel(UNREAD_MESSAGES_MAX), ProposalLink::queue());
        let answers = own.forward_until_level_exceeds(level, receiver_stream(responses)).map(Ok).boxed();
        let mut offered = self.offered.lock();
        offered.retain(|_, link| link.is_open());
        offered.insert(leader, ProposalLink { leaving, answers });
        TunnelEnd { incoming, outgoing: own.forward_until_level_exceeds(level, proposals).boxed() }
    }

    /// Takes the tunnel that `leader` has offered since the last call, if it is still open.
    pub(super) fn take(&self, leader: NodeId) -> Option<ProposalLink> {
        self.offered.lock().remove(&leader).filter(ProposalLink::is_open)
    }
}

impl std::fmt::Debug for Tunnels {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Tunnels")
    }
}
