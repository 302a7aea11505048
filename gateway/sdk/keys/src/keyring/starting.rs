//! Turns encryption on, and again after a restore has undone it.
//!
//! Invariant: a device keeps the authorization from the record that turned encryption on, so it needs no admin to repeat it.

use skein_ids::{ConversationId, SeqId};
use skein_model::Code;
use skein_protocol::operation::Operation;
use skein_protocol::proto;

use super::requests::id_bytes;
use super::rows::{self, AccountRow};
use super::transaction::Transaction;
use super::{Failure, Host, Keyring, busy, ignore_final, refusal};
use crate::Authorization;

impl<H: Host> Keyring<H> {
    /// Turns encryption on. Returns the record that did so. The SDK must remember it for good.
    pub async fn encrypt(&self, conversation: ConversationId) -> Result<SeqId, Failure> {
        let authorization = self.device().await?.authorize(conversation).encode();
        self.request_encryption(conversation, authorization).await
    }

    /// Encrypts a conversation that the server calls plain, in the name of whoever did so before, or else in the user's.
    pub(super) async fn encrypt_again(&self, conversation: ConversationId) -> Result<(), Failure> {
        let earlier = self.get(rows::start(conversation)).await?;
        if !earlier.is_empty() && ignore_final(self.send_request(conversation, earlier).await)?.is_some() {
            return Ok(());
        }
        // A device whose enrolment was lost has nothing to sign with.
        let own = self.device().await.map(|device| device.authorize(conversation).encode()).unwrap_or_default();
        self.request_encryption(conversation, own).await.map(drop).map_err(|failure| match failure.code() {
            Some(Code::NotAllowed) => {
                let why = "the server has lost this conversation's encryption, and this device cannot turn it on again";
                refusal(Code::NotAllowed, format!("{why}: {failure}"))
            }
            _ => failure,
        })
    }

    /// Encrypts the conversations that a restore has made plain. It fails for the moment while any is left, for example
    /// because a member has yet to enroll again.
    pub(super) async fn encrypt_after_restore(&self) -> Result<(), Failure> {
        let Some(history) = self.new_history.lock().clone() else { return Ok(()) };
        let (plain, mut is_done) = self.conversations(|row| row.encrypted_from == 0 && row.active).await?;
        for conversation in plain {
            let (start, log) = (self.get(rows::start(conversation)).await?, self.get(rows::log(conversation)).await?);
            if !start.is_empty() || !log.device.is_empty() {
                is_done &= ignore_final(self.encrypt_again(conversation).await)?.is_some();
            }
        }
        if !is_done {
            return Err(busy("a conversation that has lost its encryption cannot get it back yet"));
        }
        without_conflict!(self.store_history(&history))?;
        self.new_history.lock().take_if(|newest| *newest == history);
        Ok(())
    }

    async fn store_history(&self, history: &[u8]) -> Result<(), Failure> {
        let mut transaction = self.begin();
        let row = AccountRow { history: history.into(), ..transaction.get(rows::account()).await? };
        transaction.put(rows::account(), &row);
        transaction.commit().await
    }

    async fn request_encryption(&self, conversation: ConversationId, authorization: Vec<u8>) -> Result<SeqId, Failure> {
        let from = self.send_request(conversation, authorization.clone()).await?;
        without_conflict!(self.store_start(conversation, &authorization)).map(|()| from)
    }

    async fn send_request(&self, conversation: ConversationId, authorization: Vec<u8>) -> Result<SeqId, Failure> {
        let request =
            proto::EncryptConversation { conversation: id_bytes(conversation), authorization: authorization.into() };
        Ok(SeqId(self.call::<proto::EncryptedFrom>(Operation::EncryptConversation, &request).await?.seq_id))
    }

    async fn store_start(&self, conversation: ConversationId, authorization: &[u8]) -> Result<(), Failure> {
        let mut transaction = self.begin();
        if transaction.get(rows::start(conversation)).await?.is_empty() {
            transaction.put(rows::start(conversation), &authorization.to_vec());
        }
        transaction.commit().await
    }
}

impl<H: Host> Transaction<'_, H> {
    /// Keeps the authorization in a record of keys, if it has one. The server has accepted it, unlike perhaps an own one.
    pub(super) async fn note_start(&mut self, conversation: ConversationId, record: &[u8]) -> Result<(), Failure> {
        if let Some(signed) = record.get(1..).and_then(|bytes| Authorization::decode(bytes, conversation).ok()) {
            self.get(rows::start(conversation)).await?;
            self.put(rows::start(conversation), &signed.encode());
        }
        Ok(())
    }
}
