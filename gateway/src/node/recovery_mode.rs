//! Read-only recovery mode (`--read-around-damage`): a node that never modifies its data directory.

use std::path::Path;
use std::sync::Arc;

use futures::future::BoxFuture;
use logstore::{Journal, JournalDamage};
use sequencer::Sequencer;

use super::certificates::Certificates;
use super::checks::{check, require_matching_dev_mode};
use super::data_dir::HeldDataDir;
use super::error::{self, StartError};
use super::{DirectoryLock, Node, PreparedNode, journal_options, keys, sequencer_options, stored_shards};
use crate::config::Config;

impl Node {
    /// Serves the intact parts of a corrupt data directory, read-only. Nothing in it is written, removed or renamed.
    /// Corruption is logged, and reported by `/readyz` and `/status`.
    pub async fn start_around_damage(config: Config) -> Result<Node, StartError> {
        Node::start_recovery_mode_boxed(config).await
    }

    /// Returns a boxed future, like [`Node::start_boxed`], so that the whole server is not compiled again in every
    /// crate that awaits it.
    #[inline(never)]
    fn start_recovery_mode_boxed(config: Config) -> BoxFuture<'static, Result<Node, StartError>> {
        Box::pin(Node::open_in_recovery_mode(config))
    }

    async fn open_in_recovery_mode(config: Config) -> Result<Node, StartError> {
        check(&config)?;
        let lock = HeldDataDir::hold(&config.data_dir)?;
        let plan = stored_shards::load_memory_plan(config).await?;
        let config = plan.effective();
        let identity = lock.identity().clone();
        require_matching_dev_mode(&config, &identity)?;
        let keys = keys::open_existing(&config)?;
        // In recovery mode the node connects to no other node, so the cluster's certificates are needed only if it
        // accepts standalone gateways.
        let cluster_tls = config.core.listen.map(|_| config.cluster.tls.clone()).unwrap_or_default();
        let certificates = Certificates::load(&config.tls, &cluster_tls)?.start_expiry_monitor();
        let ready = PreparedNode::new(config, &plan, identity, DirectoryLock::Shared(lock), keys, certificates)?;
        let (journal, damage) = open_journal(&ready.config).await?;
        let options = sequencer_options(&ready.config, &ready.identity);
        let sequencer = Sequencer::open_around_damage(options, journal.clone(), damage).await;
        let sequencer = sequencer.map_err(|error| error::from_sequencer(error, &ready.config.data_dir))?;
        log_corruption(&sequencer, &ready.config.data_dir);
        ready.serve(journal, Arc::default(), sequencer).await
    }
}

async fn open_journal(config: &Config) -> Result<(Journal, JournalDamage), StartError> {
    let (disk, options) = (logstore::io::read_only(&config.data_dir), journal_options(config));
    let opening = tokio::task::spawn_blocking(move || Journal::open_around_damage(disk, options));
    let opened = opening
        .await
        .map_err(|panic| StartError::new(format!("opening the journal failed: {panic}"), "report this as a bug"))?;
    opened.map_err(|error| error::from_logstore(error, &config.data_dir))
}

fn log_corruption(sequencer: &Sequencer, data_dir: &Path) {
    for what in sequencer.damage() {
        tracing::error!(what, "the journal is damaged");
    }
    let shards = sequencer.local_replicas();
    for shard in &shards {
        for what in shard.troubles() {
            tracing::error!(shard = shard.id().0, what, "a shard is damaged");
        }
    }
    let is_sound = sequencer.damage().is_empty() && !shards.iter().any(|shard| shard.is_damaged());
    if is_sound {
        tracing::warn!(
            data_dir = %data_dir.display(),
            "no damage was found: restart without --read-around-damage to accept writes"
        );
    }
}
