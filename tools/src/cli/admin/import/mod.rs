//! `skein user import`: creates accounts from a file.
//!
//! [`file`](mod@file) reads the import file as [`json`] or as a CSV [`table`], and [`plan`] asks the server to check
//! every account.
//!
//! Invariant: nothing is changed until the whole file has been read and checked.

use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};

use anyhow::{Context, anyhow};
use clap::Args as ClapArgs;
use gateway::client::Connection;
use serde::Serialize;

use self::entry::{AccountEntry, split_into_batches};
use self::plan::ImportPlan;
use crate::common::admin::{AdminArgs, connect};
use crate::common::exit::Failure;
use crate::common::output::{GlobalOptions, Printer, Row};

mod entry;
mod file;
mod json;
mod plan;
mod table;

/// Maximum number of problems in the input file to list when no account is imported.
const PROBLEMS_LISTED_MAX: usize = 100;

/// Arguments of `skein user import`.
#[derive(ClapArgs)]
pub struct Args {
    /// File of JSON lines, a JSON array or CSV, or `-` for standard input
    #[arg(value_name = "FILE")]
    file: PathBuf,
    /// Only check the file, and list what would be done
    #[arg(long)]
    dry_run: bool,
    /// Import the other accounts even if some are refused or duplicates; the exit code is still 3
    #[arg(long)]
    skip_refused: bool,
    /// Give users the existing accounts of their names, whoever has registered them
    #[arg(long)]
    match_existing: bool,
    #[command(flatten)]
    admin: AdminArgs,
}

#[derive(Serialize)]
struct AccountRow {
    name: String,
    /// The user's id. Empty in a dry run if the account does not exist yet.
    user: String,
}

impl Row for AccountRow {
    const COLUMNS: &'static [&'static str] = &["name", "user"];

    fn cells(&self) -> Vec<String> {
        vec![self.name.clone(), self.user.clone()]
    }
}

/// Runs `skein user import`.
pub async fn run(args: Args, globals: &GlobalOptions, printer: &mut Printer) -> Result<(), Failure> {
    let entries = read_accounts_from_path(&args.file)?;
    let (connection, _) = connect(&args.admin, globals).await?;
    let plan = ImportPlan::check(&connection, &entries, args.match_existing).await?;
    let mut refused = plan.problems.len();
    let listed = if args.skip_refused { refused } else { PROBLEMS_LISTED_MAX };
    plan.problems.iter().take(listed).for_each(|(entry, why)| print_account_problem(entry, why));
    if refused > 0 && !args.skip_refused {
        return Err(Failure::Refused(anyhow!(
            "{refused} of {} accounts were refused, so nothing was changed; correct the file, or use --skip-refused",
            entries.len()
        )));
    }
    if args.dry_run {
        print_plan(&plan, printer)?;
    } else {
        refused += import_accepted_accounts(&connection, &plan, args.match_existing, printer).await?;
        eprintln!("{} accounts imported or already present, {refused} refused", entries.len() - refused);
    }
    match refused {
        0 => Ok(()),
        refused => Err(Failure::Refused(anyhow!("{refused} accounts were refused"))),
    }
}

fn read_accounts_from_path(path: &Path) -> anyhow::Result<Vec<AccountEntry>> {
    if path == Path::new("-") {
        return file::read_accounts(io::stdin().lock()).context("standard input");
    }
    let opened = File::open(path).with_context(|| format!("cannot read {}", path.display()))?;
    file::read_accounts(opened).with_context(|| path.display().to_string())
}

fn print_plan(plan: &ImportPlan<'_>, printer: &mut Printer) -> Result<(), Failure> {
    for (entry, existing) in &plan.accepted {
        let user = existing.map(|user| user.to_string()).unwrap_or_default();
        printer.row(&AccountRow { name: entry.account.name.clone(), user })?;
    }
    printer.flush()?;
    let existing = plan.accepted.iter().filter(|(_, existing)| existing.is_some()).count();
    eprintln!("{} accounts would be created, {existing} already exist; nothing was changed", plan.new_accounts);
    Ok(())
}

/// Imports the accounts that passed the check. Returns how many the server still refused, for example because someone
/// has just registered a similar name.
async fn import_accepted_accounts(
    connection: &Connection,
    plan: &ImportPlan<'_>,
    match_existing: bool,
    printer: &mut Printer,
) -> Result<usize, Failure> {
    let (mut imported, mut refused) = (0, 0);
    for batch in split_into_batches(plan.accepted.iter().map(|(entry, _)| *entry)) {
        let accounts = batch.iter().map(|entry| entry.account.clone()).collect();
        let answer = connection.import_accounts(accounts, match_existing).await;
        let (users, refusals) =
            answer.with_context(|| format!("stopped after {imported} accounts; run the command again to resume"))?;
        (imported, refused) = (imported + users.len(), refused + refusals.len());
        for user in users {
            printer.row(&AccountRow { name: user.name, user: user.id.to_string() })?;
        }
        for (entry, refusal) in refusals.iter().filter_map(|(at, refusal)| Some((batch.get(*at)?, refusal))) {
            print_account_problem(entry, &refusal.to_string());
        }
    }
    printer.flush()?;
    Ok(refused)
}

fn print_account_problem(entry: &AccountEntry, why: &str) {
    eprintln!("skein: line {}: account {:?}: {why}", entry.line, entry.account.name);
}
