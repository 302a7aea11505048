//! Asks for a key whose entry did not open, and answers the asks of other devices.
//!
//! Invariant: a device asks again only after an answer that did not open, and then excludes its author.

use skein_ids::{ConversationId, UserId};
use skein_model::{Code, FIXED_LIMITS};
use skein_protocol::operation::Operation;
use skein_protocol::proto;

use super::requests::id_bytes;
use super::rows::{self, KeyRow, id_of};
use super::transaction::Transaction;
use super::{Failure, Host, Keyring, ignore_final};
use crate::{Device, DeviceId, Header, Key, KeyId};

/// Beyond this many conversations, the oldest are left to other devices.
const PENDING_MAX: usize = 1024;

impl<H: Host> Keyring<H> {
    /// Does the work that nobody waits for: it repairs a restore, recovers the history, takes shares, and answers asks.
    /// Call it after connecting, enrolling, and opening a record of keys, and again later if it fails. Then open the
    /// waiting messages again.
    pub async fn maintain(&self) -> Result<(), Failure> {
        let mut outcome = self.encrypt_after_restore().await.and(self.recover().await);
        if !self.get(rows::account()).await?.is_listed {
            return outcome;
        }
        for conversation in self.get(rows::pending()).await?.conversations {
            let conversation = ConversationId::from_bytes(id_of(&conversation));
            let _turn = self.take_turn(conversation).await;
            outcome = outcome.and(without_conflict!(self.serve(conversation)));
        }
        outcome
    }

    /// Asks for a key, unless the device has it or has asked.
    pub(super) async fn ask(&self, conversation: ConversationId, id: KeyId) -> Result<(), Failure> {
        let (device, mut transaction) = (self.device().await?, self.begin());
        let row = transaction.get(rows::key(id)).await?;
        // A restore may have lost an earlier ask.
        let asker = [&device.id().0[..], &self.get(rows::log(conversation)).await?.history].concat();
        if row.header.is_empty() || !row.key.is_empty() || row.asked_by == asker {
            return Ok(());
        }
        let (conversation, key) = (id_bytes(conversation), id.0.to_vec().into());
        let request = proto::AskForKey { conversation, key, excluded: row.excluded.clone() };
        self.call_as_device::<proto::KeysReply>(Operation::AskForKey, &request).await?;
        transaction.put(rows::key(id), &KeyRow { asked_by: asker, ..row });
        transaction.commit().await
    }

    /// Stores the key in a share for this device, or else excludes its author.
    pub(super) async fn take_share(
        &self,
        transaction: &mut Transaction<'_, H>,
        (conversation, device): (ConversationId, &Device),
        item: &proto::KeyLogItem,
    ) -> Result<(), Failure> {
        let id = KeyId(id_of(item.share.as_ref().map_or(&[][..], |share| &share.key)));
        let mut row = transaction.get(rows::key(id)).await?;
        let Some(header) = Header::decode(&row.header).ok().filter(|_| row.key.is_empty()) else { return Ok(()) };
        let mut data = item.data.to_vec();
        self.fetch_data((conversation, item.number), &mut data, item.size as usize).await?;
        match Key::from_share(device, header, &data) {
            Ok(key) => row.key = key.encode(),
            Err(_) if row.excluded.len() < FIXED_LIMITS.excluded_users && !row.excluded.contains(&item.author) => {
                row.excluded.push(item.author);
                row.asked_by.clear();
            }
            Err(_) => {}
        }
        transaction.put(rows::key(id), &row);
        Ok(())
    }

    /// Reads a key log and answers its asks. It stays pending if a record has announced more in the meantime.
    async fn serve(&self, conversation: ConversationId) -> Result<(), Failure> {
        let mut transaction = self.begin();
        let mut pending = transaction.get(rows::pending()).await?;
        ignore_final(self.sync(conversation).await)?;
        if self.get(rows::pending()).await?.records != pending.records {
            return Err(Failure::Conflict);
        }
        let mut row = transaction.get(rows::log(conversation)).await?;
        for ask in std::mem::take(&mut row.asks) {
            match self.answer(conversation, &ask).await {
                // Another device of the user has replaced the upload.
                Err(failure) if failure.code() == Some(Code::StaleKey) => return Err(Failure::Conflict),
                answered => ignore_final(answered)?,
            };
        }
        pending.conversations.retain(|id| *id != conversation.to_bytes());
        transaction.put(rows::log(conversation), &row);
        transaction.put(rows::pending(), &pending);
        transaction.commit().await
    }

    async fn answer(&self, conversation: ConversationId, item: &proto::KeyLogItem) -> Result<(), Failure> {
        let (user, ask) = (UserId(item.author), item.ask.clone().unwrap_or_default());
        let id = KeyId(id_of(&ask.key));
        let key =
            self.key_of(id, &self.get(rows::key(id)).await?).filter(|key| key.header.conversation == conversation);
        let Some(key) = key else { return Ok(()) };
        let devices = self.published(&[user]).await?;
        let device = devices.iter().find(|device| ask.enrolled[..] == DeviceId::of(&device.credential).0);
        let pin = self.get(rows::pin(user)).await?.pin().or_else(|| key.pins().remove(&user));
        let (Some(device), Some(pin)) = (device, pin) else { return Ok(()) };
        let data = Some(self.upload(conversation, key.share(&device.key_package, &pin)?).await?);
        let request = proto::ShareKey { conversation: id_bytes(conversation), ask: item.number, data };
        self.call_as_device::<proto::KeysReply>(Operation::ShareKey, &request).await.map(drop)
    }
}

impl<H: Host> Transaction<'_, H> {
    /// Has `maintain` read a conversation's key log.
    pub(super) async fn mark_pending(&mut self, conversation: ConversationId) -> Result<(), Failure> {
        let (mut row, id) = (self.get(rows::pending()).await?, conversation.to_bytes());
        row.conversations.retain(|other| *other != id);
        row.conversations.drain(..(row.conversations.len() + 1).saturating_sub(PENDING_MAX));
        row.conversations.push(id.into());
        row.records += 1;
        self.put(rows::pending(), &row);
        Ok(())
    }
}
