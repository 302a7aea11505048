//! `skein debug bundle`: a directory of text files that describe a node, to attach to a bug report.
//!
//! Invariants:
//!
//! - No file of the node is copied, so the bundle has no key, message or account.
//! - A setting is included only if it is known to be harmless (`redaction`).
//! - A part that cannot be collected is named in `missing.txt`, and the other parts are still written.

mod machine;
mod redaction;

use std::io::Write;
use std::path::{Path, PathBuf};

use anyhow::{Context, anyhow};
use clap::{Args as ClapArgs, Subcommand};
use logstore::io::private;
use serde::Serialize;

use super::check::{CHECKS_THAT_QUOTE_SETTINGS, Verdict, check_everything};
use super::local_node::LocalNode;
use crate::cli::config::SourceArgs;
use crate::common::exit::Outcome;
use crate::common::output::{GlobalOptions, Printer, Row};
use crate::common::runtime::block_on;

/// The HTTP pages to fetch from a running process, each with its file name in the diagnostics bundle.
const PAGES: [(&str, &str); 4] = [
    ("status.json", "/status"),
    ("readyz.json", "/readyz"),
    ("ipconf.json", "/v1/ipconf"),
    ("metrics.txt", "/metrics"),
];

/// Arguments of `skein debug`.
#[derive(ClapArgs)]
#[command(after_help = "Examples:\n  skein debug bundle --config skein.toml --out bundle")]
pub struct Args {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Write a node's settings, status and metrics to a new directory, without secrets or messages
    #[command(
        after_help = "Examples:\n  skein debug bundle --config skein.toml --out bundle && tar czf bundle.tgz bundle"
    )]
    Bundle(BundleArgs),
}

#[derive(ClapArgs)]
struct BundleArgs {
    #[command(flatten)]
    sources: SourceArgs,
    /// Directory to create
    #[arg(long, value_name = "DIR")]
    out: PathBuf,
}

/// One file of the diagnostics bundle: its name, and either its contents or the error that prevented collecting them.
type Part = (&'static str, anyhow::Result<Vec<u8>>);

#[derive(Serialize)]
struct FileRow {
    file: PathBuf,
    bytes: usize,
}

impl Row for FileRow {
    const COLUMNS: &'static [&'static str] = &["file", "bytes"];

    fn cells(&self) -> Vec<String> {
        vec![self.file.display().to_string(), self.bytes.to_string()]
    }
}

/// Runs `skein debug`.
pub fn run(args: Args, globals: &GlobalOptions) -> Outcome {
    let Command::Bundle(BundleArgs { sources, out }) = args.command;
    let config = sources.load()?;
    if out.symlink_metadata().is_ok() {
        return Err(anyhow!("{} already exists; give a new directory with --out", out.display()).into());
    }
    let parts = block_on(async { Ok(collect_parts(&LocalNode::inspect_local_node(config).await?).await) })?;
    Printer::new(globals).list(&write_parts(&out, parts)?)
}

async fn collect_parts(node: &LocalNode) -> Vec<Part> {
    let mut parts: Vec<Part> = vec![
        ("checks.json", checks_without_quoted_settings(node)),
        ("config.json", redaction::config_json_without_secrets(&node.config).and_then(|config| to_json(&config))),
        ("cluster.json", node.cluster.as_ref().map_err(|why| anyhow!("{why}")).and_then(to_json)),
        ("system.txt", Ok(machine::describe_system().into_bytes())),
    ];
    if node.directory.is_some() {
        parts.push(("files.txt", machine::list_files(&node.config.data_dir).map(String::into_bytes)));
    }
    for (name, path) in PAGES {
        let not_running = || Err(anyhow!("the node is not running, or does not answer"));
        parts.push((name, if node.status.is_some() { node.page(path).await } else { not_running() }));
    }
    parts
}

fn checks_without_quoted_settings(node: &LocalNode) -> anyhow::Result<Vec<u8>> {
    let mut findings = check_everything(node);
    for finding in &mut findings {
        if finding.result != Verdict::Ok && CHECKS_THAT_QUOTE_SETTINGS.contains(&finding.check) {
            finding.detail = "left out, because it may quote a secret; run skein check".into();
        }
    }
    to_json(&findings)
}

fn to_json(value: &impl Serialize) -> anyhow::Result<Vec<u8>> {
    Ok(serde_json::to_vec_pretty(value)?)
}

fn write_parts(directory: &Path, parts: Vec<Part>) -> anyhow::Result<Vec<FileRow>> {
    private::create_dir_all(directory).with_context(|| format!("cannot create {}", directory.display()))?;
    let (mut rows, mut missing) = (Vec::new(), String::new());
    for (name, contents) in parts {
        match contents {
            Ok(contents) => rows.push(write_file(directory.join(name), &contents)?),
            Err(why) => missing += &format!("{name}: {why:#}\n"),
        }
    }
    if !missing.is_empty() {
        rows.push(write_file(directory.join("missing.txt"), missing.as_bytes())?);
    }
    Ok(rows)
}

fn write_file(file: PathBuf, contents: &[u8]) -> anyhow::Result<FileRow> {
    let written = private::create(&file).and_then(|mut opened| opened.write_all(contents));
    written.with_context(|| format!("cannot write {}", file.display()))?;
    Ok(FileRow { file, bytes: contents.len() })
}
