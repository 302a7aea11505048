//! Handlers for messages: forwarding and recall in this file, edits and reactions in `changes`, and notifications in a
//! user's system log in `signal`.
//!
//! Sending has its own path (`edge/driver/send.rs`).

pub(crate) mod changes;
pub(crate) mod search;
pub(crate) mod signal;
pub(crate) mod stream;

use bytes::Bytes;
use fanout::service::Forward;
use logstore::id::{ClientMsgId, ConversationId, SeqId};

use super::Answer;
use crate::auth::Role;
use crate::backend::Caller;
use crate::backend::local::LocalCore;
use crate::wire::body::{encode, parse};
use crate::wire::{convert, proto};

pub(super) async fn forward(core: &LocalCore, caller: Caller, body: Bytes) -> Answer {
    let request: proto::ForwardMessages = parse(body)?;
    let forward = Forward {
        from: convert::conversation_id(&request.conversation)?,
        messages: request.seq_ids.into_iter().map(SeqId).collect(),
        to: ConversationId(convert::id16(&request.to_conversation, "to_conversation")?),
        id: ClientMsgId(convert::id16(&request.client_msg_id, "client_msg_id")?),
        preview: request.preview,
    };
    let place = core.services().messages.forward(caller.user, forward).await?;
    Ok(encode(&proto::ForwardReply { seq_id: place.0 }))
}

pub(super) async fn recall(core: &LocalCore, caller: Caller, body: Bytes) -> Answer {
    let request: proto::Recall = parse(body)?;
    let conversation = convert::conversation_id(&request.conversation)?;
    let (seq, id) = (SeqId(request.seq_id), convert::request_id(&request.request_id)?);
    let removals = &core.services().removals;
    let said = match caller.role {
        Role::Admin | Role::Service(_) => removals.recall_as_operator(conversation, seq, id).await?,
        _ => removals.recall(caller.user, conversation, seq, id).await?,
    };
    Ok(encode(&proto::RecallReply { seq_id: said.0 }))
}
