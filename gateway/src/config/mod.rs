//! Node configuration: every key, with its default and meaning.
//!
//! Invariants:
//!
//! - A [`Config`] returned by [`load`] has been validated.
//! - An unknown key is an error that names the key. [`Sources::drop_unknown_variables`] turns unknown environment
//!   variables into warnings instead.
//! - Every key appears in the sample `skein.toml` with its default. A test checks that file against the code.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use fanout::Limits;
use fanout::before_send::{AskedIn, OnFailure};
use fanout::push::ProviderOptions;
use fanout::service::RetentionPolicy;
use logstore::JournalOptions;
use sequencer::Retention;
use serde::{Deserialize, Serialize};

mod abuse;
mod auth;
mod calls;
mod check;
mod cluster_settings;
mod http;
mod ipconf;
mod limits;
mod load;
mod media;
mod memory;
mod optional;
mod origin;
mod shard_count;
mod units;
mod web;

pub use abuse::{AbuseConfig, Network, Rate};
pub use auth::{AuthConfig, Deletion, Registration};
#[doc(hidden)]
pub use calls::CallsConfig;
#[doc(hidden)]
pub(crate) use cluster_settings::SettingValues;
pub use http::HttpLimits;
pub use ipconf::IpConfConfig;
pub use limits::text_of as limit_text;
pub use load::{ConfigError, NOT_KEYS, Sources, keys_of, load};
pub use media::{MediaConfig, MediaStoreName, S3Config};
pub use memory::MemoryPlan;
pub(crate) use memory::resident_bytes;
pub use origin::Origin;
pub(crate) use shard_count::DEFAULT_SHARDS_MAX;
pub use units::{Size, Span};
pub use web::WebFile;

/// A node's validated configuration.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Config {
    /// Development mode: loopback only, generated keys and demo accounts. Can be set only by a flag.
    #[serde(skip)]
    pub dev: bool,
    /// Configuration keys that were explicitly set to their default values. They are tracked so that fitting the
    /// defaults to the memory budget does not lower them.
    #[serde(skip)]
    pub explicit_defaults: BTreeSet<String>,
    /// Warnings about values that were accepted, but may not mean what was intended.
    #[serde(skip)]
    pub value_warnings: Vec<String>,
    /// The web client's files. The `skein` binary supplies them; by default there are none.
    #[serde(skip)]
    pub web_files: &'static [WebFile],
    /// The directory that holds all of the node's data.
    pub data_dir: PathBuf,
    /// Listen address for the client protocol.
    pub listen: SocketAddr,
    /// Listen address for health checks and metrics. On a gateway, it also serves the HTTP API.
    pub http: SocketAddr,
    /// The origins of web pages that may call the HTTP API and open the WebSocket, besides the listener's own.
    #[serde(default)]
    pub http_origins: Vec<Origin>,
    /// A path under which the `http` address also serves everything, such as `/chat`.
    #[serde(default)]
    pub http_path_prefix: String,
    /// A separate listen address for metrics, status and admin operations. If set, the `http` address does not serve
    /// them.
    #[serde(default, with = "optional")]
    pub admin_listen: Option<SocketAddr>,
    /// A further listen address that serves only metrics and health checks.
    #[serde(default, with = "optional")]
    pub metrics_listen: Option<SocketAddr>,
    /// Whether a process with the gateway role serves the web client on its HTTP port.
    #[serde(default = "web::is_served_by_default")]
    pub web: bool,
    /// The roles this process runs.
    pub roles: Vec<RoleName>,
    /// Number of shards for a new node or cluster, or 0 to follow its worker threads. Existing data keeps its count.
    pub shards: u16,
    /// How long a stopping process keeps serving after it has stopped being ready.
    #[serde(default)]
    pub drain_delay: Span,
    /// How long a stopping node waits for requests in flight.
    pub drain_timeout: Span,
    /// Thread and memory settings.
    pub process: ProcessConfig,
    /// Encryption of the client port.
    pub tls: TlsConfig,
    /// Limits of the HTTP port.
    #[doc(hidden)]
    #[serde(default)]
    pub http_limits: HttpLimits,
    /// Communication with other nodes.
    pub cluster: ClusterConfig,
    /// Settings of a core node that serves standalone gateways.
    pub core: CoreConfig,
    /// Settings of a standalone gateway.
    pub gateway: GatewayConfig,
    /// How `GET /v1/ipconf` lists this process's gateway.
    #[serde(default)]
    pub ipconf: IpConfConfig,
    /// Settings of the journal, the write-ahead log that all shards of a node share.
    pub journal: JournalConfig,
    /// Settings of the shards: batching, queues, segment files and caches.
    pub sequencer: SequencerConfig,
    /// Message retention.
    pub retention: RetentionConfig,
    /// Message search.
    #[doc(hidden)]
    #[serde(default)]
    pub search: SearchConfig,
    /// Calls.
    #[doc(hidden)]
    #[serde(default)]
    pub calls: CallsConfig,
    /// End-to-end encryption.
    #[doc(hidden)]
    #[serde(default)]
    pub encryption: EncryptionConfig,
    /// Media uploads.
    pub media: MediaConfig,
    /// Settings for signing keys, tokens and registration.
    pub auth: AuthConfig,
    /// Push notifications for users who are not connected.
    pub push: PushConfig,
    /// Outgoing webhooks.
    pub webhook: WebhookConfig,
    /// The pre-send hook, which checks messages before they are accepted.
    pub before_send: BeforeSendConfig,
    /// Rate limits and trusted proxies.
    #[serde(default)]
    pub abuse: AbuseConfig,
    /// Logging to stderr.
    pub log: LogConfig,
    /// The `[limits]` section: limits on sizes, counts and durations.
    #[serde(with = "limits")]
    pub limits: Limits,
}

/// A role that a process can be configured to run, such as core or gateway.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum RoleName {
    /// The gateway role, which serves client connections and their sessions.
    Gateway,
    /// The core role, which stores and orders messages and fans them out to recipients.
    Core,
}

/// The `[process]` configuration section.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ProcessConfig {
    /// Number of worker threads for connections and shards. 0 means one per CPU core.
    pub workers: u16,
    /// Whether a process with the core role requests 2 MiB huge pages.
    pub huge_pages: bool,
    /// The memory budget. If `None`, it is derived from the cgroup limit or the machine's memory. Serialized only if it
    /// is set, because earlier releases reject this key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub memory: Option<Size>,
}

/// The `[tls]` configuration section.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TlsConfig {
    /// PEM file with the certificate chain. Empty disables TLS.
    pub cert: PathBuf,
    /// PEM file with the certificate's private key.
    pub key: PathBuf,
    /// Whether the HTTP port also uses the TLS certificate, and so serves HTTPS.
    #[serde(default)]
    pub https: bool,
    /// Whether HTTPS also accepts TLS 1.2.
    #[serde(default)]
    pub https_allows_tls12: bool,
    /// Allows plaintext on non-loopback addresses: for `listen` without a certificate, for `http` without `https`, and
    /// for `admin_listen`.
    pub allow_plain_tcp_on_public_addresses: bool,
}

/// The `[cluster]` configuration section.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ClusterConfig {
    /// Listen address for traffic from other nodes.
    pub listen: SocketAddr,
    /// The `host:port` advertised to other nodes. If empty, the value of `listen` is advertised.
    pub address: String,
    /// Nodes to contact in order to join their cluster. Used only by a node without replicas, or with a new address.
    pub join: Vec<String>,
    /// The machine's zone (failure domain).
    pub zone: String,
    /// Maximum rate at which segment files are copied to a replica that is joining or far behind.
    pub move_bytes_per_second: Size,
    /// How long a node may be down before its replicas are rebuilt on other nodes, in a cluster with a replica count.
    pub rebuild_after: Span,
    /// Certificates with which nodes authenticate each other.
    pub tls: ClusterTlsConfig,
}

/// The `[cluster.tls]` configuration section.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ClusterTlsConfig {
    /// PEM file with the cluster's CA certificate. Empty disables TLS between nodes.
    pub ca: PathBuf,
    /// The path of this node's certificate, in PEM format.
    pub cert: PathBuf,
    /// PEM file with the private key of this node's certificate.
    pub key: PathBuf,
}

/// The `[core]` configuration section.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct CoreConfig {
    /// Listen address for standalone gateways. If `None`, no standalone gateway can connect.
    #[serde(with = "optional")]
    pub listen: Option<SocketAddr>,
}

/// The `[gateway]` configuration section.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct GatewayConfig {
    /// Addresses of the core nodes. The gateway receives deliveries from one core node at a time, and fails over to the
    /// next.
    pub cores: Vec<SocketAddr>,
    /// Core nodes in addition to those in `cores`, as `HOST:PORT`. The host name is resolved for every connection, and
    /// must appear in that node's certificate.
    pub core_hosts: Vec<String>,
}

impl GatewayConfig {
    /// Lists all configured core nodes as text, for use in log and error messages.
    pub fn describe_cores(&self) -> String {
        self.cores.iter().map(ToString::to_string).chain(self.core_hosts.clone()).collect::<Vec<_>>().join(", ")
    }
}

/// The `[journal]` configuration section.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct JournalConfig {
    /// Size of one journal file.
    pub file_bytes: Size,
    /// Maximum size of a journal block, which holds the entries that are written and synced together.
    pub block_bytes_max: Size,
    /// Number of journal files that are preallocated ahead of the one being written.
    pub reserve_files: usize,
    /// When more journal files than this are in use, the entries still needed from the oldest file are copied to the
    /// newest, so that the oldest can be recycled.
    pub held_files_max: usize,
    /// Memory for caching recent entries, across all shards.
    pub tail_cache_bytes: Size,
    /// Maximum bytes queued for the journal writer.
    pub queue_bytes_max: Size,
    /// Whether the journal keeps entries after they were written to segment files, so that a backup can include all
    /// entries since the previous backup. `held_files_max` limits how many are kept.
    pub keep_for_backups: bool,
    /// How long the journal waits after syncing a small block, so that the next block holds more entries.
    #[serde(default)]
    pub commit_pause: Span,
}

/// The `[sequencer]` configuration section.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SequencerConfig {
    /// Maximum bytes of commands batched into one Raft log entry.
    pub entry_bytes_max: Size,
    /// Maximum number of log entries per shard that have been submitted to Raft and are still unanswered.
    pub entries_in_flight: usize,
    /// The small log entries that a busy node proposes in a second. 0 derives it from the worker threads.
    #[doc(hidden)]
    pub entries_per_second: u32,
    /// Maximum number of commands per shard that are waiting to be proposed to Raft.
    pub queue_commands_max: usize,
    /// Maximum bytes of commands per shard that are waiting to be proposed to Raft.
    pub queue_bytes_max: Size,
    /// Bytes of recently applied log entries that each shard keeps in memory for live delivery.
    pub tail_bytes: Size,
    /// A shard's new journal entries are sealed (written to a segment file) once they reach this total size.
    pub seal_bytes: Size,
    /// A shard's new journal entries are sealed (written to a segment file) at this age, even if they total less than
    /// `seal_bytes`. The age is measured by the timestamps in the log.
    pub seal_age: Span,
    /// Maximum bytes per shard that are in the journal but not yet in a segment file. Beyond this, the shard refuses
    /// new messages.
    pub unsealed_bytes_max: Size,
    /// Limit on the rate of segment writes, across all shards.
    pub seal_bytes_per_second: Size,
    /// Number of consecutive newly written segments that compaction merges into one.
    pub merge_inputs: usize,
    /// The time within which removed text leaves the node's files.
    pub drop_within: Span,
    /// Time between scrubs, which verify all stored files in the background. `"0s"` turns automatic scrubs off.
    pub scrub_interval: Span,
    /// Rate limit for a scrub (a check of all stored files), in uncompressed bytes per second.
    pub scrub_bytes_per_second: Size,
    /// Memory for caching state rows read from disk, across all shards.
    pub row_cache_bytes: Size,
    /// Memory for caching segment blocks, across all shards.
    pub block_cache_bytes: Size,
}

/// The `[search]` configuration section.
#[doc(hidden)]
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct SearchConfig {
    /// Whether each replica keeps a search index.
    pub enabled: bool,
}

/// The `[encryption]` configuration section.
#[doc(hidden)]
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct EncryptionConfig {
    /// Whether users may turn end-to-end encryption on. Conversations that have it keep it.
    pub allowed: bool,
}

impl Default for EncryptionConfig {
    fn default() -> EncryptionConfig {
        EncryptionConfig { allowed: true }
    }
}

/// The `[retention]` configuration section.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RetentionConfig {
    /// Number of days to keep records. 0 means forever.
    pub days: u64,
    /// Number of newest records to keep per conversation. 0 means no limit.
    pub records: u64,
    /// The interval between runs of the retention job, which removes old records.
    pub every: Span,
}

impl RetentionConfig {
    /// Converts this configuration section to the `RetentionPolicy` that the services use.
    pub fn policy(&self) -> RetentionPolicy {
        let age_ms = self.days.saturating_mul(24 * 3600 * 1000);
        RetentionPolicy { default: Retention { age_ms, records: self.records }, every: self.every.0 }
    }
}

/// The `[push]` configuration section.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PushConfig {
    /// `[push.providers.NAME]`: the push providers, by name.
    pub providers: BTreeMap<String, ProviderOptions>,
}

/// The `[webhook]` configuration section.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct WebhookConfig {
    /// PEM file with the trusted CA certificates. If empty, the system's roots.
    pub ca_file: PathBuf,
    /// Whether bot webhooks, whose URLs are chosen by users, may point to non-public addresses.
    pub bots_reach_private_addresses: bool,
    /// Hosts that the operator's webhooks, the pre-send hook and backups may call without TLS.
    #[serde(default)]
    pub plain_http_hosts: Vec<String>,
}

/// The `[before_send]` configuration section, for the pre-send hook.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct BeforeSendConfig {
    /// The hook's URL. Empty disables the hook.
    pub url: String,
    /// PEM file with the trusted CA certificates. If empty, the system's roots.
    pub ca_file: PathBuf,
    /// File with the secrets that sign hook requests, one per line.
    pub secret_file: PathBuf,
    /// How long a message waits for the hook's response.
    pub deadline: Span,
    /// What to do with a message when the pre-send hook does not respond.
    pub on_failure: OnFailure,
    /// The conversations whose messages the pre-send hook checks.
    pub conversations: AskedIn,
    /// The message kinds that the pre-send hook checks. Empty means all.
    pub kinds: Vec<u8>,
    /// Whether the pre-send hook also checks the other texts that users show to each other, such as names.
    pub all_texts: bool,
}

/// The `[log]` configuration section.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct LogConfig {
    /// The format of log lines.
    pub format: LogFormat,
    /// The log filter: a level, or `tracing` directives.
    pub level: String,
}

/// The format of log lines.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum LogFormat {
    /// Human-readable on a terminal, otherwise one JSON object per line.
    Auto,
    /// Human-readable.
    Human,
    /// One JSON object per line.
    Json,
}

/// The default path of the admin key in a data directory.
pub fn admin_key_path(data_dir: &Path) -> PathBuf {
    data_dir.join("keys").join("admin.pem")
}

/// The default path of the token key in a data directory.
pub fn token_key_path(data_dir: &Path) -> PathBuf {
    data_dir.join("keys").join("token.pem")
}

impl Default for Config {
    fn default() -> Config {
        let journal = JournalOptions::default();
        Config {
            dev: false,
            explicit_defaults: BTreeSet::new(),
            value_warnings: Vec::new(),
            web_files: &[],
            data_dir: PathBuf::from("skein-data"),
            listen: SocketAddr::from(([127, 0, 0, 1], 7400)),
            http: SocketAddr::from(([127, 0, 0, 1], 7401)),
            http_origins: Vec::new(),
            http_path_prefix: String::new(),
            admin_listen: None,
            metrics_listen: None,
            web: web::is_served_by_default(),
            roles: vec![RoleName::Gateway, RoleName::Core],
            shards: 0,
            drain_delay: Span::default(),
            drain_timeout: Span(Duration::from_secs(10)),
            process: ProcessConfig { workers: 0, huge_pages: true, memory: None },
            tls: TlsConfig {
                cert: PathBuf::new(),
                key: PathBuf::new(),
                https: false,
                https_allows_tls12: false,
                allow_plain_tcp_on_public_addresses: false,
            },
            http_limits: HttpLimits::default(),
            cluster: ClusterConfig {
                listen: SocketAddr::from(([127, 0, 0, 1], 7402)),
                address: String::new(),
                join: Vec::new(),
                zone: String::new(),
                move_bytes_per_second: Size(sequencer::MOVE_BYTES_PER_SECOND),
                rebuild_after: Span(sequencer::cluster::REBUILD_AFTER),
                tls: ClusterTlsConfig::default(),
            },
            core: CoreConfig { listen: None },
            gateway: GatewayConfig { cores: Vec::new(), core_hosts: Vec::new() },
            ipconf: IpConfConfig::default(),
            journal: JournalConfig {
                file_bytes: Size(journal.file_bytes),
                block_bytes_max: Size(journal.block_bytes_max as u64),
                reserve_files: journal.reserve_files,
                held_files_max: journal.held_files_max,
                tail_cache_bytes: Size(journal.tail_cache_bytes as u64),
                queue_bytes_max: Size(journal.queue_bytes_max as u64),
                // Off by default, because keeping entries for backups makes the journal longer, and startup reads the
                // whole journal. Operators who take no backups should not pay that cost.
                keep_for_backups: false,
                commit_pause: Span(journal.commit_pause),
            },
            sequencer: SequencerConfig {
                // Benchmarks show that two 64 KiB entries in flight saturate the journal, and that more only add
                // latency.
                entry_bytes_max: Size(64 << 10),
                entries_in_flight: 2,
                entries_per_second: 0,
                queue_commands_max: 16_384,
                queue_bytes_max: Size(8 << 20),
                tail_bytes: Size(16 << 20),
                seal_bytes: Size(64 << 20),
                seal_age: Span(Duration::from_secs(10 * 60)),
                unsealed_bytes_max: Size(256 << 20),
                seal_bytes_per_second: Size(64 << 20),
                // Merging fewer segments at a time causes more disk writes. Merging more at a time leaves more segments
                // unmerged, which causes more reads, because a history page reads every segment that holds part of it.
                merge_inputs: 16,
                // Dropping a recalled message rewrites its whole segment, however large. Doing so at most once a day
                // bounds the cost.
                drop_within: Span(Duration::from_secs(24 * 3600)),
                scrub_interval: Span(Duration::from_secs(24 * 3600)),
                scrub_bytes_per_second: Size(16 << 20),
                // Three eighths of this cache are used for conversation rows. At about 100 bytes each, that is enough
                // for a million active conversations.
                row_cache_bytes: Size(256 << 20),
                block_cache_bytes: Size(256 << 20),
            },
            search: SearchConfig::default(),
            calls: CallsConfig::default(),
            encryption: EncryptionConfig::default(),
            retention: RetentionConfig { days: 0, records: 0, every: Span(Duration::from_secs(3600)) },
            media: MediaConfig::default(),
            auth: AuthConfig {
                token_key_file: PathBuf::new(),
                retired_token_key_file: PathBuf::new(),
                admin_key_file: PathBuf::new(),
                access_token_lifetime: Span(Duration::from_secs(15 * 60)),
                refresh_token_lifetime: Span(Duration::from_secs(30 * 24 * 3600)),
                registration: Registration::Open,
                invite_codes: Vec::new(),
                deletion: Deletion::Asked,
                issuers: BTreeMap::new(),
            },
            push: PushConfig::default(),
            webhook: WebhookConfig::default(),
            before_send: BeforeSendConfig {
                url: String::new(),
                ca_file: PathBuf::new(),
                secret_file: PathBuf::new(),
                deadline: Span(Duration::from_secs(2)),
                on_failure: OnFailure::Refuse,
                conversations: AskedIn::All,
                kinds: Vec::new(),
                all_texts: false,
            },
            abuse: AbuseConfig::default(),
            log: LogConfig { format: LogFormat::Auto, level: "info".into() },
            limits: Limits::default(),
        }
    }
}

impl Config {
    /// The defaults for `--dev`: small files and small caches.
    pub fn dev() -> Config {
        let mut config = Config { dev: true, ..Config::default() };
        config.journal.file_bytes = Size(64 << 20);
        config.journal.tail_cache_bytes = Size(128 << 20);
        config.sequencer.queue_bytes_max = Size(16 << 20);
        config.sequencer.row_cache_bytes = Size(64 << 20);
        config.sequencer.block_cache_bytes = Size(64 << 20);
        config
    }

    /// The file with the key that signs tokens.
    pub fn token_key_file(&self) -> PathBuf {
        path_or_default(&self.auth.token_key_file, || token_key_path(&self.data_dir))
    }

    /// The file with the admin key.
    pub fn admin_key_file(&self) -> PathBuf {
        path_or_default(&self.auth.admin_key_file, || admin_key_path(&self.data_dir))
    }

    /// Serializes the configuration as TOML that loads back to the same values.
    pub fn to_toml(&self) -> String {
        toml::to_string(self).expect("a Config serializes to TOML")
    }

    /// Whether this process runs the given role, such as core or gateway.
    pub fn has_role(&self, role: RoleName) -> bool {
        self.roles.contains(&role)
    }

    /// Whether this process serves the web client.
    pub fn serves_web_client(&self) -> bool {
        self.web && self.has_role(RoleName::Gateway) && !self.web_files.is_empty()
    }

    /// Whether the client port uses TLS.
    pub fn has_tls(&self) -> bool {
        !self.tls.cert.as_os_str().is_empty()
    }

    /// The scheme of the HTTP port's URLs: `http` or `https`.
    pub fn http_scheme(&self) -> &'static str {
        if self.tls.https { "https" } else { "http" }
    }

    /// The address advertised to other nodes.
    pub fn cluster_address(&self) -> String {
        match &self.cluster.address {
            said if said.is_empty() => self.cluster.listen.to_string(),
            said => said.clone(),
        }
    }

    /// Whether traffic between nodes uses TLS.
    pub fn has_cluster_tls(&self) -> bool {
        !self.cluster.tls.ca.as_os_str().is_empty()
    }

    /// Converts the `[journal]` section to logstore's options.
    pub fn journal_options(&self) -> JournalOptions {
        JournalOptions {
            file_bytes: self.journal.file_bytes.0,
            block_bytes_max: self.journal.block_bytes_max.bytes(),
            reserve_files: self.journal.reserve_files,
            held_files_max: self.journal.held_files_max,
            tail_cache_bytes: self.journal.tail_cache_bytes.bytes(),
            queue_bytes_max: self.journal.queue_bytes_max.bytes(),
            commit_pause: self.journal.commit_pause.0,
            // The random source and the executor are set later, by the code that starts the node.
            ..JournalOptions::default()
        }
    }
}

fn path_or_default(path: &Path, otherwise: impl FnOnce() -> PathBuf) -> PathBuf {
    if path.as_os_str().is_empty() { otherwise() } else { path.to_path_buf() }
}
