//! Request-response calls between nodes whose payloads only the higher layers interpret.
//!
//! Invariants: the caller is a node of this cluster. It gets a response or an error within the call timeout.

use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use futures::future::BoxFuture;
use tonic::Status;

use super::{JoinHandler, LinkHandler};

/// The error of a request that arrives before the handler is installed.
pub(crate) const NODE_IS_STARTING: &str = "the node is starting";

/// A handler for requests from other nodes. It returns the response or a human-readable error.
pub type Answers = dyn Fn(Bytes) -> BoxFuture<'static, Result<Bytes, String>> + Send + Sync;

/// Holds the handlers for requests from other nodes, and from nodes that want to join. Cheap to clone.
#[derive(Clone, Default)]
pub(crate) struct RequestHandler {
    answers: Arc<OnceLock<Box<Answers>>>,
    joins: Arc<OnceLock<Box<JoinHandler>>>,
    links: Arc<OnceLock<Box<LinkHandler>>>,
}

impl RequestHandler {
    /// Installs the handler that answers requests from other nodes. Only the first call has an effect.
    pub(crate) fn set_handler(&self, answers: Box<Answers>) {
        let _ = self.answers.set(answers);
    }

    /// Installs the handler for requests to join the running cluster. Only the first call has an effect.
    pub(crate) fn set_join_handler(&self, handler: Box<JoinHandler>) {
        let _ = self.joins.set(handler);
    }

    /// Installs the handler for the gateway links of other nodes. Only the first call has an effect.
    pub(crate) fn set_link_handler(&self, handler: Box<LinkHandler>) {
        let _ = self.links.set(handler);
    }

    pub(super) fn link_handler(&self) -> Option<&LinkHandler> {
        self.links.get().map(|handler| &**handler)
    }

    pub(super) fn join_handler(&self) -> Option<&JoinHandler> {
        self.joins.get().map(|handler| &**handler)
    }

    pub(crate) async fn handle(&self, question: Bytes) -> Result<Bytes, Status> {
        let answers = self.answers.get().ok_or_else(|| Status::unavailable(NODE_IS_STARTING))?;
        answers(question).await.map_err(Status::aborted)
    }
}
