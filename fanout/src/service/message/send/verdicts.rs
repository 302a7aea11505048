//! Applies the results of a check, such as the pre-send hook, to a request's messages before they are proposed.
//!
//! Invariants:
//!
//! - A rejected message keeps its position in the connection's send order, and its content is never written to any log.
//! - If an earlier attempt already appended the message, the sender gets the stored seq_id, whatever the check says about
//!   the retry.
//! - A message that must be resent for lack of a verdict holds back only the later messages of its conversation.

use bytes::Bytes;
use hashbrown::HashMap;
use logstore::RecordKind;
use logstore::id::ConversationId;

use super::{SendRequest, hold_back};
use crate::service::{Outgoing, SendOutcome};
use crate::{Code, RequestError};

/// The messages of a request that have not passed a check, by their positions.
#[derive(Default)]
pub(super) struct Verdicts {
    refused: Vec<(usize, RequestError)>,
    unchecked: HashMap<ConversationId, (usize, RequestError)>,
}

impl Verdicts {
    pub fn refuse(&mut self, position: usize, fault: RequestError) {
        self.refused.push((position, fault));
    }

    /// Notes that a message could not be checked. The positions of one conversation must ascend.
    pub fn postpone(&mut self, position: usize, conversation: ConversationId, fault: RequestError) {
        self.unchecked.entry(conversation).or_insert((position, fault));
    }

    pub fn apply_to(self, request: SendRequest) -> SendRequest {
        hold_back_unchecked(replace_rejected_with_placeholders(request, self.refused), &self.unchecked)
    }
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

/// Replaces each rejected message with a placeholder: an empty body and a record kind that the state
/// machine always refuses. The placeholder is proposed with the hash of the original message.
fn replace_rejected_with_placeholders(mut request: SendRequest, refused: Vec<(usize, RequestError)>) -> SendRequest {
    if refused.is_empty() {
        return request;
    }
    request.remember_hashes();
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

/// A rejected message is replaced by a placeholder, which the state machine refuses. Returns
/// whether `outcome` is that refusal. Any other outcome, such as the seq_id from an earlier attempt or a request to
/// resend, reaches the sender unchanged.
fn is_placeholder_rejection(outcome: &SendOutcome) -> bool {
    outcome.as_ref().is_err_and(|fault| fault.code == Code::Internal)
}
