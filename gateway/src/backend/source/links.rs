//! The links over which a gateway reads shards from other nodes.
//!
//! Invariants:
//!
//! - There is at most one such link to each node. It is opened when it is first needed, and opened again after a
//!   failure, for as long as the node stores a shard.
//! - Looking up a link never waits, so an unreachable node delays only the shards that wait for its first answer.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use logstore::id::NodeId;
use parking_lot::Mutex;
use tokio_util::task::AbortOnDropHandle;

use super::Sources;
use crate::backend::GatewayHandle;
use crate::backend::link::{CoreLink, LinkTarget};

/// Delay before connecting again to a node that was unreachable.
const RECONNECT_DELAY: Duration = Duration::from_millis(200);

/// Connects to a node. The error is the reason why the node cannot be reached.
pub(crate) type Dial = Arc<dyn Fn(NodeId) -> BoxFuture<'static, Result<LinkTarget, String>> + Send + Sync>;

/// The state of the link to one node.
#[derive(Clone)]
pub(super) enum LinkState {
    /// The first attempt to connect has not ended yet.
    Connecting,
    Open(Arc<CoreLink>),
    Unreachable,
}

/// The links to other nodes. Dropping this closes them.
pub(super) struct Links<G> {
    sources: Arc<Sources<G>>,
    dial: Dial,
    links: Mutex<BTreeMap<NodeId, Link>>,
}

struct Link {
    state: Arc<Mutex<LinkState>>,
    _task: AbortOnDropHandle<()>,
}

/// Closes a link when the task that reads from it is done with it, or is aborted.
struct CloseOnDrop(Arc<CoreLink>);

impl Drop for CloseOnDrop {
    fn drop(&mut self) {
        self.0.close();
    }
}

impl<G: GatewayHandle> Links<G> {
    pub(super) fn new(sources: Arc<Sources<G>>, dial: Dial) -> Links<G> {
        Links { sources, dial, links: Mutex::default() }
    }

    /// Returns the state of the link to a node. Starts connecting if there is no such link yet.
    pub(super) fn to(&self, node: NodeId) -> LinkState {
        let mut links = self.links.lock();
        let link = links.entry(node).or_insert_with(|| {
            let state = Arc::new(Mutex::new(LinkState::Connecting));
            let task = tokio::spawn(keep_link_open(self.sources.clone(), self.dial.clone(), node, state.clone()));
            Link { state, _task: AbortOnDropHandle::new(task) }
        });
        link.state.lock().clone()
    }

    /// Closes the links to all nodes except `nodes`.
    pub(super) fn retain(&self, nodes: &BTreeSet<NodeId>) {
        self.links.lock().retain(|node, _| nodes.contains(node));
    }
}

async fn keep_link_open<G: GatewayHandle>(
    sources: Arc<Sources<G>>,
    dial: Dial,
    node: NodeId,
    state: Arc<Mutex<LinkState>>,
) {
    loop {
        let why = receive_over_new_link(&sources, &dial, node, &state).await.unwrap_or_else(|why| why);
        let before = std::mem::replace(&mut *state.lock(), LinkState::Unreachable);
        if !matches!(before, LinkState::Unreachable) {
            tracing::warn!(node = node.0, why, "cannot receive deliveries from a node; using other replicas");
            sources.changed.notify_one();
        }
        tokio::time::sleep(RECONNECT_DELAY).await;
    }
}

/// Opens a link, and passes its deliveries to the gateway. Returns why the link ended, or why it could not be opened.
async fn receive_over_new_link<G: GatewayHandle>(
    sources: &Sources<G>,
    dial: &Dial,
    node: NodeId,
    state: &Mutex<LinkState>,
) -> Result<String, String> {
    let target = dial(node).await?;
    let (link, live) = CoreLink::open_for_sources(&target).await.map_err(|status| status.message().to_owned())?;
    let link = CloseOnDrop(link);
    *state.lock() = LinkState::Open(link.0.clone());
    sources.changed.notify_one();
    let end = sources.receive(&link.0, live).await;
    Ok(format!("{end:?}"))
}
