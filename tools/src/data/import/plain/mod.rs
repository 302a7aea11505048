//! `skein import --from plain`: imports another system's history from JSON or CSV that an SQL query can produce.
//!
//! ```text
//! files --read--> rows --entry--> lines --stage--> SQLite --resolve, names--> tables --items--> merge
//! ```
//!
//! Invariants:
//!
//! - The destination is not touched until the whole input is checked.
//! - A line with a problem stops the import. With `--skip-invalid`, it is reported and left out instead.
//! - Memory use does not depend on the input: everything that grows with it is in the staging database.

use std::path::PathBuf;

use anyhow::anyhow;
use gateway::config::Config;
use rusqlite::Connection;

use super::merge::model::{Action, Event, Item};
use super::merge::{Destination, Merger};
use crate::common::exit::{Failure, Outcome};
use crate::common::output::{GlobalOptions, Printer};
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
mod stage;

use inputs::Inputs;
use items::Namespace;
use report::{InputSummary, Report};

/// Number of problems that an import lists before it gives up. A dry run lists them all.
const LISTED_PROBLEMS_MAX: usize = 20;

/// The arguments that only `--from plain` takes.
#[derive(clap::Args, Default, PartialEq)]
pub struct PlainArgs {
    /// With --from plain: further input files, such as one for each table
    #[arg(value_name = "MORE")]
    more: Vec<PathBuf>,
    /// With --from plain: directory that holds the attached files [default: that of the input file]
    #[arg(long, value_name = "DIR")]
    files: Option<PathBuf>,
    /// With --from plain: leave out and report invalid lines, instead of importing nothing
    #[arg(long)]
    skip_invalid: bool,
    /// With --from plain: give users the existing accounts of their names, whoever has registered them
    #[arg(long)]
    match_existing: bool,
    /// With --from plain: name of the old system, to keep its ids apart from those of another
    #[arg(long, value_name = "NAME", value_parser = fields::id)]
    source: Option<String>,
    /// With --from plain: the server's configuration file, for its limits and its media store
    #[arg(long, value_name = "FILE")]
    pub config: Option<PathBuf>,
}

/// Checks the input, and imports it if there is a destination. `config` has the limits to check it against.
pub fn run(
    path: PathBuf,
    args: PlainArgs,
    config: &Config,
    destination: Option<Destination>,
    globals: &GlobalOptions,
) -> Outcome {
    let inputs = Inputs { paths: [vec![path], args.more].concat(), files_dir: args.files };
    let db = stage::create()?;
    let summary = check(&db, &inputs, config, destination.is_none(), args.skip_invalid)?;
    let Some(destination) = destination else { return Printer::new(globals).one(&summary) };

    let mut merger =
        Merger::open(destination, args.match_existing, globals, Box::new(move |position| inputs.locate(position)))?;
    let progress = Progress::begin("imported", summary.steps());
    items::for_each(&db, Namespace(args.source.as_deref()), &config.limits, &mut |item| {
        let is_step = !matches!(&item, Item::Event(Event { action, .. }) if !matches!(action, Action::Message(_)));
        progress.add(is_step.into());
        merger.add(item)
    })?;
    let mut merged = merger.finish()?;
    drop(progress);
    merged.left_out += summary.left_out;
    Printer::new(globals).one(&merged)
}

/// Stages and checks the input, and prints its warnings and problems. Fails unless the import may go on.
fn check(
    db: &Connection,
    inputs: &Inputs,
    config: &Config,
    is_dry_run: bool,
    skips_invalid: bool,
) -> Result<InputSummary, Failure> {
    let staged = stage_and_resolve(db, inputs, config, is_dry_run, skips_invalid);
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

fn stage_and_resolve(
    db: &Connection,
    inputs: &Inputs,
    config: &Config,
    is_dry_run: bool,
    skips_invalid: bool,
) -> anyhow::Result<()> {
    let rows = stage::load(db, inputs, config, skips_invalid)?;
    anyhow::ensure!(rows > 0, "nothing was imported: the input has no rows");
    resolve::resolve(db)?;
    if is_dry_run {
        resolve::warn_about_unknown_messages(db)?;
    }
    names::assign(db, &config.limits)
}
