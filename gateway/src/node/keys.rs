//! The node's key files. `--dev` generates them; otherwise they must already exist.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use sequencer::SystemClock;

use super::before_send;
use super::certificates::Certificates;
use super::credentials::Credentials;
use super::error::StartError;
use super::peer_address::peer_address_mismatch;
use super::providers::{open_issuers, open_providers};
use super::validity::CertificateReport;
use super::webhooks::WebhookClients;
use crate::auth::{KeyError, KeyFile, KeyRing, NodeTokens};
use crate::config::{Config, RoleName, admin_key_path, token_key_path};
use crate::media::UrlKey;

/// The node's token and URL signing keys. All clones share the same keys, and see the new keys after a reload.
#[derive(Clone)]
pub(super) struct NodeKeys {
    pub tokens: Arc<NodeTokens>,
    pub media_urls: UrlKey,
}

impl NodeKeys {
    /// Reads the key files again, and returns whether the keys changed. On error, the old keys stay in use.
    pub(super) fn reload(&self, config: &Config) -> Result<bool, StartError> {
        require_key_files_exist(config)?;
        let (ring, media_urls) = read(config)?;
        self.media_urls.replace_with(&media_urls);
        Ok(self.tokens.replace_keys(ring))
    }
}

/// The result of [`inspect_files`]: missing key files, and warnings about the other configured files.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct ConfiguredFilesReport {
    /// The key files that do not exist yet.
    pub missing: Vec<PathBuf>,
    /// Problems that do not keep a node from starting, such as a certificate that expires soon.
    pub warnings: Vec<String>,
    /// The state of each configured certificate.
    pub certificates: Vec<CertificateReport>,
}

/// Loads the configured keys for issuing and verifying tokens.
pub(super) fn open(config: &Config) -> Result<NodeKeys, StartError> {
    let (ring, media_urls) = read(config)?;
    let tokens = NodeTokens::new(ring, config.auth.access_token_lifetime.0, config.auth.refresh_token_lifetime.0);
    Ok(NodeKeys { tokens: Arc::new(tokens), media_urls })
}

fn read(config: &Config) -> Result<(KeyRing, UrlKey), StartError> {
    let token_key = open_key_file(&config.token_key_file(), config.dev)?;
    let admin_key = open_key_file(&config.admin_key_file(), config.dev)?;
    let retired = match config.auth.retired_token_key_file.as_os_str().is_empty() {
        true => None,
        false => Some(open_key_file(&config.auth.retired_token_key_file, config.dev)?),
    };
    let ring = KeyRing::new(&token_key, retired.as_ref(), &admin_key)?;
    // Derive the URL signing key from the token key. All nodes of a cluster share the token key, so they all derive the
    // same key.
    Ok((ring, UrlKey::derive_from_secret(token_key.secret())))
}

/// Like `open`, but never creates a key file.
pub(super) fn open_existing(config: &Config) -> Result<NodeKeys, StartError> {
    require_key_files_exist(config)?;
    open(config)
}

fn require_key_files_exist(config: &Config) -> Result<(), StartError> {
    for path in [config.token_key_file(), config.admin_key_file()] {
        drop(KeyFile::load(&path)?);
    }
    Ok(())
}

/// Returns a fingerprint of the keys that all nodes of a cluster must share, so that one node's tokens are valid on
/// every other.
pub(super) fn shared_keys_fingerprint(config: &Config) -> Result<String, StartError> {
    let ids = [config.token_key_file(), config.admin_key_file()].map(|path| KeyFile::load(&path).map(|key| key.id()));
    let [token, admin] = ids;
    Ok(format!("{}{}", token?, admin?))
}

fn open_key_file(path: &Path, dev: bool) -> Result<KeyFile, StartError> {
    if dev {
        return Ok(KeyFile::load_or_create(path, true)?);
    }
    let key = KeyFile::load(path)?;
    if key.is_dev() {
        return Err(StartError::new(
            format!("key file {} was created by --dev", path.display()),
            "remove that file and create a key with: skein config init-keys --data-dir DIR",
        ));
    }
    Ok(key)
}

/// Checks the files that a configuration refers to, such as certificates, keys and push credentials, without creating
/// or changing any. Returns the key files that do not exist yet. Anything else that would prevent startup is an error.
pub fn check_files(config: &Config) -> Result<Vec<PathBuf>, StartError> {
    inspect_files(config).map(|report| report.missing)
}

/// Checks the same files as [`check_files`] does, and also returns warnings about them.
pub fn inspect_files(config: &Config) -> Result<ConfiguredFilesReport, StartError> {
    let certificates = Certificates::load(&config.tls, &config.cluster.tls)?;
    let mut warnings = certificates.warnings();
    warnings.extend(peer_address_mismatch(config));
    Ok(ConfiguredFilesReport {
        missing: check_keys_and_secrets(config)?,
        warnings,
        certificates: certificates.reports(),
    })
}

fn check_keys_and_secrets(config: &Config) -> Result<Vec<PathBuf>, StartError> {
    // Skip the key files in dev mode and on a standalone gateway. A standalone gateway signs no tokens, so it needs
    // none.
    if config.dev || !config.has_role(RoleName::Core) {
        return Ok(Vec::new());
    }
    drop(open_providers(config)?);
    drop(WebhookClients::open(config, Arc::new(SystemClock), &Default::default())?);
    drop(before_send::open(config, Arc::new(SystemClock), &Credentials::default())?);
    drop(super::providers::call_access(config, &Credentials::default())?);
    drop(open_issuers(config, Arc::new(SystemClock))?);
    let mut missing = Vec::new();
    let retired = Some(config.auth.retired_token_key_file.clone()).filter(|path| !path.as_os_str().is_empty());
    for path in [config.token_key_file(), config.admin_key_file()].into_iter().chain(retired) {
        match KeyFile::load(&path) {
            Err(KeyError::Missing { .. }) => missing.push(path),
            Err(other) => return Err(other.into()),
            Ok(_) => drop(open_key_file(&path, false)?),
        }
    }
    Ok(missing)
}

/// Creates a dev node's two keys in a directory, keeping any that exist.
pub fn create_dev_keys(dir: &Path) -> Result<(), StartError> {
    for path in [token_key_path(dir), admin_key_path(dir)] {
        KeyFile::load_or_create(&path, true)?;
    }
    Ok(())
}

/// Creates a node's token key and admin key in a data directory, keeping any that exist. Returns the files created.
pub fn create_keys(data_dir: &Path) -> Result<Vec<PathBuf>, StartError> {
    let mut made = Vec::new();
    for path in [token_key_path(data_dir), admin_key_path(data_dir)] {
        match KeyFile::load(&path) {
            Err(KeyError::Missing { .. }) => made.push(KeyFile::create(&path, false)?.path().to_path_buf()),
            Err(other) => return Err(other.into()),
            Ok(_) => {}
        }
    }
    Ok(made)
}
