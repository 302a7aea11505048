//! A gateway's support for a core node of release 0.1.0, which has no sources and delivers all shards over the link
//! that follows it. Only a rolling upgrade needs this.
//!
//! Invariant: such deliveries bypass the gate, so their shards have no watermark, and connections resubscribe when the
//! gateway leaves the node.

use std::sync::Arc;

use super::Sources;
use super::replica::{OpenedSource, Replica, Source};
use crate::backend::GatewayHandle;
use crate::backend::link::CoreLink;

impl<G: GatewayHandle> Sources<G> {
    /// Makes `link` the source of every shard. [`Sources::maintain`] must not be running.
    pub(crate) fn use_whole_node(self: &Arc<Self>, link: &Arc<CoreLink>) {
        let open = |shard| {
            let source = Source { id: self.next_id(shard), node: link.node(), replica: Replica::Remote(link.clone()) };
            OpenedSource { source: Arc::new(source), dispatched: None }
        };
        self.switch_to(self.shard_table().live().map(open).collect());
    }
}
