//! `skein import --from plain`: imports another system's history from JSON or CSV that an SQL query can produce.
//!
//! ```text
//! files --read, slack--> rows --entry--> lines --stage--> SQLite --resolve, names--> tables --items--> merge
//! ```
//!
//! Invariants:
//!
//! - The destination is not touched until the whole input is checked.
//! - A line with a problem stops the import. With `--skip-invalid`, it is reported and left out instead.
//! - Memory use does not depend on the input: everything that grows with it is in the staging database.

use std::path::PathBuf;

use anyhow::{Context, anyhow};
use gateway::config::Config;
use rusqlite::Connection;

use super::merge::model::{Action, Event, Item};
use super::merge::{Destination, Merger};
use crate::common::exit::{Failure, Outcome};
use crate::common::output::{Format, GlobalOptions, Printer};
use crate::common::progress::Progress;

mod attachments;
mod entry;
mod fields;
mod inputs;
mod items;
mod key;
mod names;
mod read;
mod report;
mod resolve;
mod slack;
mod stage;
mod time;

use inputs::Inputs;
use items::Namespace;
use read::Dialect;
use report::{InputSummary, Report};
use time::NumericTimes;

/// Number of problems that an import lists before it gives up. A dry run lists them all.
const LISTED_PROBLEMS_MAX: usize = 20;

/// The arguments that only `--from plain` and `--from slack` take.
#[derive(clap::Args, Default, PartialEq)]
pub struct PlainArgs {
    /// With --from plain: further input files, such as one for each table
    #[arg(value_name = "MORE")]
    more: Vec<PathBuf>,
    /// Directory that holds the attached files [default: PATH.files; with --from plain, that of the input file]
    #[arg(long, value_name = "DIR")]
    pub(super) files: Option<PathBuf>,
    /// With --from plain: how texts are quoted, if the files do not show it
    #[arg(long, value_enum)]
    dialect: Option<Dialect>,
    /// With --from plain: what times mean that are only a number [default: Unix times from September 2001 on]
    #[arg(long, value_enum, value_name = "KIND")]
    numeric_times: Option<NumericTimes>,
    /// With --from plain or slack: leave out and report invalid lines, instead of importing nothing
    #[arg(long)]
    skip_invalid: bool,
    /// With --from plain or slack: give users the existing accounts of their names, whoever has registered them
    #[arg(long)]
    match_existing: bool,
    /// With --from plain or slack: name of the old system, to keep its ids apart from those of another
    #[arg(long, value_name = "NAME", value_parser = fields::id)]
    source: Option<String>,
    /// With --from plain or slack: the server's configuration file, for its limits and its media store
    #[arg(long, value_name = "FILE")]
    pub config: Option<PathBuf>,
}

/// The file that is named first.
pub enum Source {
    Plain(PathBuf),
    Slack(PathBuf),
}

/// Checks the input, and imports it if there is a destination. `config` has the limits to check it against.
pub fn run(
    source: Source,
    args: PlainArgs,
    config: &Config,
    destination: Option<Destination>,
    globals: &GlobalOptions,
) -> Outcome {
    let PlainArgs { more, files, dialect, numeric_times, skip_invalid, .. } = args;
    let (inputs, mut export) = match source {
        Source::Plain(path) => (Inputs { paths: [vec![path], more].concat(), files_dir: files, unit: "line" }, None),
        Source::Slack(path) if more.is_empty() && files.is_none() && dialect.is_none() && numeric_times.is_none() => {
            let export = slack::Export::open(&path).with_context(|| path.display().to_string())?;
            (export.inputs(), Some(export))
        }
        Source::Slack(_) => {
            return Err(Failure::Usage(
                "several files, --files, --dialect and --numeric-times need --from plain".into(),
            ));
        }
    };
    let (db, options) =
        (stage::create()?, stage::Options { config, skips_invalid: skip_invalid, dialect, numeric_times });
    let is_dry_run = destination.as_ref().is_none_or(Destination::is_dry_run);
    let loaded = match &mut export {
        Some(export) => export.load(&db, &inputs, options),
        None => stage::load(&db, &inputs, options),
    };
    let staged = loaded.and_then(|rows| resolve_staged(&db, rows, config, destination.is_none(), export.is_none()));
    let mut summary = check(&db, &inputs, staged, is_dry_run, skip_invalid)?;
    let Some(destination) = destination else { return Printer::new(globals).one(&summary) };

    let mut merger =
        Merger::open(destination, args.match_existing, globals, Box::new(move |position| inputs.locate(position)))?;
    let progress = Progress::begin(if is_dry_run { "compared" } else { "imported" }, summary.steps());
    items::for_each(&db, Namespace(args.source.as_deref()), &config.limits, &mut |item| {
        let is_step = !matches!(&item, Item::Event(Event { action, .. }) if !matches!(action, Action::Message(_)));
        progress.add(is_step.into());
        merger.add(item)
    })?;
    let mut merged = merger.finish()?;
    drop(progress);
    merged.left_out += summary.left_out;
    if !is_dry_run {
        return Printer::new(globals).one(&merged);
    }
    (summary.left_out, summary.would_import) = (merged.left_out, Some(merged));
    let mut printer = Printer::new(globals);
    printer.one(&summary)?;
    match summary.would_import.filter(|_| globals.output == Format::Table) {
        Some(merged) => printer.line("\nA real run would add or change:").and_then(|()| printer.one(&merged)),
        None => Ok(()),
    }
}

/// Prints the warnings and problems of the staged input. Fails unless the import may go on.
fn check(
    db: &Connection,
    inputs: &Inputs,
    staged: anyhow::Result<()>,
    is_dry_run: bool,
    skips_invalid: bool,
) -> Result<InputSummary, Failure> {
    if let Some(cause) = staged.as_ref().err().and_then(|error| error.downcast_ref::<rusqlite::Error>()) {
        return Err(anyhow!("cannot sort the input in a temporary file: {cause}; TMPDIR sets its directory").into());
    }
    let report = Report { db, inputs };
    let most = if is_dry_run || skips_invalid { usize::MAX } else { LISTED_PROBLEMS_MAX };
    report.print_warnings()?;
    report.print_problems(if skips_invalid && staged.is_ok() { "left out: " } else { "" }, most)?;
    staged?;
    let summary = report.summary()?;
    if summary.left_out == 0 || skips_invalid {
        return Ok(summary);
    }
    let problems = match summary.left_out {
        1 => "1 problem".to_owned(),
        count if count > most as u64 => format!("{count} problems, which --dry-run lists"),
        count => format!("{count} problems"),
    };
    Err(anyhow!("nothing was imported: the input has {problems}; correct the lines, or use --skip-invalid").into())
}

/// A sender without a member line may be a mistake only if a person has written the queries.
fn resolve_staged(
    db: &Connection,
    rows: u64,
    config: &Config,
    is_offline: bool,
    is_from_queries: bool,
) -> anyhow::Result<()> {
    anyhow::ensure!(rows > 0, "nothing was imported: the input has no rows");
    resolve::resolve(db)?;
    check_group_sizes(db, config.limits.group_members)?;
    if is_from_queries {
        resolve::warn_about_unlisted_senders(db)?;
    }
    if is_offline {
        resolve::warn_about_unknown_messages(db)?;
    }
    names::assign(db, &config.limits)
}

/// Nobody could join a group that is over the limit. No line is at fault, so `--skip-invalid` does not leave it out.
fn check_group_sizes(db: &Connection, members_max: u64) -> anyhow::Result<()> {
    let Some((group, members)) = resolve::largest_group(db)? else { return Ok(()) };
    anyhow::ensure!(
        members <= members_max,
        "nothing was imported: the group {group:?} has {members} members, but limits.group_members is {members_max}; \
         raise that limit in the file of --config, or for --live with `skein cluster set`"
    );
    Ok(())
}
