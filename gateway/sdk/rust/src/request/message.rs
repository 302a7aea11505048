//! Messages: sending, recalling, forwarding, editing and reacting, and queries for versions and reactions.

use bytes::Bytes;
use prost::Message;
use skein_ids::{ClientMsgId, ConversationId, SeqId, ServerMsgId, TimeMs, UserId};
use skein_model::Extras;
use skein_protocol::operation::Operation;
use skein_protocol::proto;
use skein_protocol::thread::Threaded;

use super::threads_unsupported;
use crate::convert::{conversation_id_to_wire, extras_to_wire, request_id_to_wire};
use crate::{Connection, Error, HistoryPage, Outgoing, Refusal, Reply, SendOutcome, Stored};

/// A user and their reactions to a message.
pub type Reactor = (UserId, Vec<String>);

/// The message `Send`, with the threads of its messages.
#[derive(Message)]
struct ThreadedSend {
    #[prost(uint32, tag = "1")]
    epoch: u32,
    #[prost(message, repeated, tag = "2")]
    messages: Vec<Threaded<proto::Outgoing>>,
    #[prost(bool, tag = "3")]
    want_accepted: bool,
}

impl Connection {
    /// Sends a batch and awaits its durable ack. Returns one outcome per message, in order.
    pub async fn send(&self, epoch: u32, messages: &[Outgoing]) -> Result<Vec<SendOutcome>, Error> {
        let plain = messages.iter().filter(|message| message.kind != skein_ids::RecordKind::ENCRYPTED);
        plain.map(|message| message.conversation).try_for_each(|to| self.check_takes_plaintext(to))?;
        self.begin_send(epoch, messages, false).await?.wait().await
    }

    /// Sends a batch without awaiting the ack. The batch's position in the connection's send order is fixed when this
    /// returns.
    pub async fn begin_send(&self, epoch: u32, messages: &[Outgoing], accepted: bool) -> Result<SendReply, Error> {
        self.begin_send_in_threads(epoch, messages, &[], accepted).await
    }

    /// Like [`Connection::begin_send`]. A message is a reply if `roots` has a seq_id other than 0 at its position.
    pub(crate) async fn begin_send_in_threads(
        &self,
        epoch: u32,
        messages: &[Outgoing],
        roots: &[SeqId],
        accepted: bool,
    ) -> Result<SendReply, Error> {
        let mut body = ThreadedSend { epoch, messages: Vec::with_capacity(messages.len()), want_accepted: accepted };
        let mut withheld = Vec::new();
        for (position, message) in messages.iter().enumerate() {
            let root = roots.get(position).copied().unwrap_or_default();
            if root != SeqId(0) && self.lacks_threads() {
                withheld.push(position);
            } else {
                body.messages.push(Threaded::new(message.to_wire(), root));
            }
        }
        Ok(SendReply { reply: self.begin(Operation::Send, &body).await?, messages: body.messages.len(), withheld })
    }

    /// Recalls a message. An administrator can recall anyone's. Returns the seq_id of the recall record, or 0 if the
    /// content was already gone.
    pub async fn recall(&self, conversation: ConversationId, seq: SeqId, request: ClientMsgId) -> Result<SeqId, Error> {
        let body = proto::Recall {
            conversation: conversation_id_to_wire(conversation),
            seq_id: seq.0,
            request_id: request_id_to_wire(request),
        };
        Ok(SeqId(self.call::<proto::RecallReply>(Operation::Recall, &body).await?.seq_id))
    }

    /// Forwards messages to another conversation as a single message. Retrying with the same `id` is idempotent.
    pub async fn forward(
        &self,
        (conversation, messages): (ConversationId, &[SeqId]),
        to: ConversationId,
        id: ClientMsgId,
        preview: &str,
    ) -> Result<SeqId, Error> {
        self.check_takes_plaintext(to)?;
        let body = proto::ForwardMessages {
            conversation: conversation_id_to_wire(conversation),
            seq_ids: messages.iter().map(|seq| seq.0).collect(),
            to_conversation: conversation_id_to_wire(to),
            client_msg_id: request_id_to_wire(id),
            preview: preview.into(),
        };
        Ok(SeqId(self.call::<proto::ForwardReply>(Operation::ForwardMessages, &body).await?.seq_id))
    }

    /// Replaces the content of one of the user's own messages. Returns the seq_id of the edit record. A retry with the
    /// same `request` id returns the same record. If `extras.extra` is empty, the message keeps its current one.
    pub async fn edit(
        &self,
        message: (ConversationId, SeqId),
        request: ClientMsgId,
        content: Bytes,
        extras: Extras,
    ) -> Result<SeqId, Error> {
        self.request_edit(message, request, content, extras, false).await
    }

    /// Like [`Connection::edit`], but an empty `extras.extra` removes the message's application-defined data.
    pub async fn edit_replacing_extra(
        &self,
        message: (ConversationId, SeqId),
        request: ClientMsgId,
        content: Bytes,
        extras: Extras,
    ) -> Result<SeqId, Error> {
        self.request_edit(message, request, content, extras, true).await
    }

    async fn request_edit(
        &self,
        (conversation, seq): (ConversationId, SeqId),
        request: ClientMsgId,
        content: Bytes,
        extras: Extras,
        remove_extra: bool,
    ) -> Result<SeqId, Error> {
        self.check_takes_plaintext(conversation)?;
        let body = proto::EditMessage {
            conversation: conversation_id_to_wire(conversation),
            seq_id: seq.0,
            request_id: request_id_to_wire(request),
            content,
            extras: extras_to_wire(&extras),
            remove_extra,
        };
        Ok(SeqId(self.call::<proto::EditReply>(Operation::EditMessage, &body).await?.seq_id))
    }

    /// Adds or removes a reaction. Returns the seq_id of the resulting record, or 0 if nothing changed or the reaction
    /// will be published in a batch.
    pub async fn react(
        &self,
        (conversation, seq): (ConversationId, SeqId),
        request: ClientMsgId,
        reaction: &str,
        remove: bool,
    ) -> Result<SeqId, Error> {
        let body = proto::React {
            conversation: conversation_id_to_wire(conversation),
            seq_id: seq.0,
            request_id: request_id_to_wire(request),
            reaction: reaction.into(),
            remove,
        };
        Ok(SeqId(self.call::<proto::ReactReply>(Operation::React, &body).await?.seq_id))
    }

    /// Lists a message's versions, oldest first, starting at the version in record `from` (0 for the original).
    pub async fn versions(
        &self,
        (conversation, seq): (ConversationId, SeqId),
        from: SeqId,
    ) -> Result<HistoryPage, Error> {
        let body = proto::ListVersions {
            conversation: conversation_id_to_wire(conversation),
            seq_id: seq.0,
            from_seq: from.0,
        };
        self.call::<proto::HistoryReply>(Operation::ListVersions, &body).await?.try_into()
    }

    /// Lists the users who reacted with `reaction` (empty for any), in user id order. Also returns the next page's
    /// cursor.
    pub async fn reactors(
        &self,
        (conversation, seq): (ConversationId, SeqId),
        reaction: &str,
        after: UserId,
    ) -> Result<(Vec<Reactor>, Option<UserId>), Error> {
        let body = proto::ListReactors {
            conversation: conversation_id_to_wire(conversation),
            seq_id: seq.0,
            reaction: reaction.into(),
            after: after.0,
            limit: 0,
        };
        let list: proto::ReactorList = self.call(Operation::ListReactors, &body).await?;
        let reactors = list.reactors.into_iter().map(|one| (UserId(one.user), one.reactions)).collect();
        Ok((reactors, Some(UserId(list.next_after)).filter(|next| next.0 != 0)))
    }
}

/// A handle for awaiting the server's acknowledgement that a batch of messages is durably stored.
pub struct SendReply {
    reply: Reply<proto::SendReply>,
    messages: usize,
    /// The positions of the replies that were not sent, because the server does not support threads.
    withheld: Vec<usize>,
}

impl SendReply {
    /// Awaits the ack. Returns one outcome per message, in order.
    pub async fn wait(self) -> Result<Vec<SendOutcome>, Error> {
        let mut outcomes = Vec::new();
        if self.messages > 0 || self.withheld.is_empty() {
            outcomes = send_outcomes_from_wire(self.reply.wait().await?, self.messages)?;
        }
        self.withheld.into_iter().for_each(|position| outcomes.insert(position, Err(threads_unsupported())));
        Ok(outcomes)
    }

    /// The id of the send request. The server's `accepted` notifications refer to the request by this id.
    pub fn request_id(&self) -> u32 {
        self.reply.request_id()
    }
}

/// Converts the response to a send, which has one list per field, into one outcome per message.
pub(crate) fn send_outcomes_from_wire(reply: proto::SendReply, messages: usize) -> Result<Vec<SendOutcome>, Error> {
    let columns = [reply.seq_ids.len(), reply.server_msg_ids.len(), reply.server_times_ms.len()];
    if columns != [messages; 3] {
        return Err(Error::Protocol(format!(
            "the ack's lists have lengths {columns:?}, but {messages} messages were sent"
        )));
    }
    let mut outcomes = Vec::with_capacity(messages);
    for at in 0..messages {
        outcomes.push(Ok(Stored {
            seq_id: SeqId(reply.seq_ids[at]),
            server_msg_id: ServerMsgId(reply.server_msg_ids[at]),
            time: TimeMs(reply.server_times_ms[at]),
            duplicate: false,
        }));
    }
    for at in reply.duplicates {
        if let Some(Ok(stored)) = outcomes.get_mut(at as usize) {
            stored.duplicate = true;
        }
    }
    for refusal in reply.refusals {
        if let Some(outcome) = outcomes.get_mut(refusal.position as usize) {
            *outcome = Err(Refusal::from(refusal.error.unwrap_or_default()));
        }
    }
    let lost = outcomes.iter().position(|outcome| matches!(outcome, Ok(stored) if stored.seq_id == SeqId(0)));
    match lost {
        Some(at) => Err(Error::Protocol(format!("message {at} was neither stored nor refused"))),
        None => Ok(outcomes),
    }
}
