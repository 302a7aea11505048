//! What can be done to a node, to all of them, or to a gateway before them.

use serde::Serialize;

use super::history::Replica;

/// A kind of fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum FaultKind {
    /// kill -9, and a start from what is on disk.
    Kill,
    /// The same of all nodes at once.
    KillAll,
    /// The same of a gateway of its own, which holds nothing.
    KillGateway,
    /// SIGSTOP, and SIGCONT later.
    Pause,
    /// The same of a gateway of its own.
    PauseGateway,
    /// Cut off from the other nodes, in both directions or in one.
    Partition,
    /// kill -9, and everything is gone that the disk was not made to sync.
    Power,
    /// The same of all nodes at once.
    PowerAll,
    /// The disk fails to sync: the node has to end by itself, and is started again.
    SyncFails,
    /// For some seconds the disk says that it synced, and did not. Then its power is cut.
    SyncLies,
}

impl FaultKind {
    /// As it is typed and printed.
    pub fn name(self) -> &'static str {
        match self {
            FaultKind::Kill => "kill",
            FaultKind::KillAll => "kill-all",
            FaultKind::KillGateway => "kill-gateway",
            FaultKind::Pause => "pause",
            FaultKind::PauseGateway => "pause-gateway",
            FaultKind::Partition => "partition",
            FaultKind::Power => "power",
            FaultKind::PowerAll => "power-all",
            FaultKind::SyncFails => "sync-fails",
            FaultKind::SyncLies => "sync-lies",
        }
    }

    /// Whom it hits, for people.
    pub fn whom(self, replica: Replica) -> String {
        if self.hits_gateway() { format!("gateway {}", replica.0) } else { replica.name() }
    }

    /// How many nodes it takes for the fault to mean anything.
    pub fn nodes_min(self) -> u16 {
        // What one alone had acknowledged and lost, nobody has.
        if matches!(self, FaultKind::Partition | FaultKind::SyncLies) { 3 } else { 1 }
    }

    /// Whether it hits all nodes at once.
    pub fn hits_all(self) -> bool {
        matches!(self, FaultKind::KillAll | FaultKind::PowerAll)
    }

    /// Whether it hits a gateway, not a node.
    pub fn hits_gateway(self) -> bool {
        matches!(self, FaultKind::KillGateway | FaultKind::PauseGateway)
    }

    /// Whether it can be in force together with faults of other processes.
    pub fn can_overlap(self) -> bool {
        self.hits_gateway() || matches!(self, FaultKind::Kill | FaultKind::Pause | FaultKind::Partition)
    }

    /// Whether it is over as soon as the node has started.
    pub fn is_brief(self) -> bool {
        !matches!(self, FaultKind::Pause | FaultKind::PauseGateway | FaultKind::Partition | FaultKind::SyncLies)
    }

    /// Whether nodes need disks whose power can be cut.
    pub fn cuts_power(self) -> bool {
        matches!(self, FaultKind::Power | FaultKind::PowerAll | FaultKind::SyncLies)
    }

    /// Whether strace has to come between a node and its disk.
    pub fn needs_strace(self) -> bool {
        matches!(self, FaultKind::SyncFails | FaultKind::SyncLies)
    }
}
