//! The sending connections.
//!
//! A connection never has more than its window of messages unanswered. In an open loop, a message that waits for room
//! in the window keeps its due time, so the wait counts as latency.

use std::thread::sleep;
use std::time::Duration;

use crate::Result;
use crate::connection::{Connection, READ_BYTES, STALL_TIMEOUT};
use crate::epoll::Epoll;
use crate::message::Message;
use crate::options::Options;
use crate::peer::Peer;
use crate::schedule::{Pace, Schedule};

// The windows and the check interval are those of `skein bench send`.
const CLOSED_LOOP_BATCHES_IN_FLIGHT: u64 = 8;
const OPEN_LOOP_MESSAGES_IN_FLIGHT: u64 = 64;
const SEND_CHECK_INTERVAL_NS: u64 = 100_000;
/// How long an open loop may send overdue messages after the end of the run. The rest count as unsent.
const OVERTIME_NS: u64 = 2_000_000_000;
const POLL_TIMEOUT_MS: i32 = 20;

/// Message counts. All but `acked_in_window` include the warm-up.
#[derive(Default)]
pub struct Counts {
    pub sent: u64,
    pub acked: u64,
    pub acked_in_window: u64,
    pub refused: u64,
    /// Messages of an open loop that were never sent, because the server was too far behind.
    pub unsent: u64,
}

pub struct Senders<P> {
    peer: P,
    senders: Vec<Sender<P>>,
    epoll: Epoll,
    batch: u64,
    conversations_each: u64,
    /// The indexes of the senders that may have something to write.
    runnable: Vec<usize>,
    input: Vec<u8>,
    output: Vec<u8>,
    counts: Counts,
    last_answer_ns: u64,
}

struct Sender<P> {
    connection: Connection<P>,
    /// Messages that have become due in an open loop.
    due: u64,
    sent: u64,
    answered: u64,
}

impl<P: Peer> Senders<P> {
    /// Connects the senders, assigning nodes round-robin.
    pub fn connect(peer: P, options: &Options) -> Result<Self> {
        let mut senders = Vec::new();
        for index in 0..options.senders() {
            let connection = peer.connect_sender(options.port(index), index)?;
            senders.push(Sender { connection, due: 0, sent: 0, answered: 0 });
        }
        Ok(Senders {
            peer,
            epoll: Epoll::watch(senders.iter().map(|sender| &sender.connection))?,
            batch: options.batch,
            conversations_each: (options.conversations / senders.len()) as u64,
            runnable: (0..senders.len()).collect(),
            senders,
            input: vec![0; READ_BYTES],
            output: Vec::new(),
            counts: Counts::default(),
            last_answer_ns: 0,
        })
    }

    /// Sends until the schedule ends, then waits for the remaining answers.
    pub fn run(mut self, schedule: Schedule) -> Result<Counts> {
        match schedule.pace {
            Some(pace) => self.run_open_loop(schedule, pace)?,
            None => self.run_closed_loop(schedule)?,
        }
        while self.unanswered() > 0 {
            self.read_answers(schedule, POLL_TIMEOUT_MS)?;
        }
        Ok(self.counts)
    }

    fn run_closed_loop(&mut self, schedule: Schedule) -> Result<()> {
        while schedule.now_ns() < schedule.end_ns {
            while let Some(index) = self.runnable.pop() {
                let batches_answered = self.senders[index].answered / self.batch;
                self.send_up_to(index, (batches_answered + CLOSED_LOOP_BATCHES_IN_FLIGHT) * self.batch, |_| 0)?;
            }
            self.read_answers(schedule, POLL_TIMEOUT_MS)?;
        }
        Ok(())
    }

    /// The senders take turns: of `n` senders, sender `i` has the messages `i`, `n + i`, `2n + i` and so on.
    fn run_open_loop(&mut self, schedule: Schedule, pace: Pace) -> Result<()> {
        let senders = self.senders.len() as u64;
        let mut due = 0;
        loop {
            let now_ns = schedule.now_ns();
            while pace.due_ns(due) < now_ns.min(schedule.end_ns) {
                let index = (due % senders) as usize;
                self.senders[index].due += 1;
                self.runnable.push(index);
                due += 1;
            }
            while let Some(index) = self.runnable.pop() {
                let sender = &self.senders[index];
                let total = sender.due.min(sender.answered + OPEN_LOOP_MESSAGES_IN_FLIGHT);
                self.send_up_to(index, total, |number| pace.due_ns(number * senders + index as u64))?;
            }
            self.counts.unsent = due - self.counts.sent;
            if now_ns >= schedule.end_ns + if self.counts.unsent > 0 { OVERTIME_NS } else { 0 } {
                return Ok(());
            }
            // Answers are not timed, so they need not wake this thread.
            self.read_answers(schedule, 0)?;
            let next_check_ns = pace.due_ns(due).max(now_ns + SEND_CHECK_INTERVAL_NS);
            sleep(Duration::from_nanos(next_check_ns.saturating_sub(schedule.now_ns())));
        }
    }

    /// Sends messages, all in one write, until the sender has sent `total` since the start.
    fn send_up_to(&mut self, index: usize, total: u64, due_ns: impl Fn(u64) -> u64) -> Result<()> {
        let sender = &mut self.senders[index];
        self.output.clear();
        for number in sender.sent..total {
            let conversation = number % self.conversations_each;
            let message = Message { sender: index, conversation, number, due_ns: due_ns(number) };
            self.peer.encode(&message, &mut self.output)?;
        }
        self.counts.sent += total - sender.sent;
        sender.sent = total;
        sender.connection.write(&self.output)
    }

    fn read_answers(&mut self, schedule: Schedule, timeout_ms: i32) -> Result<()> {
        for index in self.epoll.wait(timeout_ms)? {
            let (sender, counts) = (&mut self.senders[index], &mut self.counts);
            let now_ns = schedule.now_ns();
            sender.connection.read(&mut self.input, |answer| {
                sender.answered += 1;
                self.last_answer_ns = now_ns;
                if self.peer.is_ack(answer) {
                    counts.acked += 1;
                    counts.acked_in_window += u64::from(schedule.is_in_window(now_ns));
                } else {
                    counts.refused += 1;
                }
            })?;
            self.runnable.push(index);
        }
        if Duration::from_nanos(schedule.now_ns() - self.last_answer_ns) > STALL_TIMEOUT {
            return Err(format!("{} messages were never answered", self.unanswered()).into());
        }
        Ok(())
    }

    fn unanswered(&self) -> u64 {
        self.counts.sent.saturating_sub(self.counts.acked + self.counts.refused)
    }
}
