//! The proposer's task: batches queued commands into entries and submits those to Raft. [`admission`] checks each command.

mod admission;

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use hashbrown::HashMap;
use logstore::id::{ConnectionId, Term};
use logstore::{Journal, Refused};

use crate::raft::clock::ClusterClock;
use crate::raft::group::{Group, leader_id_for_term};
use crate::raft::types::{OnComplete, Payload};
use crate::runtime::{Gatherer, Speculation};
use crate::shard::core::ShardCore;
use crate::shard::log_time::Timestamp;
use crate::shard::proposer::entry::EntryInProgress;
use crate::shard::proposer::id_lookup::IdLookups;
use crate::shard::proposer::in_flight::InFlightEntry;
use crate::shard::proposer::member_lookup::MemberLookups;
use crate::shard::proposer::pacer::{EntryPacer, LARGE_ENTRY_BYTES, Turn};
use crate::shard::proposer::pending::PendingProposal;
use crate::shard::proposer::pipeline::Pipelines;
use crate::shard::proposer::plaintext::PlaintextCheck;
use crate::shard::proposer::{Proposer, ProposerEvent, receipts};
use crate::{ProposalError, runtime};

/// Interval for checking that this node is still the leader, while waiting for an entry to be appended.
const LEADER_CHECK_INTERVAL: Duration = Duration::from_millis(50);
/// Interval for checking whether a new leader has applied the entries of earlier terms.
const CATCH_UP_CHECK_INTERVAL: Duration = Duration::from_millis(1);
/// How long a closed proposer waits for its in-flight entries. If no majority is reachable, those entries stay pending
/// until Raft stops and refuses them.
const CLOSE_GRACE_PERIOD: Duration = Duration::from_secs(1);

/// Runs one shard's proposer.
pub(crate) struct ProposerTask {
    proposer: Arc<Proposer>,
    core: Arc<ShardCore>,
    group: Group,
    journal: Journal,
    clock: Arc<ClusterClock>,
    pacer: Arc<EntryPacer>,
    pipelines: Pipelines,
    old_ids: IdLookups,
    changes: MemberLookups,
    plaintext: PlaintextCheck,
    pending: VecDeque<PendingProposal>,
    /// For each connection, a queue of commands that are held back until an earlier message of that connection has its
    /// final outcome.
    held: HashMap<ConnectionId, VecDeque<PendingProposal>>,
    /// The reason for refusing client commands, if any: too much data that is not yet in segment files, lost log
    /// entries, or the hold before a split.
    refusal: Option<ProposalError>,
    closed: bool,
    /// The latest term in which this node has led and applied all earlier entries.
    caught_up_term: u64,
    handed_over: SubmittedEntries,
    /// Whether receipts get to share a message's entry if they wait. They do not if the next message waits for their reply.
    receipt_wait: Speculation<2>,
}

/// The log entries that were submitted to Raft in one term.
#[derive(Default)]
struct SubmittedEntries {
    term: u64,
    entries: u64,
    /// The number of submitted entries that Raft refused.
    refused: Arc<AtomicU64>,
}

impl ProposerTask {
    /// Creates the background task that processes the queue of `proposer`.
    pub(crate) fn new(
        proposer: Arc<Proposer>,
        core: Arc<ShardCore>,
        group: Group,
        journal: Journal,
        clock: Arc<ClusterClock>,
        pacer: Arc<EntryPacer>,
    ) -> ProposerTask {
        let scale = core.scale();
        ProposerTask {
            proposer,
            core,
            group,
            journal,
            clock,
            pacer,
            pipelines: Pipelines::new(scale),
            old_ids: IdLookups::new(scale),
            changes: MemberLookups::new(),
            plaintext: PlaintextCheck::new(),
            pending: VecDeque::new(),
            held: HashMap::new(),
            refusal: None,
            closed: false,
            caught_up_term: 0,
            handed_over: SubmittedEntries::default(),
            receipt_wait: Speculation::default(),
        }
    }

    /// Proposes entries until the proposer is closed, then refuses queued proposals and waits for the entries in
    /// flight. An entry costs several times as much as a message, so the task lets other senders join the batch.
    pub(crate) async fn run(mut self) {
        let (mut gatherer, mut have_receipts_waited) = (Gatherer::default(), false);
        loop {
            self.process_events();
            self.drain_queue();
            if self.closed {
                break;
            }
            if self.pending.is_empty() {
                self.wait_for_work().await;
                gatherer.gather(|| self.drain_queue()).await;
            } else if self.is_full() {
                self.proposer.wake.notified().await;
                gatherer.gather(|| self.drain_queue()).await;
            } else if !have_receipts_waited && let Some(left) = self.time_left_for_receipts() {
                have_receipts_waited = true;
                self.wait_for_message(left).await;
            } else {
                let turn = self.wait_for_turn().await;
                let Some(term) = self.check_can_propose() else { continue };
                if !self.has_caught_up(term) && self.refusal.is_none() {
                    drop(turn);
                    self.wait_to_catch_up().await;
                } else if let Some(entry) = self.build_entry(term) {
                    have_receipts_waited = false;
                    self.submit_entry(entry, term, turn).await;
                }
            }
        }
        self.refuse_all(ProposalError::NotLeading);
        if self.group.is_only_voter() {
            return self.proposer.wait_for_in_flight_entries().await;
        }
        let _ = runtime::within(CLOSE_GRACE_PERIOD, self.proposer.wait_for_in_flight_entries()).await;
    }

    fn is_full(&self) -> bool {
        self.proposer.in_flight.load(Ordering::SeqCst) >= self.proposer.limits.entries_in_flight
    }

    /// Sleeps until there is work. A proposal that arrives just before the task goes to sleep still wakes it.
    async fn wait_for_work(&mut self) {
        self.proposer.idle.store(true, Ordering::SeqCst);
        let quiet = self.proposer.queue.lock().waiting.is_empty();
        if quiet {
            self.proposer.wake.notified().await;
        }
        self.proposer.idle.store(false, Ordering::SeqCst);
    }

    /// Waits until the node may make another small entry. The proposals that arrive meanwhile join it.
    async fn wait_for_turn(&mut self) -> Option<Turn> {
        if self.proposer.queued_bytes() >= LARGE_ENTRY_BYTES {
            return None;
        }
        let (turn, wait) = self.pacer.take_turn(!self.group.is_only_voter());
        if !wait.is_zero() {
            runtime::sleep(wait).await;
            self.process_events();
            self.drain_queue();
        }
        Some(turn)
    }

    /// Receipts do not wait behind an entry in flight, because its commit notice would wait for them.
    fn time_left_for_receipts(&self) -> Option<Duration> {
        let is_quiet = self.proposer.in_flight.load(Ordering::SeqCst) == 0;
        is_quiet.then(|| receipts::time_left(&self.core, &self.pending, &*self.clock)).flatten()
    }

    /// Keeps the pending receipts for up to `limit`, until a proposal arrives that must not wait.
    async fn wait_for_message(&mut self, limit: Duration) {
        if !self.receipt_wait.should_try() {
            return;
        }
        let arrival = async {
            while !self.closed && self.time_left_for_receipts().is_some() {
                self.wait_for_work().await;
                self.process_events();
                self.drain_queue();
            }
        };
        runtime::within(limit, arrival).await;
        self.proposer.idle.store(false, Ordering::SeqCst);
        self.receipt_wait.record(self.pending.iter().any(|work| receipts::receipts_in(work).is_none()));
    }

    /// Returns whether several proposals are now pending.
    fn drain_queue(&mut self) -> bool {
        let mut queue = self.proposer.queue.lock();
        self.closed |= queue.closed;
        if !queue.waiting.is_empty() {
            self.pending.extend(queue.waiting.drain(..).map(PendingProposal::from_queued));
        }
        self.pending.len() > 1
    }

    fn process_events(&mut self) {
        let news = std::mem::take(&mut *self.proposer.news.lock());
        for news in news {
            match news {
                ProposerEvent::Decided(slot, conversation) => {
                    self.pipelines.resume_sends_after_outcome(slot, conversation);
                    self.requeue_held_commands(slot.connection);
                }
                ProposerEvent::Ended(slot, conversation) => {
                    self.pipelines.end_send_epoch(slot, conversation);
                    self.requeue_held_commands(slot.connection);
                }
                ProposerEvent::Closed(connection) => self.pipelines.forget(connection),
                ProposerEvent::LookedUp(id, answer) => {
                    let waiting = self.old_ids.reads.finish(&id, answer);
                    self.release(waiting);
                }
                ProposerEvent::FoundOfChange(id, answer) => {
                    let waiting = self.changes.reads.finish(&id, answer);
                    self.release(waiting);
                }
                ProposerEvent::ReadEncryption(conversation, answer) => {
                    let waiting = self.plaintext.reads.finish(&conversation, answer);
                    self.release(waiting);
                }
            }
        }
    }

    fn release(&mut self, connections: Vec<ConnectionId>) {
        connections.into_iter().for_each(|connection| self.requeue_held_commands(connection));
    }

    /// Moves a connection's held-back commands to the front of the proposer's queue, ahead of any commands that arrived
    /// later.
    fn requeue_held_commands(&mut self, connection: ConnectionId) {
        for work in self.held.remove(&connection).unwrap_or_default().into_iter().rev() {
            self.pending.push_front(work);
        }
    }

    /// Returns this leader's term, and updates `refusal`. If the shard can take no entry, refuses all commands instead.
    fn check_can_propose(&mut self) -> Option<u64> {
        if self.core.is_retired() {
            self.refuse_all(ProposalError::Retired);
            return None;
        }
        let Some(term) = self.group.current_term_if_leader() else {
            self.refuse_all(ProposalError::NotLeading);
            return None;
        };
        let room = self
            .pending
            .front()
            .map_or(0, |work| work.queue_quota_usage().bytes)
            .max(self.proposer.limits.entry_bytes_max);
        if let Err(refused) = self.journal.check_room(room) {
            self.refuse_all(to_proposal_error(&refused));
            return None;
        }
        if !self.core.prefetcher().has_room() {
            self.refuse_all(ProposalError::QueueFull);
            return None;
        }
        self.refusal = self.reason_to_refuse_clients();
        Some(term)
    }

    /// Builds one log entry from the pending commands. Returns `None` if no command is to be written to the log now.
    fn build_entry(&mut self, term: u64) -> Option<EntryInProgress> {
        self.enter_term(term);
        self.plaintext.filter = self.core.read().0.own_row().encrypted.clone();
        let time = Timestamp::now(&self.core, &*self.clock);
        let mut entry = EntryInProgress::with_room_for(&self.pending, time, self.proposer.limits.entry_bytes_max);
        while let Some(work) = self.pending.pop_front() {
            if !entry.should_include_proposal(&work) {
                self.pending.push_front(work);
                break;
            }
            if let Some(rest) = self.admit(work, &mut entry) {
                self.pending.push_front(rest);
                break;
            }
        }
        (!entry.is_empty()).then_some(entry)
    }

    /// Whether this leader's state has the entries of earlier terms. One of them may have encrypted a conversation, so
    /// clients' commands wait for that.
    fn has_caught_up(&mut self, term: u64) -> bool {
        if self.caught_up_term != term && self.group.has_applied_entry_of(term) {
            self.caught_up_term = term;
        }
        self.caught_up_term == term
    }

    /// Returns after a short time in any case, so that the commands can be refused if the shard makes no progress.
    async fn wait_to_catch_up(&mut self) {
        let caught_up = async {
            while self.group.current_term_if_leader().is_some_and(|term| !self.has_caught_up(term)) {
                runtime::sleep(CATCH_UP_CHECK_INTERVAL).await;
            }
        };
        runtime::within(LEADER_CHECK_INTERVAL, caught_up).await;
    }

    /// When a new Raft term begins, clears the state that keeps each connection's messages in order. Also requeues the
    /// commands that were waiting for results from the earlier term.
    fn enter_term(&mut self, term: u64) {
        if self.pipelines.enter_term(term) {
            self.release(self.held.keys().copied().collect());
        }
    }

    /// Submits an entry to Raft. The result arrives through its callback.
    async fn submit_entry(&mut self, entry: EntryInProgress, term: u64, turn: Option<Turn>) {
        let EntryInProgress { mut builder, tickets, undecided, time, .. } = entry;
        let payload = builder.finish_after(time.time, time.idle_ms);
        if self.handed_over.term != term {
            self.handed_over = SubmittedEntries { term, ..SubmittedEntries::default() };
        }
        self.handed_over.entries += 1;
        let refused = self.handed_over.refused.clone();
        let in_flight = InFlightEntry::new(self.proposer.clone(), tickets, payload.clone(), undecided, refused, turn);
        let done = OnComplete::new(move |result| in_flight.complete(result));
        let write = self.group.raft().write(Payload(payload)).with_leader(leader_id_for_term(term)).responder(done);
        if let Err(error) = write.await {
            tracing::error!(
                shard = self.core.shard().0,
                %error,
                "Raft has stopped: the shard accepts no more proposals"
            );
            self.proposer.close();
        }
        self.wait_until_appended(term).await;
    }

    /// Waits until every submitted entry has been appended or refused. With several voters, Raft may refuse one entry
    /// because the leader lease has expired, then renew the lease and accept the next entry in the same term. That
    /// would reorder a connection's messages, so any refusal must be known before the next message is submitted.
    async fn wait_until_appended(&mut self, term: u64) {
        while !self.group.is_only_voter() && self.group.current_term_if_leader() == Some(term) {
            let SubmittedEntries { entries, refused, .. } = &self.handed_over;
            if self.core.entries_appended_in_term(Term(term)) + refused.load(Ordering::Acquire) >= *entries {
                return;
            }
            tokio::select! {
                biased;
                () = self.core.appended_signal().notified() => {}
                () = self.proposer.wake.notified() => {}
                // There is no signal for losing leadership, so poll.
                () = runtime::sleep(LEADER_CHECK_INTERVAL) => {}
            }
        }
    }

    fn refuse_all(&mut self, why: ProposalError) {
        self.old_ids.reads.clear();
        self.changes.reads.clear();
        self.plaintext.reads.clear();
        let held = self.held.drain().flat_map(|(_, works)| works).collect::<Vec<_>>();
        for work in self.pending.drain(..).chain(held) {
            self.proposer.release_queue_capacity(work.queue_quota_usage());
            work.refuse(why);
        }
    }
}

fn to_proposal_error(refused: &Refused) -> ProposalError {
    match refused {
        Refused::NoSpace => ProposalError::NoSpace,
        Refused::QueueFull => ProposalError::QueueFull,
        Refused::Stopped => ProposalError::NotLeading,
    }
}
