//! Applies the pre-send hook's verdicts to messages before they are proposed. The hook itself is in
//! [`crate::outbound::before_send`].
//!
//! Invariant: the hook is not shown plaintext for an encrypted conversation, whose shard refuses it in any case.

use std::sync::Arc;

use futures::FutureExt;
use futures::future::BoxFuture;
use logstore::RecordKind;
use logstore::id::{ConversationId, SeqId, UserId};
use sequencer::Level;
use sequencer::state::StateView;

use super::verdicts::Verdicts;
use super::{SendRequest, Sender};
use crate::outbound::before_send::{BeforeSend, Question, Verdict};
use crate::scheduling::concurrent::run_concurrently;
use crate::service::{Outgoing, ServiceContext};
use crate::{Code, RequestError};

/// The hook's check of a request's messages. It runs whether or not it is awaited.
pub(super) struct MessagesAwaitingHook(BoxFuture<'static, Verdicts>);

/// A message for the hook, and its index in the request's list of messages.
type Asked = (usize, Question);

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
        let mut asked = Vec::new();
        for (position, message) in messages.iter().enumerate() {
            if before.applies_to(message) && !refused.contains(&message.conversation) {
                asked.push((position, Question { sender, message: message.clone(), edits: SeqId(0) }));
            }
        }
        if asked.is_empty() {
            return None;
        }
        if asked.iter().all(|(_, question)| is_known_to_be_visible(&self.core, &question.message)) {
            return Some(Box::new(MessagesAwaitingHook(ask(before, asked, Verdicts::default()).boxed())));
        }
        let (check, verdicts) = ask_unless_encrypted(self.core.clone(), asked).remote_handle();
        tokio::spawn(check);
        Some(Box::new(MessagesAwaitingHook(verdicts.boxed())))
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
    judged.0.await.apply_to(request)
}

/// Whether this node can tell without a read that the hook may see a message. Only a sole replica cannot lag.
fn is_known_to_be_visible(core: &ServiceContext, Outgoing { conversation, kind, .. }: &Outgoing) -> bool {
    let is_plain = |state: &StateView<'_>| {
        !state.own_row().encrypted.may_contain(*conversation) || !state.is_encrypted(*conversation)
    };
    let none_is_encrypted = || core.sequencer.level() < Level::ELEVENTH;
    let shard = core.shard_of(*conversation);
    let in_sole_replica = || if shard.handle().is_replicated() { None } else { shard.look_in_memory(is_plain) };
    kind.plain() == RecordKind::ENCRYPTED || in_sole_replica().unwrap_or_else(none_is_encrypted)
}

/// Reads the conversations of the messages that have plaintext, and leaves out those for an encrypted one.
async fn ask_unless_encrypted(core: Arc<ServiceContext>, mut asked: Vec<Asked>) -> Verdicts {
    let is_plaintext = |message: &Outgoing| message.kind.plain() != RecordKind::ENCRYPTED;
    let plaintexts = asked.iter().map(|(_, question)| &question.message).filter(|message| is_plaintext(message));
    let mut conversations = Vec::from_iter(plaintexts.map(|message| message.conversation));
    conversations.sort_unstable();
    conversations.dedup();
    let are_encrypted = run_concurrently(conversations.iter().map(|id| core.is_encrypted(*id)).collect()).await;
    let mut verdicts = Verdicts::default();
    asked.retain(|(position, Question { message, .. })| {
        match conversations.binary_search(&message.conversation).map(|at| &are_encrypted[at]) {
            Ok(Ok(is_encrypted)) => !(*is_encrypted && is_plaintext(message)),
            Ok(Err(fault)) => {
                verdicts.postpone(*position, message.conversation, fault.clone());
                false
            }
            Err(_) => true,
        }
    });
    match core.before_send.get().filter(|_| !asked.is_empty()) {
        Some(before) => ask(before, asked, verdicts).await,
        None => verdicts,
    }
}

/// Submits the messages at once. The future adds the hook's answers to `verdicts`.
fn ask(before: &BeforeSend, asked: Vec<Asked>, mut verdicts: Verdicts) -> impl Future<Output = Verdicts> + use<> {
    let places = Vec::from_iter(asked.iter().map(|(position, question)| (*position, question.message.conversation)));
    let pending = before.ask(asked.into_iter().map(|(_, question)| question).collect());
    async move {
        for ((position, conversation), verdict) in places.into_iter().zip(pending.verdicts().await) {
            match verdict {
                Ok(Verdict::Allow) => {}
                Ok(Verdict::Refuse { reason }) => verdicts.refuse(position, RequestError::new(Code::Declined, reason)),
                Err(fault) => verdicts.postpone(position, conversation, fault),
            }
        }
        verdicts
    }
}
