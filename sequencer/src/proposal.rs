//! Proposals (commands submitted for appending to a shard's log) and their results.

use logstore::id::ConnectionId;

use crate::{Command, Outcome, ProposalError};

/// Commands proposed together; they keep their order.
pub struct Proposal {
    /// The commands.
    pub commands: Vec<Command>,
    /// For a proposal of sends: one item per message, giving its position in the order in which its sender sent it.
    /// Empty for other commands.
    pub pipeline: Vec<PipelineSlot>,
    /// Called once with the results, on a worker of the sequencer: it must not block.
    pub reply: Box<dyn FnOnce(ProposalResult) + Send>,
}

/// The results of a proposal: one per command, in order.
pub type ProposalResult = Vec<std::result::Result<Outcome, ProposalError>>;

/// A message's position in the order in which its sender pipelined it. `n` counts 1, 2, 3, ... separately for each
/// combination of connection, conversation and the client's `epoch` number.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PipelineSlot {
    /// The sender's connection.
    pub connection: ConnectionId,
    /// A number chosen by the client to identify a run of sends. When the client raises it, the send number `n`
    /// restarts at 1.
    pub epoch: u32,
    /// The message's position, starting at 1, among the messages sent to the same conversation in the same epoch (one
    /// run of a client's ordered sends).
    pub n: u64,
}
