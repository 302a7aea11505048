//! The gateway link over the cluster port. A node that serves clients receives the deliveries of shards that it does
//! not store from other nodes, and the port for standalone gateways is optional. This module only authenticates the
//! link's calls and passes them on. The `gateway` crate defines them.
//!
//! Invariants: the caller is a node of this cluster. Each link has its own connection, so deliveries never delay log
//! entries or heartbeats.

use futures::FutureExt;
use futures::future::{self, BoxFuture};
use logstore::id::NodeId;
use tonic::body::Body;
use tonic::codegen::http;
use tonic::metadata::MetadataMap;
use tonic::transport::Channel;
use tonic::{Request, Status};

use super::client::LazyChannel;
use super::{ClusterIdentity, NODE_IS_STARTING, RequestHandler, RpcClient};

/// The start of the path of every call of the gateway link.
pub(super) const LINK_PATH_PREFIX: &str = "/skein.Core/";

/// A call of the gateway link from another node of this cluster.
#[non_exhaustive]
pub struct LinkCall {
    /// The gRPC request.
    pub request: http::Request<Body>,
    /// Completes when the call's streams must end, because this node stops or the caller has left the cluster.
    pub must_end: BoxFuture<'static, ()>,
}

/// A handler for the calls of the gateway link that arrive on the cluster port.
pub type LinkHandler = dyn Fn(LinkCall) -> BoxFuture<'static, http::Response<Body>> + Send + Sync;

/// A connection to another node's cluster port, for the gateway link. It connects on first use.
#[derive(Clone)]
#[non_exhaustive]
pub struct LinkChannel {
    /// The connection.
    pub channel: Channel,
    /// The headers that identify this node. Every call must carry them.
    pub identity: MetadataMap,
}

impl RpcClient {
    /// Prepares a new connection to a peer. `None` if the cluster has no such node, or its address is not valid.
    pub(crate) fn link_channel(&self, to: NodeId) -> Option<LinkChannel> {
        let peer = self.ways.get(&to)?;
        let channel = LazyChannel::for_peer(&self.us, to, &peer.peer.address).ok()?.into_channel();
        let mut identity = MetadataMap::new();
        self.us.add_identity_headers(to, &mut identity);
        Some(LinkChannel { channel, identity })
    }
}

/// Authenticates a call of the gateway link, and passes it to the installed handler. `stopped` completes when this node
/// stops serving its peers.
pub(super) async fn handle_link_call(
    us: &ClusterIdentity,
    handlers: &RequestHandler,
    request: http::Request<Body>,
    stopped: BoxFuture<'static, ()>,
) -> http::Response<Body> {
    let head =
        Request::from_parts(MetadataMap::from_headers(request.headers().clone()), request.extensions().clone(), ());
    let caller_leaves = us.wait_until_caller_not_member(head.metadata()).boxed();
    if let Err(refused) = us.admit(&head).await {
        tracing::warn!(%refused, "rejected a gateway link from another node");
        return refused.into_http();
    }
    let Some(handler) = handlers.link_handler() else { return Status::unavailable(NODE_IS_STARTING).into_http() };
    let must_end = future::select(stopped, caller_leaves).map(drop).boxed();
    handler(LinkCall { request, must_end }).await
}
