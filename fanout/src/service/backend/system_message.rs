//! System messages to one user or one group.
//!
//! Invariant: a system message has [`SYSTEM_USER`] as its sender, which no account can have. Blocks, privacy settings,
//! mutes, slow mode, rate limits and the pre-send hook do not apply to it.

use bytes::Bytes;
use logstore::RecordKind;
use logstore::id::{ClientMsgId, ConnectionId, ConversationId, ConversationName, SeqId};
use sequencer::state::{SYSTEM_SIGNAL_NAME, SYSTEM_USER};
use sequencer::{BucketOwner, Command, Level, Outcome, People, Refusal, Send};

use super::{Backend, check_text};
use crate::service::account::unexpected_outcome_error;
use crate::service::check_request_id;
use crate::{Code, RequestError};

impl Backend {
    /// Appends a system message to a group, or to a user's system log, and returns its seq_id. A retry with the same
    /// `request` id returns the same seq_id.
    pub async fn send_system_message(
        &self,
        to: ConversationId,
        text: String,
        request: ClientMsgId,
    ) -> Result<SeqId, RequestError> {
        check_request_id(request)?;
        check_text(&text, self.core.limits.signal_bytes as usize)?;
        let command = build_command(to, text.into(), request)?;
        let shard = self.core.shard_of(to);
        check_format_level(shard).await?;
        match self.core.execute(shard, command).await? {
            Outcome::Sent(stored) => Ok(stored.seq),
            other => Err(unexpected_outcome_error(&other)),
        }
    }
}

/// Builds the command that sends a system message: a text message if `to` is a group, or a notification if `to` is a
/// user's system log.
fn build_command(to: ConversationId, text: Bytes, request: ClientMsgId) -> Result<Command, RequestError> {
    match to.name() {
        Some(ConversationName::Group(_)) => Ok(Command::Send(Send {
            conversation: to,
            sender: SYSTEM_USER,
            origin: ConnectionId(0),
            client_msg_id: request,
            kind: RecordKind::TEXT,
            body_hash: Send::hash_of(RecordKind::TEXT, &text),
            checked_upto: 0,
            body: text,
        })),
        Some(ConversationName::System(user)) => {
            let name = SYSTEM_SIGNAL_NAME.to_owned();
            let signal = People::Signal { to: user, from: SYSTEM_USER, request, name, content: text };
            Ok(Command::People(Box::new(signal)))
        }
        _ => Err(RequestError::new(Code::NoSuchConversation, "no such group")),
    }
}

/// Checks that the shard's format level is high enough for system messages. Otherwise the shard itself would refuse
/// them with a misleading error.
async fn check_format_level(shard: BucketOwner<'_>) -> Result<(), RequestError> {
    if shard.level() < Level::FOURTH {
        shard.read_barrier().await?;
    }
    if shard.level() < Level::FOURTH { Err(Refusal::NeedsUpgrade.into()) } else { Ok(()) }
}
