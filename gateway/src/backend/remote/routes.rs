//! Routing of a gateway's sends. A message goes directly to the core node that leads its shard, if that node is known
//! and reachable. Otherwise it goes to the followed core node, which forwards it.
//!
//! Invariants:
//!
//! - Apart from the followed link, there is at most one link for sends to each core node. It is opened on demand and
//!   closed once that node leads no shard, so that no send waits for a node that has lost its leadership.
//! - Conversations are routed in hash ranges. A range switches to another core node only when it has no message in
//!   flight, or after [`REROUTE_AFTER`]. In the second case, later messages may overtake earlier ones. The later
//!   messages are then refused, and their connection resends them in order.
//! - If the link to a core node is lost, each client connection also resends its unanswered messages, in order.

use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use fanout::service::{Done, Gathering, Outgoing};
use hashbrown::HashMap;
use hashbrown::hash_map::Entry;
use logstore::id::{ConnectionId, HistoryId, NodeId};
use parking_lot::Mutex;
use sequencer::PeerTls;
use smallvec::SmallVec;
use tokio::sync::watch;

use crate::backend::link::{
    BucketRangeLeaders, CoreAddress, CoreLink, Handshake, LinkTarget, LiveStream, Sender, handshake,
};

/// After a shard's leader changes, sends keep going to the old leader for up to this long while messages are still in
/// flight there, because switching could reorder messages. Forwarding through a non-leader costs only 1 ms, while
/// resending an out-of-order message costs about 20 ms.
const REROUTE_AFTER: Duration = Duration::from_millis(500);
/// Interval between checks of whether a core still leads any shard.
const LEADERSHIP_POLL_INTERVAL: Duration = Duration::from_millis(100);
/// How long to wait for outstanding responses from a core node that no longer leads any shard, before closing the link
/// to it.
const LINK_DRAIN_TIMEOUT: Duration = Duration::from_millis(200);
/// Delay before reconnecting to a core node that was unreachable or no longer needed.
const RECONNECT_DELAY: Duration = Duration::from_millis(500);

/// The gateway's routing table, and its links to the core nodes that lead the shards.
pub(super) struct Routes {
    seeds: Vec<CoreAddress>,
    tls: Option<PeerTls>,
    history: HistoryId,
    followed: watch::Receiver<Option<Arc<CoreLink>>>,
    state: Mutex<RoutingState>,
}

#[derive(Default)]
struct RoutingState {
    /// One route per range of hash buckets.
    ranges: Vec<Route<CoreLink>>,
    /// The gateway's direct link to each node that leads a shard. The value is `None` while the link is being opened,
    /// or if it cannot be opened.
    links: HashMap<NodeId, Option<Arc<CoreLink>>>,
}

/// The link used for sends to one range of hash buckets (conversations are hashed into buckets).
struct Route<L> {
    taken: Weak<L>,
    in_flight: usize,
    /// The time since which a better route has been available.
    better_since: Option<Instant>,
}

/// The messages of one send request that take the same route to a core node.
struct RouteBatch {
    link: Arc<CoreLink>,
    messages: Vec<Outgoing>,
    /// For each message, its position in the request. The next field, `ranges`, holds the index of the hash range that
    /// contains each message's conversation.
    positions: Vec<u32>,
    ranges: Vec<usize>,
    /// How many of the messages go to shards whose leader is the core node at the other end of `link`.
    led: u64,
}

impl Routes {
    /// Creates a router for the cluster of the core nodes at `seeds`. It uses only nodes whose history id is `history`.
    /// The fallback route is `followed`.
    pub(super) fn new(
        seeds: Vec<CoreAddress>,
        tls: Option<PeerTls>,
        history: HistoryId,
        followed: watch::Receiver<Option<Arc<CoreLink>>>,
    ) -> Routes {
        Routes { seeds, tls, history, followed, state: Mutex::default() }
    }

    /// Forwards messages to core nodes. The callback `done` receives the outcomes of all the messages, in order.
    pub(super) fn send(
        self: &Arc<Self>,
        followed: &Arc<CoreLink>,
        sender: Sender,
        messages: Vec<Outgoing>,
        done: Done,
    ) {
        // A core node running an older version does not report the shards' leaders, so send everything to that node.
        let Some(leads) = followed.leaders() else { return followed.send(sender, messages, done) };
        let count = messages.len();
        let mut parts = self.split_by_route(followed, &leads, messages);
        if parts.len() == 1 {
            return self.forward(sender, parts.remove(0), done);
        }
        let gathering = Arc::new(Gathering::new(count, parts.len(), done));
        for mut part in parts {
            let (gathering, positions) = (gathering.clone(), std::mem::take(&mut part.positions));
            self.forward(sender.clone(), part, Box::new(move |outcomes| gathering.add(&positions, outcomes)));
        }
    }

    /// Releases the state that was kept for a connection's message sends, once that connection has closed.
    pub(super) fn release_sender_state(&self, connection: ConnectionId) {
        self.state.lock().links.values().flatten().for_each(|link| link.release_sender_state(connection));
    }

    fn forward(self: &Arc<Self>, sender: Sender, part: RouteBatch, done: Done) {
        let RouteBatch { link, messages, ranges, led, .. } = part;
        link.count_sent_to_leader(led);
        let routes = self.clone();
        let answered = move |outcomes| {
            routes.state.lock().decrement_in_flight_for_ranges(&ranges);
            done(outcomes);
        };
        link.send(sender, messages, Box::new(answered));
    }

    fn split_by_route(
        self: &Arc<Self>,
        followed: &Arc<CoreLink>,
        leads: &BucketRangeLeaders,
        messages: Vec<Outgoing>,
    ) -> SmallVec<[RouteBatch; 2]> {
        let (mut state, now) = (self.state.lock(), Instant::now());
        let mut parts: SmallVec<[RouteBatch; 2]> = SmallVec::new();
        for (position, message) in (0..).zip(messages) {
            let (range, leader) = leads.range_and_leader(message.conversation);
            let best = self.leader_link_or_fallback(&mut state, followed, leader);
            let link = state.route(range).choose(&best, CoreLink::is_open, now);
            let known = parts.iter().position(|part| Arc::ptr_eq(&part.link, &link));
            let at = known.unwrap_or_else(|| {
                parts.push(RouteBatch::new(link));
                parts.len() - 1
            });
            parts[at].push(position, range, leader, message);
        }
        parts
    }

    /// Returns the direct link to the shard's leader. Until that link is open, returns the followed link.
    fn leader_link_or_fallback(
        self: &Arc<Self>,
        state: &mut RoutingState,
        followed: &Arc<CoreLink>,
        leader: Option<NodeId>,
    ) -> Arc<CoreLink> {
        let Some(leader) = leader.filter(|leader| *leader != followed.node()) else { return followed.clone() };
        match state.links.entry(leader) {
            Entry::Occupied(link) => link.get().as_ref().unwrap_or(followed).clone(),
            Entry::Vacant(new) => {
                new.insert(None);
                tokio::spawn(self.clone().keep_link_open(leader));
                followed.clone()
            }
        }
    }

    /// Keeps a link open to a node for as long as it leads any shard.
    async fn keep_link_open(self: Arc<Self>, node: NodeId) {
        if let Some((link, mut live)) = self.open(node).await {
            self.state.lock().links.insert(node, Some(link.clone()));
            let over = tokio::select! {
                over = link.wait_until_closed(&mut live) => format!("{over:?}"),
                () = self.wait_until_not_leader(node) => "the core node no longer leads any shard".to_string(),
            };
            tracing::info!(node = node.0, over, "closed the direct route to a core node");
            self.state.lock().links.insert(node, None);
            link.finish();
            tokio::time::sleep(LINK_DRAIN_TIMEOUT).await;
            link.close();
        }
        tokio::time::sleep(RECONNECT_DELAY).await;
        self.state.lock().links.remove(&node);
    }

    async fn open(&self, node: NodeId) -> Option<(Arc<CoreLink>, LiveStream)> {
        let (target, greeted) = self.dial(node, Vec::new()).await.ok()?;
        if greeted.is_leaving { None } else { CoreLink::open(&target).await.ok() }
    }

    /// Connects to `node`. Tries the address that the node has published, and then each configured seed address, to
    /// find the one that has this node id. `known` is used while the followed core node reports no addresses.
    pub(super) async fn dial(&self, node: NodeId, known: Vec<CoreAddress>) -> Result<(LinkTarget, Handshake), String> {
        let reported = self.followed.borrow().as_ref().map(|followed| followed.cores());
        let mut cores = reported.filter(|cores| !cores.is_empty()).unwrap_or(known);
        cores.retain(|core| core.node() == Some(node));
        cores.extend(self.seeds.iter().cloned());
        let mut why = None;
        for core in &cores {
            match handshake(core, self.tls.as_ref()).await {
                Ok((channel, greeted)) if (greeted.node, greeted.history) == (node, self.history) => {
                    return Ok((LinkTarget::new(node, channel), greeted));
                }
                Err(status) if core.node().is_some() => why = Some(format!("{core}: {}", status.message())),
                _ => {}
            }
        }
        Err(why.unwrap_or_else(|| format!("no known address leads to node {node}: check that it sets core.listen")))
    }

    /// Waits until the followed core node reports that `node` leads no shard, or until the gateway
    /// is dropped.
    async fn wait_until_not_leader(&self, node: NodeId) {
        let leaders = || self.followed.borrow().as_ref().and_then(|followed| followed.leaders());
        while self.followed.has_changed().is_ok() && leaders().is_none_or(|leads| leads.leads_any_range(node)) {
            tokio::time::sleep(LEADERSHIP_POLL_INTERVAL).await;
        }
    }
}

impl RoutingState {
    fn route(&mut self, range: usize) -> &mut Route<CoreLink> {
        if self.ranges.len() <= range {
            self.ranges.resize_with(range + 1, Route::default);
        }
        &mut self.ranges[range]
    }

    fn decrement_in_flight_for_ranges(&mut self, ranges: &[usize]) {
        ranges.iter().for_each(|range| self.ranges[*range].in_flight -= 1);
    }
}

impl<L> Default for Route<L> {
    fn default() -> Route<L> {
        Route { taken: Weak::new(), in_flight: 0, better_since: None }
    }
}

impl<L> Route<L> {
    /// Chooses the link for the next message, normally `best`. The previous link is kept while it is open and has
    /// unanswered messages, but only until another link has been better for `REROUTE_AFTER`.
    fn choose(&mut self, best: &Arc<L>, is_open: impl Fn(&L) -> bool, now: Instant) -> Arc<L> {
        let before = self.taken.upgrade().filter(|before| self.in_flight > 0 && is_open(before));
        self.in_flight += 1;
        match before {
            Some(before) if Arc::ptr_eq(&before, best) => self.better_since = None,
            Some(before) if now.duration_since(*self.better_since.get_or_insert(now)) < REROUTE_AFTER => return before,
            _ => (self.taken, self.better_since) = (Arc::downgrade(best), None),
        }
        best.clone()
    }
}

impl RouteBatch {
    fn new(link: Arc<CoreLink>) -> RouteBatch {
        RouteBatch { link, messages: Vec::new(), positions: Vec::new(), ranges: Vec::new(), led: 0 }
    }

    fn push(&mut self, position: u32, range: usize, leader: Option<NodeId>, message: Outgoing) {
        self.messages.push(message);
        self.positions.push(position);
        self.ranges.push(range);
        self.led += u64::from(leader == Some(self.link.node()));
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicBool, Ordering};

    use super::*;

    /// Returns the link chosen for the next message. These tests represent a link by a boolean, which is true while the
    /// link is open.
    fn choose(route: &mut Route<AtomicBool>, best: &Arc<AtomicBool>, now: Instant) -> Arc<AtomicBool> {
        route.choose(best, |link| link.load(Ordering::Relaxed), now)
    }

    #[test]
    fn a_hash_range_is_rerouted_when_no_request_is_in_flight_or_after_a_timeout() {
        let (now, link) = (Instant::now(), || Arc::new(AtomicBool::new(true)));
        let (a, b, mut route) = (link(), link(), Route::default());
        assert!(Arc::ptr_eq(&choose(&mut route, &a, now), &a));
        assert!(Arc::ptr_eq(&choose(&mut route, &b, now), &a), "it would overtake");
        route.in_flight = 0;
        assert!(Arc::ptr_eq(&choose(&mut route, &b, now), &b));
        assert!(Arc::ptr_eq(&choose(&mut route, &a, now), &b));
        assert!(Arc::ptr_eq(&choose(&mut route, &a, now + REROUTE_AFTER), &a));
    }

    #[test]
    fn a_route_leaves_a_closed_link_immediately() {
        let (now, link) = (Instant::now(), || Arc::new(AtomicBool::new(true)));
        let (a, b, c, mut route) = (link(), link(), link(), Route::default());
        choose(&mut route, &a, now);
        a.store(false, Ordering::Relaxed);
        assert!(Arc::ptr_eq(&choose(&mut route, &b, now), &b));
        drop(b);
        assert!(Arc::ptr_eq(&choose(&mut route, &c, now), &c));
    }
}
