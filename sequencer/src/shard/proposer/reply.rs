//! Replies to proposals.
//!
//! Invariant: every proposal's reply callback is called exactly once. If a callback is dropped for any reason (Raft
//! died, or the node is stopping), it is called with [`ProposalError::NotLeading`].

use std::sync::Arc;

use parking_lot::Mutex;

use crate::{Outcome, PipelineSlot, ProposalError, ProposalResult};

/// The result of one command.
pub(crate) type CommandResult = std::result::Result<Outcome, ProposalError>;

/// The callback that will deliver a proposal's results. It has not been called yet.
pub(crate) struct ProposalCallback {
    call: Option<Box<dyn FnOnce(ProposalResult) + Send>>,
    commands: usize,
}

impl ProposalCallback {
    /// Wraps the callback of a proposal with this many commands.
    pub(crate) fn new(call: Box<dyn FnOnce(ProposalResult) + Send>, commands: usize) -> ProposalCallback {
        ProposalCallback { call: Some(call), commands }
    }

    /// Completes the proposal by passing its caller one result per command.
    pub(crate) fn send(mut self, results: ProposalResult) {
        debug_assert_eq!(results.len(), self.commands, "there must be one result per command");
        if let Some(call) = self.call.take() {
            call(results);
        }
    }

    /// Refuses every command.
    pub(crate) fn refuse(self, why: ProposalError) {
        let results = vec![Err(why); self.commands];
        self.send(results);
    }

    /// The number of commands in the proposal.
    pub(crate) fn commands(&self) -> usize {
        self.commands
    }
}

impl Drop for ProposalCallback {
    fn drop(&mut self) {
        if let Some(call) = self.call.take() {
            call(vec![Err(ProposalError::NotLeading); self.commands]);
        }
    }
}

/// Collects the results of a proposal that was split up, so that the results of its commands arrive separately.
pub(crate) struct ResultCollector {
    gathered: Mutex<PartialCommandResults>,
}

struct PartialCommandResults {
    results: Vec<Option<CommandResult>>,
    missing: usize,
    reply: Option<ProposalCallback>,
}

impl ResultCollector {
    /// Creates a collector for the results of a split proposal, with no results yet.
    pub(crate) fn new(reply: ProposalCallback) -> Arc<ResultCollector> {
        let missing = reply.commands();
        let gathered = PartialCommandResults { results: vec![None; missing], missing, reply: Some(reply) };
        Arc::new(ResultCollector { gathered: Mutex::new(gathered) })
    }

    /// Adds one command's result, and sends the reply once all results are present.
    pub(crate) fn add_result(&self, position: u32, answer: CommandResult) {
        let complete = self.gathered.lock().add_result(position as usize, answer);
        if let Some((reply, results)) = complete {
            reply.send(results);
        }
    }
}

impl PartialCommandResults {
    fn add_result(&mut self, position: usize, answer: CommandResult) -> Option<(ProposalCallback, ProposalResult)> {
        debug_assert!(self.results[position].is_none(), "a command must get only one result");
        self.results[position] = Some(answer);
        self.missing -= 1;
        if self.missing > 0 {
            return None;
        }
        let results = self.results.drain(..).map(|r| r.unwrap_or(Err(ProposalError::NotLeading))).collect();
        self.reply.take().map(|reply| (reply, results))
    }

    /// Sends the results known so far, and fails the remaining commands with `NotLeading`.
    fn abandon(&mut self) {
        if let Some(reply) = self.reply.take() {
            reply.send(self.results.drain(..).map(|r| r.unwrap_or(Err(ProposalError::NotLeading))).collect());
        }
    }
}

impl Drop for ResultCollector {
    fn drop(&mut self) {
        self.gathered.get_mut().abandon();
    }
}

/// Tracks the commands that one proposal has in one log entry, until their outcomes can be returned to the proposal's
/// caller.
pub(crate) enum ReplyTicket {
    /// All of the proposal's commands are in one log entry, so this ticket collects all of their outcomes.
    Whole {
        /// The proposal's reply.
        reply: ProposalCallback,
        /// Each command's position among the ordered sends of its connection.
        slots: Vec<PipelineSlot>,
    },
    /// The ticket collects the outcomes of only some of the proposal's commands. The others are in other log entries.
    Part {
        /// Collects the results of all parts of a proposal that was split across log entries.
        assembly: Arc<ResultCollector>,
        /// The indexes of these commands in the proposal, in the order in which they appear in the entry.
        positions: Vec<u32>,
        /// Each command's position in its connection's send pipeline. Empty if the commands are not pipelined.
        slots: Vec<PipelineSlot>,
    },
}

impl ReplyTicket {
    /// The number of commands in the log entry whose results this ticket returns to the proposer.
    pub(crate) fn commands(&self) -> usize {
        match self {
            ReplyTicket::Whole { reply, .. } => reply.commands(),
            ReplyTicket::Part { positions, .. } => positions.len(),
        }
    }

    /// Each command's position in its connection's send pipeline. Empty if the commands are not pipelined.
    pub(crate) fn pipeline_slots(&self) -> &[PipelineSlot] {
        match self {
            ReplyTicket::Whole { slots, .. } | ReplyTicket::Part { slots, .. } => slots,
        }
    }

    /// Sends the outcomes of the proposed commands to the caller that is waiting for them.
    pub(crate) fn answer(self, outcomes: impl ExactSizeIterator<Item = CommandResult>) {
        match self {
            ReplyTicket::Whole { reply, .. } => reply.send(outcomes.collect()),
            ReplyTicket::Part { assembly, positions, .. } => {
                positions
                    .into_iter()
                    .zip(outcomes)
                    .for_each(|(position, answer)| assembly.add_result(position, answer));
            }
        }
    }

    /// Replies with the error `why` to every command that this reply ticket covers.
    pub(crate) fn refuse(self, why: ProposalError) {
        let count = self.commands();
        self.answer(std::iter::repeat_n(Err(why), count));
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use super::*;

    fn reply(commands: usize) -> (ProposalCallback, mpsc::Receiver<ProposalResult>) {
        let (tx, rx) = mpsc::channel();
        (ProposalCallback::new(Box::new(move |results| tx.send(results).expect("the test listens")), commands), rx)
    }

    #[test]
    fn a_dropped_reply_reports_not_leading() {
        let (unanswered, answers) = reply(2);
        drop(unanswered);
        assert_eq!(answers.try_recv(), Ok(vec![Err(ProposalError::NotLeading); 2]));
    }

    #[test]
    fn a_result_collector_replies_once_when_the_last_result_arrives() {
        let (whole, answers) = reply(3);
        let assembly = ResultCollector::new(whole);
        assembly.add_result(2, Ok(Outcome::Done));
        assembly.add_result(0, Err(ProposalError::PredecessorFailed));
        assert!(answers.try_recv().is_err());
        assembly.add_result(1, Ok(Outcome::Session));
        let expected = vec![Err(ProposalError::PredecessorFailed), Ok(Outcome::Session), Ok(Outcome::Done)];
        assert_eq!(answers.try_recv(), Ok(expected));
        drop(assembly);
        assert!(answers.try_recv().is_err());
    }

    #[test]
    fn a_dropped_result_collector_replies_with_the_results_collected_so_far() {
        let (whole, answers) = reply(2);
        let assembly = ResultCollector::new(whole);
        assembly.add_result(1, Ok(Outcome::Done));
        drop(assembly);
        assert_eq!(answers.try_recv(), Ok(vec![Err(ProposalError::NotLeading), Ok(Outcome::Done)]));
    }
}
