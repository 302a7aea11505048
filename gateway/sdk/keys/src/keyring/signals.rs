//! Encrypts the signals of a call, so that the server cannot put itself between its two devices.
//!
//! Invariant: a signal opens only as that number of that call, from the other user. Its id is no UUIDv7, so no message has it.

use std::collections::BTreeMap;

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use skein_ids::{ClientMsgId, ConversationId, ConversationName, SeqId, TimeMs, UserId};
use skein_model::Code;

use super::sealing::seal_bytes;
use super::{Failure, Host, Keyring, refusal, rows};
use crate::{Credential, Key, KeyId, Origin};

impl<H: Host> Keyring<H> {
    /// Returns the `data` to send for a signal of the call at `seq`.
    pub async fn seal_signal(
        &self,
        history: &[u8],
        (conversation, seq): (ConversationId, SeqId),
        number: u32,
        data: &str,
    ) -> Result<String, Failure> {
        let _turn = self.take_turn(conversation).await;
        let origin = Origin::new(conversation, self.user, ClientMsgId(seq.0.into()));
        without_conflict!(async {
            // The server checks no signal's key, so each call begins with one that is valid.
            let key = if number == 1 {
                self.choose_key(conversation).await?
            } else {
                self.sending_key(conversation, history).await?
            };
            Ok(BASE64.encode(seal_bytes(&key, &self.device().await?, (origin, number.into()), data.as_bytes())?))
        })
    }

    /// Returns the plaintext of a signal's `data`. After a failure, drop the signal: its sender repeats it.
    pub async fn open_signal(
        &self,
        (conversation, seq): (ConversationId, SeqId),
        number: u32,
        data: &str,
    ) -> Result<String, Failure> {
        let rejected = || refusal(Code::NotAllowed, "the call's signal is not from the other user");
        let envelope = BASE64.decode(data).map_err(|_| rejected())?;
        let id = KeyId::of_envelope(&envelope)?;
        let (mut missing, mut keys) = (BTreeMap::from([(id, TimeMs(0))]), BTreeMap::new());
        self.fetch_keys(conversation, &mut missing, &mut keys).await?;
        let (key, peer) = (keys.remove(&id).ok_or_else(rejected)?, self.peer_in(conversation).ok_or_else(rejected)?);
        let signed = key.open(Origin::new(conversation, peer, ClientMsgId(seq.0.into())), &envelope)?;
        without_conflict!(self.note_caller(&key, &signed.device))?;
        let is_pinned =
            self.get(rows::pin(peer)).await?.pin().is_some_and(|pin| pin.identity == signed.device.identity);
        String::from_utf8(signed.payload)
            .ok()
            .filter(|_| is_pinned && signed.revision == u64::from(number))
            .ok_or_else(rejected)
    }

    async fn note_caller(&self, key: &Key, device: &Credential) -> Result<(), Failure> {
        let mut transaction = self.begin();
        transaction.check_author(key, device).await?;
        transaction.commit().await
    }

    fn peer_in(&self, conversation: ConversationId) -> Option<UserId> {
        let ConversationName::Direct(low, high) = conversation.name()? else { return None };
        [low, high].into_iter().find(|user| *user != self.user)
    }
}
