//! Handlers for streamed messages.
//!
//! Invariant: only bots and backends write streams. Any user can have a bot, so the pre-send hook checks a bot's pieces.

use bytes::Bytes;
use fanout::tail::StreamPiece;
use fanout::{Code, RequestError, ThreadedExtras};
use logstore::id::{ClientMsgId, SeqId, UserId};
use sequencer::MessageName;
use skein_protocol::thread::Threaded;

use crate::auth::Role;
use crate::backend::Caller;
use crate::backend::handlers::Answer;
use crate::backend::local::LocalCore;
use crate::wire::body::{encode, parse};
use crate::wire::{convert, proto};

pub(crate) async fn open(core: &LocalCore, caller: Caller, body: Bytes) -> Answer {
    let (sender, (request, thread)) = (writer(caller)?, parse::<Threaded<proto::OpenStream>>(body)?.into_parts());
    let conversation = convert::conversation_id(&request.conversation)?;
    let id = ClientMsgId(convert::id16(&request.client_msg_id, "client_msg_id")?);
    let name = MessageName { conversation, sender, id };
    let extras = ThreadedExtras::new(request.extras.unwrap_or_default(), thread);
    let seq = core.services().streams.open_with(name, extras).await?;
    Ok(encode(&proto::OpenedStream { seq_id: seq.0, idle_ms: core.limits().stream_idle_seconds.saturating_mul(1000) }))
}

pub(crate) async fn append(core: &LocalCore, caller: Caller, body: Bytes) -> Answer {
    let (streams, writer, piece) = (&core.services().streams, writer(caller)?, to_piece(parse(body)?)?);
    let length = match caller.role {
        Role::Bot(_) => streams.append_checked(writer, piece).await?,
        _ => streams.append(writer, piece).await?,
    };
    Ok(encode(&proto::StreamLength { length: length as u32 }))
}

pub(crate) async fn finish(core: &LocalCore, caller: Caller, body: Bytes) -> Answer {
    let (writer, last) = (writer(caller)?, parse::<proto::StreamPiece>(body)?);
    let may_replace = last.replace.unwrap_or(last.offset == 0);
    let edit = core.services().streams.finish_with(writer, to_piece(last)?, may_replace).await?;
    Ok(encode(&proto::EditReply { seq_id: edit.0 }))
}

pub(crate) async fn abort(core: &LocalCore, caller: Caller, body: Bytes) -> Answer {
    let (writer, request) = (writer(caller)?, parse::<proto::StreamRef>(body)?);
    let conversation = convert::conversation_id(&request.conversation)?;
    let edit = core.services().streams.abort(writer, conversation, SeqId(request.seq_id)).await?;
    Ok(encode(&proto::EditReply { seq_id: edit.0 }))
}

pub(crate) async fn get(core: &LocalCore, caller: Caller, body: Bytes) -> Answer {
    let request: proto::StreamRef = parse(body)?;
    let conversation = convert::conversation_id(&request.conversation)?;
    let (state, text) = core.services().streams.get(caller.user, conversation, SeqId(request.seq_id)).await?;
    Ok(encode(&proto::StreamText { state, text }))
}

fn writer(caller: Caller) -> Result<UserId, RequestError> {
    if matches!(caller.role, Role::Bot(_) | Role::ActAs(_)) {
        return Ok(caller.user);
    }
    Err(RequestError::new(
        Code::Forbidden,
        "writing a stream needs a bot's API key, or a service key with Skein-Act-As",
    ))
}

fn to_piece(piece: proto::StreamPiece) -> Result<StreamPiece, RequestError> {
    let proto::StreamPiece { conversation, seq_id, offset, text, .. } = piece;
    let conversation = convert::conversation_id(&conversation)?;
    Ok(StreamPiece { conversation, seq: SeqId(seq_id), offset: offset as usize, text })
}
