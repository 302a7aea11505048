//! Checker findings: which guarantee was violated, and how.

use logstore::id::{ClientMsgId, ConversationId, MediaId, SeqId, UserId};

use super::features::Feature;
use super::history::Replica;

/// Maximum findings stored in full for each check. Further findings are only counted.
const STORED_FINDINGS_PER_CHECK_MAX: usize = 10;
/// Names of the checks.
pub const CHECKS: [&str; 18] = [
    "agreement",
    "uniqueness",
    "durability",
    "no-gap",
    "real-time",
    "sender-order",
    "phantom",
    "fresh-reads",
    "monotonic",
    "authorization",
    "liveness",
    "replicas",
    "unread",
    "frame-order",
    "search",
    "streams",
    "webhook",
    "saves",
];

/// Identifies who received a record: a user's live client, or their read of one replica at the end of the run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Reader {
    /// The user.
    pub user: UserId,
    /// The replica that was read at the end of the run, or `None` for the user's live client.
    pub replica: Option<Replica>,
}

impl std::fmt::Display for Reader {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self.replica {
            None => write!(f, "the client of user {}", self.user),
            Some(replica) => write!(f, "the final read of user {} at node {}", self.user, replica.0),
        }
    }
}

/// One violated guarantee.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[allow(missing_docs)] // Each says itself what its fields are.
pub enum Finding {
    #[error("{conversation}: seq {seq} was reported both as message {one} and as {other}")]
    TwoMessages { conversation: ConversationId, seq: SeqId, one: Id, other: Id },
    #[error("{conversation}: message {id} is stored twice, at seq {one} and at seq {other}")]
    TwoPositions { conversation: ConversationId, id: Id, one: SeqId, other: SeqId },
    #[error("{conversation}: message {id} was acknowledged at seq {seq}, but {reader} lacks it")]
    Lost { conversation: ConversationId, seq: SeqId, id: Id, reader: Reader },
    #[error("{conversation}: message {id} was acknowledged at seq {seq}, but no client ever received it")]
    Vanished { conversation: ConversationId, seq: SeqId, id: Id },
    #[error("the upload of file {media} was acknowledged, but the file {why}")]
    LostFile { media: MediaId, why: String },
    #[error("{conversation}: {reader} received seq {got}, expected {expected}")]
    OutOfTurn { conversation: ConversationId, reader: Reader, expected: SeqId, got: SeqId },
    #[error("{conversation}: {reader} is missing the records from seq {next} on")]
    EndsEarly { conversation: ConversationId, reader: Reader, next: SeqId },
    #[error("{conversation}: no client ever received seq {seq}, although later records exist")]
    Hole { conversation: ConversationId, seq: SeqId },
    #[error(
        "{conversation}: the message at seq {later} was acknowledged before the message at the earlier seq \
         {earlier} was sent"
    )]
    BackInTime { conversation: ConversationId, earlier: SeqId, later: SeqId },
    #[error(
        "{conversation}: user {user} sent message {first} before {second}, but they are stored at seq \
             {first_at} and {second_at}"
    )]
    Reordered { conversation: ConversationId, user: UserId, first: Id, second: Id, first_at: SeqId, second_at: SeqId },
    #[error("{conversation}: seq {seq} was reported as message {id}, which {why}")]
    Phantom { conversation: ConversationId, seq: SeqId, id: Id, why: PhantomReason },
    #[error(
        "{conversation}: stale read: user {user} saw {head} as the latest seq after seq {acked} had been acknowledged"
    )]
    Stale { conversation: ConversationId, user: UserId, acked: SeqId, head: SeqId },
    #[error("{conversation}: user {user} saw the latest seq go back from {before} to {after}")]
    WentBack { conversation: ConversationId, user: UserId, before: SeqId, after: SeqId },
    #[error("{conversation}: {reader} received seq {seq} without being allowed to see it")]
    Leak { conversation: ConversationId, reader: Reader, seq: SeqId },
    #[error("shard {shard}: no message sent after the {fault} at {:.3} s became durable within {} s of the fault's end", *at_ns as f64 / 1e9, limit_ns / 1_000_000_000)]
    Silent { shard: u16, fault: &'static str, at_ns: u64, limit_ns: u64 },
    #[error("user {user} waited {:.1} s for an acknowledged message during the {fault} at {:.3} s", *silent_ns as f64 / 1e9, *at_ns as f64 / 1e9)]
    Undelivered { user: UserId, fault: &'static str, at_ns: u64, silent_ns: u64 },
    #[error("only {quiet} of {clients} clients had received all their responses {seconds} s after the last fault")]
    Unanswered { quiet: usize, clients: usize, seconds: u64 },
    #[error("{conversation}: at {seq}, nodes {} and {} returned different records to user {user}", one.0, other.0)]
    ReplicasDiffer { conversation: ConversationId, user: UserId, seq: SeqId, one: Replica, other: Replica },
    #[error(
        "{conversation}: node {} reported {messages} unread messages to user {user}, but there are {counted}",
        replica.0
    )]
    Miscounted { conversation: ConversationId, user: UserId, replica: Replica, messages: u64, counted: u64 },
    #[error("{conversation}: process {} pushed seq {before} and then seq {after} on one connection of user {user}", replica.0)]
    PushedBackwards { conversation: ConversationId, user: UserId, replica: Replica, before: SeqId, after: SeqId },
    #[error("{}: {what}", feature.name())]
    Feature { feature: Feature, what: String },
}

/// Why an observed message is a phantom, meaning that it should not exist.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PhantomReason {
    /// No client sent the message.
    #[error("was never sent to this conversation")]
    NeverSent,
    /// The message's sender received a refusal.
    #[error("was refused by the server")]
    Refused,
    /// A client observed the message at a time before it was sent, which should be impossible.
    #[error("was not sent until after that report")]
    SentLater,
}

/// A message id, displayed as a UUID.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Id(pub ClientMsgId);

impl std::fmt::Display for Id {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        uuid::Uuid::from_u128(self.0.0).fmt(f)
    }
}

impl std::fmt::Debug for Id {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        std::fmt::Display::fmt(self, f)
    }
}

impl Finding {
    /// Returns the index in [`CHECKS`] of the check that this finding violates.
    pub fn check_index(&self) -> usize {
        match self {
            Finding::TwoMessages { .. } => 0,
            Finding::TwoPositions { .. } => 1,
            Finding::Lost { .. } | Finding::Vanished { .. } | Finding::LostFile { .. } => 2,
            Finding::OutOfTurn { .. } | Finding::EndsEarly { .. } | Finding::Hole { .. } => 3,
            Finding::BackInTime { .. } => 4,
            Finding::Reordered { .. } => 5,
            Finding::Phantom { .. } => 6,
            Finding::Stale { .. } => 7,
            Finding::WentBack { .. } => 8,
            Finding::Leak { .. } => 9,
            Finding::Silent { .. } | Finding::Undelivered { .. } | Finding::Unanswered { .. } => 10,
            Finding::ReplicasDiffer { .. } => 11,
            Finding::Miscounted { .. } => 12,
            Finding::PushedBackwards { .. } => 13,
            Finding::Feature { feature, .. } => 14 + *feature as usize,
        }
    }
}

/// Counts all findings, and keeps the first few of each check.
#[derive(Clone, Debug, Default)]
pub struct Findings {
    counts: [u64; CHECKS.len()],
    kept: Vec<Finding>,
}

impl Findings {
    /// Adds a finding.
    pub fn add(&mut self, finding: Finding) {
        let point = finding.check_index();
        self.counts[point] += 1;
        if self.counts[point] <= STORED_FINDINGS_PER_CHECK_MAX as u64 {
            self.kept.push(finding);
        }
    }

    /// Returns the number of findings of all checks.
    pub fn total(&self) -> u64 {
        self.counts.iter().sum()
    }

    /// Returns the name and number of findings of each check that has any.
    pub fn counts_by_check(&self) -> impl Iterator<Item = (&'static str, u64)> {
        CHECKS.into_iter().zip(self.counts).filter(|&(_, count)| count > 0)
    }

    /// Returns the findings that were stored in full: the first few of each check.
    pub fn stored_findings(&self) -> &[Finding] {
        &self.kept
    }
}
