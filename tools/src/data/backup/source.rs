//! What a restore reads: the chosen backup, opened and checked before anything is written.

use std::path::Path;
use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

use anyhow::{Context, ensure};
use clap::Args as ClapArgs;
use logstore::SegmentSet;
use logstore::id::TimeMs;
use sequencer::erased_again::Erased;
use sequencer::restore::access::KeptAccess;
use sequencer::restore::reshard::Resharding;
use sequencer::restore::sealed_metadata_of;
use sequencer::state::OwnRow;
use sequencer::{Level, ShardTable};

use super::catalog::Catalog;
use super::erased::KnownErasures;
use super::metadata::Save;
use super::restore_point::RestorePoint;
use super::store::{Store, with_remedy};
use crate::data::kept_access::{self, KeptAccessArgs};

/// The options that choose what is restored.
#[derive(ClapArgs, Default, PartialEq)]
pub(super) struct Selection {
    /// Number of the backup to restore [default: the newest]
    #[arg(long, value_name = "N", conflicts_with = "at")]
    save: Option<u64>,
    /// Restore everything up to this log time, and nothing later; UTC unless it has an offset
    #[arg(long, value_name = "TIME", value_parser = crate::common::args::time)]
    at: Option<SystemTime>,
    /// Divide the data into this many shards, from 1 to 4096 [default: the shards of the backup]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..=4096))]
    shards: Option<u16>,
    /// Restore a copy for testing, which sends no webhook or push notification, and deletes nothing from an S3 store
    #[arg(long)]
    trial: bool,
    #[command(flatten)]
    access: KeptAccessArgs,
}

/// A backup that is about to be restored.
pub(super) struct Source {
    pub(super) store: Store,
    /// The backup or, for a point-in-time restore, the base backup.
    pub(super) save: Save,
    pub(super) sets: Vec<Arc<SegmentSet>>,
    pub(super) moment: Option<RestorePoint>,
    pub(super) known: KnownErasures,
    /// The shards after the restore.
    pub(super) table: ShardTable,
    /// Whether they differ from the shards of the backup.
    pub(super) changes_shards: bool,
    pub(super) level: Level,
    pub(super) is_trial: bool,
    pub(super) kept: KeptAccess,
}

impl Selection {
    /// Formats these options after the location of the backups.
    pub(super) fn with_location(&self, path: &Path) -> String {
        let options = [
            self.save.map(|save| format!(" --save {save}")),
            self.time().map(|at| format!(" --at {}", crate::common::time::log_time(at))),
            self.shards.map(|shards| format!(" --shards {shards}")),
            self.trial.then(|| " --trial".into()),
            Some(kept_access::option_for(self.access.kept()).into()),
        ];
        format!("{}{}", path.display(), options.into_iter().flatten().collect::<String>())
    }

    fn time(&self) -> Option<TimeMs> {
        self.at.map(|at| TimeMs(at.duration_since(UNIX_EPOCH).map_or(0, |since| since.as_millis() as u64)))
    }
}

impl Source {
    pub(super) fn open(path: &Path, selection: &Selection) -> anyhow::Result<Source> {
        let store = Store::open(path)?;
        let catalog = Catalog::load(&store)?;
        let moment = selection.time().map(|at| RestorePoint::find_verified_restore_point(&store, &catalog, at));
        let moment = moment.transpose()?;
        let save = match &moment {
            Some(moment) => moment.base_backup().clone(),
            None => catalog.choose(selection.save).with_context(|| store.to_string())?.clone(),
        };
        if selection.save.is_none() {
            catalog.warn_about_other_clusters(&save);
        }
        let opened = store.sets(&save).and_then(|sets| Ok((own_rows(&sets)?, sets)));
        let (rows, sets) = opened.map_err(|error| with_remedy(error, save.save))?;
        let (known, is_trial) = (KnownErasures::of(&store, &catalog)?, selection.trial);
        let table = rows.first().context("the backup has no shards")?.shard_table();
        ensure!(table.live().eq(rows.iter().map(|own| own.shard)), "backup {} does not hold every shard", save.save);
        let level = rows.iter().map(|own| own.level).max().unwrap_or_default();
        let new_table = selection.shards.map(ShardTable::even).filter(|new| *new != table);
        let (changes_shards, table) = (new_table.is_some(), new_table.unwrap_or(table));
        let kept = selection.access.kept();
        let source = Source { store, save, sets, moment, known, table, changes_shards, level, is_trial, kept };
        if source.moment.is_none() {
            source.plan_resharding(&source.sets)?;
        }
        Ok(source)
    }

    /// Plans how the snapshot `sets` is divided, unless it keeps its shards.
    pub(super) fn plan_resharding(&self, sets: &[Arc<SegmentSet>]) -> anyhow::Result<Option<Resharding>> {
        let plan = self.changes_shards.then(|| Resharding::plan(sets, self.table.clone())).transpose();
        plan.with_context(|| {
            format!("cannot restore backup {} with --shards {}", self.save.save, self.table.live_count())
        })
    }

    /// What must be erased from one shard of the snapshot.
    pub(super) fn erasures(&self, set: &SegmentSet) -> anyhow::Result<Erased> {
        self.known.erasures_for_shard(self.save.history_id()?, set)
    }

    /// Names everything on which the restored data depends. Copies of a backup directory have the same description.
    pub(super) fn describe(&self) -> anyhow::Result<String> {
        let (Save { save, made, .. }, erased) = (&self.save, self.known.by_user());
        let mut hasher = blake3::Hasher::new();
        hasher.update(&serde_json::to_vec(&self.save)?).update(&[u8::from(self.changes_shards)]);
        for (user, asked) in &erased {
            hasher.update(&user.0.to_le_bytes()).update(&asked.0.to_le_bytes());
        }
        let at = self.moment.as_ref().map(|moment| format!(" up to {}", crate::common::time::log_time(moment.at)));
        let at = at.unwrap_or_default()
            + if self.is_trial { " as a trial" } else { "" }
            + kept_access::option_for(self.kept);
        let (shards, erased) = (self.table.live_count(), erased.len());
        let (hash, version) = (hasher.finalize().to_hex(), env!("CARGO_PKG_VERSION"));
        Ok(format!(
            "save {save} of {made}{at} ({shards} shards, {erased} erased users, hash {hash:.16}, skein {version})"
        ))
    }
}

/// Reads the row in which each shard describes itself.
pub(super) fn own_rows(sets: &[Arc<SegmentSet>]) -> anyhow::Result<Vec<OwnRow>> {
    let read = |set: &Arc<SegmentSet>| match sealed_metadata_of(set) {
        Some(own) => Ok(own),
        None => {
            set.verify()?;
            anyhow::bail!("the backup has no data for shard {}", set.manifest().shard())
        }
    };
    sets.iter().map(read).collect()
}
