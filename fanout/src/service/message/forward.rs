//! Forwarding several messages of one conversation to another, as a single message.
//!
//! Invariants: the server reads the messages on the user's behalf, so nobody can forward what they cannot see or what
//! was never sent. The new message refers to the same media, so its readers can download them.

use logstore::RecordKind;
use logstore::id::{ClientMsgId, ConversationId, SeqId, TimeMs, UserId};
use prost::Message;
use sequencer::{Level, MessageName, Record};
use skein_model::FIXED_LIMITS;

use super::changes::{as_message, no_such_message};
use super::check_server_built_message;
use crate::read::streams::is_placeholder;
use crate::service::{HistoryQuery, Messages, Outgoing};
use crate::{Code, Extras, Forwarded, ForwardedMessage, RequestError, extras};

/// A request to forward messages.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Forward {
    /// The source conversation.
    pub from: ConversationId,
    /// The seq_ids of the messages to forward, in ascending order.
    pub messages: Vec<SeqId>,
    /// The destination conversation.
    pub to: ConversationId,
    /// The new message's id. A retry with the same id returns the same message.
    pub id: ClientMsgId,
    /// The new message's preview text.
    pub preview: String,
}

/// Maximum number of messages that can be forwarded together as one message. This is enough for about one evening of
/// chat.
const FORWARDED_MAX: usize = FIXED_LIMITS.forwarded_messages;

impl Messages {
    /// Forwards messages as a single message, and returns its seq_id.
    pub async fn forward(&self, user: UserId, forward: Forward) -> Result<SeqId, RequestError> {
        let name = MessageName { conversation: forward.to, sender: user, id: forward.id };
        let sent = match self.build_merged_message(user, forward).await {
            Ok(message) => self.sender.send_on_behalf(user, message).await,
            Err(fault) => Err(fault),
        };
        match sent {
            Ok(stored) => Ok(stored.seq),
            // Check whether this is a retry of a forward that already succeeded. A retry can fail if the source
            // messages have changed since the first attempt.
            Err(fault) => self.core.original_seq_id_if_retry(name, RecordKind::MERGED, async |_| Ok(None), fault).await,
        }
    }

    async fn build_merged_message(&self, user: UserId, forward: Forward) -> Result<Outgoing, RequestError> {
        let Forward { from, messages, to, id, preview } = forward;
        validate_forwarded_seq_ids(&messages)?;
        let records = self.read_messages_to_forward(user, from, &messages).await?;
        if records.iter().any(|record| record.head.expires > TimeMs(0)) {
            return Err(RequestError::new(Code::NotAllowed, "disappearing messages cannot be forwarded"));
        }
        if records.iter().any(|record| record.head.kind.plain() == RecordKind::ENCRYPTED) {
            return Err(RequestError::new(Code::NotAllowed, "the server cannot forward encrypted messages"));
        }
        if records.iter().any(is_placeholder) {
            return Err(RequestError::new(
                Code::NotAllowed,
                "a streamed message cannot be forwarded until it has ended",
            ));
        }
        let mut messages: Vec<ForwardedMessage> = records.iter().map(to_forwarded_message).collect();
        if self.core.shard_of(to).level() < Level::EIGHTH {
            // A replica that runs an earlier release would leave this field in place when it erases the sender.
            messages.iter_mut().for_each(|message| message.extra.clear());
        }
        let mut media: Vec<u64> = messages.iter().flat_map(|message| message.media.iter().copied()).collect();
        media.sort_unstable();
        media.dedup();
        let said = Extras { preview, media, ..Extras::default() };
        let content = Forwarded { messages }.encode_to_vec();
        let (kind, body) = match said.is_empty() {
            true => (RecordKind::MERGED, content.into()),
            false => (RecordKind::MERGED.with_extras(), extras::join(&said.encode_to_vec(), &content)),
        };
        let message = Outgoing { conversation: to, client_msg_id: id, kind, body, epoch: 0, n: 0 };
        match check_server_built_message(&self.core.limits, user, &message) {
            Some(fault) => Err(fault),
            None => self.sender.check_rate(to).await.map(|()| message),
        }
    }

    /// Reads these messages as the user currently sees them.
    async fn read_messages_to_forward(
        &self,
        user: UserId,
        conversation: ConversationId,
        seqs: &[SeqId],
    ) -> Result<Vec<Record>, RequestError> {
        let mut records = Vec::with_capacity(seqs.len());
        while let [first, ..] = seqs[records.len()..] {
            let left = &seqs[records.len()..];
            // Read consecutive messages together. The seq_ids ascend, so `next` cannot overflow.
            let run = 1 + left.windows(2).take_while(|two| two[0].next() == two[1]).count();
            let query = HistoryQuery { conversation, from: first, to: left[run - 1], limit: run, newest_first: false };
            let page = self.history(user, query).await?.records;
            if page.first().is_none_or(|record| record.head.seq != first) {
                return Err(no_such_message(first));
            }
            // A history page omits messages that the user cannot see, so stop at the first gap. The next iteration then
            // requests the omitted message, and returns an error for it.
            let seen = page.into_iter().zip(left).take_while(|(record, seq)| record.head.seq == **seq);
            for (record, _) in seen {
                records.push(as_message(record)?);
            }
        }
        Ok(records)
    }
}

fn validate_forwarded_seq_ids(messages: &[SeqId]) -> Result<(), RequestError> {
    let ascends = messages.is_sorted_by(|one, next| one < next);
    match messages.first() {
        _ if messages.len() > FORWARDED_MAX => Err(RequestError::new(
            Code::TooMany,
            format!("too many messages: a merged forward can contain at most {FORWARDED_MAX}"),
        )),
        Some(first) if *first > SeqId(0) && ascends => Ok(()),
        _ => Err(RequestError::new(Code::BadField, "seq_ids: must list at least one message, in ascending order")),
    }
}

pub(in crate::service) fn to_forwarded_message(record: &Record) -> ForwardedMessage {
    let Record { head, body } = record;
    let Extras { preview, media, extra, .. } = Extras::of(head.kind, body);
    let (_, content) = extras::split(head.kind, body);
    let marked = crate::read::streams::mark_if_interrupted(head.kind, body, content);
    ForwardedMessage {
        sender: head.sender.0,
        sent_at_ms: head.sent_at().0,
        kind: u32::from(head.kind.plain().0),
        content: marked.map_or_else(|| body.slice_ref(content), Into::into),
        preview,
        media,
        extra,
    }
}
