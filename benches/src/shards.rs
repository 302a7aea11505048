//! Runs a node's shards in a separate directory, without networking. The storage layers below the shards work as in a
//! real server.
//!
//! Invariants: a message counts as sent once its entry is durable and applied. A message is sent again, with a new id, if
//! backpressure refuses it, or if the fast clock has carried its id out of the dedup window.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::time::{Duration, Instant};

use logstore::id::{HistoryId, NodeId, ShardId, TimeMs};
use logstore::io::Written;
use logstore::merge::MergePolicy;
use logstore::{Executor, Journal, JournalOptions};
use sequencer::{
    Clock, Command, Effect, Outcome, Proposal, ProposalResult, Refusal, Sequencer, SequencerOptions, Shard,
};

use crate::Load;

/// Number of messages per proposal to a shard, the same as in one client frame.
const MESSAGES_PER_PROPOSAL: u64 = 64;
/// Maximum batches in flight, across all shards.
const BATCHES_IN_FLIGHT_MAX: usize = 256;
/// The id of a nonexistent shard, used as the sender of the cross-shard messages (effects) that create conversations.
const FAKE_SOURCE_SHARD: ShardId = ShardId(u16::MAX - 1);
/// The number of conversations that one command opens.
const CONVERSATIONS_PER_COMMAND: u64 = 250;
/// Maximum time to wait for segment compactions to finish.
const MERGE_TIMEOUT: Duration = Duration::from_secs(600);
/// How long a shard remembers message ids to recognize retries, measured by the timestamps of its log entries.
const DEDUP_WINDOW: Duration = Duration::from_secs(3 * 60);

/// A clock that runs faster than real time, so that time windows pass within a benchmark.
pub struct ScaledClock {
    began: Instant,
    scale: u32,
    ahead_ms: AtomicU64,
}

impl ScaledClock {
    const START_TIME_MS: u64 = 1_800_000_000_000;

    /// Creates a clock that runs `scale` times as fast.
    pub fn new(scale: u32) -> Arc<ScaledClock> {
        Arc::new(ScaledClock { began: Instant::now(), scale, ahead_ms: AtomicU64::new(0) })
    }

    /// Advances the clock to `time` if it is behind.
    fn advance_to(&self, time: TimeMs) {
        let behind = time.0.saturating_sub(self.now().0);
        self.ahead_ms.fetch_add(behind, Ordering::Relaxed);
    }

    /// Advances the clock by `time`.
    pub fn skip(&self, time: Duration) {
        self.ahead_ms.fetch_add(time.as_millis() as u64, Ordering::Relaxed);
    }
}

impl Clock for ScaledClock {
    fn now(&self) -> TimeMs {
        let passed = (self.began.elapsed() * self.scale).as_millis() as u64;
        TimeMs(ScaledClock::START_TIME_MS + self.ahead_ms.load(Ordering::Relaxed) + passed)
    }
}

/// Size settings for the benchmark's shards. All other settings are the same as in a real server.
#[derive(Clone, Debug)]
pub struct ShardsOptions {
    /// Number of shards.
    pub shards: u16,
    /// Size of a journal file.
    pub file_bytes: u64,
    /// A shard moves its log entries into a segment file once their total size reaches this many bytes.
    pub seal_bytes: u64,
    /// The number of segment files, newly written from the journal, that one compaction merges.
    pub merge_inputs: usize,
}

/// The running shards of one node.
pub struct Shards {
    runtime: tokio::runtime::Runtime,
    journal: Journal,
    sequencer: Arc<Sequencer>,
    options: ShardsOptions,
    /// Bytes written since the shards were opened.
    pub written: Arc<Written>,
    clock: Arc<ScaledClock>,
}

impl Shards {
    /// Opens the shards in `dir`, creating them if necessary.
    pub fn open(dir: &Path, options: &ShardsOptions, clock: &Arc<ScaledClock>) -> Shards {
        let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build().expect("threads");
        let written = Arc::new(Written::default());
        let disk = logstore::io::counted(logstore::io::real(dir), written.clone());
        let handle = runtime.handle().clone();
        let journal_options = JournalOptions {
            file_bytes: options.file_bytes,
            tail_cache_bytes: 128 << 20,
            executor: Executor::new(move |job| drop(handle.spawn_blocking(job))),
            ..JournalOptions::default()
        };
        let dies = Box::new(|error: &logstore::Error| panic!("{error}"));
        let journal = Journal::open(disk, journal_options, dies).expect("cannot open the journal");
        let opened = Sequencer::open(sequencer_options(options), journal.clone(), clock.clone());
        let sequencer = runtime.block_on(opened).expect("cannot open the shards");
        // Advance the clock to the shards' latest timestamps, because an earlier benchmark run may have written later
        // times than this clock shows.
        sequencer.shards().iter().for_each(|shard| clock.advance_to(shard.read(|state, _| state.time())));
        Shards { runtime, journal, sequencer, options: options.clone(), written, clock: clock.clone() }
    }

    /// The sequencer that owns the shards.
    pub fn sequencer(&self) -> &Arc<Sequencer> {
        &self.sequencer
    }

    /// The Tokio runtime that the shards run on.
    pub fn runtime(&self) -> &tokio::runtime::Runtime {
        &self.runtime
    }

    /// Creates the 1:1 conversations that `load` sends messages to.
    pub fn open_conversations(&self, load: &Load) {
        for shard in self.sequencer.shards() {
            let mine = |n: &u64| self.sequencer.shard_of(Load::conversation(*n).0).id() == shard.id();
            let mut numbers = (0..load.conversations()).filter(mine).peekable();
            let mut first = 1;
            while numbers.peek().is_some() {
                let effects: Vec<_> = numbers
                    .by_ref()
                    .take(CONVERSATIONS_PER_COMMAND as usize)
                    .flat_map(conversation_creation_effects)
                    .collect();
                let count = effects.len() as u64;
                let command = Command::Effects { from: FAKE_SOURCE_SHARD, incarnation: 1, first, effects };
                self.execute(shard, &command);
                first += count;
            }
        }
    }

    fn execute(&self, shard: &Shard, command: &Command) -> Outcome {
        loop {
            match self.runtime.block_on(shard.execute(command.clone())) {
                Ok(outcome) => return outcome,
                Err(why) => std::thread::sleep(why.retry_after()),
            }
        }
    }

    /// Sends the messages numbered `from..to` of `load`. Returns their uncompressed size in bytes.
    pub fn send(&self, load: &Load, from: u64, to: u64) -> u64 {
        let (told, answers) = channel();
        let mut sending =
            InFlightSends { shards: self, load, told, answers, batches: 0, raw_bytes: 0, refused: Vec::new() };
        let mut by_shard: Vec<Vec<u64>> = vec![Vec::new(); self.sequencer.shards().len()];
        for n in from..to {
            let shard = self.sequencer.shard_of(load.target(n)).id();
            let place = self
                .sequencer
                .shards()
                .iter()
                .position(|each| each.id() == shard)
                .expect("the message's shard must be one of this node's shards");
            by_shard[place].push(n);
            if by_shard[place].len() as u64 == MESSAGES_PER_PROPOSAL {
                sending.propose(std::mem::take(&mut by_shard[place]));
            }
        }
        by_shard.into_iter().filter(|left| !left.is_empty()).for_each(|left| sending.propose(left));
        sending.finish()
    }

    /// Moves the log entries of every shard from the journal to segment files.
    pub fn seal(&self) {
        for shard in self.sequencer.shards() {
            loop {
                match self.runtime.block_on(shard.seal()) {
                    Ok(_) => break,
                    Err(sequencer::Error::Refused { why, .. }) => std::thread::sleep(why.retry_after()),
                    Err(error) => panic!("{error}"),
                }
            }
        }
    }

    /// Advances the clock past the dedup window and writes the journal's entries to segments, so that the segments that
    /// were in the window can be compacted. The write is needed because message ids leave the window only when a `Seal`
    /// command is applied.
    pub fn advance_past_dedup_window(&self) {
        for _ in 0..2 {
            self.clock.skip(DEDUP_WINDOW);
            for shard in self.sequencer.shards() {
                self.execute(shard, &Command::Probe);
            }
            self.seal();
        }
    }

    /// Advances the clock, and waits for the segment writes and segment merges that become due as a result.
    pub fn wait_for_background_work(&self) {
        self.clock.skip(DEDUP_WINDOW);
        self.wait_for_state_stores();
    }

    /// Waits until all possible compactions are done. The newest segments are not compacted, because they are still in
    /// the deduplication window. A requested compaction starts only after the shard has written and published another
    /// segment.
    pub fn settle(&self) {
        let began = Instant::now();
        let policy = MergePolicy { seals_min: self.options.merge_inputs, ..MergePolicy::default() };
        while self.sequencer.shards().iter().any(|shard| is_merge_due(shard, &policy)) {
            assert!(began.elapsed() < MERGE_TIMEOUT, "timed out waiting for merges to finish");
            self.clock.skip(DEDUP_WINDOW);
            for shard in self.sequencer.shards() {
                self.execute(shard, &Command::Probe);
            }
            self.seal();
            self.wait_for_state_stores();
        }
        // Wait until the state stores have applied the last published segments.
        self.wait_for_state_stores();
    }

    fn wait_for_state_stores(&self) {
        let stores = || -> Vec<_> {
            self.sequencer
                .shards()
                .iter()
                .map(|shard| shard.read(|_, records| records.sealed().manifest().store_mark()))
                .collect()
        };
        let mut before = stores();
        loop {
            std::thread::sleep(Duration::from_millis(500));
            let now = stores();
            if now == before {
                return;
            }
            before = now;
        }
    }

    /// Shuts down the shards and their journal.
    pub fn close(self) {
        self.runtime.block_on(self.sequencer.shutdown());
        self.journal.close();
    }
}

fn is_merge_due(shard: &Shard, policy: &MergePolicy) -> bool {
    shard.read(|_, records| {
        let segments = records.sealed().manifest().segments();
        policy.choose(&segments[..segments.len().saturating_sub(2)]).is_some()
    })
}

fn conversation_creation_effects(n: u64) -> [Effect; 2] {
    let (conversation, users) = Load::conversation(n);
    users.map(|home_of| Effect::GrantDirect {
        conversation,
        home_of,
        low_may_send: true,
        high_may_send: true,
        exists: true,
    })
}

fn sequencer_options(options: &ShardsOptions) -> SequencerOptions {
    SequencerOptions {
        node: NodeId(1),
        shards: options.shards,
        history: HistoryId(1),
        entry_bytes_max: 64 << 10,
        entries_in_flight: 2,
        queue_commands_max: 16_384,
        queue_bytes_max: 16 << 20,
        tail_bytes: 16 << 20,
        seal_bytes: options.seal_bytes,
        seal_age: Duration::from_secs(1 << 30),
        unsealed_bytes_max: 4 * options.seal_bytes,
        seal_bytes_per_second: 1 << 40,
        keeps_sealed: false,
        merge_inputs: options.merge_inputs,
        drop_within: Duration::from_secs(24 * 3600),
        has_media: false,
        row_cache_bytes: 256 << 20,
        block_cache_bytes: 64 << 20,
    }
}

/// Tracks the messages in flight.
struct InFlightSends<'a> {
    shards: &'a Shards,
    load: &'a Load,
    told: Sender<(Vec<u64>, ProposalResult)>,
    answers: Receiver<(Vec<u64>, ProposalResult)>,
    batches: usize,
    raw_bytes: u64,
    refused: Vec<u64>,
}

impl InFlightSends<'_> {
    /// Sends messages to one shard, first waiting if too many batches are in flight.
    fn propose(&mut self, numbers: Vec<u64>) {
        while self.batches >= BATCHES_IN_FLIGHT_MAX {
            self.receive_reply();
        }
        self.send(numbers);
    }

    fn send(&mut self, numbers: Vec<u64>) {
        const SEND_HEADER_BYTES: u64 = 72;
        let now = self.shards.clock.now();
        let sends: Vec<_> = numbers.iter().map(|n| self.load.message(*n, now)).collect();
        self.raw_bytes += sends.iter().map(|send| SEND_HEADER_BYTES + send.body.len() as u64).sum::<u64>();
        let shard = self.shards.sequencer.shard_of(sends[0].conversation).clone();
        let told = self.told.clone();
        let reply = Box::new(move |results| drop(told.send((numbers, results))));
        let commands = sends.into_iter().map(Command::Send).collect();
        shard.propose(Proposal { commands, pipeline: Vec::new(), reply });
        self.batches += 1;
    }

    fn receive_reply(&mut self) {
        let (numbers, results) = self.answers.recv().expect("the shard did not reply to the proposal");
        self.batches -= 1;
        for (n, result) in numbers.iter().zip(results) {
            match result {
                Ok(Outcome::Sent(_)) => {}
                Ok(Outcome::Refused(Refusal::Retry)) | Err(_) => self.refused.push(*n),
                Ok(outcome) => panic!("message {n}: {outcome:?}"),
            }
        }
        if !self.refused.is_empty() {
            // Pause so that the shard can catch up with sealing its entries into segment files.
            std::thread::sleep(Duration::from_millis(20));
            self.resend_rejected();
        }
    }

    fn resend_rejected(&mut self) {
        let mut refused = std::mem::take(&mut self.refused);
        let shard = |n: &u64| self.shards.sequencer.shard_of(self.load.target(*n)).id();
        refused.sort_by_key(shard);
        let runs: Vec<Vec<u64>> = refused.chunk_by(|a, b| shard(a) == shard(b)).map(<[u64]>::to_vec).collect();
        for run in runs {
            let bytes: u64 = run.iter().map(|n| 72 + self.load.message(*n, TimeMs(0)).body.len() as u64).sum();
            self.raw_bytes -= bytes;
            self.send(run);
        }
    }

    fn finish(mut self) -> u64 {
        while self.batches > 0 {
            self.receive_reply();
        }
        self.raw_bytes
    }
}
