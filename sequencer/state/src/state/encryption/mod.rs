//! End-to-end encryption: the server's rules of `docs/protocol/encryption.md`.
//!
//! Invariant: an encrypted conversation accepts a message only under a key that was made since the last change of its
//! members, or of the devices of an account that it watches.

mod devices;
mod key_log;

use logstore::RecordKind;
use logstore::id::{ConversationId, HistoryId, UserId};
use skein_key_formats::KeyId;
use skein_model::extras;

use crate::Refusal;
use crate::row::{ConversationRow, Encryption};
use crate::state::ShardState;

impl ShardState {
    /// Makes a conversation's keys invalid, if it has any, because these users or their devices have changed.
    pub(in crate::state) fn invalidate_keys(&mut self, conversation: ConversationId, users: &[UserId]) {
        if let Some(keys) = self.encryption_mut(conversation) {
            users.iter().for_each(|user| keys.change(*user));
        }
    }

    fn encryption_mut(&mut self, conversation: ConversationId) -> Option<&mut Encryption> {
        self.conversation(conversation)?.encryption()?;
        self.tables.conversations.get_mut(&conversation)?.optional_state_mut().encryption.as_deref_mut()
    }
}

impl ConversationRow {
    /// Checks that a message or an edit has a valid key, if the conversation is encrypted.
    #[inline]
    pub(in crate::state) fn check_key(
        &self,
        (kind, body): (RecordKind, &[u8]),
        history: Option<HistoryId>,
    ) -> Result<(), Refusal> {
        self.encryption().map_or(Ok(()), |keys| check_envelope(keys, kind, body, history.unwrap_or_default()))
    }

    /// Refuses what an encrypted conversation cannot have.
    pub(in crate::state) fn check_not_encrypted(&self) -> Result<(), Refusal> {
        if self.encryption().is_none() { Ok(()) } else { Err(Refusal::Encrypted) }
    }
}

#[inline(never)]
fn check_envelope(keys: &Encryption, kind: RecordKind, body: &[u8], history: HistoryId) -> Result<(), Refusal> {
    let envelope = (kind.plain() == RecordKind::ENCRYPTED).then(|| extras::split(kind, body).1);
    let key = envelope.and_then(|envelope| KeyId::of_envelope(envelope).ok()).ok_or(Refusal::Encrypted)?;
    if keys.valid_keys(history).any(|valid| valid == key) { Ok(()) } else { Err(Refusal::StaleKey) }
}
