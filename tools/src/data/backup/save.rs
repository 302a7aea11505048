//! `skein backup save`: adds a consistent snapshot of a running cluster to a store.
//!
//! Invariants:
//!
//! - A store does not pass from one cluster to another silently. An empty server's nightly saves would otherwise
//!   displace those of the server that it has replaced.
//! - An export never replaces a backup.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use anyhow::bail;
use clap::Args as ClapArgs;
use gateway::config::Size;
use gateway::wire::operation::Operation;
use gateway::wire::proto::{CloseExport, ClosedExport};
use logstore::SegmentSet;

use super::catalog::Catalog;
use super::entries::{self, FetchOutcome};
use super::lock::Lock;
use super::media::{self, MediaStats, MissingMedia};
use super::metadata::Save;
use super::source::own_rows;
use super::store::Store;
use super::{BackupRow, bucket, fetch, points, prune, row, sample};
use crate::common::admin::{AdminArgs, connect};
use crate::common::exit::{Failure, Outcome};
use crate::common::output::{GlobalOptions, Printer, escape_controls};
use crate::data::export::{self, SnapshotOptions};

/// How much of the reused files a backup reads by default. That takes less than a minute at 100 MB/s.
pub const VERIFY_BYTES: Size = Size(4 << 30);

/// Arguments of `skein backup save`.
#[derive(ClapArgs)]
pub(super) struct Args {
    /// Backup directory, or s3://BUCKET/PREFIX
    #[arg(value_name = "PATH")]
    path: PathBuf,
    /// Make hard links instead of copies if PATH and --data-dir share a file system
    ///
    /// This takes no extra space, but does not protect against losing the disk.
    #[arg(long, requires = "data_dir")]
    link: bool,
    /// Leave out the media files
    #[arg(long)]
    no_media: bool,
    #[command(flatten)]
    missing: MissingMedia,
    /// Read about this much of the reused segments in full, and as much of the media files; or "all" [default: 4GiB]
    ///
    /// Consecutive backups read different files. The others are checked by their size and footer.
    #[arg(long, value_name = "SIZE", value_parser = sample::parse_budget)]
    verify: Option<Size>,
    /// Save even though PATH holds the backups of an unrelated cluster
    #[arg(long)]
    new_cluster: bool,
    /// Maximum time to wait for the node to write the snapshot to segment files, or for a running prune
    #[arg(long, value_name = "TIME", default_value = "1h", value_parser = crate::common::args::duration)]
    timeout: Duration,
    /// Client address of a fallback node to use if the backup fails, for example because its node is removed; may be
    /// repeated
    #[arg(long = "fallback-server", value_name = "ADDR")]
    fallback_servers: Vec<String>,
    #[command(flatten)]
    admin: AdminArgs,
}

/// What a snapshot is saved for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose {
    /// It joins the store's backups, with the log entries since the previous one if the node still has them.
    Backup { may_change_cluster: bool },
    /// It replaces the earlier export, and is refused if the store holds a backup.
    Export,
}

/// What a backup includes, and how it is taken.
pub struct SaveOptions {
    /// A data directory whose segment files are hard-linked, if possible.
    pub link: Option<PathBuf>,
    pub purpose: Purpose,
    pub has_media: bool,
    /// About how much of the reused files is read in full.
    pub verify: Size,
    /// Maximum time to wait for the snapshot.
    pub limit: Duration,
}

/// Takes a backup, trying the servers in turn until one completes it. Replicas have identical segment files, so each
/// attempt reuses the files that earlier attempts fetched.
pub(super) fn run(args: &Args, globals: &GlobalOptions, printer: &mut Printer) -> Outcome {
    if args.link && bucket::as_url(&args.path).is_some() {
        return Err(Failure::Usage("--link requires a backup directory, not an S3 store".into()));
    }
    let store = Store::open(&args.path)?;
    let options = SaveOptions {
        link: args.admin.data_dir.clone().filter(|_| args.link),
        purpose: Purpose::Backup { may_change_cluster: args.new_cluster },
        has_media: !args.no_media,
        verify: args.verify.unwrap_or(VERIFY_BYTES),
        limit: args.timeout,
    };
    let attempt =
        |globals: &GlobalOptions| save(&store, &args.admin, &options, globals).map(|saved| (saved, globals.clone()));
    let mut saved = attempt(globals);
    for server in &args.fallback_servers {
        let Err(failure) = saved else { break };
        eprintln!("skein: {}; continuing with {server}", fanout::text::escape_output(&failure.into_message()));
        saved = attempt(&GlobalOptions { server: Some(server.clone()), ..globals.clone() });
    }
    let (saved, globals) = saved?;
    printer.one(&saved)?;
    let missing = saved.missing_media_files();
    let problem = format!("the backup is saved, but lacks {missing} media files, which the next save tries again");
    args.missing.report((missing > 0).then_some(problem))?;
    report_to_cluster(&args.admin, &globals);
    Ok(())
}

/// Takes a consistent snapshot of a running node and adds it to the store.
pub fn save(
    store: &Store,
    admin: &AdminArgs,
    options: &SaveOptions,
    globals: &GlobalOptions,
) -> Result<BackupRow, Failure> {
    let (lock, number) = Lock::for_save(store, options.limit)?;
    let is_backup = options.purpose != Purpose::Export;
    if !is_backup {
        check_holds_only_exports(store)?;
    }
    let mut catalog = Catalog::load(store)?;
    catalog.unreadable.iter().for_each(|one| eprintln!("skein: warning: {}", escape_controls(&one.why)));
    // In an S3 bucket, a concurrent backup with a higher number may have finished already.
    catalog.saves.retain(|save| save.save < number);
    let snapshot = SnapshotOptions { every_shard: is_backup, limit: options.limit, can_restart: true };
    let (save, between, mut fetched) = export::read_snapshot(admin, globals, snapshot, |remote, sets| {
        let made = humantime::format_rfc3339_seconds(SystemTime::now()).to_string();
        let mut save = Save::new(number, made, remote.exported().history, remote.exported().dev, sets);
        check_cluster(store, &catalog.saves, &save, sets, options.purpose)?;
        let before = catalog.saves.last().filter(|before| is_backup && before.history == save.history);
        // Fetch the log entries before the segments: the open export keeps the segments from being deleted, but the
        // journal continues to discard old entries.
        let between = before.map(|before| entries::fetch(remote, store, before, &mut save)).transpose()?;
        Ok((save, between, fetch::fetch(remote, sets, store, number, options)?))
    })?;
    media::remove_list(store, number)?;
    let media = match options.has_media {
        true => media::fetch(store, &save, admin, globals, options, &mut fetched)?,
        false => MediaStats::default(),
    };
    lock.require_held()?;
    store.set_is_export(number, !is_backup)?;
    store.put(&save)?;
    catalog.saves.push(save.clone());
    if let Some(FetchOutcome::Missing(why)) = between {
        eprintln!("point-in-time restore is not possible between the previous backup and this one: {why}");
    }
    if !is_backup {
        prune::remove_before(store, &catalog, number, Some(&lock))?;
    }
    let points = points::range_added_by_newest(&catalog.saves);
    row(&save, fetched, media, points, if is_backup { "saved" } else { "exported" })
}

/// An export of a release before 0.5.0 cannot be told from a backup, so it counts as one.
fn check_holds_only_exports(store: &Store) -> anyhow::Result<()> {
    if let Some(backup) = store.numbers()?.into_iter().rfind(|save| !store.is_export(*save)) {
        bail!(
            "{store} holds backup {backup}, which an export would delete: export into another directory. If it is an \
             export of a release before 0.5.0, remove the directory first"
        );
    }
    Ok(())
}

/// Refuses or warns if the previous backup is of another cluster. A cluster that may have been restored or recovered from
/// it gets the warning: each of those raises the incarnation number.
fn check_cluster(
    store: &Store,
    earlier: &[Save],
    save: &Save,
    sets: &[Arc<SegmentSet>],
    purpose: Purpose,
) -> anyhow::Result<()> {
    let Purpose::Backup { may_change_cluster } = purpose else { return Ok(()) };
    let Some(last) = earlier.last().filter(|last| last.history != save.history) else { return Ok(()) };
    let is_known = earlier.iter().any(|one| one.history == save.history);
    let is_restored = own_rows(sets)?.iter().any(|own| own.incarnation > 1);
    let is_successor = is_restored && !gateway::data_dir::is_trial(save.history_id()?);
    let change = format!(
        "backup {} in {store} is of another cluster (history {}; this one has {})",
        last.save, last.history, save.history
    );
    if !(is_known || is_successor || may_change_cluster) {
        bail!(
            "{change}. If this server has lost its data, restore that backup. Otherwise save into another directory, or \
             add --new-cluster"
        );
    }
    eprintln!("skein: warning: {change}. A restore takes the newest backup, and a prune counts those of both");
    Ok(())
}

/// Tells the cluster that it has been saved, for the alert on overdue backups.
fn report_to_cluster(admin: &AdminArgs, globals: &GlobalOptions) {
    let report = async {
        let request = CloseExport { export: 0, saved: true };
        Ok(connect(admin, globals).await?.0.call::<ClosedExport>(Operation::CloseExport, &request).await?)
    };
    let reported: Result<_, Failure> =
        export::runtime().map_err(Failure::from).and_then(|runtime| runtime.block_on(report));
    if let Err(failure) = reported {
        let why = escape_controls(&failure.into_message()).to_string();
        eprintln!("skein: warning: the backup is saved, but the cluster has not recorded its time: {why}");
    }
}
