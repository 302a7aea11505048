//! The core role of this process: the services, shards and keys that request handlers use.
//!
//! `about` publishes this node's metadata, and `gateway_status` publishes the status of the gateways connected to it.
//! `exports` holds the snapshots that are being exported. `auditor` records administrative actions, and
//! `act_as_quota` limits its entries for keys that act as users. `core_addresses` lists where gateways reach the cores.
//! `call_access` signs credentials for TURN and LiveKit.

pub mod about;
mod act_as_quota;
pub(crate) mod auditor;
pub(crate) mod call_access;
pub(crate) mod core_addresses;
pub(crate) mod exports;
pub(crate) mod gateway_status;
pub(crate) mod last_backup;

use std::sync::{Arc, OnceLock};

use arc_swap::ArcSwap;
use fanout::hook::Hooks;
use fanout::issuers::Issuers;
use fanout::live::Live;
use fanout::service::Services;
use fanout::tail::Tails;
use fanout::{Code, Limits, RequestError};
use logstore::id::{HistoryId, ShardId, TimeMs};
use sequencer::{Clock, NodeLevel, Sequencer, ShardHandle};

use self::about::NodeInfo;
use self::act_as_quota::ActAsQuotas;
use self::auditor::LastAuditTimeByOperation;
use self::call_access::CallAccessSigner;
use self::exports::Exports;
use self::gateway_status::ConnectedGatewayStatuses;
use super::handles::GatewayHandle;
use super::ipconf::GatewayDirectory;
use super::settings::{Settings, StoredSettings};
use crate::auth::{RegistrationPolicy, Tokens};
use crate::config::Deletion;
use crate::media::Files;
use crate::wire::proto::WebPush;

/// This process's storage, ordering and delivery components, and its signing keys.
pub(crate) struct LocalCore {
    pub(crate) services: Arc<Services>,
    pub(crate) tails: Arc<Tails>,
    pub(crate) sequencer: Arc<Sequencer>,
    pub(crate) tokens: Arc<dyn Tokens>,
    pub(crate) limits: Live<Limits>,
    pub(crate) settings: Arc<Settings>,
    pub(crate) clock: Arc<dyn Clock>,
    /// The registration policy.
    pub(crate) registration: ArcSwap<RegistrationPolicy>,
    /// The trusted external identity providers.
    pub(crate) issuers: Arc<ArcSwap<Arc<Issuers>>>,
    pub(crate) call_access: Arc<ArcSwap<CallAccessSigner>>,
    /// Policy for the messages of deleted accounts.
    pub(crate) deletion: Deletion,
    /// Whether users may turn end-to-end encryption on.
    pub(crate) allows_encryption: bool,
    /// Whether the data directory was created by `--dev`. Exports of the directory carry the same flag.
    pub(crate) dev: bool,
    pub(crate) exports: Arc<Exports>,
    pub(crate) audit_samples: LastAuditTimeByOperation,
    pub(crate) act_as_quotas: ActAsQuotas,
    pub(crate) hooks: Arc<Hooks>,
    pub(crate) about: NodeInfo,
    /// The data format version (level) stored in `node.toml`.
    pub(crate) level: NodeLevel,
    /// The media files. `None` if media is disabled.
    pub(crate) files: Option<Arc<Files>>,
    /// The standalone gateways that receive live deliveries from this core node.
    pub(crate) followers: ConnectedGatewayStatuses,
    /// The gateways that clients may connect to.
    pub(crate) directory: Arc<GatewayDirectory>,
    pub(crate) warnings: super::Warnings,
    pub(crate) ailment: parking_lot::Mutex<Option<String>>,
    /// Counts the connections of the gateway in this process.
    pub(crate) count_connections: OnceLock<Box<dyn Fn() -> usize + Send + Sync>>,
}

impl LocalCore {
    /// Takes over the newest settings that this node has seen.
    pub(crate) fn apply_settings(&self) {
        self.settings.apply(StoredSettings::seen_by(&self.sequencer));
    }

    /// Why this node is a bad place for clients, if it is.
    pub(crate) fn ailment(&self) -> Option<String> {
        self.ailment.lock().clone()
    }

    /// Sets the gateway in this process. Called once.
    pub(crate) fn set_gateway<G: GatewayHandle>(&self, gateway: &Arc<G>) {
        let gateway = Arc::downgrade(gateway);
        let count = move || gateway.upgrade().map_or(0, |gateway| gateway.connections());
        let _ = self.count_connections.set(Box::new(count));
    }

    pub(crate) fn services(&self) -> &Services {
        &self.services
    }

    pub(crate) fn sequencer(&self) -> &Sequencer {
        &self.sequencer
    }

    pub(crate) fn tokens(&self) -> &dyn Tokens {
        &*self.tokens
    }

    pub(crate) fn limits(&self) -> &Limits {
        &self.limits
    }

    pub(crate) fn tails(&self) -> &Tails {
        &self.tails
    }

    /// This node's metadata.
    pub(crate) fn about(&self) -> &NodeInfo {
        &self.about
    }

    /// Number of client connections to this process.
    pub(crate) fn connections(&self) -> usize {
        self.count_connections.get().map_or(0, |count| count())
    }

    pub(crate) fn hooks(&self) -> &Hooks {
        &self.hooks
    }

    pub(crate) fn exports(&self) -> &Arc<Exports> {
        &self.exports
    }

    pub(crate) fn registration(&self) -> Arc<RegistrationPolicy> {
        self.registration.load_full()
    }

    pub(crate) fn issuers(&self) -> Arc<Issuers> {
        Arc::clone(&self.issuers.load())
    }

    pub(crate) fn deletion(&self) -> Deletion {
        self.deletion
    }

    pub(crate) fn is_dev(&self) -> bool {
        self.dev
    }

    pub(crate) fn now(&self) -> TimeMs {
        self.clock.now()
    }

    pub(crate) fn history(&self) -> HistoryId {
        self.sequencer.history()
    }

    /// The Web Push parameters for clients, if a provider is configured.
    pub(crate) fn web_push(&self) -> Option<WebPush> {
        let (provider, public_key) = self.services.devices.web_push()?;
        Some(WebPush { provider: provider.into(), public_key })
    }

    /// The shard with this number, as used in the client protocol.
    pub(crate) fn shard_by_number(&self, number: u32) -> Result<&Arc<ShardHandle>, RequestError> {
        let shard = u16::try_from(number).ok().and_then(|number| self.sequencer.handle(ShardId(number)));
        if shard.is_some_and(|shard| self.sequencer.shard_table().is_retired(shard.id())) {
            return Err(RequestError::new(Code::BadField, format!("shard {number} has been split")));
        }
        shard.ok_or_else(|| RequestError::new(Code::BadField, format!("no shard {number}")))
    }
}
