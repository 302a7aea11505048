//! The test fixture: a node's shards on a real journal in a temporary directory.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc;
use std::time::Duration;

use bytes::Bytes;
use logstore::id::{ClientMsgId, ConnectionId, ConversationId, HistoryId, NodeId, SeqId, TimeMs, UserId};
use logstore::io::Disk;
use logstore::io::faulty::FaultyDisk;
use logstore::{Journal, JournalOptions, RecordKind};
use sequencer::state::name_home;
use sequencer::{
    AccountSeed, Clock, Command, Outcome, PipelineSlot, Proposal, ProposalResult, Send, Sequencer, SequencerOptions,
    Shard, Stored, SystemClock,
};
use skein_test_support::{TIMEOUT, wait_for};
use tempfile::TempDir;

/// Commits a command, and proposes it again after a failure such as an election.
pub async fn commit(shard: &Shard, command: Command) -> Outcome {
    wait_for("the command to be committed", async || shard.execute(command.clone()).await).await
}

/// Waits until the shard has no merge left to do.
pub async fn wait_for_compaction(shard: &Arc<Shard>) {
    wait_for("compaction", async || {
        let plans = shard.compact_plans().await.unwrap();
        plans.is_empty().then_some(()).ok_or(plans)
    })
    .await;
}

/// A clock that tests advance manually.
pub struct ManualClock(pub AtomicU64);

impl Clock for ManualClock {
    fn now(&self) -> TimeMs {
        TimeMs(self.0.load(Ordering::Relaxed))
    }
}

/// Test fixture: a running node with its shards and journal.
pub struct World {
    disk: Arc<dyn Disk>,
    _dir: Option<TempDir>,
    pub options: SequencerOptions,
    clock: Arc<dyn Clock>,
    journal_options: JournalOptions,
    pub journal: Journal,
    pub sequencer: Arc<Sequencer>,
}

/// Returns sequencer options with small size limits, for tests.
pub fn options() -> SequencerOptions {
    SequencerOptions {
        node: NodeId(1),
        shards: 4,
        history: HistoryId(0x1234_5678_9abc),
        entry_bytes_max: 64 << 10,
        entries_in_flight: 2,
        queue_commands_max: 100_000,
        queue_bytes_max: 64 << 20,
        tail_bytes: 16 << 20,
        seal_bytes: 64 << 20,
        seal_age: Duration::from_secs(600),
        unsealed_bytes_max: 256 << 20,
        seal_bytes_per_second: 1 << 30,
        keeps_sealed: false,
        merge_inputs: 16,
        drop_within: Duration::from_secs(24 * 3600),
        has_media: false,
        row_cache_bytes: 8 << 20,
        block_cache_bytes: 8 << 20,
    }
}

fn journal_options() -> JournalOptions {
    JournalOptions { file_bytes: 4 << 20, ..JournalOptions::default() }
}

fn open_journal(disk: &Arc<dyn Disk>, options: &JournalOptions) -> Journal {
    Journal::open(disk.clone(), options.clone(), Box::new(|_| {})).unwrap()
}

impl World {
    pub async fn new(options: SequencerOptions) -> World {
        World::with_clock(options, Arc::new(SystemClock)).await
    }

    pub async fn with_clock(options: SequencerOptions, clock: Arc<dyn Clock>) -> World {
        let dir = tempfile::tempdir().unwrap();
        let world = World::open(logstore::io::real(dir.path()), options, clock).await;
        World { _dir: Some(dir), ..world }
    }

    /// Opens a node on a fault-injecting disk.
    pub async fn on(disk: &FaultyDisk, options: SequencerOptions) -> World {
        World::open(disk.handle(), options, Arc::new(SystemClock)).await
    }

    /// Opens a node on a fault-injecting disk, with the given clock.
    pub async fn on_with_clock(disk: &FaultyDisk, options: SequencerOptions, clock: Arc<dyn Clock>) -> World {
        World::open(disk.handle(), options, clock).await
    }

    /// Opens a node in the given directory.
    pub async fn in_dir(dir: &std::path::Path, options: SequencerOptions) -> World {
        World::open(logstore::io::real(dir), options, Arc::new(SystemClock)).await
    }

    /// Opens a node in the given directory, with the given clock.
    pub async fn in_dir_with_clock(dir: &std::path::Path, options: SequencerOptions, clock: Arc<dyn Clock>) -> World {
        World::open(logstore::io::real(dir), options, clock).await
    }

    /// Shuts the node down.
    pub async fn stop(self) {
        self.sequencer.shutdown().await;
        self.journal.close();
    }

    /// Opens a node on a fault-injecting disk, with the given journal options.
    pub async fn on_with(disk: &FaultyDisk, options: SequencerOptions, journal: JournalOptions) -> World {
        World::open_with(disk.handle(), options, Arc::new(SystemClock), journal).await
    }

    async fn open(disk: Arc<dyn Disk>, options: SequencerOptions, clock: Arc<dyn Clock>) -> World {
        World::open_with(disk, options, clock, journal_options()).await
    }

    async fn open_with(
        disk: Arc<dyn Disk>,
        options: SequencerOptions,
        clock: Arc<dyn Clock>,
        journal_options: JournalOptions,
    ) -> World {
        let journal = open_journal(&disk, &journal_options);
        let sequencer = Sequencer::open(options.clone(), journal.clone(), clock.clone()).await.unwrap();
        World { disk, _dir: None, options, clock, journal_options, journal, sequencer }
    }

    /// Stops the node and starts it again on the same files.
    pub async fn restart(self) -> World {
        let World { disk, _dir, options, clock, journal_options, journal, sequencer } = self;
        sequencer.shutdown().await;
        journal.close();
        drop((sequencer, journal));
        World { _dir, ..World::open_with(disk, options, clock, journal_options).await }
    }

    pub fn shard_of(&self, conversation: ConversationId) -> &Arc<Shard> {
        self.sequencer.shard_of(conversation)
    }

    /// Creates a group of the given users, owned by the first user.
    pub async fn group(&self, number: u64, members: &[u64]) -> ConversationId {
        let group = ConversationId::group(number);
        let command = Command::GroupCreate {
            group,
            creator: UserId(members[0]),
            request: id_now(),
            name: format!("group {number}"),
            members: members.iter().copied().map(UserId).collect(),
        };
        let outcome = self.shard_of(group).execute(command).await.unwrap();
        assert!(matches!(outcome, Outcome::Group { seq: SeqId(1), .. }), "{outcome:?}");
        group
    }

    /// Sends one message and returns its position.
    pub async fn send(&self, send: Send) -> Stored {
        let outcome = self.shard_of(send.conversation).execute(Command::Send(send)).await.unwrap();
        stored(&outcome)
    }

    pub async fn claim(&self, name: &str) -> UserId {
        let seed = AccountSeed::default();
        let command = Command::ClaimName { name: name.to_owned(), looks: Vec::new(), seed, request: id_now() };
        match self.shard_of(name_home(name)).execute(command).await {
            Ok(Outcome::Claimed { user, .. }) => user,
            other => panic!("{name}: {other:?}"),
        }
    }

    /// Waits until a name claim is confirmed and its account exists, and returns the user.
    pub async fn confirmed(&self, name: &str) -> UserId {
        let shard = self.shard_of(name_home(name));
        let confirmed =
            shard.wait_for(TIMEOUT, |state| state.name(name).filter(|row| row.confirmed).map(|row| row.user));
        let user = confirmed.await.unwrap_or_else(|| panic!("{name} is never confirmed"));
        let home = self.shard_of(ConversationId::system(user));
        let there = home.look(|state, _| state.user(user).map(|row| row.name.clone())).await.unwrap();
        assert_eq!(there.as_deref(), Some(name));
        user
    }

    /// Waits until no shard has undelivered messages for another shard in its outbox.
    pub async fn outboxes_are_empty(&self) {
        for shard in self.sequencer.shards() {
            let empty = shard.wait_for(TIMEOUT, |state| state.outbox_targets().is_empty().then_some(()));
            assert!(empty.await.is_some(), "shard {} still has effects waiting", shard.id());
        }
    }
}

/// Opens a node in a directory, expecting failure, and returns the error.
pub async fn open_error(dir: &std::path::Path, options: SequencerOptions) -> sequencer::Error {
    let journal = open_journal(&logstore::io::real(dir), &journal_options());
    let opened = Sequencer::open(options, journal.clone(), Arc::new(SystemClock)).await;
    journal.close();
    opened.err().expect("it does not open")
}

/// Returns the position of the stored message. Panics if the outcome is not a stored message.
pub fn stored(outcome: &Outcome) -> Stored {
    let Outcome::Sent(stored) = outcome else { panic!("not stored: {outcome:?}") };
    *stored
}

/// A message with a fresh id.
pub fn text(conversation: ConversationId, sender: u64, body: impl Into<Bytes>) -> Send {
    text_with_id(conversation, sender, body, id_now())
}

pub fn text_with_id(conversation: ConversationId, sender: u64, body: impl Into<Bytes>, id: ClientMsgId) -> Send {
    let body = body.into();
    Send {
        conversation,
        sender: UserId(sender),
        origin: ConnectionId(0),
        client_msg_id: id,
        kind: RecordKind::TEXT,
        body_hash: Send::hash_of(RecordKind::TEXT, &body),
        checked_upto: 0,
        body,
    }
}

static NEXT_ID_NUMBER: AtomicU64 = AtomicU64::new(1);

/// A new id with the current time.
pub fn id_now() -> ClientMsgId {
    id_at(SystemClock.now())
}

/// A new UUIDv7 with the given time.
pub fn id_at(time: TimeMs) -> ClientMsgId {
    let counter = u128::from(NEXT_ID_NUMBER.fetch_add(1, Ordering::Relaxed));
    ClientMsgId(u128::from(time.0) << 80 | 0x7 << 76 | 0b10 << 62 | counter)
}

/// Builds the position of a connection's `n`th send within `epoch`. The shard uses it to keep the connection's sends in
/// order.
pub fn slot(connection: u64, epoch: u32, n: u64) -> PipelineSlot {
    PipelineSlot { connection: ConnectionId(connection), epoch, n }
}

/// Proposes sends, each with its position in its connection's send order. The results arrive on the returned channel.
pub fn propose(shard: &Shard, sends: Vec<Send>, pipeline: Vec<PipelineSlot>) -> mpsc::Receiver<ProposalResult> {
    let (tx, rx) = mpsc::channel();
    let commands = sends.into_iter().map(Command::Send).collect();
    let reply = Box::new(move |results| drop(tx.send(results)));
    shard.propose(Proposal { commands, pipeline, reply });
    rx
}

/// Proposes sends and waits for the result.
pub fn proposed(shard: &Shard, sends: Vec<Send>, pipeline: Vec<PipelineSlot>) -> ProposalResult {
    tokio::task::block_in_place(|| propose(shard, sends, pipeline).recv_timeout(TIMEOUT).unwrap())
}

/// Copies a directory recursively.
pub fn copy(from: &Path, to: &Path) {
    std::fs::create_dir_all(to).unwrap();
    for entry in std::fs::read_dir(from).unwrap() {
        let (path, name) = entry.map(|entry| (entry.path(), entry.file_name())).unwrap();
        if path.is_dir() {
            copy(&path, &to.join(name));
        } else {
            std::fs::copy(&path, to.join(name)).unwrap();
        }
    }
}
