//! Converts service keys between the header line of an export and the cluster metadata.

use logstore::id::TimeMs;
use sequencer::state::{ClusterMetadata, RevokedKey, ServiceKey};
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

/// A revoked service key whose tokens stay valid.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RotatedKey {
    /// The number by which its tokens name it.
    pub minter: u32,
    /// When the key was revoked.
    pub revoked_ms: u64,
}

/// Lists the revoked keys whose tokens stay valid. The tokens of all others are refused without a record.
pub fn rotated_keys(metadata: &ClusterMetadata) -> Vec<RotatedKey> {
    let kept = metadata.revoked_keys().filter(|key| key.keeps_tokens);
    kept.map(|key| RotatedKey { minter: key.minter, revoked_ms: key.revoked.0 }).collect()
}

/// Builds the cluster metadata that holds these keys.
pub fn to_cluster_metadata(
    keys: &[ExportedServiceKey],
    rotated: &[RotatedKey],
) -> Result<ClusterMetadata, &'static str> {
    let item = |key: &ExportedServiceKey| {
        ServiceKey::new(key.name.clone(), key.scopes, key.hash.0, TimeMs(key.created_ms)).to_metadata_item()
    };
    let rotated_item = |key: &RotatedKey| {
        RevokedKey { minter: key.minter, keeps_tokens: true, revoked: TimeMs(key.revoked_ms) }.to_metadata_item()
    };
    let items = rotated.iter().map(rotated_item).chain(keys.iter().map(item));
    let metadata = ClusterMetadata::of(items.collect()).filter(|_| keys.len() <= ServiceKey::MAX);
    metadata.ok_or("there are too many service keys, or they are too long or not sorted by name")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_revoked_keys_that_keep_their_tokens_are_carried() {
        let key = ServiceKey::new("shop".into(), 1, 7, TimeMs(3));
        let item = |name: &str| (name.to_owned(), "5".to_owned());
        let kept = vec![item("kept-minter/10"), item("kept-minter/9"), key.to_metadata_item()];
        let source = ClusterMetadata::of([vec![item("ended-minter/8")], kept.clone()].concat()).unwrap();
        let rotated = rotated_keys(&source);
        assert_eq!(serde_json::to_string(&rotated[0]).unwrap(), r#"{"minter":10,"revoked_ms":5}"#);
        assert_eq!(to_cluster_metadata(&[key.into()], &rotated).ok(), ClusterMetadata::of(kept));
    }
}
