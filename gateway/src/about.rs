//! What a node says of itself, to administrators and to the other nodes.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Weak;
use std::time::Duration;

use logstore::id::{NodeId, TimeMs};
use sequencer::{Level, Sequencer};
use serde::{Deserialize, Serialize};

use crate::config::{Config, RoleName};
use crate::media::base_url;
use crate::wire::{convert, proto};

const VERSION: &str = env!("CARGO_PKG_VERSION");
/// Between tries to have it known: a shard without a leader has one again by then.
const TELL_AGAIN: Duration = Duration::from_secs(1);

/// What every node knows of a node, also while that one is away.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Known {
    /// Where the machine is.
    pub zone: String,
    /// What it does.
    pub roles: Vec<String>,
    /// Of the program.
    pub version: String,
    /// How clients reach its HTTP port, where media is; empty: it does not say.
    #[serde(default)]
    pub media: String,
}

impl Known {
    /// What is said of a node in the cluster; nothing of one that never said anything.
    pub fn of(node: NodeId, sequencer: &Sequencer) -> Known {
        let facts = sequencer.facts();
        let known = facts.get(&name_of(node)).and_then(|text| serde_json::from_str(text).ok());
        known.unwrap_or_default()
    }
}

fn name_of(node: NodeId) -> String {
    format!("node/{node}")
}

/// What does not change while it runs.
#[derive(Clone, Debug)]
pub struct About {
    node: NodeId,
    zone: String,
    roles: Vec<&'static str>,
    data_dir: PathBuf,
    media: String,
}

impl About {
    /// The node that a configuration makes.
    pub fn of(config: &Config, node: NodeId, http: SocketAddr) -> About {
        let role = |role: &RoleName| match role {
            RoleName::Gateway => "gateway",
            RoleName::Core => "core",
        };
        About {
            node,
            zone: config.cluster.zone.clone(),
            roles: config.roles.iter().map(role).collect(),
            data_dir: config.data_dir.clone(),
            media: base_url(config, http).unwrap_or_default(),
        }
    }

    /// Which node it is.
    pub fn node(&self) -> NodeId {
        self.node
    }

    /// Has every node of the cluster know it, if they do not yet; tries as long as the shards are there.
    pub async fn tell(self, sequencer: Weak<Sequencer>) {
        let known = Known { zone: self.zone, roles: words(&self.roles), version: VERSION.into(), media: self.media };
        let known = serde_json::to_string(&known).expect("words are JSON");
        while let Some(sequencer) = sequencer.upgrade() {
            match sequencer.tell(&name_of(self.node), Some(&known)).await {
                Ok(()) => return,
                Err(error) => tracing::info!(%error, "what this node is cannot be told to the others yet"),
            }
            drop(sequencer);
            tokio::time::sleep(TELL_AGAIN).await;
        }
    }

    /// All there is to say now.
    pub fn report(&self, sequencer: &Sequencer, now: TimeMs) -> proto::NodeReport {
        let nodes = sequencer.nodes();
        let address = nodes.into_iter().find(|one| one.node == self.node).map_or_else(String::new, |one| one.address);
        proto::NodeReport {
            node: self.node.0,
            address,
            zone: self.zone.clone(),
            roles: words(&self.roles),
            version: VERSION.into(),
            disk_free_bytes: self.disk_free_bytes(),
            now_ms: now.0,
            level: sequencer.level().0.into(),
            known_level: Level::NEWEST.0.into(),
            shards: sequencer.shards().iter().map(|shard| convert::shard_info(&shard.status())).collect(),
            ..proto::NodeReport::default()
        }
    }

    /// 0 where the file system does not say.
    fn disk_free_bytes(&self) -> u64 {
        let disk = rustix::fs::statvfs(&self.data_dir);
        disk.map_or(0, |disk| disk.f_bavail.saturating_mul(disk.f_frsize))
    }
}

fn words(roles: &[&str]) -> Vec<String> {
    roles.iter().map(|role| role.to_string()).collect()
}
