//! The pre-send hook: asks a server run by the operator whether messages may be appended to their conversations.
//!
//! ```text
//!   sends, edits ──▶ queue ──▶ one request, with many messages ──▶ hook ──▶ one verdict each
//!     │                                                                        │
//!     └── wait until the deadline, then apply the failure policy ◀─────────────┘
//! ```
//!
//! With `all_texts`, the other texts that users show to each other take the same way, each in the form of a message.
//!
//! Invariants:
//!
//! - No message waits beyond the deadline, whatever the hook does.
//! - Only a few hook requests are in flight at once, and messages that arrive in the meantime are batched into the next
//!   request.
//! - The failure policy applies to each message separately, and never accepts one that the hook may have refused.

mod queue;
mod quota;

#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use logstore::RecordKind;
use logstore::id::{ConversationId, ConversationName, SeqId, UserId};
use serde::{Deserialize, Serialize};
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout_at};

use crate::outgoing::Outgoing;
use crate::{Code, RequestError};

use queue::HookQueue;
pub use queue::REQUESTS_MAX;
use quota::{QuotaShare, SenderQuotas};

/// The retry delay given to a sender when the pre-send hook did not decide on their message.
const RETRY_AFTER: Duration = Duration::from_secs(1);
/// Retry delay for a sender with too many messages awaiting the hook. A nearby hook answers in this time.
const QUOTA_RETRY_AFTER: Duration = Duration::from_millis(50);

/// A message submitted to the pre-send hook for approval.
#[derive(Clone, Debug)]
pub struct Question {
    /// The sender.
    pub sender: UserId,
    /// The message.
    pub message: Outgoing,
    /// For an edit, the seq_id of the message being edited. 0 for a new message.
    pub edits: SeqId,
}

/// A message or another text that is submitted to the pre-send hook.
#[doc(hidden)]
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Submission {
    /// The message, or the text in the form of a message.
    pub question: Question,
    /// What the text is, such as `group.name`. Empty for a message.
    pub field: &'static str,
}

impl From<Question> for Submission {
    fn from(question: Question) -> Submission {
        Submission { question, field: "" }
    }
}

/// The hook's decision on a message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// The pre-send hook allows the message to be appended to its conversation.
    Allow,
    /// The message is rejected.
    Refuse {
        /// The reason for rejecting the message, which is returned to its sender.
        reason: String,
    },
}

/// What the hook's response says about one message.
#[doc(hidden)]
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Decision {
    /// A valid verdict.
    Made(Verdict),
    /// No valid verdict. The failure policy applies.
    Missing,
    /// No valid verdict, but a refusal that may be meant for this message. The sender must retry.
    PossiblyRefused,
}

impl Decision {
    /// The verdict, if there is a valid one.
    pub fn into_verdict(self) -> Option<Verdict> {
        match self {
            Decision::Made(verdict) => Some(verdict),
            Decision::Missing | Decision::PossiblyRefused => None,
        }
    }
}

/// An implementation of the pre-send hook, which checks messages before they are stored.
pub trait Judge: Send + Sync {
    /// Returns one verdict per message, in order, or `None` if the response is missing or invalid.
    ///
    /// An implementation must finish in bounded time. It may keep running after the senders have stopped waiting for a
    /// verdict, so that a slow connection to the hook can still be established. The same message may be submitted more
    /// than once.
    fn judge<'a>(&'a self, questions: &'a [Question]) -> BoxFuture<'a, Option<Vec<Verdict>>>;

    /// Like `judge`, but a response may be valid for only some of the messages. Returns one decision per message.
    #[doc(hidden)]
    fn decide<'a>(&'a self, submissions: &'a [Submission]) -> BoxFuture<'a, Vec<Decision>> {
        let questions: Vec<Question> = submissions.iter().map(|submission| submission.question.clone()).collect();
        async move { self.judge(&questions).await.unwrap_or_default().into_iter().map(Decision::Made).collect() }
            .boxed()
    }
}

/// What happens to a message if the pre-send hook does not decide on it in time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum OnFailure {
    /// Accept the message.
    Allow,
    /// Refuse the message with a temporary error, so that the sender must resend it.
    Refuse,
}

/// The kinds of conversation whose messages the pre-send hook checks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum AskedIn {
    /// All conversations.
    #[default]
    All,
    /// 1:1 conversations.
    Direct,
    /// Groups.
    Group,
}

/// Options of the pre-send hook.
#[derive(Clone, Debug)]
pub struct BeforeSendOptions {
    /// Maximum time a message waits for the hook's decision.
    pub deadline: Duration,
    /// What happens to a message if the hook has not decided by the deadline.
    pub on_failure: OnFailure,
    /// The conversations whose messages the pre-send hook checks.
    pub conversations: AskedIn,
    /// The message kinds to check. Empty means all.
    pub kinds: Vec<RecordKind>,
}

/// Runs the pre-send hook on messages before they are appended.
pub struct BeforeSend {
    options: BeforeSendOptions,
    all_texts: bool,
    queue: Arc<HookQueue>,
    quotas: Arc<SenderQuotas>,
}

impl BeforeSend {
    /// Sets up the before-send hook, an external check of outgoing messages. The hook is not contacted until the first
    /// message is sent.
    pub fn new(judge: Arc<dyn Judge>, options: BeforeSendOptions) -> BeforeSend {
        BeforeSend { options, all_texts: false, queue: Arc::new(HookQueue::new(judge)), quotas: Arc::default() }
    }

    /// Sets whether the hook also checks the texts other than messages that users show to each other.
    #[doc(hidden)]
    pub fn with_all_texts(self, all_texts: bool) -> BeforeSend {
        BeforeSend { all_texts, ..self }
    }

    /// Whether the pre-send hook must check this message.
    pub(crate) fn applies_to(&self, message: &Outgoing) -> bool {
        let (is_here, kinds) = (self.applies_in(message.conversation), &self.options.kinds);
        // Check bundles of forwarded messages (`MERGED`) whatever kinds are configured, because they may contain
        // messages of any kind, from conversations that are not checked.
        let kind = message.kind.plain();
        is_here && (kinds.is_empty() || kinds.contains(&kind) || kind == RecordKind::MERGED)
    }

    /// Whether the pre-send hook must check the texts other than messages in this conversation, or those in none.
    pub(crate) fn applies_to_texts_in(&self, conversation: Option<ConversationId>) -> bool {
        self.all_texts && conversation.is_none_or(|conversation| self.applies_in(conversation))
    }

    fn applies_in(&self, conversation: ConversationId) -> bool {
        match self.options.conversations {
            AskedIn::All => true,
            AskedIn::Direct => matches!(conversation.name(), Some(ConversationName::Direct(..))),
            AskedIn::Group => matches!(conversation.name(), Some(ConversationName::Group(_))),
        }
    }

    /// Submits the messages of one client request to the pre-send hook. Must be called inside a Tokio runtime.
    pub(crate) fn ask(&self, questions: Vec<impl Into<Submission>>) -> PendingVerdicts {
        let questions: Vec<Submission> = questions.into_iter().map(Into::into).collect();
        let (messages, until) = (questions.len(), Instant::now() + self.options.deadline);
        let share = questions.first().and_then(|first| self.quotas.take(first.question.sender, messages));
        let waiting = share.map(|share| (share, self.queue.join(questions)));
        PendingVerdicts { messages, until, on_failure: self.options.on_failure, waiting }
    }
}

/// The messages of one client request that are waiting for the pre-send hook's decisions.
pub(crate) struct PendingVerdicts {
    messages: usize,
    until: Instant,
    on_failure: OnFailure,
    /// This request's share of the sender's quota of waiting messages, and the channel for the hook's verdicts. `None`
    /// if the sender already has too many messages waiting.
    waiting: Option<(QuotaShare, oneshot::Receiver<Vec<Decision>>)>,
}

impl PendingVerdicts {
    /// Waits for the pre-send hook's verdicts, but no longer than the deadline. Returns one result per message, in
    /// order. A temporary error means that the message has no verdict and cannot be accepted without one.
    pub async fn verdicts(self) -> Vec<Result<Verdict, RequestError>> {
        let Some((_share, answer)) = self.waiting else {
            let why = "too many of your messages are waiting for the pre-send hook; retry later";
            return vec![Err(RequestError::later(Code::Unchecked, why, QUOTA_RETRY_AFTER)); self.messages];
        };
        let decisions = match timeout_at(self.until, answer).await {
            Ok(Ok(decisions)) => decisions,
            _ => vec![Decision::Missing; self.messages],
        };
        record_outcome_metrics(&decisions);
        let on_failure = self.on_failure;
        decisions.into_iter().map(|decision| apply_failure_policy(decision, on_failure)).collect()
    }

    /// Waits for the verdicts, and fails unless all messages may be stored. A refusal takes precedence over a temporary
    /// error, because a retry would not help.
    pub async fn require_all_allowed(self) -> Result<(), RequestError> {
        let mut result = Ok(());
        for verdict in self.verdicts().await {
            match verdict {
                Ok(Verdict::Allow) => {}
                Ok(Verdict::Refuse { reason }) => return Err(RequestError::new(Code::Declined, reason)),
                Err(fault) => result = Err(fault),
            }
        }
        result
    }
}

fn apply_failure_policy(decision: Decision, on_failure: OnFailure) -> Result<Verdict, RequestError> {
    match (decision, on_failure) {
        (Decision::Made(verdict), _) => Ok(verdict),
        (Decision::Missing, OnFailure::Allow) => Ok(Verdict::Allow),
        (Decision::Missing, OnFailure::Refuse) | (Decision::PossiblyRefused, _) => {
            Err(RequestError::later(Code::Unchecked, "the pre-send hook is unavailable; retry later", RETRY_AFTER))
        }
    }
}

fn record_outcome_metrics(decisions: &[Decision]) {
    let (mut allowed, mut refused, mut unanswered) = (0, 0, 0);
    for decision in decisions {
        match decision {
            Decision::Made(Verdict::Allow) => allowed += 1,
            Decision::Made(Verdict::Refuse { .. }) => refused += 1,
            Decision::Missing | Decision::PossiblyRefused => unanswered += 1,
        }
    }
    for (outcome, messages) in [("allowed", allowed), ("refused", refused), ("unanswered", unanswered)] {
        metrics::counter!("skein_before_send_total", "outcome" => outcome).increment(messages);
    }
}
