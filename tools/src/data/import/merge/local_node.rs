//! Runs a private node on a data directory for the duration of an import.
//!
//! Invariant: the node listens only on free loopback ports, with keys that are discarded afterwards.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use anyhow::{Context, bail};
use gateway::config::{Config, Size, Sources, admin_key_path, load, token_key_path};
use gateway::data_dir::{DataDirError, HeldDataDir, Identity, owner_of_this_process};
use gateway::new_data_dir::NewDataDir;
use gateway::node::{Node, create_keys};
use tempfile::TempDir;

use crate::common::admin::AdminArgs;

const MIB: u64 = 1 << 20;
const ANY_LOOPBACK_PORT: ([u8; 4], u16) = ([127, 0, 0, 1], 0);

pub struct LocalNode {
    node: Node,
    _keys: TempDir,
}

impl LocalNode {
    /// Starts the node, and creates the directory if it is absent or empty. `file` is the server's configuration.
    pub async fn start(
        path: &Path,
        dev: bool,
        shards: Option<u16>,
        file: Option<PathBuf>,
    ) -> anyhow::Result<LocalNode> {
        let known = existing_identity(path)?;
        let dev = dev || known.as_ref().is_some_and(|identity| identity.dev);
        let (environment, _) = crate::common::variables::environment();
        let server = load(&Sources { dev, file, environment, flags: Vec::new() })?;
        let keys = tempfile::tempdir().context("cannot create a temporary directory")?;
        create_keys(keys.path())?;
        let mut config = private_config(server, path, keys.path());
        config.shards = shards.unwrap_or(config.shards);
        if known.is_none() {
            let now = humantime::format_rfc3339_seconds(SystemTime::now()).to_string();
            NewDataDir::begin(path, &owner_of_this_process(config.listen, &now))?.finish(dev, &now, None)?;
            crate::common::output::warn_if_exposed(path);
        }
        let node = Node::start(config).await?;
        let count = node.sequencer().handles().len();
        if shards.is_some_and(|asked| usize::from(asked) != count) {
            eprintln!("skein: warning: --shards is ignored: {} already has {count}", path.display());
        }
        Ok(LocalNode { node, _keys: keys })
    }

    pub fn address(&self) -> SocketAddr {
        self.node.client_addr()
    }

    pub fn admin(&self) -> AdminArgs {
        AdminArgs { data_dir: None, admin_key: Some(self.node.admin_key_file()) }
    }

    pub async fn stop(self) {
        self.node.drain().await;
    }
}

fn existing_identity(path: &Path) -> anyhow::Result<Option<Identity>> {
    match HeldDataDir::hold(path) {
        Ok(held) if held.identity().key.is_some() => {
            bail!("{} belongs to a node of a cluster: start the cluster, and add --live", path.display())
        }
        Ok(held) => Ok(Some(held.identity().clone())),
        Err(DataDirError::NotANodes { .. }) => Ok(None),
        Err(error @ DataDirError::InUse { .. }) => bail!("{error}: add --live to import into a running node"),
        Err(error) => Err(error.into()),
    }
}

/// Takes from the server's configuration only the settings that decide what is stored, and where.
fn private_config(server: Config, data_dir: &Path, keys: &Path) -> Config {
    let Config { dev, shards, media, limits, journal, webhook, .. } = server;
    let (listen, http) = (ANY_LOOPBACK_PORT.into(), ANY_LOOPBACK_PORT.into());
    let data_dir = data_dir.into();
    let mut config = Config {
        dev,
        data_dir,
        listen,
        http,
        shards,
        media,
        limits,
        journal,
        webhook,
        web: false,
        ..Config::default()
    };
    config.media.url.clear();
    config.auth.registration = gateway::config::Registration::Closed;
    (config.auth.token_key_file, config.auth.admin_key_file) = (token_key_path(keys), admin_key_path(keys));
    // Buffers and caches are small, so that a large import takes no more memory than a modest one.
    config.journal.tail_cache_bytes = Size(4 * MIB);
    config.sequencer.tail_bytes = Size(MIB);
    config.sequencer.seal_bytes = Size(4 * MIB);
    config.sequencer.row_cache_bytes = Size(8 * MIB);
    config.sequencer.block_cache_bytes = Size(4 * MIB);
    if !config.journal.keep_for_backups {
        config.journal.file_bytes = Size(16 * MIB);
    }
    config
}
