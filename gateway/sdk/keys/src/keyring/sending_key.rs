//! Chooses the key under which a device sends, and makes one if no valid key will do.
//!
//! Invariant: a device sends only under a key that has its whole roster and no other device, and whose users it has compared
//! with its pins.

use std::collections::BTreeSet;
use std::sync::Arc;

use skein_ids::{ConversationId, SeqId, UserId};
use skein_model::Code;
use skein_protocol::operation::Operation;
use skein_protocol::proto;

use super::requests::id_bytes;
use super::rows::{self, id_of};
use super::transaction::Transaction;
use super::{ATTEMPTS_MAX, Failure, Host, Keyring, Notice, NoticeKind, busy, ignore_final, refusal};
use crate::{Device, DeviceId, Entry, Error, Key, KeyId, Roster};

/// The number of conversations that a keyring remembers as unencrypted.
const PLAIN_MAX: usize = 4096;

/// The server's reply to `keys.roster`, and the packages that have been fetched for it.
struct Listed {
    reply: proto::Roster,
    roster: Roster,
}

impl<H: Host> Keyring<H> {
    /// Asks whether a conversation is encrypted, and from which record. Call it before sending plaintext, because the news may
    /// not have arrived yet. It asks once on each connection, and only if the account is known to have an identity.
    pub async fn encrypted_from(&self, conversation: ConversationId) -> Result<Option<SeqId>, Failure> {
        if self.plain.lock().contains(&conversation) || self.get(rows::account()).await?.identity_since_ms == 0 {
            return Ok(None);
        }
        let from = ignore_final(self.roster(conversation).await)?.map(|roster| SeqId(roster.encrypted_from.max(1)));
        let mut plain = self.plain.lock();
        if plain.len() >= PLAIN_MAX {
            plain.clear();
        }
        plain.extend(from.is_none().then_some(conversation));
        Ok(from)
    }

    /// Lists the users who can read the messages that this device sends now. Unlike the server's list, it cannot hide one:
    /// a device that may not send lists the roster, and announces anyone else whom it later finds in a key.
    pub async fn readers(&self, conversation: ConversationId) -> Result<Vec<UserId>, Failure> {
        let _turn = self.take_turn(conversation).await;
        match self.choose_key(conversation).await {
            Err(failure) if matches!(failure.code(), Some(Code::Muted | Code::AdminsPost | Code::NotAllowed)) => {
                without_conflict!(self.expect_roster(conversation))
            }
            key => Ok(key?.identities().into_keys().collect()),
        }
    }

    async fn expect_roster(&self, conversation: ConversationId) -> Result<Vec<UserId>, Failure> {
        let mut transaction = self.begin();
        let mut row = transaction.get(rows::log(conversation)).await?;
        let listed = self.roster(conversation).await?.devices;
        // With its own user, the list of readers never becomes empty, which would mean a first contact.
        let users = BTreeSet::from_iter(listed.iter().map(|device| device.user).chain([self.user.0]));
        row.sending.clear();
        row.readers = match row.readers.is_empty() {
            true => users.iter().copied().collect(),
            false => row.readers.into_iter().filter(|user| users.contains(user)).collect(),
        };
        transaction.put(rows::log(conversation), &row);
        transaction.commit().await.map(|()| users.into_iter().map(UserId).collect())
    }

    /// Returns the key that was last chosen, unless the server has refused it or has been restored since.
    pub(super) async fn sending_key(&self, conversation: ConversationId, history: &[u8]) -> Result<Arc<Key>, Failure> {
        let (device, row) = (self.device().await?, self.get(rows::log(conversation)).await?);
        let history = self.local_history(history).await?;
        let (id, is_current) = (KeyId(id_of(&row.sending)), row.history == history && row.device == device.id().0);
        match self.key_of(id, &self.get(rows::key(id)).await?).filter(|_| is_current) {
            Some(key) => Ok(key),
            None => self.choose_key(conversation).await,
        }
    }

    /// Returns a key that is valid now. The caller has the conversation's turn.
    pub(super) async fn choose_key(&self, conversation: ConversationId) -> Result<Arc<Key>, Failure> {
        for _ in 0..ATTEMPTS_MAX {
            match self.choose_or_make_key(conversation).await {
                Ok(Some(key)) => return Ok(key),
                Err(failure) if failure != Failure::Conflict && failure.code() != Some(Code::StaleKey) => {
                    return Err(failure);
                }
                _ => {}
            }
        }
        Err(busy("the conversation's members or devices keep changing"))
    }

    /// Returns `None` after making a key, which then comes from the log like any other.
    async fn choose_or_make_key(&self, conversation: ConversationId) -> Result<Option<Arc<Key>>, Failure> {
        let device = self.device().await?;
        let mut listed = self.list_devices(conversation).await?;
        if !listed.roster.devices.contains(&device.id()) {
            self.refresh().await?;
            return Err(refusal(
                Code::StaleKey,
                "the roster is from before this device's enrolment, or it was removed",
            ));
        }
        self.sync(conversation).await?;
        for id in listed.reply.valid.clone().iter().rev().map(|id| KeyId(id_of(id))) {
            let Some(key) = self.key_of(id, &self.get(rows::key(id)).await?) else { continue };
            if key.header.conversation == conversation
                && self.with_packages(&mut listed, |roster| key.covers(roster)).await?
            {
                return self.adopt(&key, &listed).await.map(|()| Some(key));
            }
        }
        let entry = self.propose(conversation, &device, &mut listed).await?;
        self.commit(entry).await.map(|()| None)
    }

    async fn roster(&self, conversation: ConversationId) -> Result<proto::Roster, Failure> {
        self.call(Operation::GetRoster, &proto::GetRoster { conversation: id_bytes(conversation) }).await
    }

    async fn list_devices(&self, conversation: ConversationId) -> Result<Listed, Failure> {
        let reply = match self.roster(conversation).await {
            // A restore has lost the encryption, or the server only says so.
            Err(failure) if failure.code() == Some(Code::NotAllowed) => {
                self.encrypt_again(conversation).await?;
                self.roster(conversation).await?
            }
            reply => reply?,
        };
        let devices = reply.devices.iter().map(|device| DeviceId(id_of(&device.enrolled))).collect();
        let newest = (!reply.newest.is_empty()).then(|| KeyId(id_of(&reply.newest)));
        Ok(Listed { roster: Roster::new(devices, newest, reply.accepts_commit), reply })
    }

    /// Runs a step, and fetches the packages for which it asks.
    async fn with_packages<T>(
        &self,
        listed: &mut Listed,
        mut step: impl FnMut(&Roster) -> Result<T, Error>,
    ) -> Result<T, Failure> {
        loop {
            let mut missing = match step(&listed.roster) {
                Err(Error::MissingPackages(missing)) => BTreeSet::from_iter(missing),
                result => return Ok(result?),
            };
            let lacking = listed.reply.devices.iter().filter(|one| missing.contains(&DeviceId(id_of(&one.enrolled))));
            let users = Vec::from_iter(BTreeSet::from_iter(lacking.map(|device| UserId(device.user))));
            for published in self.published(&users).await? {
                let id = DeviceId::of(&published.credential);
                if missing.remove(&id) {
                    listed.roster.add_package(id, &published.key_package);
                }
            }
            if !missing.is_empty() {
                return Err(refusal(Code::StaleKey, "a listed device is gone"));
            }
        }
    }

    /// Makes an entry, and stores its MLS state.
    async fn propose(
        &self,
        conversation: ConversationId,
        device: &Device,
        listed: &mut Listed,
    ) -> Result<Entry, Failure> {
        let mut transaction = self.begin();
        let mut row = transaction.get(rows::log(conversation)).await?;
        let mut log = self.load_mls(conversation).await?;
        let entry = self.with_packages(listed, |roster| log.propose(device, roster)).await?;
        row.mls_version += 1;
        transaction.put(rows::mls(conversation), &log.encode());
        transaction.put(rows::log(conversation), &row);
        transaction.commit().await.map(|()| entry)
    }

    async fn commit(&self, Entry { header, commit, welcome }: Entry) -> Result<(), Failure> {
        let request = proto::CommitKey {
            conversation: id_bytes(header.conversation),
            header: header.encode().into(),
            commit_bytes: commit.len() as u32,
            data: Some(self.upload(header.conversation, [commit, welcome].concat()).await?),
        };
        self.call_as_device::<proto::KeysReply>(Operation::CommitKey, &request).await.map(drop)
    }

    /// Makes a key the one for sending, and tells the user what is unexpected about it.
    async fn adopt(&self, key: &Key, listed: &Listed) -> Result<(), Failure> {
        let (conversation, mut transaction) = (key.header.conversation, self.begin());
        let mut row = transaction.get(rows::log(conversation)).await?;
        let blocking = transaction.check_recipients(key).await?;
        let readers = Vec::from_iter(key.identities().into_keys().map(|user| user.0));
        for user in readers.iter().filter(|user| !row.readers.is_empty() && !row.readers.contains(user)) {
            transaction.notify(Notice::new(NoticeKind::UnannouncedReader, UserId(*user), conversation)).await?;
        }
        if row.sending != key.id().0 {
            for left_out in
                listed.reply.devices.iter().filter(|one| !key.devices.contains_key(&DeviceId(id_of(&one.enrolled))))
            {
                transaction.notify(Notice::new(NoticeKind::InvalidDevice, UserId(left_out.user), conversation)).await?;
            }
        }
        (row.readers, row.sending) = (readers, if blocking.is_none() { key.id().0.into() } else { Vec::new() });
        transaction.put(rows::log(conversation), &row);
        transaction.commit().await?;
        let why =
            |user| format!("the identity or the devices of user {user} have changed: compare safety numbers again");
        blocking.map_or(Ok(()), |user| Err(refusal(Code::NotAllowed, why(user))))
    }
}

impl<H: Host> Transaction<'_, H> {
    /// Applies a membership record to the users whom the device expects in the next key.
    pub(super) async fn note_members(
        &mut self,
        (conversation, seq): (ConversationId, SeqId),
        joined: &[UserId],
        left: &[UserId],
    ) -> Result<(), Failure> {
        let mut row = self.get(rows::log(conversation)).await?;
        if row.readers.is_empty() || seq.0 <= row.readers_seq {
            return Ok(());
        }
        row.readers.retain(|user| !joined.contains(&UserId(*user)) && !left.contains(&UserId(*user)));
        row.readers.extend(joined.iter().map(|user| user.0));
        // The next message reads the roster again, even if the server would accept the old key.
        (row.readers_seq, row.sending) = (seq.0, Vec::new());
        self.put(rows::log(conversation), &row);
        let (kind, id) = (NoticeKind::UnannouncedReader as u32, conversation.to_bytes());
        self.drop_notices(|notice| {
            notice.kind == kind && notice.conversation == id && joined.contains(&UserId(notice.user))
        })
        .await
    }
}
