//! Decrypts the records of encrypted conversations, and refuses those that a server has forged, moved or repeated.
//!
//! Invariants:
//!
//! - Within one history, a message opens at one position only, and no edit goes back to an earlier version.
//! - Only the store can make [`Keyring::open`] fail. A message whose key cannot be fetched now is `Waiting`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use prost::Message;
use skein_ids::{ClientMsgId, ConversationId, MediaId, RecordKind, SeqId, TimeMs, UserId};
use skein_model::{CallInfo, Code, Extras, Quote};
use skein_protocol::operation::Operation;
use skein_protocol::proto;
use skein_protocol::thread::Threaded;

use super::requests::id_bytes;
use super::rows::{self, AccountRow, IdRow, SeqRow, id_of};
use super::sealing::{check_payload, without_text};
use super::transaction::Transaction;
use super::{Failure, Host, Keyring, refusal};
use crate::{Key, KeyId, Origin, SignedMessage};

/// A record of an encrypted conversation, from the one that turned encryption on.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Incoming {
    conversation: ConversationId,
    seq: SeqId,
    place: Place,
    /// For an edit, the kind of the edited message.
    kind: RecordKind,
    sender: UserId,
    id: ClientMsgId,
    sent_at: TimeMs,
    content: Bytes,
    thread: SeqId,
    call: Option<CallInfo>,
    membership: Option<proto::Membership>,
    is_removed: bool,
}

/// The source of a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Place {
    /// It was delivered in order, so a message may be in an earlier version than another tab has seen.
    Delivered,
    /// It was read from history, so a message is in its newest version.
    History,
    /// It is one of the versions of the message with this seq_id.
    Version(SeqId),
    /// It is an edit of the message with this seq_id. [`Incoming::new`] finds this out itself.
    Edit(SeqId),
}

/// The result of opening a record.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
#[expect(clippy::large_enum_variant, reason = "nearly all records are messages, the large variant")]
pub enum Opened {
    /// It has no content to decrypt.
    Unchanged,
    /// It has this kind, content and extras.
    Message(proto::Payload),
    /// It keeps or gets the kind [`RecordKind::ENCRYPTED`], and shows nothing but the reason.
    Unreadable(Unreadable),
    /// It is an edit that cannot be used, and counts as `removed`. Its message is then read again.
    UnusableEdit,
}

/// The reason why a message cannot be shown.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Unreadable {
    /// Its key has not arrived, or the device needs the recovery key. Open it again after [`Keyring::maintain`].
    Waiting,
    /// It was sent to an identity that the user has replaced since.
    EarlierIdentity,
    /// It was altered, forged or repeated, or is plaintext. The server or its sender is dishonest.
    Rejected,
}

/// The evidence for a message's author.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Provenance {
    /// It was not encrypted, or has not opened. Only the server vouches for it.
    Unsigned,
    /// It is from the sender's pinned identity.
    Pinned,
    /// It is from an identity whose safety number the user has compared.
    Verified,
    /// It is from another identity than the pinned one: an earlier one, or an impostor's.
    OtherIdentity,
}

impl Incoming {
    /// Takes what a keyring needs of a record.
    pub fn new(record: Threaded<proto::Record>, place: Place) -> Incoming {
        let (call, (record, thread)) = (record.call(), record.into_parts());
        let (place, kind) =
            record.edited.map_or((place, record.kind), |edit| (Place::Edit(SeqId(edit.seq_id)), edit.kind));
        Incoming {
            conversation: ConversationId::from_bytes(id_of(&record.conversation)),
            seq: SeqId(record.seq_id),
            place,
            kind: RecordKind(u8::try_from(kind).unwrap_or(0)),
            sender: UserId(record.sender),
            id: ClientMsgId(u128::from_be_bytes(id_of(&record.client_msg_id))),
            sent_at: TimeMs(record.sent_at_ms),
            content: record.content,
            thread,
            call,
            membership: record.membership,
            is_removed: record.removed,
        }
    }

    /// The position of the message that the record is, or is a version of.
    fn message_seq(&self) -> SeqId {
        if let Place::Edit(seq) | Place::Version(seq) = self.place { seq } else { self.seq }
    }

    fn is_original(&self) -> bool {
        self.message_seq() == self.seq && !matches!(self.place, Place::Edit(_))
    }

    fn key(&self) -> Option<KeyId> {
        KeyId::of_envelope(&self.content).ok().filter(|_| self.kind == RecordKind::ENCRYPTED && !self.is_removed)
    }
}

impl Unreadable {
    /// The name that an SDK puts into an unreadable record's `extras.extra`.
    pub fn name(self) -> &'static str {
        match self {
            Unreadable::Waiting => "waiting",
            Unreadable::EarlierIdentity => "earlier_identity",
            Unreadable::Rejected => "rejected",
        }
    }
}

/// The state for opening one batch of records.
struct Opener<'a, H> {
    transaction: Transaction<'a, H>,
    history: &'a [u8],
    account: AccountRow,
    keys: BTreeMap<KeyId, Arc<Key>>,
}

impl<H: Host> Keyring<H> {
    /// Opens records of the server's `history`, after fetching the keys that the device lacks.
    pub async fn open(&self, history: &[u8], records: &[Incoming]) -> Result<Vec<Opened>, Failure> {
        // A rollback during this call must not make these records part of the new history.
        let history = self.local_history(history).await?;
        let keys = self.keys_for(records).await?;
        // Each conflict is another writer's progress, and a caller that gave up could not go on receiving.
        loop {
            match self.open_with(&history, records, keys.clone()).await {
                Err(Failure::Conflict) => {}
                opened => return opened,
            }
        }
    }

    /// Says who is known to have written the message at a position.
    pub async fn provenance(&self, conversation: ConversationId, seq: SeqId) -> Result<Provenance, Failure> {
        let row = self.get(rows::seq(conversation, seq)).await?;
        Ok(match self.get(rows::pin(UserId(row.sender))).await?.pin() {
            _ if row.identity.is_empty() => Provenance::Unsigned,
            Some(pin) if row.identity == pin.identity.0 && pin.is_verified => Provenance::Verified,
            Some(pin) if row.identity == pin.identity.0 => Provenance::Pinned,
            _ => Provenance::OtherIdentity,
        })
    }

    /// Returns `ReportMessage.signed_message` for a message. It is empty if the message is plaintext, or does not open.
    pub async fn signed_message(&self, conversation: ConversationId, seq: SeqId) -> Result<Vec<u8>, Failure> {
        let found = super::ignore_final(self.read_message(conversation, seq).await)?;
        Ok(found.flatten().map(|(_, signed)| signed.encode()).unwrap_or_default())
    }

    /// Reads a message's newest version from the server, and opens it. Returns `None` if it is not encrypted.
    pub(super) async fn read_message(
        &self,
        conversation: ConversationId,
        seq: SeqId,
    ) -> Result<Option<(Origin, SignedMessage)>, Failure> {
        let request = proto::History {
            conversation: id_bytes(conversation),
            from_seq: seq.0,
            to_seq: seq.0,
            ..Default::default()
        };
        let page: proto::HistoryReply = self.call(Operation::History, &request).await?;
        let found =
            page.records.into_iter().map(|record| Incoming::new(Threaded::new(record, SeqId(0)), Place::History));
        let mut found =
            found.filter(|record| (record.conversation, record.seq) == (conversation, seq) && !record.is_removed);
        let record = found.next().ok_or_else(|| refusal(Code::BadRange, format!("there is no message {seq}")))?;
        let Some(id) = record.key() else { return Ok(None) };
        let origin = Origin::new(conversation, record.sender, record.id);
        let seen = self.get(rows::seq(conversation, seq)).await?;
        if !seen.id.is_empty() && origin_of(conversation, &seen) != origin {
            return Err(refusal(Code::NotAllowed, format!("the server has put another message at position {seq}")));
        }
        let missing = || refusal(Code::NotAllowed, format!("this device lacks the key of message {seq}"));
        let key = self.keys_for(std::slice::from_ref(&record)).await?.remove(&id).ok_or_else(missing)?;
        Ok(Some((origin, key.open(origin, &record.content)?)))
    }

    /// Returns the keys of these records that the device has or can get now, and asks for the others.
    async fn keys_for(&self, records: &[Incoming]) -> Result<BTreeMap<KeyId, Arc<Key>>, Failure> {
        let mut wanted = BTreeMap::<ConversationId, BTreeMap<KeyId, TimeMs>>::new();
        for (record, key) in records.iter().filter_map(|record| Some((record, record.key()?))) {
            wanted.entry(record.conversation).or_default().insert(key, record.sent_at);
        }
        let mut keys = BTreeMap::new();
        for (conversation, mut missing) in wanted {
            self.take_stored_keys(&mut missing, &mut keys).await?;
            if !missing.is_empty() {
                let fetched = self.fetch_keys(conversation, &mut missing, &mut keys).await;
                fetched.or_else(|failure| if let Failure::Store(_) = failure { Err(failure) } else { Ok(()) })?;
            }
        }
        Ok(keys)
    }

    async fn take_stored_keys(
        &self,
        missing: &mut BTreeMap<KeyId, TimeMs>,
        keys: &mut BTreeMap<KeyId, Arc<Key>>,
    ) -> Result<(), Failure> {
        for id in Vec::from_iter(missing.keys().copied()) {
            let cached = self.decoded.lock().get(&id).cloned();
            let key = if cached.is_some() { cached } else { self.key_of(id, &self.get(rows::key(id)).await?) };
            keys.extend(key.map(|key| (id, key)));
        }
        missing.retain(|id, _| !keys.contains_key(id));
        Ok(())
    }

    pub(super) async fn fetch_keys(
        &self,
        conversation: ConversationId,
        missing: &mut BTreeMap<KeyId, TimeMs>,
        keys: &mut BTreeMap<KeyId, Arc<Key>>,
    ) -> Result<(), Failure> {
        let _turn = self.take_turn(conversation).await;
        if self.get(rows::account()).await?.is_allowed.is_none() {
            self.refresh().await?;
        }
        self.take_stored_keys(missing, keys).await?;
        if !missing.is_empty() {
            self.sync(conversation).await?;
            self.take_stored_keys(missing, keys).await?;
        }
        let since = self.get(rows::account()).await?.identity_since_ms;
        for id in Vec::from_iter(missing.iter().filter(|(_, sent_at)| sent_at.0 >= since).map(|(id, _)| *id)) {
            self.ask(conversation, id).await?;
        }
        Ok(())
    }

    async fn open_with(
        &self,
        history: &[u8],
        records: &[Incoming],
        keys: BTreeMap<KeyId, Arc<Key>>,
    ) -> Result<Vec<Opened>, Failure> {
        let mut opener = Opener { transaction: self.begin(), history, account: self.get(rows::account()).await?, keys };
        let names = |one: &Incoming| {
            [
                rows::seq(one.conversation, one.message_seq()).0,
                rows::id(one.conversation, one.sender, one.id).0,
                rows::pin(one.sender).0,
            ]
        };
        opener
            .transaction
            .load(records.iter().filter(|record| record.key().is_some()).flat_map(names).collect())
            .await?;
        let mut opened = vec![Opened::Unchanged; records.len()];
        // An edit needs its message, which a page of history may list after it.
        for (_, at) in BTreeSet::from_iter(records.iter().enumerate().map(|(at, record)| (record.seq, at))) {
            opened[at] = opener.open(&records[at]).await?;
        }
        opener.transaction.commit().await.map(|()| opened)
    }
}

impl<H: Host> Opener<'_, H> {
    async fn open(&mut self, record: &Incoming) -> Result<Opened, Failure> {
        let is_edit = matches!(record.place, Place::Edit(_));
        if let Some(change) = &record.membership {
            let users = |ids: &[u64]| Vec::from_iter(ids.iter().copied().map(UserId));
            self.transaction
                .note_members((record.conversation, record.seq), &users(&change.joined), &users(&change.left))
                .await?;
        }
        let opened = match (record.kind, record.call) {
            _ if record.is_removed => Opened::Unchanged,
            (RecordKind::KEYS, _) if !is_edit => {
                self.transaction.note_start(record.conversation, &record.content).await?;
                self.transaction.mark_pending(record.conversation).await.map(|()| Opened::Unchanged)?
            }
            (kind, _) if !kind.is_countable() && !is_edit => Opened::Unchanged,
            (RecordKind::ENCRYPTED, None) => self.open_envelope(record).await?,
            (RecordKind::TEXT, Some(call)) => self.open_call(record, call).await?,
            _ => Opened::Unreadable(Unreadable::Rejected),
        };
        Ok(if is_edit && opened == Opened::Unreadable(Unreadable::Rejected) { Opened::UnusableEdit } else { opened })
    }

    /// The server writes a call's text, so it is written again here. No encrypted message can become a call.
    async fn open_call(&mut self, record: &Incoming, call: CallInfo) -> Result<Opened, Failure> {
        let seen = self.transaction.get(rows::seq(record.conversation, record.message_seq())).await?;
        if seen.history == self.history && !seen.id.is_empty() {
            return Ok(Opened::Unreadable(Unreadable::Rejected));
        }
        Ok(Opened::Message(proto::Payload {
            kind: RecordKind::TEXT.0.into(),
            content: call.to_text().into(),
            ..Default::default()
        }))
    }

    async fn open_envelope(&mut self, record: &Incoming) -> Result<Opened, Failure> {
        let rejected = Opened::Unreadable(Unreadable::Rejected);
        let (Some(id), Some(mut seen)) = (record.key(), self.locate(record).await?) else { return Ok(rejected) };
        let (name, origin) =
            (rows::seq(record.conversation, record.message_seq()), origin_of(record.conversation, &seen));
        let Some(key) = self.keys.get(&id).cloned() else {
            self.transaction.put(name, &seen);
            let is_earlier = self.account.is_listed && record.sent_at.0 < self.account.identity_since_ms;
            return Ok(Opened::Unreadable(if is_earlier { Unreadable::EarlierIdentity } else { Unreadable::Waiting }));
        };
        let Ok(signed) = key.open(origin, &record.content) else { return Ok(rejected) };
        let may_be_older = matches!(record.place, Place::Delivered | Place::Version(_));
        let payload = payload_of(&signed.payload).filter(|payload| payload.thread == record.thread.0);
        let Some(payload) = payload.filter(|_| may_be_older || signed.revision >= seen.revision) else {
            return Ok(rejected);
        };
        if !self.claim_position(origin, record.message_seq()).await? {
            return Ok(rejected);
        }
        if signed.revision >= seen.revision {
            (seen.revision, seen.identity) = (signed.revision, signed.device.identity.0.into());
        }
        self.transaction.put(name, &seen);
        self.transaction.check_author(&key, &signed.device).await?;
        for file in &payload.files {
            self.transaction.note_attachment(MediaId(file.media), record.conversation, record.message_seq()).await?;
        }
        Ok(Opened::Message(payload))
    }

    /// Returns what is known of the message that a record is, or is a version of. An edit's record does not name it.
    async fn locate(&mut self, record: &Incoming) -> Result<Option<SeqRow>, Failure> {
        let seen = self.transaction.get(rows::seq(record.conversation, record.message_seq())).await?;
        let id = if record.is_original() { record.id.0.to_be_bytes().into() } else { seen.id.clone() };
        let is_same = seen.sender == record.sender.0 && seen.id == id;
        let is_known = seen.history == self.history && !seen.identity.is_empty();
        Ok(match () {
            () if is_same && is_known => Some(seen),
            () if is_known || (!is_same && !record.is_original()) => None,
            () => Some(SeqRow { sender: record.sender.0, id, history: self.history.into(), ..SeqRow::default() }),
        })
    }

    /// Returns `false` if the message has been seen at another position.
    async fn claim_position(&mut self, origin: Origin, seq: SeqId) -> Result<bool, Failure> {
        let name = || rows::id(origin.conversation, origin.sender, origin.client_msg_id);
        let row = self.transaction.get(name()).await?;
        let is_free = row.history != self.history || [0, seq.0].contains(&row.seq);
        if is_free {
            self.transaction.put(name(), &IdRow { seq: seq.0, history: self.history.into(), ..row });
        }
        Ok(is_free)
    }
}

fn origin_of(conversation: ConversationId, row: &SeqRow) -> Origin {
    Origin::new(conversation, UserId(row.sender), ClientMsgId(u128::from_be_bytes(id_of(&row.id))))
}

/// Decodes a payload, and keeps of it what the server would have accepted as plaintext.
#[doc(hidden)]
pub fn payload_of(encoded: &[u8]) -> Option<proto::Payload> {
    let mut payload = proto::Payload::decode(encoded).ok().filter(|payload| check_payload(payload).is_ok())?;
    let extras = Extras { stream: 0, ..payload.extras.take().unwrap_or_default() };
    let has_bad_quote = extras.reply_to.as_ref().is_some_and(|quote| !(1..1 << 53).contains(&quote.seq_id));
    if has_bad_quote || payload.files.len() > skein_model::extras::MEDIA_MAX {
        return None;
    }
    // As the server does for a plaintext reply in a thread.
    let root = (payload.thread != 0).then(|| Quote { seq_id: payload.thread, ..Quote::default() });
    payload.extras = Some(Extras { reply_to: extras.reply_to.map(without_text).or(root), ..extras });
    Some(payload)
}
