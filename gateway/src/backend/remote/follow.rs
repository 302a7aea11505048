//! The task that keeps a standalone gateway connected to one core node, and fails over to the next.
//!
//! Invariant: the gateway changes to sources between two links, when no delivery is arriving. So the sources resume
//! exactly where the last link ended.

use std::net::SocketAddr;
use std::sync::{Arc, Weak};

use futures::{FutureExt, TryFutureExt};
use logstore::id::NodeId;

use super::{CORE_IS_LEAVING, RECONNECT_DELAY, RemoteCore, UpstreamCoreNode};
use crate::backend::GatewayHandle;
use crate::backend::link::{
    CoreAddress, CoreLink, Handshake, LinkTarget, LiveStream, StreamEnd, Watermarks, handshake,
};
use crate::backend::source::{CoreNode, Dial, Sources, renew_watches};

/// Receives live deliveries from one core node at a time, failing over to the next, for as long as the gateway exists.
/// A node that is shutting down keeps receiving requests until the gateway has connected to another.
pub(super) async fn follow<G: GatewayHandle>(cores: Arc<RemoteCore<G>>, gateway: Weak<G>) {
    let (mut failed, mut left, mut watermarks) = (0, None::<Arc<CoreLink>>, Watermarks::new(cores.shards.clone()));
    let mut untried = cores.candidates(None);
    while let Some(core) = untried.next() {
        match cores.connect_to_core(&core, &gateway).await {
            Ok((greeted, link, live)) => {
                let Some(here) = gateway.upgrade() else { return link.close() };
                // First deliver everything that is still queued from the previous core node, because the new node may
                // be behind it. If an entry from the previous node were delivered after a response from the new node,
                // the client's sync cursor would skip the entries between the two.
                here.flush_deliveries();
                if !greeted.resumes {
                    watermarks = Watermarks::new(cores.shards.clone());
                }
                cores.use_sources_if_needed(&greeted, &gateway, &watermarks);
                cores.switch_to_core(greeted.address, greeted.node, &link);
                left.take().inspect(|left| left.finish());
                if cores.sources.get().is_none() {
                    resume_all_shards(&here, &link, &mut watermarks);
                }
                drop(here);
                let over = match cores.sources.get() {
                    Some(sources) => follow_placement(&link, live, &gateway, sources).await,
                    None => link.receive_live_updates(live, &gateway, &mut watermarks).await,
                };
                tracing::warn!(%core, ?over, "lost the link to a core node; trying the next one");
                cores.record_core_connection_failure(&core, &format!("{over:?}"));
                cores.known.lock().learn(link.cores());
                untried = cores.candidates(Some(&core));
                if over == StreamEnd::Leaves {
                    (failed, left) = (0, Some(link));
                } else {
                    failed += 1;
                    cores.link.send_replace(None);
                    link.close();
                }
            }
            Err(why) => {
                tracing::debug!(%core, why, "cannot connect to a core node");
                cores.record_core_connection_failure(&core, &why);
                failed += 1;
            }
        }
        if gateway.strong_count() == 0 {
            return;
        }
        if untried.as_slice().is_empty() {
            untried = cores.candidates(None);
        }
        if failed >= cores.candidates(None).len() {
            failed = 0;
            if let Some(left) = left.take() {
                cores.link.send_replace(None);
                left.finish();
            }
            tokio::time::sleep(RECONNECT_DELAY).await;
        }
    }
}

impl<G: GatewayHandle> RemoteCore<G> {
    /// The core nodes to try, in order. `left` is the core that the gateway has just stopped using.
    fn candidates(&self, left: Option<&CoreAddress>) -> std::vec::IntoIter<CoreAddress> {
        self.known.lock().candidates(left).into_iter()
    }

    async fn connect_to_core(
        &self,
        core: &CoreAddress,
        gateway: &Weak<G>,
    ) -> Result<(Handshake, Arc<CoreLink>, LiveStream), String> {
        let said = |status: tonic::Status| status.message().to_string();
        let (channel, greeted) = handshake(core, self.tls.as_ref()).await.map_err(said)?;
        if greeted.history != self.history || greeted.shards != self.shards {
            return Err(
                "the core node has a different history id: restart this gateway so that its clients resync".into()
            );
        }
        self.known.lock().learn(greeted.cores.clone());
        if greeted.is_leaving {
            return Err(CORE_IS_LEAVING.into());
        }
        self.keys.learn(&greeted.keys);
        self.place_index.store(greeted.has_place_index.then(|| Arc::new(greeted.ranges.clone())));
        let uses_sources = greeted.placement.is_some() || self.sources.get().is_some();
        let target = LinkTarget::new(greeted.node, channel);
        let (link, live) = CoreLink::follow(&target, gateway.clone(), self.listen, uses_sources).await.map_err(said)?;
        Ok((greeted, link, live))
    }

    /// Directs requests to this core from now on.
    fn switch_to_core(&self, core: SocketAddr, node: NodeId, link: &Arc<CoreLink>) {
        tracing::info!(%core, node = node.0, "connected to a core node");
        metrics::counter!("skein_cores_followed_total").increment(1);
        *self.followed.lock() = UpstreamCoreNode::Core(core, node);
        self.link.send_replace(Some(link.clone()));
    }

    fn record_core_connection_failure(&self, last: &CoreAddress, why: &str) {
        *self.followed.lock() = UpstreamCoreNode::Nobody(format!("{last}: {why}"));
    }

    /// Changes to sources if the core node of this handshake does not store every shard, and the gateway has not
    /// changed already.
    fn use_sources_if_needed(self: &Arc<Self>, greeted: &Handshake, gateway: &Weak<G>, watermarks: &Watermarks) {
        let Some(placement) = greeted.placement.clone().filter(|_| self.sources.get().is_none()) else { return };
        tracing::info!("the core node does not store every shard: choosing a replica for each");
        let (ranges, delivered) = (greeted.ranges.clone(), watermarks.delivered_indexes());
        let sources = self.sources.get_or_init(|| Sources::new(gateway.clone(), None, ranges, placement, &delivered));
        tokio::spawn(sources.clone().maintain(self.dial()));
    }

    fn dial(self: &Arc<Self>) -> Dial {
        let cores = self.clone();
        Arc::new(move |node: NodeId| {
            let (routes, known) = (cores.routes.clone(), cores.known.lock().candidates(None));
            async move { routes.dial(node, known).await }.map_ok(|(target, _)| target).boxed()
        })
    }
}

/// Moves all subscriptions, devices and watches to a core node that delivers every shard.
fn resume_all_shards<G: GatewayHandle>(gateway: &Arc<G>, link: &Arc<CoreLink>, watermarks: &mut Watermarks) {
    link.resume(&**gateway, gateway.change_core(&watermarks.delivered_indexes()), watermarks);
    for (user, device) in gateway.devices() {
        link.register_device(user, &device, None, gateway.credential(device.connection));
    }
    renew_watches(gateway, |_| Some(CoreNode::Remote(link.clone())));
}

/// Passes the placements that a core node reports to the sources, until the link ends.
async fn follow_placement<G: GatewayHandle>(
    link: &CoreLink,
    live: LiveStream,
    gateway: &Weak<G>,
    sources: &Sources<G>,
) -> StreamEnd {
    let (mut placements, mut no_watermarks) = (link.watch_placement(), Watermarks::new([].into()));
    let mut receiving = std::pin::pin!(link.receive_live_updates(live, gateway, &mut no_watermarks));
    loop {
        tokio::select! {
            over = &mut receiving => return over,
            Ok(()) = placements.changed() => {
                placements.borrow_and_update().iter().for_each(|placement| sources.set_placement(placement.clone()));
            }
        }
    }
}
