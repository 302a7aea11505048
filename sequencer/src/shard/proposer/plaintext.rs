//! Keeps plaintext for an encrypted conversation out of the log. It comes from released clients, from devices that have
//! not yet heard of the encryption, and from imports.
//!
//! Invariants:
//!
//! - Such a command is proposed without its text. The state machine refuses it, but still recognizes a retried message.
//! - The check sees every encryption that has been acknowledged, because a new leader first applies the earlier terms.
//! - A conversation's row is read only if the shard's filter has it, and a file read never blocks the proposer.

use std::sync::Arc;

use bytes::Bytes;
use logstore::RecordKind;
use logstore::id::{BodyHash, ConnectionId, ConversationId};

use crate::shard::core::ShardCore;
use crate::shard::proposer::member_lookup::try_read_state;
use crate::shard::proposer::reads::{PendingLookupReason, PendingReads};
use crate::shard::proposer::{Proposer, ProposerEvent};
use crate::state::{EncryptedFilter, ShardState, StateView};
use crate::{Command, Import, MessageName, Personal, PersonalChange, PlainContent, PlainStep, ProposalError, runtime};

/// An empty draft would delete the stored one, instead of being refused.
const DRAFT_PLACEHOLDER: &str = "\0";

/// Finds the commands whose text must not be proposed.
pub(super) struct PlaintextCheck {
    /// The shard's filter, as of the start of the entry that is being built.
    pub(super) filter: EncryptedFilter,
    /// Whether each conversation whose row was on disk is encrypted.
    pub(super) reads: PendingReads<ConversationId, bool>,
}

impl PlaintextCheck {
    pub(super) fn new() -> PlaintextCheck {
        PlaintextCheck { filter: EncryptedFilter::default(), reads: PendingReads::new() }
    }

    /// Returns the conversation of a command that has plaintext, if it may be encrypted.
    #[inline]
    pub(super) fn suspect(&self, command: &Command) -> Option<ConversationId> {
        if self.filter.is_empty() {
            return None;
        }
        let conversation = match command {
            Command::Send(send) if send.kind.plain() != RecordKind::ENCRYPTED => send.conversation,
            Command::Personal(Personal { conversation, what: PersonalChange::Draft(text), .. }) if !text.is_empty() => {
                *conversation
            }
            Command::Import(import) => match &**import {
                Import::Plain(PlainStep::Record(record)) => record.conversation,
                _ => return None,
            },
            _ => return None,
        };
        self.filter.may_contain(conversation).then_some(conversation)
    }

    /// Whether a conversation is encrypted, as of the last applied entry.
    pub(super) fn is_encrypted(
        &mut self,
        core: &Arc<ShardCore>,
        proposer: &Arc<Proposer>,
        conversation: ConversationId,
        connection: ConnectionId,
    ) -> Result<bool, PendingLookupReason> {
        let known = self.reads.poll(&conversation, connection);
        known.or_else(|| try_read_state(core, |state| state.is_encrypted(conversation)).map(Ok)).unwrap_or_else(|| {
            spawn_read(core.clone(), proposer.clone(), conversation);
            Err(self.reads.start(conversation, connection))
        })
    }
}

/// Removes the text from a command for an encrypted conversation. A message also loses its hash, from which a short text
/// could be guessed, unless it may be the retry of one that was stored before the encryption.
pub(super) fn remove_text(command: &mut Command, state: &ShardState) {
    match command {
        Command::Send(send) => {
            let name = MessageName { conversation: send.conversation, sender: send.sender, id: send.client_msg_id };
            if state.look_up_old(name.conversation, name.sender, name.id).is_none() && !state.may_have_sealed(name) {
                send.body_hash = BodyHash(0);
            }
            send.body = Bytes::new();
        }
        Command::Personal(change) => change.what = PersonalChange::Draft(DRAFT_PLACEHOLDER.into()),
        Command::Import(import) => {
            if let Import::Plain(PlainStep::Record(record)) = &mut **import
                && let PlainContent::Message { body, .. } | PlainContent::Edit { body, .. } = &mut record.content
            {
                body.clear();
            }
        }
        _ => unreachable!("no other command is a suspect"),
    }
}

fn spawn_read(core: Arc<ShardCore>, proposer: Arc<Proposer>, conversation: ConversationId) {
    runtime::spawn(async move {
        let read = core.look(|state: &StateView<'_>, _| state.is_encrypted(conversation)).await.map_err(|error| {
            tracing::error!(%conversation, %error, "cannot read whether a conversation is encrypted");
            if error.is_damage() { ProposalError::Damaged } else { ProposalError::QueueFull }
        });
        proposer.notify_task([ProposerEvent::ReadEncryption(conversation, read)]);
    });
}
