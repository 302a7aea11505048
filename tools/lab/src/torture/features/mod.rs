//! `--with`: uses search, streams, a webhook and saves while the faults go on, and checks each. Files are checked in
//! every run.
//!
//! These have a user and groups of their own, so the checker's history stays as it is. The user writes numbered texts, and
//! the [`Ledger`] notes those that were acknowledged.
//!
//! Invariant: during the faults any request may fail, but no answer may be wrong. Afterwards everything must work.

mod author;
mod files;
mod saves;
mod search;
mod streams;
mod webhook;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use logstore::id::{ConversationId, SeqId};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use self::author::Author;
pub(super) use self::files::Files;
pub(super) use self::webhook::Receiver;
use super::finding::Finding;
use super::read_back::Heads;
use crate::common::exit::Failure;
use crate::harness::nodes::arguments;

/// How long a feature may take to work again after the last fault.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(90);
const RETRY_DELAY: Duration = Duration::from_millis(100);
/// The pause between two uses of search or streams.
const PACE: Duration = Duration::from_millis(50);

/// A feature that a run can use.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Feature {
    Search,
    Streams,
    Webhook,
    Saves,
}

impl Feature {
    pub fn name(self) -> &'static str {
        match self {
            Feature::Search => "search",
            Feature::Streams => "streams",
            Feature::Webhook => "webhook",
            Feature::Saves => "saves",
        }
    }
}

/// The settings that every process needs for these features.
pub fn server_arguments(features: &[Feature]) -> Vec<String> {
    let search = arguments([("search.enabled", "true".into()), ("limits.user_searches", "1000".into())]);
    if features.contains(&Feature::Search) { search } else { Vec::new() }
}

/// A text that the cluster has acknowledged.
#[derive(Clone, Debug)]
struct Written {
    conversation: ConversationId,
    seq: SeqId,
    text: String,
}

/// The features' writes and findings.
#[derive(Default)]
pub struct Ledger {
    /// In the order of the acknowledgements.
    written: Vec<Written>,
    /// The number of answers that were checked, by feature.
    pub checks: BTreeMap<&'static str, u64>,
    pub findings: Vec<Finding>,
}

/// The state that the features' tasks share.
struct Context {
    author: Author,
    /// The run's directory, which holds the keys.
    dir: PathBuf,
    ledger: Mutex<Ledger>,
    is_over: watch::Sender<bool>,
}

/// The features while they are in use.
pub struct Features {
    context: Arc<Context>,
    tasks: JoinSet<anyhow::Result<()>>,
    webhook: Option<Receiver>,
}

impl Features {
    /// Starts to use the features through these nodes and gateways.
    pub async fn start(
        features: &[Feature],
        (entries, dir): (Vec<SocketAddr>, PathBuf),
        webhook: Option<Receiver>,
    ) -> Result<Features, Failure> {
        let author = Author::create(entries, &dir).await?;
        let context = Arc::new(Context { author, dir, ledger: Mutex::default(), is_over: watch::Sender::new(false) });
        let mut tasks = JoinSet::new();
        tasks.spawn(write_texts(context.clone(), features.contains(&Feature::Search)));
        if features.contains(&Feature::Streams) {
            tasks.spawn(streams::run(context.clone(), streams::create_writer(&context.author).await?));
        }
        if features.contains(&Feature::Saves) {
            tasks.spawn(saves::run(context.clone()));
        }
        Ok(Features { context, tasks, webhook })
    }

    /// Makes the final checks, once all faults are healed. `heads` are those of the other users' conversations.
    pub async fn finish(mut self, heads: &Heads) -> anyhow::Result<Ledger> {
        self.context.is_over.send_replace(true);
        while let Some(ended) = self.tasks.join_next().await {
            ended??;
        }
        if let Some(webhook) = &self.webhook {
            let own: Vec<_> = self.context.written().iter().map(|one| (one.conversation, one.seq)).collect();
            let others = heads.iter().map(|((_, conversation), head)| (*conversation, *head));
            webhook.check(&self.context, others.chain(own).collect()).await;
        }
        Ok(std::mem::take(&mut self.context.ledger.lock()))
    }
}

/// Writes texts until the run is over, and searches for each if `searches` is set.
async fn write_texts(context: Arc<Context>, searches: bool) -> anyhow::Result<()> {
    for number in (0..).take_while(|_| !context.is_over()) {
        let written = context.author.send(number, &context).await?;
        context.ledger.lock().written.push(written.clone());
        if searches {
            search::check_one(&context, &written).await;
        }
        sleep(PACE).await;
    }
    if searches {
        search::check_all(&context).await;
    }
    Ok(())
}

impl Context {
    fn is_over(&self) -> bool {
        *self.is_over.borrow()
    }

    fn written(&self) -> Vec<Written> {
        self.ledger.lock().written.clone()
    }

    /// Counts a check, which has failed if `verdict` is an error.
    fn record(&self, feature: Feature, verdict: anyhow::Result<()>) {
        let mut ledger = self.ledger.lock();
        *ledger.checks.entry(feature.name()).or_default() += 1;
        ledger.findings.extend(verdict.err().map(|why| Finding::Feature { feature, what: format!("{why:#}") }));
    }

    /// Repeats `attempt` until it succeeds. Gives up only when the run has been over for [`RECOVERY_TIMEOUT`].
    async fn persist<T, F: Future<Output = anyhow::Result<T>>>(&self, attempt: impl Fn() -> F) -> anyhow::Result<T> {
        let mut deadline = None;
        loop {
            deadline = deadline.or_else(|| self.is_over().then(|| Instant::now() + RECOVERY_TIMEOUT));
            match attempt().await {
                Err(_) if deadline.is_none_or(|deadline| Instant::now() < deadline) => sleep(RETRY_DELAY).await,
                outcome => return outcome,
            }
        }
    }
}
