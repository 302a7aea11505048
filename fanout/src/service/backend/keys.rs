//! Service keys: the credentials of an application's backend.
//!
//! Invariants:
//!
//! - A key is returned once, to its creator, and is stored only as a hash.
//! - Keys are read linearizably, so once a revocation is acknowledged, no node accepts the key.

use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use sequencer::BackendStep;
use sequencer::state::ServiceKey;

use super::Backend;
use crate::outbound::settings::{NAME_BYTES_MAX, is_valid_name};
use crate::{Code, RequestError};

/// The prefix of a service key, which makes a leaked key recognizable. 32 random bytes in base64 follow it.
const KEY_PREFIX: &str = "sksvc_";

/// Whether a credential looks like a service key, as opposed to a token or a bot's API key.
pub fn is_service_key(credential: &str) -> bool {
    credential.starts_with(KEY_PREFIX)
}

impl Backend {
    /// Creates a service key and returns its secret text, which cannot be retrieved again.
    pub async fn create_key(&self, name: &str, scopes: u32) -> Result<String, RequestError> {
        if !is_valid_name(name) {
            let rule = format!("name: must be 1 to {NAME_BYTES_MAX} lowercase letters, digits, hyphens or underscores");
            return Err(RequestError::new(Code::BadField, rule));
        }
        let secret = format!("{KEY_PREFIX}{}", BASE64_URL_SAFE_NO_PAD.encode(rand::random::<[u8; 32]>()));
        let step = BackendStep::AddServiceKey { name: name.to_owned(), scopes, hash: hash_secret(&secret) };
        self.change_metadata(step).await.map_err(|fault| match fault.code {
            Code::NameTaken => RequestError::new(fault.code, format!("a service key named {name:?} already exists")),
            Code::LimitReached => {
                RequestError::new(fault.code, format!("too many service keys: at most {}", ServiceKey::MAX))
            }
            _ => fault,
        })?;
        Ok(secret)
    }

    /// Lists the service keys in order of name.
    pub async fn list_keys(&self) -> Result<Vec<ServiceKey>, RequestError> {
        let metadata = self.core.sequencer.current_facts().await?;
        Ok(metadata.service_keys().collect())
    }

    /// Revokes the service key with this name.
    pub async fn revoke_key(&self, name: &str) -> Result<(), RequestError> {
        let key = self.list_keys().await?.into_iter().find(|key| key.name == name);
        let key = key.ok_or_else(|| RequestError::new(Code::BadField, format!("no service key is named {name:?}")))?;
        let (item_name, _) = key.to_metadata_item();
        Ok(self.core.sequencer.tell(&item_name, None).await?)
    }

    /// Looks up a service key by its secret string.
    pub async fn verify_key(&self, secret: &str) -> Result<ServiceKey, RequestError> {
        let hash = hash_secret(secret);
        let key = self.list_keys().await?.into_iter().find(|key| key.hash == hash);
        key.ok_or_else(|| RequestError::new(Code::Unauthenticated, "the service key is unknown or has been revoked"))
    }
}

/// The stored form of a key: 128 bits of its BLAKE3 hash. A fast hash is enough, because the secret is random.
fn hash_secret(secret: &str) -> u128 {
    let mut hash = [0; 16];
    blake3::Hasher::new_derive_key("skein service key 1").update(secret.as_bytes()).finalize_xof().fill(&mut hash);
    u128::from_be_bytes(hash)
}
