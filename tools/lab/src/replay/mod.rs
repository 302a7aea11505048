//! `skein replay`: sends a chat file's messages as their senders over the client protocol, and verifies the result.
//!
//! `Chat` parses the file, `schedule` decides which messages may be sent, and `player` is one user's connection.
//! `driver` is the event loop over all players, `receive` checks the server's frames, and `member_view` tracks what a member
//! has received.

use std::io::IsTerminal;
use std::path::{Path, PathBuf};

use anyhow::Context;
use clap::Args as ClapArgs;
use indicatif::{ProgressBar, ProgressStyle};
use logstore::id::ConversationId;

use crate::common::admin::AdminArgs;
use crate::common::exit::{Failure, Outcome};
use crate::common::output::{Format, GlobalOptions, print_speeds};
use crate::load::accounts;
use crate::load::chat::Chat;
use crate::platform::require_linux;
use driver::{DriverError, Phase, ProgressObserver, ReplayDriver};
pub use report::Report;

mod driver;
mod member_view;
mod player;
mod receive;
mod report;
mod schedule;

/// Arguments of `skein replay`.
#[derive(ClapArgs, Clone, Debug)]
#[command(after_help = "Examples:\n  \
    skein replay chat.jsonl.gz --data-dir ./skein-data\n  \
    skein replay chat.jsonl --rate 10000 --map groups.json -o json --admin-key admin.pem\n\n\
    Exit codes: 0 verified, 3 refused, 4 server unreachable, 5 a message differs.")]
pub struct Args {
    /// Chat file: JSON lines, plain or gzip, with sent_at, conversation, index, sender and text
    #[arg(value_name = "FILE")]
    pub file: PathBuf,
    #[command(flatten)]
    pub admin: AdminArgs,
    /// Total messages per second [default: as fast as possible]
    #[arg(long, value_name = "RATE")]
    pub rate: Option<f64>,
    /// Write the mapping from the file's conversations to group ids to this file
    #[arg(long, value_name = "FILE")]
    pub map: Option<PathBuf>,
}

/// Runs the command.
pub fn run(args: Args, globals: &GlobalOptions) -> Outcome {
    require_linux("replay", "epoll")?;
    if args.rate.is_some_and(|rate| !(rate.is_finite() && rate > 0.0)) {
        return Err(Failure::Usage("--rate must be above 0".into()));
    }
    let chat = if args.file.as_os_str() == "-" {
        Chat::read(std::io::stdin().lock()).context("standard input")?
    } else {
        Chat::open(&args.file).with_context(|| args.file.display().to_string())?
    };
    let report = replay(chat, unique_group_prefix(), &args.admin, globals, args.rate, args.map.as_deref())?;
    print(&report, globals.output)?;
    verdict(&report)
}

/// Returns a prefix for group names that tells one replay's groups from another's.
pub fn unique_group_prefix() -> String {
    format!("replay {:08x} ", rand::random::<u32>())
}

/// Replays a chat against a server, in new groups. Messages and progress go to stderr.
pub fn replay(
    chat: Chat,
    group_prefix: String,
    admin: &AdminArgs,
    globals: &GlobalOptions,
    rate: Option<f64>,
    map: Option<&Path>,
) -> Result<Report, Failure> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let (server, accounts) = runtime.block_on(accounts::prepare(admin, globals, &chat.users))?;
    drop(runtime);
    let driver = ReplayDriver::new(chat, accounts, server, group_prefix, rate).map_err(DriverError::into_failure)?;
    let mut show = ProgressDisplay { map, bar: ProgressBar::hidden(), said: 0, failed: None };
    let tally = driver.play(&mut show).map_err(DriverError::into_failure)?;
    show.bar.finish_and_clear();
    match show.failed {
        Some(error) => Err(Failure::Failed(error)),
        None => Ok(tally.report()),
    }
}

/// Prints the results to stdout.
pub fn print(report: &Report, format: Format) -> Outcome {
    print_speeds(report, &report.table(), format)
}

/// Fails if the replay found any difference between the chat file and what the server returned.
pub fn verdict(report: &Report) -> Outcome {
    if report.mismatches == 0 {
        return Ok(());
    }
    Err(Failure::Mismatch(format!(
        "verification found {} mismatches in {} messages",
        report.mismatches, report.messages
    )))
}

/// Shows progress on stderr: a bar on a terminal, else a line every 5 %.
struct ProgressDisplay<'a> {
    map: Option<&'a Path>,
    bar: ProgressBar,
    said: u64,
    failed: Option<anyhow::Error>,
}

impl ProgressObserver for ProgressDisplay<'_> {
    fn phase(&mut self, phase: Phase, driver: &ReplayDriver) {
        self.said = 0;
        self.bar.finish_and_clear();
        if std::io::stderr().is_terminal() && phase != Phase::Done {
            let style = ProgressStyle::with_template("{msg:>10} {wide_bar} {percent:>3} % {per_sec} {eta}");
            self.bar = ProgressBar::new(1).with_message(phase_label(phase));
            self.bar.set_style(style.unwrap_or_else(|_| ProgressStyle::default_bar()));
        }
        if let (Phase::Playing, Some(path)) = (phase, self.map) {
            self.failed = write_group_id_map(path, driver).err();
        }
    }

    fn progress(&mut self, phase: Phase, done: u64, of: u64) {
        if !self.bar.is_hidden() {
            self.bar.set_length(of);
            self.bar.set_position(done);
        } else if phase == Phase::Playing && done * 20 / of.max(1) > self.said {
            self.said = done * 20 / of.max(1);
            eprintln!("replay: {} %", self.said * 5);
        }
    }
}

fn phase_label(phase: Phase) -> &'static str {
    match phase {
        Phase::Connecting => "connecting",
        Phase::Creating => "groups",
        Phase::Playing => "replaying",
        Phase::Reading | Phase::Done => "verifying",
    }
}

/// Writes the mapping from the file's conversations to group ids as JSON.
fn write_group_id_map(path: &Path, driver: &ReplayDriver) -> anyhow::Result<()> {
    let pairs = driver.chat().conversations.iter().zip(driver.groups());
    let map: serde_json::Map<String, serde_json::Value> = pairs
        .map(|(conversation, group)| (conversation.id.clone(), ConversationId::from_bytes(group.id).to_string().into()))
        .collect();
    let file = logstore::io::private::create(path).with_context(|| format!("cannot write {}", path.display()))?;
    serde_json::to_writer(std::io::BufWriter::new(file), &map)?;
    Ok(())
}
