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
use crate::service::ServiceContext;
use crate::{Code, RequestError};

/// The prefix of a service key, which makes a leaked key recognizable. 32 random bytes in base64 follow it.
const KEY_PREFIX: &str = "sksvc_";
/// The prefix of an item of the cluster metadata that holds the time at which a minter's tokens were ended.
const ENDED_MINTER_PREFIX: &str = "ended-minter/";
/// Beyond this many such items, the oldest makes room.
const ENDED_MINTERS_MAX: usize = 128;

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
        let (item_name, _) = self.key_named(name).await?.to_metadata_item();
        Ok(self.core.sequencer.tell(&item_name, None).await?)
    }

    #[doc(hidden)]
    pub async fn key_named(&self, name: &str) -> Result<ServiceKey, RequestError> {
        let key = self.list_keys().await?.into_iter().find(|key| key.name == name);
        key.ok_or_else(|| RequestError::new(Code::BadField, format!("no service key is named {name:?}")))
    }

    /// Makes every node refuse the tokens that name this minter, and ignore the push registrations that do.
    #[doc(hidden)]
    pub async fn end_tokens_of(&self, minter: u32) -> Result<(), RequestError> {
        let sequencer = &self.core.sequencer;
        let metadata = sequencer.current_facts().await?;
        let ended = Vec::from_iter(metadata.iter().filter(|(name, _)| name.starts_with(ENDED_MINTER_PREFIX)));
        let oldest = ended.iter().min_by_key(|(_, time)| time.parse::<u64>().ok());
        if let Some((name, _)) = oldest.filter(|_| ended.len() >= ENDED_MINTERS_MAX) {
            sequencer.tell(name, None).await?;
        }
        Ok(sequencer
            .tell(&format!("{ENDED_MINTER_PREFIX}{minter}"), Some(&self.core.clock.now().0.to_string()))
            .await?)
    }

    /// Fails if the minter's tokens were ended, as far as this node has learned.
    #[doc(hidden)]
    pub fn check_minter(&self, minter: u32) -> Result<(), RequestError> {
        if self.core.is_minter_ended(minter) {
            return Err(RequestError::new(Code::SessionOver, "this token ended with the service key that minted it"));
        }
        Ok(())
    }

    /// Looks up a service key by its secret string.
    pub async fn verify_key(&self, secret: &str) -> Result<ServiceKey, RequestError> {
        let hash = hash_secret(secret);
        let key = self.list_keys().await?.into_iter().find(|key| key.hash == hash);
        key.ok_or_else(|| RequestError::new(Code::Unauthenticated, "the service key is unknown or has been revoked"))
    }
}

impl ServiceContext {
    /// Whether a minter's tokens were ended, as far as this node has learned. 0 names no minter.
    pub(in crate::service) fn is_minter_ended(&self, minter: u32) -> bool {
        minter != 0 && self.sequencer.facts().get(&format!("{ENDED_MINTER_PREFIX}{minter}")).is_some()
    }
}

/// The stored form of a key: 128 bits of its BLAKE3 hash. A fast hash is enough, because the secret is random.
fn hash_secret(secret: &str) -> u128 {
    let mut hash = [0; 16];
    blake3::Hasher::new_derive_key("skein service key 1").update(secret.as_bytes()).finalize_xof().fill(&mut hash);
    u128::from_be_bytes(hash)
}
