//! The faults that can be injected into one node, all nodes or a gateway.

use serde::Serialize;

use super::history::Replica;

/// A kind of fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum FaultKind {
    /// Kill the node with `kill -9`, then restart it from its data on disk.
    Kill,
    /// kill -9 of all nodes at once, then a restart from disk.
    KillAll,
    /// kill -9 and restart of a standalone gateway, which has no state.
    KillGateway,
    /// Pauses the process with SIGSTOP, and later resumes it with SIGCONT.
    Pause,
    /// Pauses a standalone gateway with SIGSTOP, and later resumes it with SIGCONT.
    PauseGateway,
    /// A network partition that isolates a node from the other nodes, in one direction or both.
    Partition,
    /// Kills a node with kill -9, and discards all its unsynced data.
    Power,
    /// Kills all nodes at once with kill -9, and discards all unsynced data.
    PowerAll,
    /// Every fsync fails. The node must exit by itself, and is then restarted.
    SyncFails,
    /// For a few seconds, fsync reports success without writing anything. Then the disk loses power.
    SyncLies,
    /// Delays every fsync by 200 ms. The node is expected to stop leading its shards, and to recover without
    /// intervention.
    SlowDisk,
    /// The node's disk has no free space. The node must stop leading its shards, and recover without an operator.
    FullDisk,
    /// No fsync of the node returns.
    HungDisk,
    /// The node can open no further file or socket.
    NoFiles,
    /// Bytes of a segment file are overwritten. The node must replace the file with a peer's copy.
    CorruptSegment,
    /// Bytes of a stopped node's journal are overwritten. The node must get new replicas from its peers.
    CorruptJournal,
    /// Replaces a node: runs `skein cluster replace`, and then lets a new node join the cluster.
    Replace,
    /// Adds a new node, and then removes a node with `skein cluster remove`.
    Remove,
    /// Runs `skein cluster drain`, and then `skein cluster cancel`.
    Drain,
    /// Kills a node with kill -9 and deletes its whole data directory. Then runs `skein cluster replace`, and the node
    /// joins again under the same id.
    LostDisk,
    /// Restarts a node with a different port for connections from its peers.
    NewAddress,
    /// Moves one replica to another node of its zone with `skein cluster move`.
    Move,
    /// Splits one shard with `skein cluster split`.
    Split,
    /// Doubles the nodes, and quadruples the shards with `skein cluster rebalance --split`.
    Grow,
    /// Kills all nodes of a zone at once with kill -9, and later restarts them.
    KillZone,
    /// Pauses all nodes of a zone with SIGSTOP, and later resumes them with SIGCONT.
    PauseZone,
}

impl FaultKind {
    /// The faults that `--faults membership` stands for.
    pub const MEMBERSHIP: [FaultKind; 5] =
        [FaultKind::Replace, FaultKind::Remove, FaultKind::Drain, FaultKind::LostDisk, FaultKind::NewAddress];
    /// The kinds of fault that the option `--faults corruption` selects.
    pub const CORRUPTION: [FaultKind; 2] = [FaultKind::CorruptSegment, FaultKind::CorruptJournal];
    /// The faults that `--faults zone` stands for.
    pub const ZONE: [FaultKind; 2] = [FaultKind::KillZone, FaultKind::PauseZone];

    /// Returns the name used on the command line and in output.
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
            FaultKind::SlowDisk => "slow-disk",
            FaultKind::FullDisk => "full-disk",
            FaultKind::HungDisk => "hung-disk",
            FaultKind::NoFiles => "no-files",
            FaultKind::CorruptSegment => "corrupt-segment",
            FaultKind::CorruptJournal => "corrupt-journal",
            FaultKind::Replace => "replace",
            FaultKind::Remove => "remove",
            FaultKind::Drain => "drain",
            FaultKind::LostDisk => "lost-disk",
            FaultKind::NewAddress => "new-address",
            FaultKind::Move => "move",
            FaultKind::Split => "split",
            FaultKind::Grow => "grow",
            FaultKind::KillZone => "kill-zone",
            FaultKind::PauseZone => "pause-zone",
        }
    }

    /// Returns the display name of the process that the fault targets, such as "gateway 4".
    pub fn target_name(self, replica: Replica) -> String {
        match self {
            _ if self.hits_gateway() => format!("gateway {}", replica.0),
            _ if self.hits_zone() => format!("the zone of {}", replica.name()),
            FaultKind::Split => "the oldest shard".to_owned(),
            FaultKind::Grow => "the cluster".to_owned(),
            _ => replica.name(),
        }
    }

    /// Returns the minimum number of nodes for this fault to be meaningful.
    pub fn nodes_min(self) -> u16 {
        // These faults need three nodes. The other nodes are the ones from which the faulty node is partitioned, or
        // that take over its work or restore its lost data.
        if self.leaves_node_running() || self == FaultKind::SyncLies || self.is_multi_step() { 3 } else { 1 }
    }

    /// Whether the node runs, but is cut off or hindered, until the fault is healed in one step.
    pub fn leaves_node_running(self) -> bool {
        matches!(self, FaultKind::Partition | FaultKind::HungDisk | FaultKind::NoFiles)
    }

    /// Whether the fault targets all nodes at once.
    pub fn hits_all(self) -> bool {
        matches!(self, FaultKind::KillAll | FaultKind::PowerAll)
    }

    /// Whether the fault targets all nodes that share a zone with its node.
    pub fn hits_zone(self) -> bool {
        FaultKind::ZONE.contains(&self)
    }

    /// Whether the fault targets a gateway rather than a node.
    pub fn hits_gateway(self) -> bool {
        matches!(self, FaultKind::KillGateway | FaultKind::PauseGateway)
    }

    /// Whether this fault may be active while faults are also injected into other processes.
    pub fn can_overlap(self) -> bool {
        self.hits_gateway()
            || self.hits_zone()
            || self.is_multi_step()
            || self.leaves_node_running()
            || matches!(self, FaultKind::Kill | FaultKind::Pause | FaultKind::Power)
    }

    /// Whether this kind of fault ends as soon as the affected node has restarted.
    pub fn ends_on_restart(self) -> bool {
        !matches!(self, FaultKind::Pause | FaultKind::PauseGateway | FaultKind::SyncLies)
            && !self.leaves_node_running()
            && !self.hits_zone()
            && !self.is_multi_step()
    }

    /// Whether the fault has several steps, and lasts until the cluster has completed them.
    pub fn is_multi_step(self) -> bool {
        self.changes_cluster_map()
            || matches!(self, FaultKind::SlowDisk | FaultKind::FullDisk | FaultKind::CorruptSegment)
    }

    /// Whether the fault changes the cluster's nodes or their replicas. Only one such fault is active at a time.
    pub fn changes_cluster_map(self) -> bool {
        self.changes_nodes() || self == FaultKind::Move || self.splits_shards()
    }

    /// Whether the fault splits shards, which closes the connections that follow them.
    pub fn splits_shards(self) -> bool {
        matches!(self, FaultKind::Split | FaultKind::Grow)
    }

    /// Whether a node joins, leaves or changes its address during the fault.
    pub fn changes_nodes(self) -> bool {
        FaultKind::MEMBERSHIP.contains(&self) || self == FaultKind::CorruptJournal
    }

    /// Whether the fault destroys one replica's copy of the data. Only one such fault is active at a time.
    pub fn destroys_data(self) -> bool {
        FaultKind::CORRUPTION.contains(&self) || self == FaultKind::LostDisk
    }

    /// Whether this fault simulates planned maintenance. During such a fault, the test requires that no send fails and
    /// no connection to a standalone gateway is lost, except by a split.
    pub fn is_planned_work(self) -> bool {
        matches!(self, FaultKind::Replace | FaultKind::Remove | FaultKind::Drain | FaultKind::Move)
            || self.splits_shards()
    }

    /// Whether each node needs its own disk image.
    pub fn needs_disk_images(self) -> bool {
        self.cuts_power() || self == FaultKind::FullDisk
    }

    /// Whether the fault simulates a power loss.
    pub fn cuts_power(self) -> bool {
        matches!(self, FaultKind::Power | FaultKind::PowerAll | FaultKind::SyncLies)
    }

    /// Whether the fault is injected into system calls with strace.
    pub fn needs_strace(self) -> bool {
        matches!(self, FaultKind::SyncFails | FaultKind::SyncLies | FaultKind::SlowDisk | FaultKind::HungDisk)
    }
}
