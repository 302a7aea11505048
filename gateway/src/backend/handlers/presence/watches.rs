//! Background maintenance of presence watches.
//!
//! Invariants: a user whose node or gateway died is still reported as offline, although no disconnect event arrives. No
//! user is reported as offline just because a live node responds late.

use std::sync::Weak;
use std::time::Duration;

use fanout::tail::Presence;
use logstore::id::{NodeId, UserId};

use super::{USERS_PER_REQUEST, may_have_clients, merged_presence, notify_local_watchers};
use crate::backend::local::LocalCore;

/// Interval between checks for nodes that appeared or disappeared, and for expired presence subscriptions (watches).
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Number of check intervals between rechecks of all watched users' presence. The recheck runs even if the set of nodes
/// is unchanged, because updates between nodes can be lost.
const INTERVALS_PER_RECHECK: u32 = 60;

/// Maintains the presence watches (subscriptions to users' online status), for example by removing expired ones. Runs
/// until the `LocalCore` is dropped.
pub(crate) async fn maintain_watches(core: Weak<LocalCore>) {
    let (mut heard, mut is_due) = (Vec::new(), false);
    for rounds in 1u32.. {
        tokio::time::sleep(CHECK_INTERVAL).await;
        let Some(core) = core.upgrade() else { return };
        while core.tails().presences().watches().sweep(core.now()) {
            tokio::task::yield_now().await;
        }
        let before = std::mem::replace(&mut heard, reachable_nodes(&core));
        is_due |= heard != before || rounds.is_multiple_of(INTERVALS_PER_RECHECK);
        is_due = is_due && send_missed_presence_changes(&core).await.is_none();
    }
}

/// The other nodes that are currently reachable and may have clients.
fn reachable_nodes(core: &LocalCore) -> Vec<NodeId> {
    let others = core.sequencer().nodes().into_iter().map(|other| other.node);
    others.filter(|other| *other != core.about().node() && may_have_clients(core, *other)).collect()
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

/// Queries these users' presence on all nodes. Returns `None` if a reachable node did not respond in time.
async fn presence_if_all_nodes_respond(core: &LocalCore, users: &[UserId]) -> Option<Vec<Presence>> {
    let (known, answers) = merged_presence(core, users).await;
    (answers >= reachable_nodes(core).len()).then_some(known)
}
