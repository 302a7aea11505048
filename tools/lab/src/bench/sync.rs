//! `skein bench sync`: a device that was offline for a week catches up with one request.
//!
//! Everything the device receives is checked against what was sent while it was offline: each conversation's latest
//! seq_id, and the order and text of its newest records.

use std::time::Instant;

use anyhow::Context;
use clap::Args as ClapArgs;
use gateway::client::{Connection, Conversation, Greeting, Push, Pushes, Record, Step};
use gateway::wire::proto;
use hashbrown::HashMap;
use logstore::id::TimeMs;
use serde::Serialize;

use super::cpu::CpuSecondsByThread;
use super::priority;
use super::reader::Reader;
use super::report::{MeasurementTarget, Printable, print_report};
use super::send::plan::MessageTexts;
use super::side_load::{SideLoadReport, measure_alternating};
use super::stamp::MessageStamp;
use super::target::{Target, TargetArgs};
use crate::common::exit::{Failure, Outcome};
use crate::common::output::GlobalOptions;
use crate::load::poll::monotonic_ns;
use crate::load::wire::Id;

/// Target: the catch-up sends at most this many records per conversation. A device reads older records on demand.
const TARGET_RECORDS_PER_CONVERSATION: f64 = 200.0;
/// Target: during the catch-up, the p99 latency of other users is at most this multiple of their p99 latency when no
/// catch-up is running.
const TARGET_SIDE_LOAD_P99_RATIO: f64 = 2.0;
const MESSAGES_PER_S: f64 = 20_000.0;

/// Arguments of `skein bench sync`.
#[derive(ClapArgs, Clone, Debug)]
#[command(after_help = "\
Examples:
  skein bench sync -o json
  skein bench sync --conversations 2000 --messages 100000 --beside 500

The exit code is 5 if a conversation or record was missing, altered or out of order.")]
pub struct Args {
    /// Number of conversations that the user has
    #[arg(long, default_value_t = 2000)]
    conversations: usize,
    /// Approximate number of messages written while the device is offline; the busiest conversations get most
    #[arg(long, default_value_t = 100_000)]
    messages: u64,
    /// Also measure other users' traffic at this many messages per second
    ///
    /// The benchmark alternates between that traffic alone, and that traffic while the device repeatedly catches up.
    #[arg(long, value_name = "RATE")]
    beside: Option<f64>,
    /// With --beside: how many seconds to measure with the catch-ups running, and how many without
    #[arg(long, default_value_t = 5.0)]
    seconds: f64,
    #[command(flatten)]
    target: TargetArgs,
}

/// The results of `skein bench sync`.
#[derive(Clone, Debug, Default, Serialize)]
struct Report {
    conversations: usize,
    /// Messages written while the device was offline.
    messages: u64,
    /// Number of requests that the device needed to catch up.
    requests: u64,
    /// The time from connecting until the device has caught up on missed messages, in milliseconds.
    took_ms: f64,
    /// Server CPU time, if its process is known.
    cpu_ms: Option<f64>,
    /// Number of conversation summaries (rows) that the device received.
    rows: u64,
    /// The number of records received. The next field, `text_bytes`, is the total size of their texts.
    records: u64,
    text_bytes: u64,
    /// The largest number of records received for any one conversation.
    records_max: u64,
    /// Conversation summaries that arrived out of order: newer than the previous summary in the same part of a
    /// shard's catch-up.
    rows_out_of_order: u64,
    /// Changed conversations whose summary was missing or had the wrong latest seq_id.
    wrong_rows: u64,
    /// Records that were out of order, had the wrong text, or did not end at the conversation's latest seq_id.
    wrong_records: u64,
    /// Latency of other users' messages during the catch-up.
    #[serde(skip_serializing_if = "Option::is_none")]
    beside: Option<SideLoadReport>,
    /// Number of times that the catch-up was repeated while the other users' message latency was being measured.
    #[serde(skip_serializing_if = "Option::is_none")]
    times_beside: Option<u64>,
    gates: Vec<MeasurementTarget>,
}

/// Runs the benchmark.
pub fn run(args: &Args, globals: &GlobalOptions) -> Outcome {
    if ![args.seconds, args.beside.unwrap_or(1.0)].iter().all(|figure| figure.is_finite() && *figure > 0.0) {
        return Err(Failure::Usage("--beside and --seconds must be above 0".into()));
    }
    let target = Target::open(&args.target, globals, 1, &[])?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    eprintln!("bench: creating a user with {} conversations", args.conversations);
    let reader = runtime.block_on(Reader::create(&target, args.conversations))?;
    let before = runtime.block_on(connect_and_catch_up(&reader, None))?;
    eprintln!("bench: sending about {} messages while the device is offline", args.messages);
    let acked = reader.write(&target, args.messages, MESSAGES_PER_S)?;
    let (cpu, begun) = (CpuSecondsByThread::of_all(&target.pids), Instant::now());
    let received = runtime.block_on(connect_and_catch_up(&reader, Some(before.cursor.clone())))?;
    let took_ms = begun.elapsed().as_secs_f64() * 1e3;
    let used = (!target.pids.is_empty()).then(|| CpuSecondsByThread::of_all(&target.pids).since(&cpu).seconds() * 1e3);
    let mut report = verify_catch_up(&reader, &acked, &received)?;
    (report.took_ms, report.cpu_ms) = (took_ms, used);
    if let Some(rate) = args.beside {
        eprintln!("bench: {rate} messages/s between two users, alternately with and without a device catching up");
        let mut times = 0;
        let beside = measure_alternating((rate, args.seconds), &target, &target.servers(&reader.server), |window| {
            priority::apply_to_thread();
            while monotonic_ns() < window.to_ns {
                runtime.block_on(connect_and_catch_up(&reader, Some(before.cursor.clone())))?;
                times += 1;
            }
            Ok(())
        })?;
        report.add_background_load_results(beside, times);
    }
    print_report(&report, globals.output)
}

/// Everything that the device received during one catch-up.
#[derive(Default)]
struct CatchUpData {
    cursor: proto::Cursor,
    rows: Vec<Conversation>,
    /// The sort time of the last row of each slot whose `caught_up` has not followed yet.
    last_times: HashMap<u32, TimeMs>,
    rows_out_of_order: u64,
    records: Vec<Record>,
}

/// Sends `hello` and no other request, then collects pushes until the connection is caught up.
async fn connect_and_catch_up(reader: &Reader, cursor: Option<proto::Cursor>) -> Result<CatchUpData, Failure> {
    let (connection, mut pushes) = Connection::connect(&reader.server.name, reader.server.options()?).await?;
    let (token, bodies) = (reader.account.token.clone(), cursor.is_some());
    let greeting =
        Greeting { token, device: "bench-reader".into(), cursor, attach: true, bodies, ..Greeting::default() };
    let mut received = CatchUpData::default();
    received.cursor.history = connection.hello(greeting).await?.history;
    receive_until_caught_up(&mut pushes, &mut received).await?;
    Ok(received)
}

async fn receive_until_caught_up(pushes: &mut Pushes, received: &mut CatchUpData) -> anyhow::Result<()> {
    loop {
        match pushes.next().await.context("the connection ended before the catch-up finished")? {
            Push::Attached { rows, .. } => {
                for row in rows {
                    let before = received.last_times.insert(row.slot, row.last_time);
                    received.rows_out_of_order += u64::from(before.is_some_and(|before| row.last_time > before));
                    received.rows.push(row);
                }
            }
            Push::Deliver { records, .. } => received.records.extend(records),
            Push::CaughtUp { step: Step { slot, value }, all } => {
                received.last_times.remove(&slot);
                received.cursor.steps.push(proto::CursorStep { slot, value });
                if all {
                    return Ok(());
                }
            }
            _ => {}
        }
    }
}

/// Checks the data received during catch-up against `acked`, which gives each conversation's number of acknowledged
/// messages and last seq_id.
fn verify_catch_up(reader: &Reader, acked: &[(u64, u64)], received: &CatchUpData) -> anyhow::Result<Report> {
    let written: HashMap<Id, (u64, u64)> = reader.pairs.iter().map(|pair| pair.id).zip(acked.iter().copied()).collect();
    let with_news = written.values().filter(|(count, _)| *count > 0).count() as u64;
    let head_of = |row: &Conversation| written.get(&row.conversation.to_bytes()).copied();
    let right =
        received.rows.iter().filter(|row| head_of(row).is_some_and(|(count, head)| count > 0 && head == row.head.0));
    let mut report = Report {
        conversations: reader.pairs.len(),
        messages: acked.iter().map(|(count, _)| count).sum(),
        requests: 1,
        rows: received.rows.len() as u64,
        records: received.records.len() as u64,
        text_bytes: received.records.iter().map(|record| record.content.len() as u64).sum(),
        rows_out_of_order: received.rows_out_of_order,
        wrong_rows: with_news - (right.count() as u64).min(with_news),
        ..Report::default()
    };
    let texts = MessageTexts::open(None)?;
    let mut runs: HashMap<Id, (u64, u64)> = HashMap::new();
    for record in &received.records {
        let (id, seq_id) = (record.conversation.to_bytes(), record.seq_id.0);
        let (count, last) = runs.entry(id).or_insert((0, seq_id - 1));
        let stamp = MessageStamp::of_id(&record.client_msg_id.0.to_be_bytes());
        let is_right = seq_id == *last + 1 && record.content == texts.of(stamp.number);
        report.wrong_records += u64::from(!is_right);
        (*count, *last) = (*count + 1, seq_id);
    }
    let ends_early = |(id, (_, last)): (&Id, &(u64, u64))| written.get(id).is_none_or(|(_, head)| head != last);
    report.wrong_records += runs.iter().filter(|run| ends_early(*run)).count() as u64;
    report.records_max = runs.values().map(|(count, _)| *count).max().unwrap_or(0);
    report.gates = vec![
        MeasurementTarget::at_most("conversation summaries out of order", report.rows_out_of_order as f64, 0.0),
        MeasurementTarget::at_most(
            "most records per conversation",
            report.records_max as f64,
            TARGET_RECORDS_PER_CONVERSATION,
        ),
    ];
    Ok(report)
}

impl Report {
    /// Adds the measurements of the background traffic that other users generated during the benchmark.
    fn add_background_load_results(&mut self, beside: SideLoadReport, times: u64) {
        self.gates.push(MeasurementTarget::at_most(
            "other users' p99, loaded / unloaded",
            beside.ratio,
            TARGET_SIDE_LOAD_P99_RATIO,
        ));
        (self.beside, self.times_beside) = (Some(beside), Some(times));
    }
}

impl Printable for Report {
    fn rows(&self) -> Vec<(&'static str, String)> {
        let cpu = self.cpu_ms.map_or("unknown".into(), |ms| format!("{ms:.1} ms"));
        let mut rows = vec![
            ("sent while away", format!("{} messages in {} conversations", self.messages, self.conversations)),
            ("caught up", format!("{:.1} ms with {} request(s), {cpu} of server CPU", self.took_ms, self.requests)),
            (
                "told",
                format!(
                    "{} conversations, {} records with {} KiB of text, at most {} per conversation",
                    self.rows,
                    self.records,
                    self.text_bytes >> 10,
                    self.records_max
                ),
            ),
            ("checked", format!("{} wrong conversations, {} wrong records", self.wrong_rows, self.wrong_records)),
        ];
        rows.extend(self.beside.iter().map(|beside| ("between others", beside.to_text())));
        rows
    }

    fn gates(&self) -> &[MeasurementTarget] {
        &self.gates
    }

    fn faults(&self) -> u64 {
        self.wrong_rows + self.wrong_records + self.beside.as_ref().map_or(0, |beside| beside.faults)
    }
}
