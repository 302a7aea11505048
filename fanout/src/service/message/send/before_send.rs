//! Applies the pre-send hook's verdicts to messages before they are proposed. The hook itself is in
//! [`crate::outbound::before_send`].

use logstore::id::{ConversationId, SeqId, UserId};

use super::verdicts::Verdicts;
use super::{SendRequest, Sender};
use crate::outbound::before_send::{BeforeSend, PendingVerdicts, Question, Verdict};
use crate::service::Outgoing;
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
    let mut verdicts = Verdicts::default();
    for (position, verdict) in positions.into_iter().zip(asked.verdicts().await) {
        match verdict {
            Ok(Verdict::Allow) => {}
            Ok(Verdict::Refuse { reason }) => verdicts.refuse(position, RequestError::new(Code::Declined, reason)),
            Err(fault) => verdicts.postpone(position, request.messages[position].conversation, fault),
        }
    }
    verdicts.apply_to(request)
}
