//! `skein import --live`: imports an export into a running cluster, where its conversations must be empty or absent.
//!
//! ```text
//! verify --> compare --> accounts --> hidden conversations --> records --> contacts --> reveal --> relations --> reports
//! ```
//!
//! Invariants:
//!
//! - Nothing is sent until the whole input is verified and found not to conflict with the cluster.
//! - Every import command is idempotent, and the same input has the same import id. Running an interrupted import again
//!   resumes it.
//! - Relation rows (each user's side of a 1:1 conversation) are sent last. Once the shard with a user's account has
//!   such a row, it treats the 1:1 conversation as open and never opens it again. So the row must not be sent while the
//!   conversation's import may still be aborted.

use std::fs::File;
use std::io::{BufReader, Read, Seek};

use anyhow::{Context, bail};
use gateway::client::Connection;
use hashbrown::HashSet;
use logstore::id::UserId;
use sequencer::{Import, ImportId, Level};
use serde::Serialize;

use super::fill::Erased;
use super::left_out::warn;
use crate::common::admin::{AdminArgs, connect};
use crate::common::exit::{Failure, Outcome};
use crate::common::output::{GlobalOptions, Printer, Row};
use crate::common::progress::Progress;
use crate::common::runtime::block_on;
use crate::data::jsonl::line::Line;
use crate::data::jsonl::read::Lines;
use crate::data::jsonl::verify::VerifiedExportSummary;

pub mod abort;
mod accounts;
mod compare;
mod sender;
mod steps;

use compare::{RemainingImport, check_format_level, compare};
use sender::Sender;
pub(super) use sender::encoded_import_len;

/// Summary of a live import.
#[derive(Serialize)]
struct LiveImportSummary {
    import: String,
    accounts: u64,
    accounts_made: u64,
    conversations: u64,
    conversations_there: u64,
    records: u64,
    records_sent: u64,
    dry_run: bool,
}

impl Row for LiveImportSummary {
    const COLUMNS: &'static [&'static str] = &[
        "import",
        "accounts",
        "accounts created",
        "conversations",
        "conversations present",
        "records",
        "records sent",
        "dry run",
    ];

    fn cells(&self) -> Vec<String> {
        let numbers = [
            self.accounts,
            self.accounts_made,
            self.conversations,
            self.conversations_there,
            self.records,
            self.records_sent,
        ];
        let dry_run = if self.dry_run { "yes" } else { "no" };
        let cells = [self.import.clone()].into_iter().chain(numbers.map(|number| number.to_string()));
        cells.chain([dry_run.to_owned()]).collect()
    }
}

/// The running cluster to import into.
pub struct Target<'a> {
    /// Location of the cluster's admin key.
    pub admin: AdminArgs,
    /// The cluster's address and connection options.
    pub globals: &'a GlobalOptions,
    /// If set, the import is only checked, and nothing in the cluster is changed.
    pub dry_run: bool,
}

impl Target<'_> {
    async fn connect(&self) -> Result<Connection, Failure> {
        Ok(connect(&self.admin, self.globals).await?.0)
    }
}

/// The verified input and the import plan, from which the import commands are generated.
struct ImportSource<'a> {
    verified: &'a VerifiedExportSummary,
    erased: &'a Erased,
    import: ImportId,
    plan: &'a RemainingImport,
    /// The accounts that the cluster has deleted. `None` below format level 10, where contacts cannot be imported.
    deleted: Option<HashSet<UserId>>,
}

/// Imports a verified input, without the bodies of erased messages.
pub fn run(
    input: &mut File,
    verified: &VerifiedExportSummary,
    erased: &Erased,
    target: &Target<'_>,
    printer: &mut Printer,
) -> Outcome {
    let import = derive_import_id(verified)?;
    let summary = block_on(async {
        let connection = target.connect().await?;
        let level = format_level(&connection).await?;
        check_format_level(verified, level)?;
        let plan = compare(input, verified, import, &connection).await?;
        warn_about_left_out(verified, &plan, level);
        let (mut erased, mut deleted) = (erased.clone(), None);
        if level >= Level::TENTH {
            deleted = Some(accounts::find_removed(&connection, verified, &plan.accounts_there, &mut erased).await?);
        }
        if !target.dry_run {
            let source = ImportSource { verified, erased: &erased, import, plan: &plan, deleted };
            send_import_commands(input, &source, &mut Sender::new(&connection)).await?;
        }
        Ok::<_, Failure>(LiveImportSummary {
            import: format!("{:032x}", import.0),
            accounts: verified.end.accounts,
            accounts_made: plan.accounts_new,
            conversations: verified.end.conversations,
            conversations_there: plan.complete_count(),
            records: verified.end.records,
            records_sent: plan.records_to_send,
            dry_run: target.dry_run,
        })
    })?;
    printer.one(&summary)
}

/// Returns the cluster's format level. The first release does not know the request.
pub(super) async fn format_level(connection: &Connection) -> Result<Level, Failure> {
    match connection.upgrade_cluster(&[], true).await {
        Err(error) if error.code() == Some(fanout::Code::UnknownOperation) => Ok(Level::FIRST),
        planned => Ok(planned?.from),
    }
}

fn warn_about_left_out(verified: &VerifiedExportSummary, plan: &RemainingImport, level: Level) {
    let inventory = &verified.inventory;
    warn("system logs", inventory.system_logs, "users do not see their earlier notifications");
    warn("identities for encryption", inventory.identities, "their users must set encryption up again");
    warn("service keys", inventory.service_keys, "create them again");
    warn("the list of erased users", verified.erased.len(), "a later import can add their messages");
    warn("the numbers of reports", inventory.reports, "each report gets the next free number");
    warn(
        "the passwords and settings of existing accounts",
        plan.accounts_there.len(),
        "they keep those that they have",
    );
    if level < Level::TENTH {
        let remedy = "a 1:1 that a block has closed stays closed; run `skein cluster upgrade`, and import again";
        warn("friends and blocks", inventory.contacts, remedy);
    }
}

/// Derives the import id from the input's hash, so that the same input has the same id.
fn derive_import_id(verified: &VerifiedExportSummary) -> anyhow::Result<ImportId> {
    let digits = verified.end.blake3.get(..32).context("the checksum must have 64 digits")?;
    Ok(ImportId(u128::from_str_radix(digits, 16)?))
}

async fn send_import_commands(
    input: &mut File,
    source: &ImportSource<'_>,
    sender: &mut Sender<'_>,
) -> Result<(), Failure> {
    let VerifiedExportSummary { last_record, last_user, .. } = *source.verified;
    sender.add(Import::Ids { last_record, last_user }).await?;
    sender.flush().await?;
    let mut steps = steps::InitialSteps::new(source.import, source.verified, source.plan);
    let mut lines = read_lines_before_records(input, source.verified)?;
    while let Some(line) = lines.next_line()? {
        for step in steps.of(line) {
            sender.add(step).await?;
        }
    }
    check_input_unchanged(&lines, source.verified)?;
    if let Some(step) = steps.finish() {
        sender.add(step).await?;
    }
    send_records(input, source, sender).await?;
    if let Some(deleted) = &source.deleted {
        send_command_per_line(input, source, sender, |line| accounts::contact_commands(line, source.verified, deleted))
            .await?;
    }
    // Send the final import command of each conversation. This makes the imported conversations visible. All
    // conversations on one shard become visible at the same time.
    let ends = steps::FinalSteps::new(source.import, source.verified, source.plan);
    send_command_per_line(input, source, sender, |line| ends.of(line)).await?;
    send_command_per_line(input, source, sender, steps::relation_to_command).await?;
    send_command_per_line(input, source, sender, |line| steps::report_to_command(line, source.erased)).await
}

/// Reads the input lines that precede the message records, and sends the import commands that `step` returns
/// for each line.
async fn send_command_per_line<S: IntoIterator<Item = Import>>(
    input: &mut File,
    source: &ImportSource<'_>,
    sender: &mut Sender<'_>,
    step: impl Fn(Line) -> S,
) -> Result<(), Failure> {
    let mut lines = read_lines_before_records(input, source.verified)?;
    while let Some(line) = lines.next_line()? {
        for step in step(line) {
            sender.add(step).await?;
        }
    }
    check_input_unchanged(&lines, source.verified)?;
    sender.flush().await
}

async fn send_records(input: &mut File, source: &ImportSource<'_>, sender: &mut Sender<'_>) -> Result<(), Failure> {
    let progress = Progress::begin("imported", source.plan.records_to_send);
    input.rewind()?;
    let mut lines = Lines::new(BufReader::with_capacity(super::BUFFER_BYTES, &*input));
    loop {
        match lines.next_line()?.context("the input was truncated after it was verified")? {
            Line::Record(record) if source.plan.lacks(&record) => {
                let step = steps::record(source.import, record, source.erased);
                sender.add(step.map_err(|what| lines.bad(what.into()))?).await?;
                progress.add(1);
            }
            Line::End(_) if lines.hash_of_previous_lines().to_hex().as_str() == source.verified.end.blake3 => break,
            Line::End(_) => return Err(input_changed_error().into()),
            _ => {}
        }
    }
    sender.flush().await
}

/// Returns a reader over the start of the export file, up to its first message record.
fn read_lines_before_records<'a>(
    input: &'a mut File,
    verified: &VerifiedExportSummary,
) -> anyhow::Result<Lines<BufReader<std::io::Take<&'a mut File>>>> {
    input.rewind()?;
    let head = input.take(verified.records_at);
    Ok(Lines::new(BufReader::with_capacity(super::BUFFER_BYTES, head)))
}

fn check_input_unchanged<R: std::io::BufRead>(
    lines: &Lines<R>,
    verified: &VerifiedExportSummary,
) -> anyhow::Result<()> {
    // Detect changes made to the input since it was verified, by comparing the hash of its leading lines. These are the
    // lines before the first record, or before the end line if the input has no records.
    if lines.hash_of_previous_lines() != verified.head_hash {
        bail!(input_changed_error());
    }
    Ok(())
}

fn input_changed_error() -> anyhow::Error {
    anyhow::anyhow!("the input has changed since it was verified")
}
