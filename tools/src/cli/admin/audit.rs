//! `skein audit`: lists the audit log of administrative actions.

use std::collections::BTreeMap;
use std::time::{SystemTime, UNIX_EPOCH};

use clap::Args;
use gateway::wire::operation::Operation;
use gateway::wire::proto;
use serde::Serialize;

use crate::common::admin::{AdminArgs, connect};
use crate::common::exit::Failure;
use crate::common::output::{GlobalOptions, Printer, Row};
use crate::common::time::time;

/// Arguments of `skein audit`.
#[derive(Args)]
#[command(after_help = "Examples:\n  \
    skein audit --data-dir ./skein-data\n  \
    skein audit --actor key:shop --operation user.mint_tokens --data-dir ./skein-data\n  \
    skein audit --all --since 2026-01-01T00:00:00Z -o json --admin-key admin.pem --server 10.0.0.5:7400")]
pub struct AuditArgs {
    /// Number of entries to list, newest first
    #[arg(long, value_name = "N", default_value_t = 50, value_parser = clap::value_parser!(u32).range(1..))]
    limit: u32,
    /// List every matching entry
    #[arg(long, conflicts_with = "limit")]
    all: bool,
    /// List only this operation, such as account.disable; repeat for several
    #[arg(long = "operation", value_name = "NAME")]
    operations: Vec<String>,
    /// List only this actor: "admin" for the admin key, or "key:NAME" for a service key
    #[arg(long)]
    actor: Option<String>,
    /// List only entries from this time on, in RFC 3339 format
    #[arg(long, value_name = "TIME", value_parser = crate::common::args::time)]
    since: Option<SystemTime>,
    #[command(flatten)]
    admin: AdminArgs,
}

#[derive(Serialize)]
struct EntryRow {
    number: u64,
    time: String,
    actor: String,
    operation: String,
    outcome: String,
    node: u64,
    details: BTreeMap<String, String>,
}

impl Row for EntryRow {
    const COLUMNS: &'static [&'static str] = &["number", "time", "actor", "operation", "outcome", "node", "details"];

    fn cells(&self) -> Vec<String> {
        let details: Vec<String> = self.details.iter().map(|(name, value)| format!("{name}={value}")).collect();
        let (actor, operation, outcome) = (self.actor.clone(), self.operation.clone(), self.outcome.clone());
        vec![
            self.number.to_string(),
            self.time.clone(),
            actor,
            operation,
            outcome,
            self.node.to_string(),
            details.join(" "),
        ]
    }
}

impl From<proto::AuditEntry> for EntryRow {
    fn from(entry: proto::AuditEntry) -> EntryRow {
        let proto::AuditEntry { number, time_ms, actor, operation, details, outcome, node } = entry;
        let details = details.into_iter().map(|detail| (detail.name, detail.value)).collect();
        EntryRow { number, time: time(time_ms), actor, operation, outcome, node, details }
    }
}

/// Runs `skein audit`.
pub async fn run(args: AuditArgs, globals: &GlobalOptions, printer: &mut Printer) -> Result<(), Failure> {
    let (connection, _) = connect(&args.admin, globals).await?;
    let since = args.since.and_then(|since| since.duration_since(UNIX_EPOCH).ok()).unwrap_or_default();
    let mut request = proto::ListAuditEntries {
        operations: args.operations,
        actor: args.actor.unwrap_or_default(),
        since_ms: since.as_millis() as u64,
        ..Default::default()
    };
    let wanted = if args.all { u32::MAX } else { args.limit };
    let mut rows: Vec<EntryRow> = Vec::new();
    loop {
        request.limit = wanted - rows.len() as u32;
        let page: proto::AuditEntries = connection.call(Operation::ListAuditEntries, &request).await?;
        if request.before == 0 {
            warn_if_incomplete(&page);
        }
        rows.extend(page.entries.into_iter().map(EntryRow::from));
        request.before = page.next_before;
        if request.before == 0 || rows.len() as u32 >= wanted {
            return printer.list(&rows);
        }
    }
}

fn warn_if_incomplete(page: &proto::AuditEntries) {
    if page.needs_upgrade {
        eprintln!("warning: the cluster stores no audit entries below format level 5; run `skein cluster upgrade`");
    }
    if page.stale {
        eprintln!("warning: the node cannot reach the audit log's leader, so the newest entries may be missing");
    }
}
