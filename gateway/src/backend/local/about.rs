//! Node metadata and status reports, for administrators and the other nodes.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Weak;
use std::time::Duration;

use logstore::id::{NodeId, TimeMs};
use logstore::io::Disk;
use logstore::io::disk::RealDisk;
use sequencer::{Level, Sequencer};
use serde::{Deserialize, Serialize};

use crate::config::{Config, RoleName};
use crate::media::{StoreKind, base_url};
use crate::wire::{convert, proto};

/// The former name of [`NodeInfo`].
#[doc(hidden)]
pub use NodeInfo as About;
/// The former name of [`NodeMetadata`].
#[doc(hidden)]
pub use NodeMetadata as Known;

const VERSION: &str = env!("CARGO_PKG_VERSION");
/// Delay between attempts to publish the metadata. Long enough for a shard to elect a leader.
const PUBLISH_RETRY_DELAY: Duration = Duration::from_secs(1);

/// Node metadata replicated to every node, so it is available while the node is down.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeMetadata {
    /// The machine's zone.
    pub zone: String,
    /// The node's roles.
    pub roles: Vec<String>,
    /// The software version.
    pub version: String,
    /// Base URL at which clients reach the node's HTTP port, which serves media. Empty if not advertised.
    #[serde(default)]
    pub media: String,
}

/// The value of a node's item of cluster metadata.
#[derive(Default, Serialize, Deserialize)]
struct Published {
    #[serde(flatten)]
    metadata: NodeMetadata,
    #[serde(default)]
    media_store: String,
    #[serde(default)]
    replicates_media: bool,
    /// Whether the node may have the only copy of a file, as after an upgrade or a restore. Once false, it stays so.
    #[serde(default)]
    has_only_copies: bool,
}

impl Published {
    fn of(node: NodeId, sequencer: &Sequencer) -> Published {
        let facts = sequencer.facts();
        let known = facts.get(&metadata_key(node)).and_then(|text| serde_json::from_str(text).ok());
        known.unwrap_or_default()
    }
}

impl NodeMetadata {
    /// Returns the metadata that `node` has published, or empty values if it has published none.
    pub fn of(node: NodeId, sequencer: &Sequencer) -> NodeMetadata {
        Published::of(node, sequencer).metadata
    }

    /// Where `node` keeps media files. `None` if it has media disabled, or runs a release that does not say.
    pub(crate) fn media_store_of(node: NodeId, sequencer: &Sequencer) -> Option<StoreKind> {
        StoreKind::from_name(&Published::of(node, sequencer).media_store)
    }

    /// Whether `node` runs a release before 0.5.0, and has files in its directory that may have no other copy.
    pub(crate) fn has_unreplicated_media(node: NodeId, sequencer: &Sequencer) -> bool {
        let Published { media_store, replicates_media, .. } = Published::of(node, sequencer);
        !replicates_media && StoreKind::from_name(&media_store).is_some_and(|store| store != StoreKind::S3)
    }

    /// Whether `node` has files from before an upgrade or a restore, and has not yet seen that they have their copies.
    pub(crate) fn has_only_copies(node: NodeId, sequencer: &Sequencer) -> bool {
        Published::of(node, sequencer).has_only_copies
    }
}

/// The name of the cluster metadata item that holds a node's [`NodeMetadata`].
pub(crate) fn metadata_key(node: NodeId) -> String {
    format!("node/{node}")
}

/// Node properties that are fixed while the process runs.
#[derive(Clone, Debug)]
pub struct NodeInfo {
    node: NodeId,
    zone: String,
    roles: Vec<&'static str>,
    data_dir: PathBuf,
    media: String,
}

impl NodeInfo {
    /// Describes a node from its configuration.
    pub fn of(config: &Config, node: NodeId, http: SocketAddr) -> NodeInfo {
        let role = |role: &RoleName| match role {
            RoleName::Gateway => "gateway",
            RoleName::Core => "core",
        };
        NodeInfo {
            node,
            zone: config.cluster.zone.clone(),
            roles: config.roles.iter().map(role).collect(),
            data_dir: config.data_dir.clone(),
            media: base_url(config, http).unwrap_or_default(),
        }
    }

    /// The node's id.
    pub fn node(&self) -> NodeId {
        self.node
    }

    /// Publishes this node's zone, roles, version and media details as cluster metadata, unless they are already
    /// stored. Keeps retrying for as long as the `Sequencer` exists.
    pub async fn tell(self, sequencer: Weak<Sequencer>) {
        self.publish(None, false, sequencer).await;
    }

    /// Like [`NodeInfo::tell`], with the node's kind of media store. Returns whether the node counts as having the only
    /// copy of a file: it `may_have_only_copies`, and has not published the opposite in an earlier run.
    pub(crate) async fn publish(
        self,
        store: Option<StoreKind>,
        may_have_only_copies: bool,
        sequencer: Weak<Sequencer>,
    ) -> bool {
        while let Some(sequencer) = sequencer.upgrade() {
            match self.try_publish(store, may_have_only_copies, &sequencer).await {
                Ok(has_only_copies) => return has_only_copies,
                Err(error) => tracing::info!(%error, "cannot publish this node's details to the cluster yet"),
            }
            drop(sequencer);
            tokio::time::sleep(PUBLISH_RETRY_DELAY).await;
        }
        false
    }

    async fn try_publish(
        &self,
        store: Option<StoreKind>,
        may_have_only_copies: bool,
        sequencer: &Sequencer,
    ) -> Result<bool, sequencer::Error> {
        if may_have_only_copies {
            sequencer.current_facts().await?;
        }
        let former = Published::of(self.node, sequencer);
        let has_only_copies = may_have_only_copies && (former.has_only_copies || !former.replicates_media);
        let metadata = NodeMetadata {
            zone: self.zone.clone(),
            roles: role_names(&self.roles),
            version: VERSION.into(),
            media: self.media.clone(),
        };
        let media_store = store.map_or("", StoreKind::name).into();
        let known = Published { metadata, media_store, replicates_media: true, has_only_copies };
        let known = serde_json::to_string(&known).expect("the node's details serialize to JSON");
        sequencer.tell(&metadata_key(self.node), Some(&known)).await?;
        Ok(has_only_copies)
    }

    /// Builds the node's current status report.
    pub fn report(&self, sequencer: &Sequencer, now: TimeMs) -> proto::NodeReport {
        let nodes = sequencer.nodes();
        let address = nodes.into_iter().find(|one| one.node == self.node).map_or_else(String::new, |one| one.address);
        proto::NodeReport {
            node: self.node.0,
            address,
            zone: self.zone.clone(),
            roles: role_names(&self.roles),
            version: VERSION.into(),
            disk_free_bytes: self.disk_free_bytes(),
            now_ms: now.0,
            level: sequencer.level().0.into(),
            known_level: Level::NEWEST.0.into(),
            shards: sequencer.local_replicas().iter().map(|shard| convert::shard_info(&shard.status())).collect(),
            health: Some(convert::node_health(&sequencer.health())),
            ..proto::NodeReport::default()
        }
    }

    /// Returns the free disk space, or 0 if the file system does not report it. A full disk has one byte.
    fn disk_free_bytes(&self) -> u64 {
        RealDisk::new(&self.data_dir).available_bytes().map_or(0, |bytes| bytes.max(1))
    }
}

fn role_names(roles: &[&str]) -> Vec<String> {
    roles.iter().map(|role| role.to_string()).collect()
}
