//! Background maintenance of presence watches.
//!
//! Invariants: a user whose node or gateway died is still reported as offline, although no disconnect event arrives. No
//! user is reported as offline just because a live node responds late.

use std::sync::{Arc, Weak};
use std::time::Duration;

use fanout::tail::Presence;
use logstore::id::{NodeId, UserId};

use super::{USERS_PER_REQUEST, may_have_clients, notify_local_watchers, watched_presence};
use crate::backend::handlers::concerned_nodes::{all_peers, ask_all};
use crate::backend::local::LocalCore;
use crate::wire::operation::Operation;
use crate::wire::proto;

/// Interval between checks for nodes that appeared or disappeared, and for expired presence subscriptions (watches).
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Number of check intervals between rechecks of all watched users' presence. The recheck runs even if the set of nodes
/// is unchanged, because updates between nodes can be lost. It also keeps this node listed as watching those users.
const INTERVALS_PER_RECHECK: u32 = 60;

/// Maintains the presence watches (subscriptions to users' online status), for example by removing expired ones. Runs
/// until the `LocalCore` is dropped.
pub(crate) async fn maintain_watches(core: Weak<LocalCore>) {
    let (mut topology, mut is_due) = (Topology::default(), false);
    // The nodes that have not been told yet that this node has started.
    let mut untold = core.upgrade().map(|core| all_peers(&core)).unwrap_or_default();
    for rounds in 1u32.. {
        tokio::time::sleep(CHECK_INTERVAL).await;
        let Some(core) = core.upgrade() else { return };
        while core.tails().presences().watches().sweep(core.now()) {
            tokio::task::yield_now().await;
        }
        core.tails().presences().watching_nodes().expire(core.now());
        untold = announce_start(&core, untold).await;
        let before = std::mem::replace(&mut topology, Topology::of(&core));
        is_due |= core.tails().presences().watches().take_recheck_request();
        is_due |= topology != before || rounds.is_multiple_of(INTERVALS_PER_RECHECK);
        is_due = is_due && send_missed_presence_changes(&core).await.is_none();
    }
}

/// Where devices may be registered. After any change, presence may have changed without a report to this node.
#[derive(Default, PartialEq, Eq)]
struct Topology {
    /// The other nodes that are reachable and may have clients.
    reachable: Vec<NodeId>,
    /// The nodes of each shard. Empty unless shards are placed on some of the nodes.
    placement: Vec<Arc<[NodeId]>>,
}

impl Topology {
    fn of(core: &LocalCore) -> Topology {
        let sequencer = core.sequencer();
        let handles = if sequencer.has_placement() { sequencer.handles() } else { &[] };
        Topology {
            reachable: all_peers(core).into_iter().filter(|node| may_have_clients(core, *node)).collect(),
            placement: handles.iter().map(|handle| handle.nodes()).collect(),
        }
    }
}

/// Asks `nodes` to tell this node again whom they watch, since it has just started and knows of no watchers. Returns the
/// nodes that are up and did not respond. The others will recheck anyway when they reach this node again.
async fn announce_start(core: &LocalCore, nodes: Vec<NodeId>) -> Vec<NodeId> {
    if !core.sequencer().has_placement() {
        return Vec::new();
    }
    let no_changes = proto::Presences::default();
    let answers = ask_all::<_, proto::SetPresenceReply>(core, nodes, Operation::PresenceHint, no_changes).await;
    let is_untold = |(node, answer): &(NodeId, Option<_>)| answer.is_none() && core.sequencer().hears(*node);
    answers.into_iter().filter(is_untold).map(|(node, _)| node).collect()
}

/// Sends watchers any presence changes that they have not received. Returns `None` if presence cannot be determined
/// now.
async fn send_missed_presence_changes(core: &LocalCore) -> Option<()> {
    let watched = core.tails().presences().watches().all();
    for some in watched.chunks(USERS_PER_REQUEST) {
        let known = presence_if_all_nodes_respond(core, some).await?;
        let untold = core.tails().presences().watches().untold(&known);
        if !untold.is_empty() {
            // Query the changed users again before notifying. Their presence may have changed since the first query,
            // and sending the older value could overwrite a newer one that watchers already have.
            notify_local_watchers(core, &presence_if_all_nodes_respond(core, &untold).await?).await;
        }
    }
    Some(())
}

/// Queries the presence of watched users. Returns `None` if a reachable node did not respond in time.
async fn presence_if_all_nodes_respond(core: &LocalCore, users: &[UserId]) -> Option<Vec<Presence>> {
    let (known, is_complete) = watched_presence(core, users).await;
    is_complete.then_some(known)
}
