//! Encrypts messages and edits.
//!
//! Invariant: a message keeps its key, and so its bytes, until the server has answered `stale_key` for it. Under another key,
//! the retry of a stored message would be an `idempotency_conflict`.

use std::sync::Arc;

use bytes::Bytes;
use prost::Message;
use skein_ids::{ClientMsgId, ConversationId, RecordKind, SeqId};
use skein_model::{Code, Extras, Quote};
use skein_protocol::operation::Operation;
use skein_protocol::proto;

use super::requests::id_bytes;
use super::rows::{self, IdRow, id_of};
use super::{ATTEMPTS_MAX, Failure, Host, Keyring, busy, refusal};
use crate::{Device, Error, Key, KeyId, Origin};

/// A message as the server gets it, with the kind [`RecordKind::ENCRYPTED`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Sealed {
    /// The envelope.
    pub content: Bytes,
    /// The extras that the server needs.
    pub extras: Extras,
}

/// A new version of one of the user's messages.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Edit {
    conversation: ConversationId,
    seq: SeqId,
    request: ClientMsgId,
    content: Bytes,
    extras: Extras,
    removes_extra: bool,
}

impl From<proto::EditMessage> for Edit {
    fn from(edit: proto::EditMessage) -> Edit {
        Edit {
            conversation: ConversationId::from_bytes(id_of(&edit.conversation)),
            seq: SeqId(edit.seq_id),
            request: ClientMsgId(u128::from_be_bytes(id_of(&edit.request_id))),
            content: edit.content,
            extras: edit.extras.unwrap_or_default(),
            removes_extra: edit.remove_extra,
        }
    }
}

impl<H: Host> Keyring<H> {
    /// Encrypts the first of a conversation's next `messages`, and as many more as can be sent with it. Send those, and wait
    /// for their answers before sealing more. An error is about the first message. The keyring fills in each payload's `files`.
    pub async fn seal(
        &self,
        conversation: ConversationId,
        history: &[u8],
        messages: &[(ClientMsgId, proto::Payload)],
    ) -> Result<Vec<Sealed>, Failure> {
        let mut whole = Vec::new();
        for (id, payload) in messages {
            match self.with_files(payload.clone()).await {
                Ok(payload) => whole.push((*id, payload)),
                Err(failure) if whole.is_empty() => return Err(failure),
                Err(_) => break,
            }
        }
        let _turn = self.take_turn(conversation).await;
        without_conflict!(self.seal_under_one_key(conversation, history, &whole))
    }

    /// Says that the server has refused these messages with `stale_key`. Seal them again.
    pub async fn refused(
        &self,
        conversation: ConversationId,
        messages: &[(ClientMsgId, Bytes)],
    ) -> Result<(), Failure> {
        without_conflict!(self.forget_keys(conversation, messages))
    }

    /// Edits an encrypted message, as `message.edit` does another. Returns the edit record.
    pub async fn edit(&self, history: &[u8], edit: Edit) -> Result<SeqId, Failure> {
        let Edit { conversation, seq, request, content, mut extras, removes_extra } = edit;
        let plain = || refusal(Code::NotAllowed, "a message from before the encryption cannot be edited");
        let (origin, signed) = self.read_message(conversation, seq).await?.ok_or_else(plain)?;
        if origin.sender != self.user {
            return Err(refusal(Code::NotAllowed, "only the sender can edit a message"));
        }
        let old = proto::Payload::decode(&signed.payload[..]).unwrap_or_default();
        let old_extras = old.extras.clone().unwrap_or_default();
        if extras.extra.is_empty() && !removes_extra {
            extras.extra = old_extras.extra;
        }
        let files = old.files.iter().filter(|file| extras.media.contains(&file.media)).cloned().collect();
        let payload = proto::Payload { content, extras: Some(extras), files, ..old };
        check_payload(&payload)?;
        let revision = request.timestamp().0.max(signed.revision.saturating_add(1));
        for _ in 0..ATTEMPTS_MAX {
            let Sealed { content, extras } =
                without_conflict!(self.seal_edit(history, (origin, request, revision), &payload))?;
            let (id, request_id) = (id_bytes(conversation), request.0.to_be_bytes().to_vec().into());
            let sealed = proto::EditMessage {
                conversation: id,
                seq_id: seq.0,
                request_id,
                content,
                extras: Some(extras),
                remove_extra: true,
            };
            match self.call::<proto::EditReply>(Operation::EditMessage, &sealed).await {
                Err(failure) if failure.code() == Some(Code::StaleKey) => {
                    self.refused(conversation, &[(request, sealed.content)]).await?
                }
                reply => return reply.map(|reply| SeqId(reply.seq_id)),
            }
        }
        Err(busy("the conversation's members or devices keep changing"))
    }

    async fn seal_under_one_key(
        &self,
        conversation: ConversationId,
        history: &[u8],
        messages: &[(ClientMsgId, proto::Payload)],
    ) -> Result<Vec<Sealed>, Failure> {
        let (device, mut transaction) = (self.device().await?, self.begin());
        transaction.load(messages.iter().map(|(id, _)| rows::id(conversation, self.user, *id).0).collect()).await?;
        let (mut sealed, mut first) = (Vec::new(), None);
        let mut present = self.present_key(conversation, history).await?;
        for (id, payload) in messages {
            let origin = Origin::new(conversation, self.user, *id);
            let row = transaction.get(rows::id(conversation, self.user, *id)).await?;
            let key = match self.earlier_key(&row, &device).await? {
                Some(key) => key,
                None if first.is_some() && present.is_none() => break,
                None => self.require_key(&mut present, conversation, history).await?,
            };
            if *first.get_or_insert(key.id()) != key.id() {
                break;
            }
            transaction.put(rows::id(conversation, self.user, *id), &IdRow { key: key.id().0.into(), ..row });
            sealed.push(seal(&key, &device, (origin, 0), payload)?);
        }
        transaction.commit().await.map(|()| sealed)
    }

    async fn seal_edit(
        &self,
        history: &[u8],
        (origin, request, revision): (Origin, ClientMsgId, u64),
        payload: &proto::Payload,
    ) -> Result<Sealed, Failure> {
        let (conversation, name) = (origin.conversation, || rows::id(origin.conversation, self.user, request));
        let _turn = self.take_turn(conversation).await;
        let (device, mut transaction) = (self.device().await?, self.begin());
        let row = transaction.get(name()).await?;
        let (key, revision) = match self.earlier_key(&row, &device).await? {
            Some(key) => (key, row.revision),
            None => (self.sending_key(conversation, history).await?, revision),
        };
        transaction.put(name(), &IdRow { key: key.id().0.into(), revision, ..row });
        transaction.commit().await?;
        seal(&key, &device, (origin, revision), payload)
    }

    /// The key of an earlier attempt, unless that was made by a device that this one has replaced.
    async fn earlier_key(&self, row: &IdRow, device: &Device) -> Result<Option<Arc<Key>>, Failure> {
        if row.key.is_empty() {
            return Ok(None);
        }
        let id = KeyId(id_of(&row.key));
        Ok(self.key_of(id, &self.get(rows::key(id)).await?).filter(|key| key.devices.contains_key(&device.id())))
    }

    /// Chooses a key at once after a restore, which may have lost the encryption itself.
    async fn present_key(&self, conversation: ConversationId, history: &[u8]) -> Result<Option<Arc<Key>>, Failure> {
        let row = self.get(rows::log(conversation)).await?;
        if row.sending.is_empty() && row.history == self.local_history(history).await? {
            return Ok(None);
        }
        self.sending_key(conversation, history).await.map(Some)
    }

    async fn require_key(
        &self,
        present: &mut Option<Arc<Key>>,
        conversation: ConversationId,
        history: &[u8],
    ) -> Result<Arc<Key>, Failure> {
        Ok(match present {
            Some(key) => key.clone(),
            None => present.insert(self.sending_key(conversation, history).await?).clone(),
        })
    }

    async fn forget_keys(
        &self,
        conversation: ConversationId,
        messages: &[(ClientMsgId, Bytes)],
    ) -> Result<(), Failure> {
        let mut transaction = self.begin();
        transaction.load(messages.iter().map(|(id, _)| rows::id(conversation, self.user, *id).0).collect()).await?;
        let mut log = transaction.get(rows::log(conversation)).await?;
        for (id, envelope) in messages {
            let (stale, mut row) =
                (KeyId::of_envelope(envelope)?, transaction.get(rows::id(conversation, self.user, *id)).await?);
            [&mut row.key, &mut log.sending].into_iter().filter(|key| **key == stale.0).for_each(Vec::clear);
            transaction.put(rows::id(conversation, self.user, *id), &row);
        }
        transaction.put(rows::log(conversation), &log);
        transaction.commit().await
    }
}

/// Applies the rules that the server applies to plaintext, and that every reader applies to a payload.
pub(super) fn check_payload(payload: &proto::Payload) -> Result<(), Failure> {
    let media = payload.extras.as_ref().map_or(&[][..], |extras| &extras.media);
    match () {
        () if !(u32::from(RecordKind::TEXT.0)..=u32::from(RecordKind::FORWARD.0)).contains(&payload.kind) => {
            Err(refusal(Code::BadField, "kind: must be from 1 (text) to 9 (forward)"))
        }
        () if payload.kind == u32::from(RecordKind::TEXT.0) && str::from_utf8(&payload.content).is_err() => {
            Err(refusal(Code::NotUtf8, "a text message must be valid UTF-8"))
        }
        () if !media.iter().all(|media| payload.files.iter().any(|file| file.media == *media)) => {
            Err(refusal(Code::NotAllowed, "an attachment was not encrypted for this message: attach the file again"))
        }
        () => Ok(()),
    }
}

fn seal(
    key: &Key,
    device: &Device,
    (origin, revision): (Origin, u64),
    payload: &proto::Payload,
) -> Result<Sealed, Failure> {
    let mut payload = payload.clone();
    if let Some(extras) = &mut payload.extras {
        extras.reply_to = extras.reply_to.take().map(without_text);
    }
    let Extras { mentions, mentions_all, reply_to, media, .. } = payload.extras.clone().unwrap_or_default();
    let content = seal_bytes(key, device, (origin, revision), &payload.encode_to_vec())?.into();
    Ok(Sealed { content, extras: Extras { mentions, mentions_all, reply_to, media, ..Extras::default() } })
}

/// The key and the device are read separately. If an enrolment has replaced the device in between, the step is repeated.
pub(super) fn seal_bytes(
    key: &Key,
    device: &Device,
    (origin, revision): (Origin, u64),
    bytes: &[u8],
) -> Result<Vec<u8>, Failure> {
    match key.seal(device, origin, revision, bytes) {
        Err(Error::NotIncluded) => Err(Failure::Conflict),
        sealed => Ok(sealed?),
    }
}

/// The server could not remove a quoted text from an envelope when its message is recalled, erased or expires.
pub(super) fn without_text(quote: Quote) -> Quote {
    Quote { preview: String::new(), ..quote }
}
