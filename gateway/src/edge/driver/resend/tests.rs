//! Tests resending against a model of failing shards: leaders change, messages and responses are lost, and queues fill.

use std::collections::VecDeque;

use logstore::RecordKind;
use logstore::id::{ClientMsgId, SeqId, ServerMsgId, TimeMs};
use proptest::prelude::*;
use sequencer::Stored;

use super::*;

/// A request's sequence number and its messages.
#[derive(Clone)]
struct TestRequest(usize, Vec<Outgoing>);

impl ResendableRequest for TestRequest {
    fn messages(&self) -> Vec<Outgoing> {
        self.1.clone()
    }
}

/// A simulated shard: the leader's message numbering state for one conversation, and the conversation's log.
#[derive(Default)]
struct SimulatedShard {
    known: Option<(u32, u64)>,
    has_ended: bool,
    log: Vec<u128>,
}

impl SimulatedShard {
    /// Accepts or refuses a message as the sequencer's proposer does, and deduplicates retries as the state machine
    /// does.
    fn propose(&mut self, message: &Outgoing) -> SendOutcome {
        let is_newer = self.known.is_none_or(|(epoch, _)| message.epoch > epoch);
        let (epoch, next) = if is_newer { (message.epoch, 1) } else { self.known.unwrap_or_default() };
        let may = (is_newer || !self.has_ended) && message.epoch == epoch && (1..=next).contains(&message.n);
        if !may {
            return Err(predecessor_failed());
        }
        (self.known, self.has_ended) = (Some((epoch, next.max(message.n + 1))), false);
        let id = message.client_msg_id.0;
        let known = self.log.iter().position(|stored| *stored == id);
        let at = known.unwrap_or_else(|| {
            self.log.push(id);
            self.log.len() - 1
        });
        let (seq, server_msg_id) = (SeqId(at as u64 + 1), ServerMsgId(at as u64));
        Ok(Stored { seq, server_msg_id, time: TimeMs(1), duplicate: known.is_some() })
    }
}

/// The fault injected into a batch.
#[derive(Clone, Copy, Debug)]
enum BatchFault {
    Taken,
    /// The batch never arrives.
    Lost,
    /// The batch is accepted, but the response is lost.
    Unanswered,
    /// The shard's leader has changed by the time the batch arrives.
    NewLeader,
    /// The queue is full.
    Full,
}

#[derive(Clone, Debug)]
enum SimulationStep {
    /// Send messages to these conversations.
    Send(Vec<u64>),
    Arrive(BatchFault),
    /// Deliver one of the responses in flight.
    Answer(usize),
    Again(usize),
}

#[derive(Default)]
struct Simulation {
    resends: ResendTracker<TestRequest>,
    shards: HashMap<ConversationId, SimulatedShard>,
    leaving: VecDeque<Batch>,
    answers: Vec<(u64, Vec<SendOutcome>)>,
    due: Vec<ScheduledResend>,
    sent: Vec<Vec<Outgoing>>,
    settled: HashMap<usize, Vec<SendOutcome>>,
    ids: u128,
    now: Option<Instant>,
}

fn retryable_error(code: Code) -> SendOutcome {
    Err(RequestError::later(code, "", Duration::from_millis(50)))
}

impl Simulation {
    fn now(&mut self) -> Instant {
        *self.now.get_or_insert_with(Instant::now)
    }

    fn send(&mut self, to: &[u64]) {
        let mut messages: Vec<Outgoing> = to.iter().map(|group| self.message(*group)).collect();
        let mut refused = Vec::new();
        messages.retain_mut(|message| match self.resends.assign_position(message) {
            Ok(()) => true,
            Err(fault) => {
                refused.push(fault);
                false
            }
        });
        assert!(refused.iter().all(|fault| fault.code == Code::PredecessorFailed));
        let request = self.sent.len();
        self.sent.push(messages.clone());
        if messages.is_empty() {
            self.settled.insert(request, Vec::new());
            return;
        }
        let number = self.resends.begin(TestRequest(request, messages.clone()), &mut messages);
        if !messages.is_empty() {
            self.leaving.push_back(Batch { number, messages });
        }
    }

    fn message(&mut self, group: u64) -> Outgoing {
        self.ids += 1;
        Outgoing {
            conversation: ConversationId::group(group),
            client_msg_id: ClientMsgId(self.ids),
            kind: RecordKind::TEXT,
            body: bytes::Bytes::new(),
            epoch: 0,
            n: 0,
        }
    }

    fn deliver_batch(&mut self, fate: BatchFault) {
        let Some(batch) = self.leaving.pop_front() else { return };
        if matches!(fate, BatchFault::NewLeader) {
            self.shards.values_mut().for_each(|shard| (shard.known, shard.has_ended) = (None, false));
        }
        let take = |message: &Outgoing| {
            let shard = self.shards.entry(message.conversation).or_default();
            match fate {
                BatchFault::Lost => retryable_error(Code::Draining),
                BatchFault::Full => {
                    shard.has_ended = true;
                    retryable_error(Code::Busy)
                }
                BatchFault::Unanswered => shard.propose(message).and_then(|_| retryable_error(Code::Timeout)),
                BatchFault::Taken | BatchFault::NewLeader => shard.propose(message),
            }
        };
        let outcomes = batch.messages.iter().map(take).collect();
        self.answers.push((batch.number, outcomes));
    }

    fn deliver_response(&mut self, at: usize) {
        if self.answers.is_empty() {
            return;
        }
        let (batch, outcomes) = self.answers.remove(at % self.answers.len());
        let now = self.now();
        let todo = self.resends.answered(batch, outcomes, now);
        self.due.extend(todo.due.into_iter().map(|(due, _)| due));
        for (request, outcomes) in todo.settled {
            assert!(self.settled.insert(request.0, outcomes).is_none(), "a request is answered once");
        }
    }

    fn run_resend(&mut self, at: usize) {
        if !self.due.is_empty() {
            let due = self.due.remove(at % self.due.len());
            self.leaving.extend(self.resends.run_resend(due));
        }
    }

    fn run_step(&mut self, step: SimulationStep) {
        match step {
            SimulationStep::Send(to) => self.send(&to),
            SimulationStep::Arrive(fate) => self.deliver_batch(fate),
            SimulationStep::Answer(at) => self.deliver_response(at),
            SimulationStep::Again(at) => self.run_resend(at),
        }
    }

    /// Runs without faults until nothing is pending.
    fn run_until_idle(&mut self) {
        while !(self.leaving.is_empty() && self.answers.is_empty() && self.due.is_empty()) {
            self.deliver_batch(BatchFault::Taken);
            self.deliver_response(0);
            self.run_resend(0);
        }
    }

    fn check_invariants(&self) {
        assert_eq!(self.settled.len(), self.sent.len(), "every request is answered");
        assert!(self.resends.requests.is_empty() && self.resends.recovery.is_none(), "nothing is left");
        for shard in self.shards.values() {
            assert!(
                shard.log.is_sorted_by(|a, b| a < b),
                "in the order in which they were sent, each once: {:?}",
                shard.log
            );
        }
        for (request, outcomes) in &self.settled {
            assert_eq!(outcomes.len(), self.sent[*request].len());
            for (message, outcome) in self.sent[*request].iter().zip(outcomes) {
                if let Ok(stored) = outcome {
                    let log = &self.shards[&message.conversation].log;
                    assert_eq!(log[stored.seq.0 as usize - 1], message.client_msg_id.0, "it is where its answer says");
                }
            }
        }
    }

    fn count_refused(&self) -> usize {
        self.settled.values().flatten().filter(|outcome| outcome.is_err()).count()
    }
}

fn arbitrary_steps(fates: Vec<BatchFault>) -> impl Strategy<Value = Vec<SimulationStep>> {
    let step = prop_oneof![
        3 => prop::collection::vec(1u64..4, 1..5).prop_map(SimulationStep::Send),
        3 => prop::sample::select(fates).prop_map(SimulationStep::Arrive),
        3 => (0usize..100).prop_map(SimulationStep::Answer),
        2 => (0usize..100).prop_map(SimulationStep::Again),
    ];
    prop::collection::vec(step, 0..80)
}

proptest! {
    #[test]
    fn every_message_is_stored_once_and_in_order_whatever_is_lost(
        steps in arbitrary_steps(vec![BatchFault::Taken, BatchFault::Taken, BatchFault::Lost, BatchFault::Unanswered, BatchFault::NewLeader])
    ) {
        let mut world = Simulation::default();
        steps.into_iter().for_each(|step| world.run_step(step));
        world.run_until_idle();
        world.check_invariants();
        prop_assert_eq!(world.count_refused(), 0, "the client hears nothing of it");
    }

    /// When a queue is full, the client is told to resend the affected messages, and no later message is stored before
    /// them. (A message may already have its position, if an earlier attempt stored it but the response was lost.)
    #[test]
    fn nothing_overtakes_a_message_that_was_returned_to_the_client(
        steps in arbitrary_steps(vec![BatchFault::Taken, BatchFault::Taken, BatchFault::Full, BatchFault::Lost, BatchFault::Unanswered, BatchFault::NewLeader])
    ) {
        let mut world = Simulation::default();
        steps.into_iter().for_each(|step| world.run_step(step));
        world.run_until_idle();
        world.check_invariants();
        let mut ended: HashMap<ConversationId, u128> = HashMap::new();
        for request in 0..world.sent.len() {
            for (message, outcome) in world.sent[request].iter().zip(&world.settled[&request]) {
                let is_stored = world.shards[&message.conversation].log.contains(&message.client_msg_id.0);
                match outcome {
                    Err(_) if is_stored => {}
                    Err(_) => {
                        ended.entry(message.conversation).or_insert(message.client_msg_id.0);
                    }
                    Ok(_) => prop_assert!(!ended.contains_key(&message.conversation), "it overtook one that was given back"),
                }
            }
        }
    }
}

#[test]
fn a_permanent_refusal_is_returned_unchanged_and_does_not_block_later_messages() {
    let mut world = Simulation::default();
    world.send(&[1, 1]);
    let batch = world.leaving.pop_front().unwrap();
    let refused = Err(RequestError::new(Code::NotMember, "no"));
    world.answers.push((batch.number, vec![refused.clone(), Ok(stored_at_seq(1))]));
    world.deliver_response(0);
    assert_eq!(world.settled[&0], [refused, Ok(stored_at_seq(1))]);
    assert!(world.due.is_empty());
}

#[test]
fn a_permanent_send_error_is_returned_and_later_messages_need_a_new_epoch() {
    let mut world = Simulation::default();
    world.send(&[1]);
    world.deliver_batch(BatchFault::Lost);
    world.deliver_response(0);
    world.send(&[1, 2]);
    assert_eq!(world.leaving.back().unwrap().messages.len(), 1, "the other conversation goes on");
    world.run_resend(0);
    let begun = world.now();
    world.now = Some(begun + RESEND_TIMEOUT);
    world.deliver_batch(BatchFault::Taken);
    world.deliver_batch(BatchFault::Lost);
    world.deliver_response(0);
    world.deliver_response(0);
    assert_eq!(world.settled[&0], [retryable_error(Code::Draining)]);
    let mut late = world.message(1);
    assert_eq!(world.resends.assign_position(&mut late).unwrap_err().code, Code::PredecessorFailed);
    assert!(world.resends.enter_epoch(1).is_ok() && world.resends.assign_position(&mut late).is_ok());
    assert_eq!(late.n, 1);
}

#[test]
fn the_first_retry_is_prompt_and_later_ones_use_the_suggested_delay() {
    let mut world = Simulation::default();
    world.send(&[1]);
    let begun = world.now();
    for (failing_ms, waits_ms) in [(0, 20), (30, 30), (1000, 50)] {
        let (batch, now) = (world.leaving.pop_front().unwrap(), begun + Duration::from_millis(failing_ms));
        let (due, after) = world.resends.answered(batch.number, vec![retryable_error(Code::Draining)], now).due[0];
        assert_eq!(after, Duration::from_millis(waits_ms));
        world.leaving.extend(world.resends.run_resend(due));
    }
}

#[test]
fn a_new_epoch_returns_unsettled_messages_to_the_client() {
    let mut world = Simulation::default();
    world.send(&[1]);
    world.deliver_batch(BatchFault::Lost);
    world.deliver_response(0);
    let given_up = world.resends.enter_epoch(5).unwrap();
    assert_eq!(given_up.settled.len(), 1);
    assert!(world.resends.run_resend(world.due[0]).is_empty());
    assert!(world.resends.recovery.is_none());
}

fn stored_at_seq(seq: u64) -> Stored {
    Stored { seq: SeqId(seq), server_msg_id: ServerMsgId(0), time: TimeMs(0), duplicate: false }
}

#[test]
fn a_conversation_that_is_never_idle_gets_the_whole_timeout_for_each_failure() {
    let mut world = Simulation::default();
    world.send(&[1]);
    for _ in 0..2 {
        world.deliver_batch(BatchFault::Lost);
        world.deliver_response(0);
        world.run_resend(0);
        world.send(&[1]);
        world.now = Some(world.now() + RESEND_TIMEOUT);
        world.deliver_batch(BatchFault::Taken);
        world.deliver_response(0);
    }
    world.run_until_idle();
    world.check_invariants();
    assert_eq!(world.count_refused(), 0);
}
