//! Configuration validation: value ranges and constraints between keys.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use logstore::RecordKind;
use sequencer::cluster::ZONE_BYTES_MAX;
use skein_protocol::frame::CLIENT_FRAME_BYTES_MAX;

use super::{Config, MediaStoreName, RoleName};

/// Maximum length of `media.url`. Bounded because every node stores it, and every media URL begins with it.
const URL_BYTES_MAX: usize = 256;

/// The paths that `http_path_prefix` would hide if it began with them.
const ROUTE_NAMES: [&str; 7] = ["v1", "media", "admin", "healthz", "readyz", "metrics", "status"];

/// A configuration key with an invalid value, and the reason why it is invalid.
pub(super) type InvalidKey = (&'static str, String);

impl Config {
    /// Validates the configuration. The error names the invalid key.
    pub fn check(&self) -> Result<(), InvalidKey> {
        self.check_roles()?;
        self.check_addresses()?;
        self.check_http()?;
        self.ipconf.check()?;
        self.check_sizes()?;
        self.check_memory()?;
        self.check_retention()?;
        self.calls.check()?;
        self.check_media()?;
        self.check_auth()?;
        self.check_plain_http_hosts()?;
        self.check_before_send()?;
        self.check_abuse()?;
        self.check_log_level()?;
        self.check_limits()
    }

    fn check_roles(&self) -> Result<(), InvalidKey> {
        let (gateway, core) = (self.has_role(RoleName::Gateway), self.has_role(RoleName::Core));
        require_valid_key(gateway || core, "roles", || "must be \"gateway\", \"core\" or both".into())?;
        require_valid_key(gateway || self.core.listen.is_some(), "core.listen", || {
            "a core node without the gateway role needs an address for gateways to connect to".into()
        })?;
        let hosts = &self.gateway.core_hosts;
        require_valid_key(
            hosts.iter().all(|host| super::ipconf::is_host_and_port(host)),
            "gateway.core_hosts",
            || "expected HOST:PORT, such as \"node1.example.org:7403\"".into(),
        )?;
        require_valid_key(hosts.is_empty() || !core && self.has_cluster_tls(), "gateway.core_hosts", || {
            "applies only to a standalone gateway with cluster.tls".into()
        })?;
        require_valid_key(core || !self.gateway.cores.is_empty() || !hosts.is_empty(), "gateway.cores", || {
            "a standalone gateway needs the addresses of core nodes: --core ADDR,ADDR".into()
        })?;
        require_valid_key(!core || self.gateway.cores.is_empty(), "gateway.cores", || {
            "applies only to a process without the core role: remove it, or use --roles gateway".into()
        })?;
        let others = self.gateway.cores.iter().chain(&self.core.listen).find(|address| !is_loopback(**address));
        let others = others.filter(|_| !self.has_cluster_tls());
        let key = if core { "core.listen" } else { "gateway.cores" };
        require_valid_key(others.is_none(), key, || {
            let address = others.map(SocketAddr::to_string).unwrap_or_default();
            format!(
                "{address} is not a loopback address and there is no certificate: set cluster.tls.ca, \
                 cluster.tls.cert and cluster.tls.key (skein cluster ca creates them)"
            )
        })?;
        require_valid_key(self.shards <= 4096, "shards", || {
            "must be 1 to 4096, or 0 for the default: a shard's id has 12 bits".into()
        })
    }

    fn check_addresses(&self) -> Result<(), InvalidKey> {
        let public = !is_loopback(self.listen);
        require_valid_key(!(self.dev && public), "listen", || {
            format!(
                "{} is not a loopback address, and --dev listens on loopback only; use --config for others",
                self.listen
            )
        })?;
        require_valid_key(!self.dev || is_loopback(self.http), "http", || {
            format!(
                "{} is not a loopback address, and --dev listens on loopback only; use --config for others",
                self.http
            )
        })?;
        self.check_cluster()?;
        let key = !self.tls.key.as_os_str().is_empty();
        require_valid_key(self.has_tls() == key, "tls.key", || "tls.cert and tls.key must be set together".into())?;
        let plain = !self.has_tls() && !self.tls.allow_plain_tcp_on_public_addresses;
        require_valid_key(!(public && plain), "listen", || {
            format!(
                "{} is not a loopback address and there is no certificate: set tls.cert and tls.key, \
                 or tls.allow_plain_tcp_on_public_addresses = true",
                self.listen
            )
        })?;
        self.check_http_encryption()
    }

    /// On a gateway, the HTTP listeners receive tokens, so plaintext on a non-loopback address must be allowed
    /// explicitly.
    fn check_http_encryption(&self) -> Result<(), InvalidKey> {
        require_valid_key(self.has_tls() || !self.tls.https, "tls.https", || "needs tls.cert and tls.key".into())?;
        let allows_plain = self.tls.allow_plain_tcp_on_public_addresses || !self.has_role(RoleName::Gateway);
        require_valid_key(allows_plain || self.tls.https || is_loopback(self.http), "http", || {
            format!(
                "{} is not a loopback address, and HTTP carries tokens and messages in plaintext: set tls.https = \
                 true, keep it on loopback behind a TLS proxy, or set tls.allow_plain_tcp_on_public_addresses = true",
                self.http
            )
        })?;
        let Some(admin) = self.admin_listen.filter(|admin| !is_loopback(*admin)) else { return Ok(()) };
        require_valid_key(!self.dev, "admin_listen", || {
            format!("{admin} is not a loopback address, and --dev listens on loopback only; use --config for others")
        })?;
        require_valid_key(allows_plain, "admin_listen", || {
            format!(
                "{admin} is not a loopback address, and the admin listener carries tokens in plaintext: keep it on \
                 loopback, or set tls.allow_plain_tcp_on_public_addresses = true"
            )
        })
    }

    fn check_http(&self) -> Result<(), InvalidKey> {
        require_valid_key(!self.dev || self.metrics_listen.is_none_or(is_loopback), "metrics_listen", || {
            "is not a loopback address, and --dev listens on loopback only; use --config for others".into()
        })?;
        require_valid_key(self.drain_delay.0.as_secs() <= 3600, "drain_delay", || "must be at most 1h".into())?;
        let segments: Vec<_> = self.http_path_prefix.trim_end_matches('/').split('/').collect();
        let is_path = segments[0].is_empty() && segments[1..].iter().all(|segment| is_plain_name(segment));
        let hides_route = segments.get(1).is_some_and(|first| ROUTE_NAMES.contains(first));
        require_valid_key(is_path && !hides_route, "http_path_prefix", || {
            format!("must be a path such as \"/chat\" that begins with none of: {}", ROUTE_NAMES.join(", "))
        })?;
        self.http_limits.check()
    }

    fn check_plain_http_hosts(&self) -> Result<(), InvalidKey> {
        self.webhook.plain_http_hosts.iter().try_for_each(|host| {
            require_valid_key(is_plain_name(host) || host.parse::<IpAddr>().is_ok(), "webhook.plain_http_hosts", || {
                format!("{host:?} is not a host name or an IP address: leave out the scheme and the port")
            })
        })
    }

    fn check_cluster(&self) -> Result<(), InvalidKey> {
        let (cluster, tls) = (&self.cluster, &self.cluster.tls);
        let given = [&tls.ca, &tls.cert, &tls.key].map(|path| !path.as_os_str().is_empty());
        require_valid_key(given == [given[0]; 3], "cluster.tls.ca", || {
            "cluster.tls.ca, cluster.tls.cert and cluster.tls.key must be set together".into()
        })?;
        require_valid_key(cluster.zone.len() <= ZONE_BYTES_MAX, "cluster.zone", || {
            format!("must be at most {ZONE_BYTES_MAX} bytes")
        })?;
        require_valid_key(cluster.move_bytes_per_second.0 >= 64 << 10, "cluster.move_bytes_per_second", || {
            "must be at least 64KiB".into()
        })?;
        require_valid_key(cluster.rebuild_after.0 >= Duration::from_secs(1), "cluster.rebuild_after", || {
            "must be at least 1s".into()
        })?;
        require_valid_key(is_loopback(cluster.listen) || self.has_cluster_tls(), "cluster.listen", || {
            format!(
                "{} is not a loopback address and there is no certificate: set cluster.tls.ca, cluster.tls.cert and \
                 cluster.tls.key (skein cluster ca creates them)",
                cluster.listen
            )
        })
    }

    fn check_abuse(&self) -> Result<(), InvalidKey> {
        let timeout = self.abuse.hello_timeout.0;
        require_valid_key(timeout <= super::abuse::PERIOD_MAX, "abuse.hello_timeout", || {
            "must be at most 30 days".into()
        })
    }

    fn check_retention(&self) -> Result<(), InvalidKey> {
        let retention = &self.retention;
        require_valid_key(retention.days <= 36_500, "retention.days", || "must be at most 36500".into())?;
        require_valid_key(retention.every.0.as_secs() >= 1, "retention.every", || "must be at least 1s".into())
    }

    fn check_media(&self) -> Result<(), InvalidKey> {
        let (media, s3) = (&self.media, &self.media.s3);
        let of_types =
            |taken: &String| taken.split_once('/').is_some_and(|(kind, sub)| !kind.is_empty() && !sub.is_empty());
        require_valid_key(media.types.iter().all(of_types), "media.types", || {
            "must list media types such as \"image/png\" or \"image/*\"".into()
        })?;
        let (url_lifetime, week) = (media.url_lifetime.0.as_secs(), 7 * 24 * 3600);
        require_valid_key((1..=week).contains(&url_lifetime), "media.url_lifetime", || "must be 1s to 7d".into())?;
        require_valid_key(media.unused_lifetime >= media.url_lifetime, "media.unused_lifetime", || {
            format!("must be at least media.url_lifetime ({})", media.url_lifetime)
        })?;
        require_valid_key(media.sweep_every.0.as_secs() >= 1, "media.sweep_every", || "must be at least 1s".into())?;
        let is_url = |url: &str| url.starts_with("http://") || url.starts_with("https://");
        let fits = media.url.is_empty() || is_url(&media.url) && media.url.len() <= URL_BYTES_MAX;
        require_valid_key(fits, "media.url", || {
            format!("must begin with https:// or http:// and have at most {URL_BYTES_MAX} bytes")
        })?;
        let uses_s3 = media.store == MediaStoreName::S3;
        let path = s3.endpoint.split_once("://").and_then(|(_, host)| host.trim_end_matches('/').split_once('/'));
        require_valid_key(!uses_s3 || is_url(&s3.endpoint) && path.is_none(), "media.s3.endpoint", || {
            "must be a URL such as \"https://s3.example.org\", without a path".into()
        })?;
        require_valid_key(!uses_s3 || !s3.bucket.is_empty(), "media.s3.bucket", || {
            "is required for media.store = \"s3\"".into()
        })?;
        let is_set = [!s3.key_id.is_empty(), !s3.secret_key_file.as_os_str().is_empty()];
        for (key, is_set) in ["media.s3.key_id", "media.s3.secret_key_file"].into_iter().zip(is_set) {
            require_valid_key(!uses_s3 || is_set != media.s3_role, key, || match media.s3_role {
                true => "must be empty if media.s3_role is set".into(),
                false => "is required for media.store = \"s3\", unless media.s3_role is set".into(),
            })?;
        }
        Ok(())
    }

    fn check_sizes(&self) -> Result<(), InvalidKey> {
        let (journal, sequencer) = (&self.journal, &self.sequencer);
        let file_bytes = journal.file_bytes.0;
        let possible = (1 << 20..1 << 32).contains(&file_bytes) && file_bytes.is_multiple_of(4096);
        require_valid_key(possible, "journal.file_bytes", || {
            "must be a multiple of 4KiB from 1MiB to below 4GiB".into()
        })?;
        require_valid_key(journal.block_bytes_max.0 >= 128 << 10, "journal.block_bytes_max", || {
            "must be at least 128KiB".into()
        })?;
        require_valid_key(journal.block_bytes_max.0 <= journal.file_bytes.0 / 4, "journal.block_bytes_max", || {
            format!("must be at most a quarter of journal.file_bytes ({})", journal.file_bytes)
        })?;
        require_valid_key(journal.reserve_files >= 2, "journal.reserve_files", || {
            "must be at least 2: space is reserved before a message is accepted".into()
        })?;
        require_valid_key(journal.held_files_max >= 2, "journal.held_files_max", || "must be at least 2".into())?;
        require_valid_key(journal.queue_bytes_max >= journal.block_bytes_max, "journal.queue_bytes_max", || {
            format!("must be at least journal.block_bytes_max ({})", journal.block_bytes_max)
        })?;
        require_valid_key(journal.commit_pause.0 <= Duration::from_millis(20), "journal.commit_pause", || {
            "must be at most 20ms: it delays messages and elections".into()
        })?;
        require_valid_key(sequencer.entry_bytes_max.0 >= 64 << 10, "sequencer.entry_bytes_max", || {
            "must be at least 64KiB".into()
        })?;
        require_valid_key(
            sequencer.entry_bytes_max.0 <= journal.block_bytes_max.0 / 2,
            "sequencer.entry_bytes_max",
            || format!("must be at most half of journal.block_bytes_max ({})", journal.block_bytes_max),
        )?;
        require_valid_key((1..=16).contains(&sequencer.entries_in_flight), "sequencer.entries_in_flight", || {
            "must be 1 to 16".into()
        })?;
        require_valid_key(sequencer.queue_commands_max >= 256, "sequencer.queue_commands_max", || {
            "must be at least 256".into()
        })?;
        require_valid_key(sequencer.queue_bytes_max >= sequencer.entry_bytes_max, "sequencer.queue_bytes_max", || {
            format!("must be at least sequencer.entry_bytes_max ({})", sequencer.entry_bytes_max)
        })?;
        require_valid_key(sequencer.tail_bytes.0 >= 1 << 20, "sequencer.tail_bytes", || {
            "must be at least 1MiB".into()
        })?;
        require_valid_key(sequencer.seal_bytes.0 >= 1 << 20, "sequencer.seal_bytes", || {
            "must be at least 1MiB".into()
        })?;
        require_valid_key(sequencer.seal_age.0.as_secs() >= 1, "sequencer.seal_age", || "must be at least 1s".into())?;
        require_valid_key(
            sequencer.unsealed_bytes_max.0 / 2 >= sequencer.seal_bytes.0,
            "sequencer.unsealed_bytes_max",
            || format!("must be at least twice sequencer.seal_bytes ({})", sequencer.seal_bytes),
        )?;
        require_valid_key(sequencer.scrub_bytes_per_second.0 >= 1 << 20, "sequencer.scrub_bytes_per_second", || {
            "must be at least 1MiB".into()
        })?;
        let scrub_interval = sequencer.scrub_interval.0;
        require_valid_key(
            scrub_interval.is_zero() || scrub_interval.as_secs() >= 1,
            "sequencer.scrub_interval",
            || "must be 0s (no automatic scrubs) or at least 1s".into(),
        )?;
        require_valid_key(sequencer.seal_bytes_per_second.0 >= 1 << 20, "sequencer.seal_bytes_per_second", || {
            "must be at least 1MiB".into()
        })?;
        require_valid_key((2..=64).contains(&sequencer.merge_inputs), "sequencer.merge_inputs", || {
            "must be 2 to 64".into()
        })?;
        require_valid_key(sequencer.row_cache_bytes.0 >= 4 << 20, "sequencer.row_cache_bytes", || {
            "must be at least 4MiB".into()
        })?;
        require_valid_key(sequencer.block_cache_bytes.0 >= 4 << 20, "sequencer.block_cache_bytes", || {
            "must be at least 4MiB".into()
        })
    }

    fn check_auth(&self) -> Result<(), InvalidKey> {
        let (access, refresh) = (self.auth.access_token_lifetime, self.auth.refresh_token_lifetime);
        require_valid_key(access.0.as_secs() >= 10, "auth.access_token_lifetime", || "must be at least 10s".into())?;
        require_valid_key(refresh >= access, "auth.refresh_token_lifetime", || {
            format!("must be at least auth.access_token_lifetime ({access})")
        })?;
        // A stored session expires after 30 days without a refresh, so a longer-lived token would be misleading.
        require_valid_key(refresh.0.as_secs() <= 30 * 24 * 3600, "auth.refresh_token_lifetime", || {
            "must be at most 30d".into()
        })
    }

    fn check_before_send(&self) -> Result<(), InvalidKey> {
        let (asked, seconds_max) = (&self.before_send, 10);
        let may_wait = Duration::from_millis(1)..=Duration::from_secs(seconds_max);
        require_valid_key(may_wait.contains(&asked.deadline.0), "before_send.deadline", || {
            format!("must be 1ms to {seconds_max}s, because messages wait for the hook")
        })?;
        let kinds = RecordKind::TEXT.0..=RecordKind::ENCRYPTED.0;
        require_valid_key(asked.kinds.iter().all(|kind| kinds.contains(kind)), "before_send.kinds", || {
            "must list message kinds, from 1 (text) to 11 (encrypted)".into()
        })?;
        let has_secret = !asked.secret_file.as_os_str().is_empty();
        require_valid_key(asked.url.is_empty() || has_secret, "before_send.secret_file", || {
            "is required with before_send.url, because requests are signed".into()
        })
    }

    /// Validates `log.level`. The log filter would treat a word that is not a level as a module name, and silence all
    /// other modules.
    fn check_log_level(&self) -> Result<(), InvalidKey> {
        const LOG_LEVELS: [&str; 6] = ["off", "error", "warn", "info", "debug", "trace"];
        let level_of = |directive: &str| directive.rsplit('=').next().unwrap_or_default().trim().to_ascii_lowercase();
        let bad = self.log.level.split(',').find(|directive| !LOG_LEVELS.contains(&level_of(directive).as_str()));
        require_valid_key(bad.is_none(), "log.level", || {
            let bad = bad.unwrap_or_default();
            format!("{bad:?} is neither a level ({}) nor PART=LEVEL", LOG_LEVELS.join(", "))
        })
    }

    fn check_limits(&self) -> Result<(), InvalidKey> {
        for row in fanout::Limits::TABLE.iter().filter(|row| !LIMITS_ALLOWING_ZERO.contains(&row.name)) {
            require_valid_key(self.limits.get(row.name) != Some(0), config_key_of_limit(row.name), || {
                format!("limits.{} must be above 0", row.name)
            })?;
        }
        let limits = &self.limits;
        let frame_max = CLIENT_FRAME_BYTES_MAX as u64;
        require_valid_key((1024..=frame_max).contains(&limits.frame_bytes), "limits.frame_bytes", || {
            format!("must be 1024 to {frame_max}: the protocol's largest frame")
        })?;
        require_valid_key(limits.text_bytes.saturating_add(512) <= limits.frame_bytes, "limits.text_bytes", || {
            "must be at least 512 bytes below limits.frame_bytes, to leave room for the rest of the frame".into()
        })?;
        require_valid_key(limits.password_bytes_min <= limits.password_bytes, "limits.password_bytes_min", || {
            "must not be above limits.password_bytes".into()
        })
    }
}

/// Limits for which 0 has a special meaning: "forever" or "none".
const LIMITS_ALLOWING_ZERO: [&str; 5] =
    ["edit_seconds", "recall_seconds", "push_text_bytes", "user_bots", "bot_webhooks"];

/// Returns the dotted configuration key of a limit, as a static string.
fn config_key_of_limit(name: &'static str) -> &'static str {
    use std::sync::OnceLock;
    static LIMIT_KEYS: OnceLock<Vec<String>> = OnceLock::new();
    let keys =
        LIMIT_KEYS.get_or_init(|| fanout::Limits::TABLE.iter().map(|row| format!("limits.{}", row.name)).collect());
    keys.iter().find(|key| key.ends_with(name) && key.len() == name.len() + 7).map_or("limits", String::as_str)
}

/// Whether `text` can be a host name or a path segment as it is.
fn is_plain_name(text: &str) -> bool {
    !text.trim_matches('.').is_empty()
        && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte))
}

fn is_loopback(address: SocketAddr) -> bool {
    address.ip().to_canonical().is_loopback()
}

pub(super) fn require_valid_key(
    holds: bool,
    key: &'static str,
    why: impl FnOnce() -> String,
) -> Result<(), InvalidKey> {
    if holds { Ok(()) } else { Err((key, why())) }
}
