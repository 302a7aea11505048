//! Disables a webhook whose receiver answered 410 Gone, as the Standard Webhooks specification recommends.
//!
//! The "disabled" flag is stored in the cluster metadata, so it applies on every node and survives restarts.
//!
//! Invariants: a disabled webhook keeps its log positions, so it misses no event when it is enabled again. The
//! "disabled" flag applies only to the settings that were in use when the receiver answered 410, so a late response
//! cannot disable a webhook that has a new URL.

use std::sync::Arc;

use sequencer::Sequencer;

use super::{Hook, follower};
use crate::RequestError;

/// Prefix of the cluster metadata keys that mark webhooks as disabled.
const DISABLED_KEY_PREFIX: &str = "disabled/";

/// A handle to one webhook's "disabled" flag in the cluster metadata.
pub(super) struct DisabledFlag {
    sequencer: Arc<Sequencer>,
    key: String,
    /// The hash of the webhook's current settings. When the webhook is disabled, this hash is stored under `key` as the
    /// flag's value.
    settings: String,
}

impl DisabledFlag {
    pub fn of(sequencer: &Arc<Sequencer>, hook: &Hook) -> DisabledFlag {
        let key = format!("{DISABLED_KEY_PREFIX}{}", follower(&hook.name));
        let settings = blake3::hash(hook.to_metadata_value(false).as_bytes()).to_hex().to_string();
        DisabledFlag { sequencer: Arc::clone(sequencer), key, settings }
    }

    pub fn is_set(&self) -> bool {
        self.sequencer.facts().get(&self.key) == Some(self.settings.as_str())
    }

    pub async fn set(&self) -> Result<(), RequestError> {
        Ok(self.sequencer.tell(&self.key, Some(&self.settings)).await?)
    }

    /// Enables the webhook by clearing its "disabled" flag, even if the flag was set before the webhook's settings last
    /// changed.
    pub async fn clear(&self) -> Result<(), RequestError> {
        Ok(self.sequencer.tell(&self.key, None).await?)
    }
}
