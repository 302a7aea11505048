//! Passes the records and messages of encrypted conversations through the keyring.

use bytes::Bytes;
use skein_ids::{ClientMsgId, ConversationId, RecordKind, SeqId};
use skein_keys::keyring::{Incoming, Opened, Place, Status, Unreadable};
use skein_model::{Code, Extras};
use skein_protocol::proto;
use skein_protocol::thread::Threaded;

use crate::convert::{conversation_id_to_wire, request_id_to_wire, user_ids_to_wire};
use crate::store::client::encrypted::Source;
use crate::store::client::{SessionConnection, SharedClientState, Store, StoreError, Update, Worker};
use crate::{Connection, Error, MessageChange, Outgoing, Record, Refusal, SendOutcome, ThreadRoots};

/// The number of waiting messages that are opened and stored together.
const WAITING_PAGE_MESSAGES: u32 = 256;

impl SharedClientState {
    /// Whether the account is known to have an identity, so that any of its conversations may have become encrypted.
    pub(in crate::store::client) async fn may_have_encrypted(&self) -> Result<bool, StoreError> {
        Ok(!matches!(self.keyring().await?.state().await?.status, Status::Unknown | Status::NotSetUp))
    }

    /// Whether a conversation is encrypted. The server is asked if the news may not have arrived.
    pub(in crate::store::client) async fn ask_if_encrypted(
        &self,
        conversation: ConversationId,
    ) -> Result<bool, StoreError> {
        if !self.is_encrypted(conversation) {
            let from = self.keyring().await?.encrypted_from(conversation).await?;
            self.mark_encrypted(from.map(|from| (conversation, from)).into_iter().collect()).await?;
        }
        Ok(self.is_encrypted(conversation))
    }

    pub(in crate::store::client) async fn open_encrypted(
        &self,
        mut records: Vec<&mut Record>,
        roots: &ThreadRoots,
        source: Source,
    ) -> Result<(), StoreError> {
        self.open_in_place(&mut records, roots, source).await?;
        if records.iter().any(|record| record.kind == RecordKind::KEYS) {
            self.keys.wake.notify_one();
        }
        Ok(())
    }

    /// Sends the first of a conversation's messages, and as many more as can go with it. Returns their outcomes. One with
    /// `stale_key` must be sent again.
    pub(in crate::store::client) async fn send_encrypted(
        &self,
        link: &SessionConnection,
        messages: &[(Outgoing, SeqId)],
    ) -> Result<Vec<SendOutcome>, StoreError> {
        let check = |(message, _): &(Outgoing, SeqId)| check_length(&link.connection, &message.content);
        check(&messages[0])?;
        let messages = &messages[..messages.iter().take_while(|message| check(message).is_ok()).count()];
        let (keyring, conversation) = (self.keyring().await?, messages[0].0.conversation);
        let payloads = Vec::from_iter(
            messages.iter().map(|(message, thread)| (message.client_msg_id, payload_of(message, *thread))),
        );
        let sealed = keyring.seal(conversation, &link.connection.history_id(), &payloads).await?;
        let envelopes = messages.iter().zip(&sealed).map(|((message, thread), sealed)| {
            let (content, extras) = (sealed.content.clone(), sealed.extras.clone());
            (Outgoing { kind: RecordKind::ENCRYPTED, content, extras, ..*message }, *thread)
        });
        let outcomes = link.send_and_wait(envelopes.collect()).await?;
        let is_stale = |at: &usize| outcomes[*at].as_ref().is_err_and(|refusal| refusal.code() == Some(Code::StaleKey));
        let stale =
            Vec::from_iter((0..outcomes.len()).filter(is_stale).map(|at| (payloads[at].0, sealed[at].content.clone())));
        if !stale.is_empty() {
            keyring.refused(conversation, &stale).await?;
        }
        Ok(outcomes)
    }

    pub(in crate::store::client) async fn edit_encrypted(
        &self,
        connection: &Connection,
        (conversation, seq): (ConversationId, SeqId),
        (request, content, extras): (ClientMsgId, Bytes, Extras),
        remove_extra: bool,
    ) -> Result<SeqId, StoreError> {
        check_length(connection, &content)?;
        let (conversation, request_id) = (conversation_id_to_wire(conversation), request_id_to_wire(request));
        let edit =
            proto::EditMessage { conversation, seq_id: seq.0, request_id, content, extras: Some(extras), remove_extra };
        Ok(self.keyring().await?.edit(&self.with_store(Store::history).await?, edit.into()).await?)
    }

    pub(in crate::store::client) async fn signed_message(
        &self,
        (conversation, seq): (ConversationId, SeqId),
    ) -> Result<Vec<u8>, StoreError> {
        Ok(self.keyring().await?.signed_message(conversation, seq).await?)
    }

    async fn open_in_place(
        &self,
        records: &mut [&mut Record],
        roots: &ThreadRoots,
        source: Source,
    ) -> Result<(), StoreError> {
        let place = if let Source::Session = source { Place::Delivered } else { Place::History };
        let incoming = Vec::from_iter(records.iter().map(|record| incoming_of(record, roots, place)));
        let opened = self.keyring().await?.open(&self.with_store(Store::history).await?, &incoming).await?;
        records.iter_mut().zip(opened).for_each(|(record, opened)| apply(record, opened));
        Ok(())
    }
}

impl Worker {
    /// Opens the stored messages whose keys have arrived. Returns `false` if others may open without a further event.
    pub(super) async fn open_waiting_messages(&self) -> Result<bool, StoreError> {
        if !matches!(self.shared.keyring().await?.state().await?.status, Status::Recovering | Status::Ready) {
            return Ok(true);
        }
        let (mut after, mut has_opened_all) = (0, true);
        loop {
            let mut page =
                self.shared.with_store(move |store| store.waiting_messages(after, WAITING_PAGE_MESSAGES)).await?;
            let Some(last) = page.last() else { return Ok(has_opened_all) };
            let (mut roots, envelopes) =
                (ThreadRoots::default(), Vec::from_iter(page.iter().map(|one| one.record.content.clone())));
            after = last.id;
            page.iter().for_each(|one| roots.insert(&one.record, one.thread));
            let mut records = Vec::from_iter(page.iter_mut().map(|one| &mut one.record));
            self.shared.open_in_place(&mut records, &roots, Source::History).await?;
            has_opened_all &= !page.iter().any(|one| is_waiting(&one.record));
            let opened = envelopes.into_iter().zip(page.into_iter().map(|one| one.record));
            let opened = Vec::from_iter(opened.filter(|(_, record)| !is_waiting(record)));
            for record in self.shared.with_store(move |store| store.save_opened(&opened)).await? {
                self.report(Update::Opened(Box::new(record))).await;
            }
        }
    }
}

fn is_waiting(record: &Record) -> bool {
    record.unreadable() == Some(crate::Unreadable::Waiting)
}

fn payload_of(message: &Outgoing, thread: SeqId) -> proto::Payload {
    let (content, extras) = (message.content.clone(), Some(message.extras.clone()));
    proto::Payload { kind: message.kind.0.into(), content, extras, thread: thread.0, files: Vec::new() }
}

fn incoming_of(record: &Record, roots: &ThreadRoots, place: Place) -> Incoming {
    let membership = record.membership.as_ref().map(|change| proto::Membership {
        joined: user_ids_to_wire(&change.joined),
        left: user_ids_to_wire(&change.left),
        ..Default::default()
    });
    let edited = match record.change {
        Some(MessageChange::Edited { seq_id, kind }) => Some(proto::Edited { seq_id: seq_id.0, kind: kind.0.into() }),
        _ => None,
    };
    let wire = proto::Record {
        conversation: conversation_id_to_wire(record.conversation),
        seq_id: record.seq_id.0,
        kind: record.kind.0.into(),
        sender: record.sender.0,
        client_msg_id: request_id_to_wire(record.client_msg_id),
        sent_at_ms: record.sent_at.0.max(record.changes.edited_at.0),
        content: record.content.clone(),
        removed: record.removed,
        membership,
        edited,
        ..Default::default()
    };
    Incoming::new(
        Threaded::new(wire, roots.of(record).unwrap_or_default()).with_call(roots.call_info_of(record)),
        place,
    )
}

fn apply(record: &mut Record, opened: Opened) {
    let kind = match opened {
        Opened::Message(payload) => {
            (record.content, record.extras) = (payload.content, payload.extras.unwrap_or_default());
            RecordKind(payload.kind as u8)
        }
        Opened::Unreadable(reason) => {
            record.extras = Extras { extra: reason.name().into(), ..Extras::default() };
            if reason != Unreadable::Waiting {
                record.content = Bytes::new();
            }
            RecordKind::ENCRYPTED
        }
        Opened::UnusableEdit => return record.remove_content(),
        _ => return,
    };
    match &mut record.change {
        Some(MessageChange::Edited { kind: edited, .. }) => *edited = kind,
        _ => record.kind = kind,
    }
}

/// Applies the limit `text_bytes`, because the server cannot see an encrypted text's length.
fn check_length(connection: &Connection, content: &[u8]) -> Result<(), Error> {
    let most = connection.text_bytes_max();
    let too_long = || Refusal::local(Code::TooLong, format!("the message is too long: at most {most} bytes")).into();
    (content.len() <= most).then_some(()).ok_or_else(too_long)
}
