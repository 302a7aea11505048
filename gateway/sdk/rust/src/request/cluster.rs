//! Cluster administration: status reports, upgrades and leadership transfer.

use std::time::Duration;

use skein_ids::{NodeId, ShardId};
use skein_model::Level;
use skein_protocol::convert::level;
use skein_protocol::operation::Operation;
use skein_protocol::proto;

use crate::convert::{shard_id, try_convert_all};
use crate::{Connection, Error, NodeChange, NodeHealth, Shard, ShardSplit};

/// A node's status report.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeReport {
    /// The node's id.
    pub node: NodeId,
    /// The address at which other nodes reach this node. Empty if the node is not part of a cluster.
    pub address: String,
    /// The error if the node could not be reached. The remaining fields of the report are then missing.
    pub unreachable: Option<String>,
    /// The machine's zone.
    pub zone: String,
    /// The node's roles: "gateway", "core" or both.
    pub roles: Vec<String>,
    /// The software version.
    pub version: String,
    /// Free space on the file system of the node's data directory.
    pub disk_free_bytes: Option<u64>,
    /// Approximately how far this node's clock is ahead of the queried node's clock.
    pub clock_ahead_ms: i64,
    /// The node's shard replicas.
    pub shards: Vec<Shard>,
    /// Number of clients connected directly to the node.
    pub connections: u64,
    /// The node's storage format versions ("levels"), if it answered.
    pub levels: Option<NodeLevels>,
    /// The node's membership state in the cluster. `None` for a standalone node, and below format level 5.
    pub membership: Option<NodeChange>,
    /// The state of the node's disk and files. Empty if the node did not report it.
    pub health: NodeHealth,
}

impl TryFrom<proto::NodeReport> for NodeReport {
    type Error = Error;

    fn try_from(report: proto::NodeReport) -> Result<NodeReport, Error> {
        let levels = NodeLevels {
            applied: level(report.level),
            directory: level(report.directory_level),
            known: level(report.known_level),
        };
        Ok(NodeReport {
            levels: report.unreachable.is_empty().then_some(levels),
            health: report.health.map(NodeHealth::from).unwrap_or_default(),
            node: NodeId(report.node),
            address: report.address,
            unreachable: Some(report.unreachable).filter(|why| !why.is_empty()),
            zone: report.zone,
            roles: report.roles,
            version: report.version,
            disk_free_bytes: Some(report.disk_free_bytes).filter(|bytes| *bytes > 0),
            clock_ahead_ms: report.clock_ahead_ms,
            shards: try_convert_all(report.shards)?,
            connections: report.connections,
            membership: report.membership.map(NodeChange::from),
        })
    }
}

/// A node's storage format versions, called levels.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct NodeLevels {
    /// The lowest storage format level (version) that the node's replicas have applied.
    pub applied: Level,
    /// The format level of the node's data directory. A build that supports only lower levels cannot open it.
    pub directory: Level,
    /// The highest format level that the node's build supports.
    pub known: Level,
}

/// The result of an upgrade, or of its dry run.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Upgrade {
    /// The lowest format level of any shard before the upgrade.
    pub from: Level,
    /// The storage format level (version) to upgrade to.
    pub to: Level,
    /// Descriptions of the features that the new format levels add.
    pub adds: Vec<String>,
    /// The reasons that the upgrade was refused. If there are any, nothing was changed.
    pub obstacles: Vec<String>,
}

/// The cluster's information about a standalone gateway.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GatewayReport {
    /// The address that clients connect to.
    pub address: String,
    /// The software version.
    pub version: String,
    /// The core node that the gateway is connected to.
    pub node: NodeId,
    /// Number of client connections.
    pub connections: u64,
    /// Rate of messages received from and delivered to clients.
    pub messages_per_second: u64,
    /// The highest format level that the gateway's build supports, if its core node reports that.
    pub known_level: Option<Level>,
}

impl From<proto::GatewayReport> for GatewayReport {
    fn from(report: proto::GatewayReport) -> GatewayReport {
        GatewayReport {
            address: report.address,
            version: report.version,
            node: NodeId(report.node),
            connections: report.connections,
            messages_per_second: report.messages_per_second,
            known_level: (report.known_level > 0).then(|| level(report.known_level)),
        }
    }
}

/// The state of a cluster, as its nodes report it.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ClusterOverview {
    /// A report for each node.
    pub nodes: Vec<NodeReport>,
    /// A report for each known standalone gateway.
    pub gateways: Vec<GatewayReport>,
    /// The number of voting replicas that a shard should have. `None` if every node has every shard.
    pub replicas: Option<u32>,
    /// The nodes of every shard, whether or not they answer. Empty if every node has every shard.
    pub placement: Vec<ShardNodes>,
    /// The zones and nodes that do not answer, as text for operators.
    pub losses: Vec<String>,
    /// Advice on the cluster's setup, as text for operators.
    pub notices: Vec<String>,
    /// The splits that have not finished, in the order in which they will.
    pub splits: Vec<ShardSplit>,
    /// Whether a rebalance follows the splits, and has not started yet.
    pub is_rebalance_pending: bool,
    /// The problems of any node or gateway that need an operator soon, as text.
    pub warnings: Vec<String>,
    /// Roughly how far the clock of each gateway's machine is ahead of the cluster's time, by the gateway's address.
    pub gateway_clocks_ahead_ms: std::collections::BTreeMap<String, i64>,
}

/// The nodes on which the cluster map places a shard.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ShardNodes {
    /// The shard.
    pub shard: ShardId,
    /// The nodes with a replica, including those that the shard is moving to or from.
    pub nodes: Vec<NodeId>,
    /// The nodes that vote, or will once a move has ended.
    pub voters: Vec<NodeId>,
}

impl TryFrom<proto::ShardNodes> for ShardNodes {
    type Error = Error;

    fn try_from(placed: proto::ShardNodes) -> Result<ShardNodes, Error> {
        let [nodes, voters] = [placed.nodes, placed.voters].map(|nodes| nodes.into_iter().map(NodeId).collect());
        Ok(ShardNodes { shard: shard_id(placed.shard)?, nodes, voters })
    }
}

/// The result of a leadership transfer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TransferredLead {
    /// The shard.
    pub shard: ShardId,
    /// The previous leader.
    pub from: NodeId,
    /// The intended leader.
    pub to: NodeId,
    /// The time from the start of the leadership transfer until the new leader's first commit, or the reason the
    /// transfer failed.
    pub took: Result<Duration, String>,
}

impl TryFrom<proto::TransferredLead> for TransferredLead {
    type Error = Error;

    fn try_from(lead: proto::TransferredLead) -> Result<TransferredLead, Error> {
        let took = if lead.refused.is_empty() { Ok(Duration::from_micros(lead.took_us)) } else { Err(lead.refused) };
        Ok(TransferredLead { shard: shard_id(lead.shard)?, from: NodeId(lead.from), to: NodeId(lead.to), took })
    }
}

impl Connection {
    /// Returns a report for each node and each known gateway. The node that receives the request queries the others.
    pub async fn look_at_cluster(&self) -> Result<(Vec<NodeReport>, Vec<GatewayReport>), Error> {
        let ClusterOverview { nodes, gateways, .. } = self.cluster_overview().await?;
        Ok((nodes, gateways))
    }

    /// Like [`Connection::look_at_cluster`], but also returns where the shards are placed.
    pub async fn cluster_overview(&self) -> Result<ClusterOverview, Error> {
        let body = proto::LookAtCluster::default();
        let report = self.call::<proto::ClusterReport>(Operation::LookAtCluster, &body).await?;
        let clocks = report.gateways.iter().filter_map(|one| Some((one.address.clone(), one.clock_ahead_ms?)));
        Ok(ClusterOverview {
            gateway_clocks_ahead_ms: clocks.collect(),
            warnings: report.warnings,
            nodes: try_convert_all(report.nodes)?,
            gateways: report.gateways.into_iter().map(GatewayReport::from).collect(),
            replicas: Some(report.replicas).filter(|count| *count > 0),
            placement: try_convert_all(report.placement)?,
            losses: report.losses,
            notices: report.notices,
            splits: report.splits.into_iter().map(ShardSplit::from).collect(),
            is_rebalance_pending: report.rebalance_pending,
        })
    }

    /// Raises the cluster, or a single node, to the newest storage format level. The nodes in `without` are left out of
    /// the upgrade, so they may be down.
    pub async fn upgrade_cluster(&self, without: &[NodeId], dry_run: bool) -> Result<Upgrade, Error> {
        let body = proto::UpgradeCluster { without: without.iter().map(|node| node.0).collect(), dry_run };
        let proto::UpgradedCluster { from_level, to_level, adds, obstacles } =
            self.call(Operation::UpgradeCluster, &body).await?;
        Ok(Upgrade { from: level(from_level), to: level(to_level), adds, obstacles })
    }

    /// Transfers leadership of `shards`, or of all shards led by `from`, to `to`. If `to` is `None`, the shards are
    /// distributed round-robin over the other nodes.
    pub async fn transfer_leads(
        &self,
        shards: &[ShardId],
        from: Option<NodeId>,
        to: Option<NodeId>,
    ) -> Result<Vec<TransferredLead>, Error> {
        let number = |node: Option<NodeId>| node.map_or(0, |node| node.0);
        let shards = shards.iter().map(|shard| u32::from(shard.0)).collect();
        let body = proto::TransferLeads { shards, from: number(from), to: number(to), here_only: false };
        try_convert_all(self.call::<proto::TransferredLeads>(Operation::TransferLeads, &body).await?.leads)
    }
}
