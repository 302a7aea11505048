//! The stored state of the API for application backends: service keys and broadcasts. It is kept as items of a shard's
//! metadata.
//!
//! ```text
//!  name                 value                              shard
//!  service-key/NAME     SCOPES CREATED_MS HASH             the first
//!  ended-minter/MINTER  REVOKED_MS                         the first
//!  kept-minter/MINTER   REVOKED_MS                         the first
//!  broadcast/ID         REQUEST_ID TEXT                    the first
//!  broadcast-progress   ID USER                            each
//! ```
//!
//! `HASH` and `REQUEST_ID` are 32 hexadecimal digits. The other numbers are decimal, and the `ID` in a name is padded
//! to 20 digits so that names sort by id.

use logstore::id::{ClientMsgId, TimeMs, UserId};
use skein_model::FIXED_LIMITS;

use crate::row::ClusterMetadata;

/// The sender of system messages, and the actor of the changes that a backend or an administrator makes to a group. No
/// account has this id.
pub const SYSTEM_USER: UserId = UserId(0);

/// The name of the signal (a notification in a user's system log) that carries a system message.
pub const SYSTEM_SIGNAL_NAME: &str = "system";

const SERVICE_KEY_PREFIX: &str = "service-key/";
const ENDED_MINTER_PREFIX: &str = "ended-minter/";
const KEPT_MINTER_PREFIX: &str = "kept-minter/";
const BROADCAST_PREFIX: &str = "broadcast/";
const BROADCAST_PROGRESS_NAME: &str = "broadcast-progress";

/// A credential of an application's backend.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ServiceKey {
    /// The key's unique name.
    pub name: String,
    /// The key's permissions as a bit set, which this crate does not interpret.
    pub scopes: u32,
    /// Hash of the key's secret.
    pub hash: u128,
    /// The log time at which the key was created.
    pub created: TimeMs,
}

impl ServiceKey {
    /// Maximum number of service keys: enough for every program of a backend, with room to rotate each key.
    pub const MAX: usize = FIXED_LIMITS.service_keys;

    /// Assembles a key from its fields.
    pub fn new(name: String, scopes: u32, hash: u128, created: TimeMs) -> ServiceKey {
        ServiceKey { name, scopes, hash, created }
    }

    /// The number by which tokens and push registrations name this key.
    pub fn minter(&self) -> u32 {
        ServiceKey::minter_of(self.hash as u64)
    }

    /// The minter of the key whose hash has these low bits. It is never 0, which names nobody, nor 1, the administrator.
    pub fn minter_of(key_id: u64) -> u32 {
        (key_id as u32).max(2)
    }

    /// The name and value of the metadata item that stores this key.
    pub fn to_metadata_item(&self) -> (String, String) {
        let ServiceKey { name, scopes, hash, created } = self;
        (format!("{SERVICE_KEY_PREFIX}{name}"), format!("{scopes} {} {hash:032x}", created.0))
    }

    fn from_metadata_item((name, value): (&str, &str)) -> Option<ServiceKey> {
        let name = name.strip_prefix(SERVICE_KEY_PREFIX)?.to_owned();
        let mut fields = value.split(' ');
        let (scopes, created) = (fields.next()?.parse().ok()?, TimeMs(fields.next()?.parse().ok()?));
        Some(ServiceKey { name, scopes, created, hash: u128::from_str_radix(fields.next()?, 16).ok()? })
    }
}

/// What the cluster remembers of a service key that it has revoked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RevokedKey {
    /// The key's [`ServiceKey::minter`].
    pub minter: u32,
    /// Whether its tokens and push registrations stay valid.
    pub keeps_tokens: bool,
    /// The time of the revocation.
    pub revoked: TimeMs,
}

impl RevokedKey {
    /// Maximum number of remembered keys that keep their tokens, and of those that do not.
    pub const MAX: usize = 128;

    /// The name and value of the metadata item that stores this key.
    pub fn to_metadata_item(&self) -> (String, String) {
        let prefix = if self.keeps_tokens { KEPT_MINTER_PREFIX } else { ENDED_MINTER_PREFIX };
        (format!("{prefix}{}", self.minter), self.revoked.0.to_string())
    }

    fn from_metadata_item((name, value): (&str, &str)) -> Option<RevokedKey> {
        let kept = name.strip_prefix(KEPT_MINTER_PREFIX);
        let minter = kept.or_else(|| name.strip_prefix(ENDED_MINTER_PREFIX))?.parse().ok()?;
        Some(RevokedKey { minter, keeps_tokens: kept.is_some(), revoked: TimeMs(value.parse().ok()?) })
    }
}

/// A system message to every user.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Broadcast {
    /// The broadcast's id: the log time at which it began, increased if necessary to exceed the previous id. Unlike a
    /// counter, the time keeps rising even after a restore has dropped the newest broadcasts.
    pub id: u64,
    /// The id of the request that began the broadcast.
    pub request: ClientMsgId,
    /// The message.
    pub text: String,
}

impl Broadcast {
    /// Maximum number of stored broadcasts, finished or not.
    pub const MAX: usize = FIXED_LIMITS.broadcasts;
    /// Maximum length of a broadcast's text. The text, the broadcast's id and the request id must fit together in one
    /// cluster metadata item.
    pub const TEXT_BYTES_MAX: usize = FIXED_LIMITS.broadcast_bytes;

    /// Returns the broadcast position that a shard reaches once it has sent this broadcast to all of its users.
    pub fn end(&self) -> BroadcastPosition {
        BroadcastPosition::end_of(self.id)
    }

    pub(crate) fn metadata_name(&self) -> String {
        format!("{BROADCAST_PREFIX}{:020}", self.id)
    }

    pub(crate) fn metadata_value(&self) -> String {
        format!("{:032x} {}", self.request.0, self.text)
    }

    fn from_metadata_item((name, value): (&str, &str)) -> Option<Broadcast> {
        let id = name.strip_prefix(BROADCAST_PREFIX)?.parse().ok()?;
        let (request, text) = value.split_once(' ')?;
        Some(Broadcast { id, request: ClientMsgId(u128::from_str_radix(request, 16).ok()?), text: text.to_owned() })
    }
}

const _: () = assert!(BROADCAST_PREFIX.len() + 20 + 33 + Broadcast::TEXT_BYTES_MAX <= ClusterMetadata::BYTES_MAX);

/// A shard's progress in sending broadcasts. A shard sends broadcasts in order of broadcast id, and sends each one to
/// its users in order of user id. This position therefore only increases.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub struct BroadcastPosition {
    /// The id of the newest broadcast that the shard has started to send, or 0 if there is none.
    pub broadcast: u64,
    /// The last user that the shard has processed for the broadcast whose id is in `broadcast`.
    pub user: UserId,
}

impl BroadcastPosition {
    pub(crate) fn end_of(broadcast: u64) -> BroadcastPosition {
        BroadcastPosition { broadcast, user: UserId(u64::MAX) }
    }

    pub(crate) fn to_metadata_item(self) -> (String, String) {
        (BROADCAST_PROGRESS_NAME.to_owned(), format!("{} {}", self.broadcast, self.user.0))
    }

    fn from_metadata_value(value: &str) -> Option<BroadcastPosition> {
        let (broadcast, user) = value.split_once(' ')?;
        Some(BroadcastPosition { broadcast: broadcast.parse().ok()?, user: UserId(user.parse().ok()?) })
    }
}

impl ClusterMetadata {
    /// The service keys, in order of name.
    pub fn service_keys(&self) -> impl Iterator<Item = ServiceKey> {
        self.iter().filter_map(ServiceKey::from_metadata_item)
    }

    /// The service keys that were revoked last.
    pub fn revoked_keys(&self) -> impl Iterator<Item = RevokedKey> {
        self.iter().filter_map(RevokedKey::from_metadata_item)
    }

    /// The stored broadcasts, oldest first.
    pub fn broadcasts(&self) -> impl Iterator<Item = Broadcast> {
        self.iter().filter_map(Broadcast::from_metadata_item)
    }

    /// The items that describe the shard which stores them, without those that describe the cluster.
    #[doc(hidden)]
    pub fn per_shard_items(&self) -> ClusterMetadata {
        let progress = self.get(BROADCAST_PROGRESS_NAME).map(|value| (BROADCAST_PROGRESS_NAME.into(), value.into()));
        ClusterMetadata::of(Vec::from_iter(progress)).unwrap_or_default()
    }

    /// How far this shard has got in sending broadcasts (system messages to every user).
    pub fn broadcast_position(&self) -> BroadcastPosition {
        self.get(BROADCAST_PROGRESS_NAME).and_then(BroadcastPosition::from_metadata_value).unwrap_or_default()
    }
}
