//! `skein import --live --abort`: removes what an interrupted import of this input has added.
//!
//! ```text
//! input --> verify --> query each conversation's progress --> remove members --> abandon and trim its records
//! ```
//!
//! Invariants: fully imported conversations stay; partly imported ones, which were never visible, are removed. The
//! abort can be interrupted and run again. Accounts and names stay, because each is imported in a single step.

use std::fs::File;

use sequencer::ImportId;
use serde::Serialize;

use super::compare::{RemainingImport, query_progress};
use super::sender::Sender;
use super::{Target, check_input_unchanged, derive_import_id, read_lines_before_records, steps};
use crate::common::exit::{Failure, Outcome};
use crate::common::output::{Printer, Row};
use crate::common::runtime::block_on;
use crate::data::jsonl::verify::VerifiedExportSummary;

/// A summary of aborting an import into a running cluster.
#[derive(Serialize)]
struct AbortSummary {
    import: String,
    conversations_given_up: u64,
    records_removed: u64,
    conversations_whole: u64,
    dry_run: bool,
}

impl Row for AbortSummary {
    const COLUMNS: &'static [&'static str] =
        &["import", "conversations aborted", "records removed", "conversations complete", "dry run"];

    fn cells(&self) -> Vec<String> {
        let counts = [self.conversations_given_up, self.records_removed, self.conversations_whole];
        let dry_run = if self.dry_run { "yes" } else { "no" };
        let cells = [self.import.clone()].into_iter().chain(counts.map(|count| count.to_string()));
        cells.chain([dry_run.to_owned()]).collect()
    }
}

/// Aborts an unfinished live import. The import is identified by its `input` file, which has already been verified.
pub fn run(input: &mut File, verified: &VerifiedExportSummary, target: &Target<'_>, printer: &mut Printer) -> Outcome {
    let import = derive_import_id(verified)?;
    let summary = block_on(async {
        let connection = target.connect().await?;
        let plan = query_progress(input, verified, import, &connection).await?;
        if !target.dry_run {
            let mut sender = Sender::new(&connection);
            send_abort_steps(input, verified, import, &plan, &mut sender).await?;
        }
        Ok::<_, Failure>(AbortSummary {
            import: format!("{:032x}", import.0),
            conversations_given_up: plan.unfinished().count() as u64,
            records_removed: plan.unfinished().map(|last| last.0).sum(),
            conversations_whole: plan.complete_count(),
            dry_run: target.dry_run,
        })
    })?;
    printer.one(&summary)
}

async fn send_abort_steps(
    input: &mut File,
    verified: &VerifiedExportSummary,
    import: ImportId,
    plan: &RemainingImport,
    sender: &mut Sender<'_>,
) -> Result<(), Failure> {
    let mut steps = steps::AbortSteps::new(import, plan);
    let mut lines = read_lines_before_records(input, verified)?;
    while let Some(line) = lines.next_line()? {
        for step in steps.of(line) {
            sender.add(step).await?;
        }
    }
    check_input_unchanged(&lines, verified)?;
    for step in steps.finish() {
        sender.add(step).await?;
    }
    sender.flush().await
}
