//! Applies the pre-send hook's verdicts to messages before they are proposed. The hook itself is in
//! [`crate::outbound::before_send`].
//!
//! Invariants:
//!
//! - A message that the hook rejects keeps its position in the connection's send order, and its content is never
//!   written to any log.
//! - If an earlier attempt already appended the message, the sender gets the stored seq_id, whatever the hook decides
//!   about the retry.
//! - A message that must be resent for lack of a verdict holds back only the later messages of its conversation.

use bytes::Bytes;
use hashbrown::HashMap;
use logstore::RecordKind;
use logstore::id::{ConversationId, SeqId, UserId};

use super::{SendRequest, Sender, hold_back};
use crate::outbound::before_send::{BeforeSend, PendingVerdicts, Question, Verdict};
use crate::service::{Outgoing, SendOutcome};
use crate::{Code, RequestError};

/// The messages of a send request that are waiting for the pre-send hook to allow or refuse them.
pub(super) struct MessagesAwaitingHook {
    asked: PendingVerdicts,
    /// The index of each checked message in the request's list of messages.
    positions: Vec<usize>,
}

impl Sender {
    /// Installs the pre-send hook. Only the first call has an effect.
    pub(in crate::service) fn ask_first(&self, before: BeforeSend) {
        if self.core.before_send.set(before).is_err() {
            tracing::warn!("the pre-send hook is already set up; ignoring the second setup");
        }
    }

    /// Starts the pre-send hook's check of `messages`. Skips the messages whose conversation is listed in `refused`.
    /// Returns `None` if there is nothing to check.
    pub(super) fn start_before_send_check(
        &self,
        sender: UserId,
        messages: &[Outgoing],
        refused: &[ConversationId],
    ) -> Option<Box<MessagesAwaitingHook>> {
        let before = self.core.before_send.get()?;
        let (mut positions, mut questions) = (Vec::new(), Vec::new());
        for (position, message) in messages.iter().enumerate() {
            if before.applies_to(message) && !refused.contains(&message.conversation) {
                positions.push(position);
                questions.push(Question { sender, message: message.clone(), edits: SeqId(0) });
            }
        }
        (!questions.is_empty()).then(|| Box::new(MessagesAwaitingHook { asked: before.ask(questions), positions }))
    }

    /// Runs the pre-send hook on the new content of an edited message.
    pub(in crate::service) async fn check_edit(
        &self,
        sender: UserId,
        edits: SeqId,
        message: &Outgoing,
    ) -> Result<(), RequestError> {
        let Some(before) = self.core.before_send.get().filter(|before| before.applies_to(message)) else {
            return Ok(());
        };
        let question = Question { sender, message: message.clone(), edits };
        before.ask(vec![question]).require_all_allowed().await
    }
}

/// Waits for the pre-send hook's verdicts on a request's messages and applies them.
pub(super) async fn await_and_apply_verdicts(mut request: SendRequest) -> SendRequest {
    let Some(judged) = request.judged.take() else { return request };
    let MessagesAwaitingHook { asked, positions } = *judged;
    let (mut refused, mut unchecked) = (Vec::new(), HashMap::new());
    for (position, verdict) in positions.into_iter().zip(asked.verdicts().await) {
        match verdict {
            Ok(Verdict::Allow) => {}
            Ok(Verdict::Refuse { reason }) => refused.push((position, RequestError::new(Code::Declined, reason))),
            Err(fault) => {
                unchecked.entry(request.messages[position].conversation).or_insert((position, fault));
            }
        }
    }
    hold_back_unchecked(replace_rejected_with_placeholders(request, refused), &unchecked)
}

/// Holds back each conversation's messages from its first unchecked one on, so that none overtakes it. `unchecked` has
/// that message's position and error.
fn hold_back_unchecked(
    request: SendRequest,
    unchecked: &HashMap<ConversationId, (usize, RequestError)>,
) -> SendRequest {
    if unchecked.is_empty() {
        return request;
    }
    let error_of = |(position, message): (usize, &Outgoing)| {
        let (first, fault) = unchecked.get(&message.conversation)?;
        (position >= *first).then(|| fault.clone())
    };
    let held = request.messages.iter().enumerate().map(error_of).collect();
    hold_back(request, held)
}

/// Replaces each message that the hook rejected with a placeholder: an empty body and a record kind that the state
/// machine always refuses. The placeholder is proposed with the hash of the original message.
fn replace_rejected_with_placeholders(mut request: SendRequest, refused: Vec<(usize, RequestError)>) -> SendRequest {
    if refused.is_empty() {
        return request;
    }
    let hash = |message: &Outgoing| sequencer::Send::hash_of(message.kind, &message.body);
    request.hashes = request.messages.iter().map(hash).collect();
    for (position, _) in &refused {
        let message = &mut request.messages[*position];
        (message.kind, message.body) = (RecordKind::NOTE, Bytes::new());
    }
    let done = request.done;
    request.done = Box::new(move |mut outcomes: Vec<SendOutcome>| {
        for (position, fault) in refused {
            if is_placeholder_rejection(&outcomes[position]) {
                outcomes[position] = Err(fault);
            }
        }
        done(outcomes);
    });
    request
}

/// A message that the pre-send hook rejected is replaced by a placeholder, which the state machine refuses. Returns
/// whether `outcome` is that refusal. Any other outcome, such as the seq_id from an earlier attempt or a request to
/// resend, reaches the sender unchanged.
fn is_placeholder_rejection(outcome: &SendOutcome) -> bool {
    outcome.as_ref().is_err_and(|fault| fault.code == Code::Internal)
}
