//! Converts service keys between the header line of an export and the cluster metadata.

use logstore::id::TimeMs;
use sequencer::state::{ClusterMetadata, ServiceKey};
use serde::{Deserialize, Serialize};

use super::value::HexId;

/// A service key, with the hash of its secret.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ExportedServiceKey {
    /// The key's name.
    pub name: String,
    /// The key's scopes as a bit set.
    pub scopes: u32,
    /// Hash of the key's secret.
    pub hash: HexId,
    /// When the key was created.
    pub created_ms: u64,
}

impl From<ServiceKey> for ExportedServiceKey {
    fn from(key: ServiceKey) -> ExportedServiceKey {
        ExportedServiceKey { name: key.name, scopes: key.scopes, hash: HexId(key.hash), created_ms: key.created.0 }
    }
}

/// Builds the cluster metadata that holds these keys.
pub fn to_cluster_metadata(keys: &[ExportedServiceKey]) -> Result<ClusterMetadata, &'static str> {
    let item = |key: &ExportedServiceKey| {
        ServiceKey::new(key.name.clone(), key.scopes, key.hash.0, TimeMs(key.created_ms)).to_metadata_item()
    };
    let metadata = ClusterMetadata::of(keys.iter().map(item).collect()).filter(|_| keys.len() <= ServiceKey::MAX);
    metadata.ok_or("there are too many service keys, or they are too long or not sorted by name")
}
