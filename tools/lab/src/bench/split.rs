//! `skein bench split`: the pause that a sender sees while its shard is split, and the memory that the split takes.
//!
//! Three nodes hold one shard. It is filled as fast as they accept messages, so its deduplication window is full, and is
//! then split. Meanwhile a client sends one message at a time, and neither retries nor reconnects.

use std::cell::Cell;
use std::time::{Duration, Instant};

use anyhow::Context;
use clap::{Args as ClapArgs, value_parser};
use futures::future::{try_join_all, try_join3};
use gateway::client::{Connection, MessageClock, Outgoing, SplitAction};
use logstore::id::{ConversationId, ShardId};
use serde::Serialize;
use tokio::time::sleep;

use super::memory::resident_bytes;
use super::report::{MeasurementTarget, Printable, print_report};
use super::send::plan::{MessageTexts, Pair};
use super::send::setup::{self, Participants, greet};
use super::target::{ShardsArg, Target, TargetArgs};
use crate::common::admin::connect;
use crate::common::exit::{Failure, Outcome};
use crate::common::output::GlobalOptions;
use crate::common::progress::Progress;
use crate::common::runtime::block_on;
use crate::harness::local::LocalCluster;
use crate::harness::metrics_page::MetricsPage;
use crate::harness::nodes::ClusterSpec;

/// The target for the slowest send.
const PAUSE_TARGET_MS: f64 = 2000.0;
/// The number of messages in each request that fills the shard.
const BATCH: u64 = 64;
/// The time from an acknowledgement to the next send. The measured pause may be this much too short.
const SEND_INTERVAL: Duration = Duration::from_millis(5);
/// How often the nodes' memory and the split's progress are read.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(100);
/// How long the sender runs before the split, for comparison.
const BASELINE_TIME: Duration = Duration::from_secs(1);
/// How long the nodes may refuse every message of the history.
const FILL_STALL_MAX: Duration = Duration::from_secs(120);

/// Arguments of `skein bench split`.
#[derive(ClapArgs)]
pub struct Args {
    /// Messages that the shard stores before it is split
    #[arg(long, value_name = "N", default_value_t = 1_000_000)]
    messages: u64,
    /// Conversations among which they are divided
    #[arg(long, value_name = "N", default_value_t = 1024, value_parser = value_parser!(u32).range(1..=100_000))]
    conversations: u32,
    /// Extra configuration setting for the nodes
    #[arg(long = "set", value_name = "KEY=VALUE")]
    settings: Vec<String>,
}

#[derive(Serialize)]
struct Report {
    messages: u64,
    conversations: u32,
    /// The time from the request to the end of the split.
    split_seconds: f64,
    before: Period,
    during: Period,
    memory_budget_bytes: u64,
    gates: Vec<MeasurementTarget>,
}

/// What was observed over some time.
#[derive(Default, Serialize)]
struct Period {
    sends: u64,
    failed: u64,
    /// Acknowledgements whose seq_id did not follow the conversation's previous one.
    out_of_sequence: u64,
    slowest_send_ms: f64,
    /// The highest resident size of any node.
    peak_resident_bytes: u64,
}

/// One user's connection, and their conversations. A conversation's `base_seq` follows its newest acknowledged message.
struct Sender {
    connection: Connection,
    pairs: Vec<Pair>,
    /// Rises after a refusal, which ends the order of the sends before it.
    epoch: u32,
}

/// Runs the benchmark.
pub fn run(args: &Args, globals: &GlobalOptions) -> Outcome {
    let spec = ClusterSpec { shards: 1, replicas: Some(3), ..ClusterSpec::dev(3) };
    let settings = TargetArgs::for_own_nodes(&args.settings, ShardsArg::default()).arguments(&[]);
    let cluster = LocalCluster::start_on_shared_cores(spec, 0, &settings)?;
    let target = Target::of_all(globals, &cluster);
    block_on(async { print_report(&measure(args, &target).await?, globals.output) })
}

async fn measure(args: &Args, target: &Target) -> Result<Report, Failure> {
    let budget = MetricsPage::scrape(target.http[0])?.get("skein_memory_budget_bytes");
    let budget = budget.context("the node reports no memory budget")?;
    let mut sender = fill(args, target).await?;
    let idle = async {
        sleep(BASELINE_TIME).await;
        Ok(())
    };
    let before = observe(&mut sender, &target.pids, idle).await?;
    let began = Instant::now();
    let during = observe(&mut sender, &target.pids, split(target)).await?;
    let gates = vec![
        MeasurementTarget::at_most("pause in ms", during.slowest_send_ms, PAUSE_TARGET_MS),
        MeasurementTarget::at_most("peak memory over the budget", during.peak_resident_bytes as f64 / budget, 1.0),
    ];
    let (&Args { messages, conversations, .. }, split_seconds) = (args, began.elapsed().as_secs_f64());
    Ok(Report { messages, conversations, split_seconds, before, during, memory_budget_bytes: budget as u64, gates })
}

/// Stores the shard's history, and returns one of its senders.
async fn fill(args: &Args, target: &Target) -> Result<Sender, Failure> {
    let conversations = args.conversations as usize;
    let users = 2 * ((conversations - 1).isqrt() + 1);
    let Participants { server, senders: accounts, pairs, .. } =
        setup::prepare(&target.admin, &target.globals, users, conversations).await?;
    let mut senders = Vec::new();
    for (number, account) in (0..).zip(&accounts) {
        let pairs = pairs.iter().filter(|pair| pair.sender == number).copied().collect();
        senders.push(Sender { connection: greet(&server, account).await?, pairs, epoch: 1 });
    }
    senders.retain(|sender| !sender.pairs.is_empty());
    let (texts, claimed) = (MessageTexts::open(None)?, Cell::new(0));
    let bar = Progress::begin("storing the history", args.messages);
    let next_batch = || {
        let first = claimed.replace((claimed.get() + BATCH).min(args.messages));
        bar.set(first);
        (first..claimed.get()).map(|number| String::from_utf8_lossy(texts.of(number as u32)).into_owned()).collect()
    };
    try_join_all(senders.iter_mut().map(|sender| sender.store_batches(&next_batch))).await?;
    Ok(senders.swap_remove(0))
}

async fn split(target: &Target) -> Outcome {
    let (mut admin, _) = connect(&target.admin, &target.globals).await?;
    let mut placement = admin.split_shards(SplitAction::Shards(vec![ShardId(0)]), false).await?;
    while !placement.is_settled() {
        sleep(SAMPLE_INTERVAL).await;
        match admin.placement().await {
            Ok(latest) => placement = latest,
            // The administrator's token may have expired.
            Err(_) => (admin, _) = connect(&target.admin, &target.globals).await?,
        }
    }
    Ok(())
}

/// Sends messages and samples the memory of the processes `pids`, until `work` has ended.
async fn observe(sender: &mut Sender, pids: &[u32], work: impl Future<Output = Outcome>) -> Result<Period, Failure> {
    let has_ended = Cell::new(false);
    let work = async { work.await.inspect(|()| has_ended.set(true)) };
    let peak_memory = async {
        let mut peak = 0;
        while !has_ended.get() {
            peak = pids.iter().filter_map(|pid| resident_bytes(*pid)).fold(peak, u64::max);
            sleep(SAMPLE_INTERVAL).await;
        }
        Ok(peak)
    };
    let ((), sends, peak_resident_bytes) = try_join3(work, sender.send_until(&has_ended), peak_memory).await?;
    Ok(Period { peak_resident_bytes, ..sends })
}

impl Sender {
    /// Stores batches of texts in its conversations in turn, until `next_batch` returns an empty one.
    async fn store_batches(&mut self, next_batch: &impl Fn() -> Vec<String>) -> Outcome {
        let batches = std::iter::repeat_with(next_batch).take_while(|texts| !texts.is_empty());
        for (texts, at) in batches.zip((0..self.pairs.len()).cycle()) {
            let batch: Vec<_> = texts.iter().map(|text| self.message(at, text)).collect();
            let began = Instant::now();
            // The nodes throttle senders to stay within their memory budget.
            while let Err(why) = self.send(at, &batch).await {
                if began.elapsed() > FILL_STALL_MAX {
                    return Err(why.context("cannot store the history").into());
                }
                sleep(SAMPLE_INTERVAL).await;
            }
        }
        Ok(())
    }

    /// Sends single messages to its conversations in turn, so that they reach both children.
    async fn send_until(&mut self, has_ended: &Cell<bool>) -> Result<Period, Failure> {
        let mut period = Period::default();
        for at in (0..self.pairs.len()).cycle().take_while(|_| !has_ended.get()) {
            let (began, expected) = (Instant::now(), self.pairs[at].base_seq + 1);
            match self.send(at, &[self.message(at, "hello")]).await {
                Ok(()) => period.out_of_sequence += u64::from(self.pairs[at].base_seq != expected),
                Err(why) => {
                    period.failed += 1;
                    if period.failed == 1 {
                        eprintln!("bench: a send failed (only the first failure is printed): {why:#}");
                    }
                }
            }
            period.sends += 1;
            period.slowest_send_ms = period.slowest_send_ms.max(began.elapsed().as_secs_f64() * 1e3);
            sleep(SEND_INTERVAL).await;
        }
        Ok(period)
    }

    fn message(&self, at: usize, text: &str) -> Outgoing {
        Outgoing::text(ConversationId::from_bytes(self.pairs[at].id), text.to_owned(), MessageClock::default())
    }

    async fn send(&mut self, at: usize, messages: &[Outgoing]) -> anyhow::Result<()> {
        for outcome in self.connection.send(self.epoch, messages).await.inspect_err(|_| self.epoch += 1)? {
            let stored = outcome.inspect_err(|_| self.epoch += 1)?;
            self.pairs[at].base_seq = stored.seq_id.0;
        }
        Ok(())
    }
}

impl Period {
    fn to_text(&self) -> String {
        let Period { sends, failed, out_of_sequence, slowest_send_ms, peak_resident_bytes } = self;
        format!(
            "{sends} sends, {failed} failed, {out_of_sequence} out of sequence, the slowest in {slowest_send_ms:.0} ms; \
             the largest node has up to {} MiB",
            peak_resident_bytes >> 20
        )
    }
}

impl Printable for Report {
    fn rows(&self) -> Vec<(&'static str, String)> {
        vec![
            ("history", format!("{} messages in {} conversations", self.messages, self.conversations)),
            ("split", format!("{:.1} s", self.split_seconds)),
            ("before", self.before.to_text()),
            ("during", self.during.to_text()),
            ("budget", format!("{} MiB for each node", self.memory_budget_bytes >> 20)),
        ]
    }

    fn gates(&self) -> &[MeasurementTarget] {
        &self.gates
    }

    fn faults(&self) -> u64 {
        self.during.failed + self.during.out_of_sequence
    }
}
