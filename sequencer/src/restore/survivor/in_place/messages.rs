//! The messages between the coordinator of a recovery and its nodes.

use std::sync::Arc;

use bytes::Bytes;
use logstore::id::{HistoryId, NodeId};

use super::plan::Plan;
use crate::codec::{layout, layouts};
use crate::restore::survivor::step::{Site, Step, encode, failure};
use crate::rpc::recovery::RecoveryPort;
use crate::{JoinError, Result};

/// Sends one request to a node, and blocks until it is answered.
pub type Link = Arc<dyn Fn(Bytes) -> std::result::Result<Bytes, JoinError> + Send + Sync>;

/// The way to the nodes.
pub trait Network: Send + Sync {
    /// Prepares calls to `address`. Its certificate must be valid for `node` if that is known, or else for its host.
    fn link(&self, address: &str, node: Option<NodeId>) -> Result<Link>;
}

impl Network for RecoveryPort {
    fn link(&self, address: &str, node: Option<NodeId>) -> Result<Link> {
        let client = self.client(address, node).map_err(|why| failure(format!("cannot use {address:?}: {why}")))?;
        Ok(Arc::new(move |request| client.call_blocking(request)))
    }
}

/// What a node says about itself.
#[derive(Clone, Debug, Default)]
pub struct Description {
    /// The id in its data directory, or else in its certificate.
    pub node: Option<NodeId>,
    /// The cluster that its data belongs to. `None` if the directory is empty.
    pub history: Option<HistoryId>,
    /// The format level of its data; 0 if it has none.
    pub level: u16,
    /// The address at which other nodes reach it.
    pub address: String,
    /// Its zone, or an empty string.
    pub zone: String,
    /// The disk space that it has for more segments.
    pub free_bytes: u64,
    /// The replica count with which it founded its cluster, if it did.
    pub founding_replicas: Option<u8>,
    /// The nodes of its cluster and their addresses, as it last saw them.
    pub peers: Vec<(NodeId, String)>,
}

/// What a node stores while it takes part in a recovery.
#[derive(Clone)]
pub(super) struct Progress {
    pub(super) node: NodeId,
    pub(super) stage: Stage,
    pub(super) plan: Plan,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Stage {
    Planned,
    Sealed,
    Switched,
    Installed,
}

/// A request travels after the random session number of its coordinator.
pub(super) enum Request {
    /// Answers with a [`Description`] and any [`Progress`].
    Describe,
    /// Makes the node refuse all other sessions.
    Claim,
    /// Runs a step. Until the session has stored a plan, the step changes only its memory.
    Run(Step),
    Store(Progress),
    /// Copies the node's shards from their sources.
    Copy,
    Install,
    Release,
}

layout!(Description { node, history, level, address, zone, free_bytes, founding_replicas, peers });
layout!(Progress { node, stage, plan });
layouts! {
    Stage, unknown "a known stage of a recovery";
    since FIRST {
        1 => Stage::Planned;
        2 => Stage::Sealed;
        3 => Stage::Switched;
        4 => Stage::Installed;
    }
}
layouts! {
    Request, unknown "a known request of a recovery";
    since FIRST {
        1 => Request::Describe;
        2 => Request::Claim;
        3 => Request::Run(step);
        4 => Request::Store(progress);
        5 => Request::Copy;
        6 => Request::Install;
        7 => Request::Release;
    }
}

impl Progress {
    /// Grows with every stage, and with every new plan.
    pub(super) fn rank(&self) -> (u32, Stage) {
        (self.plan.attempt, self.stage)
    }
}

/// Another node of the recovery.
pub(super) struct Remote {
    pub(super) address: String,
    pub(super) link: Link,
    pub(super) session: u64,
}

impl Remote {
    pub(super) fn try_call(&self, request: Request) -> std::result::Result<Bytes, JoinError> {
        (self.link)(encode(&(self.session, request)))
    }

    pub(super) fn call(&self, request: Request) -> Result<Bytes> {
        self.try_call(request).map_err(|error| self.blame(error))
    }

    pub(super) fn blame(&self, error: JoinError) -> crate::Error {
        failure(match error {
            JoinError::Refused(why) => format!("{}: {why}", self.address),
            JoinError::Unreachable(why) => format!("no answer from {} ({why})", self.address),
        })
    }
}

impl Site for Remote {
    fn run(&self, step: Step) -> Result<Bytes> {
        self.call(Request::Run(step))
    }
}
