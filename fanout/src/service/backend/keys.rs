//! Service keys: the credentials of an application's backend.
//!
//! Invariants:
//!
//! - A key is returned once, to its creator, and is stored only as a hash.
//! - Keys are read linearizably, so once a revocation is acknowledged, no node accepts the key.
//! - A token or push registration that names a key, its *minter*, is valid only while that key exists or is remembered
//!   as keeping its tokens. Forgetting a revoked key therefore never brings anything back.

use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use sequencer::BackendStep;
use sequencer::state::{ClusterMetadata, RevokedKey, ServiceKey};

use super::Backend;
use crate::outbound::settings::{NAME_BYTES_MAX, is_valid_name};
use crate::service::ServiceContext;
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

    /// Revokes the service key with this name. Its tokens and push registrations end too, unless `keeps_tokens` is set.
    /// `has_tokens` tells from a key's scopes whether it can have any.
    pub async fn revoke_key(
        &self,
        name: &str,
        keeps_tokens: bool,
        has_tokens: fn(u32) -> bool,
    ) -> Result<(), RequestError> {
        let metadata = self.core.sequencer.current_facts().await?;
        let key = metadata.service_keys().find(|key| key.name == name);
        let key = key.ok_or_else(|| RequestError::new(Code::BadField, format!("no service key is named {name:?}")))?;
        // The key goes last, because a retry needs it.
        if has_tokens(key.scopes) {
            let revoked = RevokedKey { minter: key.minter(), keeps_tokens, revoked: self.core.clock.now() };
            self.remember(revoked, &metadata).await?;
        }
        Ok(self.core.sequencer.tell(&key.to_metadata_item().0, None).await?)
    }

    /// Stores a revocation in place of the oldest of its kind if necessary, and of an unfinished one of the same key.
    async fn remember(&self, key: RevokedKey, metadata: &ClusterMetadata) -> Result<(), RequestError> {
        let earlier = metadata.revoked_keys().find(|known| known.minter == key.minter);
        // Tokens that an unfinished revocation has ended stay ended.
        if earlier.is_some_and(|earlier| !earlier.keeps_tokens || key.keeps_tokens) {
            return Ok(());
        }
        let mut alike = Vec::from_iter(metadata.revoked_keys().filter(|known| known.keeps_tokens == key.keeps_tokens));
        alike.sort_by_key(|known| known.revoked.0);
        alike.truncate((alike.len() + 1).saturating_sub(RevokedKey::MAX));
        for forgotten in alike.into_iter().chain(earlier) {
            self.core.sequencer.tell(&forgotten.to_metadata_item().0, None).await?;
        }
        let (name, value) = key.to_metadata_item();
        Ok(self.core.sequencer.tell(&name, Some(&value)).await?)
    }

    /// Fails if the tokens that name this minter are no longer valid. 0 names no minter.
    pub async fn check_minter(&self, minter: u32) -> Result<(), RequestError> {
        let code = match self.core.minter_status(minter).await? {
            MinterStatus::Valid => return Ok(()),
            MinterStatus::Ended => Code::SessionOver,
            // The key may only have been rotated, so the device keeps its store and gets a new token.
            MinterStatus::Unknown => Code::Unauthenticated,
        };
        Err(RequestError::new(code, "this token ended with the service key that minted it"))
    }

    /// Looks up a service key by its secret string.
    pub async fn verify_key(&self, secret: &str) -> Result<ServiceKey, RequestError> {
        let hash = hash_secret(secret);
        let key = self.list_keys().await?.into_iter().find(|key| key.hash == hash);
        key.ok_or_else(|| RequestError::new(Code::Unauthenticated, "the service key is unknown or has been revoked"))
    }
}

/// Whether the tokens and push registrations that name a minter are valid.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(in crate::service) enum MinterStatus {
    Valid,
    Ended,
    /// The key is gone, and the cluster does not remember its revocation.
    Unknown,
}

impl MinterStatus {
    fn of(minter: u32, metadata: &ClusterMetadata) -> MinterStatus {
        // An item that ends the tokens sorts before one that keeps them.
        match metadata.revoked_keys().find(|key| key.minter == minter) {
            Some(key) if key.keeps_tokens => MinterStatus::Valid,
            Some(_) => MinterStatus::Ended,
            None if metadata.service_keys().any(|key| key.minter() == minter) => MinterStatus::Valid,
            None => MinterStatus::Unknown,
        }
    }
}

impl ServiceContext {
    /// Asks the leader only about an unknown minter, whose key may be newer than this node's metadata.
    pub(in crate::service) async fn minter_status(&self, minter: u32) -> Result<MinterStatus, RequestError> {
        if minter == 0 {
            return Ok(MinterStatus::Valid);
        }
        let status = MinterStatus::of(minter, &self.sequencer.facts());
        if status != MinterStatus::Unknown {
            return Ok(status);
        }
        // The box keeps the futures of session checks small.
        let metadata = Box::pin(self.sequencer.current_facts()).await?;
        Ok(MinterStatus::of(minter, &metadata))
    }
}

/// The stored form of a key: 128 bits of its BLAKE3 hash. A fast hash is enough, because the secret is random.
fn hash_secret(secret: &str) -> u128 {
    let mut hash = [0; 16];
    blake3::Hasher::new_derive_key("skein service key 1").update(secret.as_bytes()).finalize_xof().fill(&mut hash);
    u128::from_be_bytes(hash)
}
