//! `skein server --restore`: gives a backup to a node that founds a cluster from it. See [`gateway::node::restore`].

use std::path::PathBuf;
use std::sync::Arc;

use clap::Args as ClapArgs;
use gateway::config::{Config, RoleName};
use gateway::node::restore::{self, Backup, Role, Share};

use super::restore::{describe_missing_media, media_dir_of};
use super::share;
use super::source::{Selection, Source};
use crate::common::exit::Failure;

/// The options of `skein server` that restore a backup.
#[derive(ClapArgs)]
pub struct RestoreArgs {
    /// Found a new cluster from this backup directory or s3://BUCKET/PREFIX; each node restores only its share
    #[arg(long, value_name = "PATH", conflicts_with = "read_around_damage")]
    restore: Option<PathBuf>,
    /// With --restore, on the first node: the number of nodes; the others use --join
    #[arg(long, value_name = "N", requires = "restore", conflicts_with = "join")]
    nodes: Option<u16>,
    /// With --nodes: place each shard on this many of them, 3 or 5 [default: every node holds every shard]
    #[arg(long, value_name = "N", requires = "nodes", conflicts_with = "join")]
    replicas: Option<u8>,
    /// With --restore: start even if the backup lacks media files
    #[arg(long, requires = "restore")]
    allow_missing_media: bool,
    #[command(flatten)]
    selection: Selection,
}

impl RestoreArgs {
    /// Opens the backup, unless there is nothing to restore. Do not call this, or drop its result, on an async worker.
    pub fn open(&self, config: &Config) -> Result<Option<(Role, Backup)>, Failure> {
        let Some(path) = &self.restore else {
            let stray = || {
                Failure::Usage(
                    "--save, --at, --shards, --trial, --keep-sessions and --keep-keys require --restore".into(),
                )
            };
            return (self.selection == Selection::default()).then_some(None).ok_or_else(stray);
        };
        let role = self.role(config).map_err(|why| Failure::Usage(why.into()))?;
        let request = self.selection.with_location(path);
        if let Some(time) = restore::finished_at(&config.data_dir, &request)? {
            let dir = config.data_dir.display();
            eprintln!("skein: warning: --restore is ignored, because {dir} was already restored at {time}");
            return Ok(None);
        }
        let source = Source::open(path, &self.selection)?;
        if source.save.dev != config.dev {
            let with = if source.save.dev { "with" } else { "without" };
            return Err(Failure::Usage(format!("the backup was made {with} --dev, so restore it {with} --dev")));
        }
        Ok(Some((role, backup_of(source, request, config, self.allow_missing_media)?)))
    }

    fn role(&self, config: &Config) -> Result<Role, &'static str> {
        match self.nodes {
            _ if !config.has_role(RoleName::Core) => Err("a standalone gateway stores nothing: omit --restore"),
            Some(nodes) => Ok(Role::First { nodes, replicas: self.replicas }),
            None if config.cluster.join.is_empty() => {
                Err("--restore needs --nodes on the first node, and --join on the others")
            }
            None => Ok(Role::Joining),
        }
    }
}

fn backup_of(source: Source, request: String, config: &Config, allows_missing: bool) -> anyhow::Result<Backup> {
    let (dir, media_dir) = (config.data_dir.clone(), media_dir_of(config));
    Ok(Backup {
        request,
        description: source.describe()?,
        history: source.save.history_id()?,
        is_trial: source.is_trial,
        kept: source.kept,
        level: source.level,
        table: source.table.clone(),
        write_share: Arc::new(move |share: &Share| {
            let restored = share::write(&source, share, &dir, &media_dir).map_err(|error| format!("{error:#}"))?;
            match describe_missing_media(restored.media, &media_dir) {
                None => {}
                Some(lacks) if allows_missing => tracing::warn!("this node {lacks}"),
                Some(lacks) => return Err(format!("this node {lacks}; --allow-missing-media accepts that")),
            }
            Ok(restored.digests)
        }),
    })
}
