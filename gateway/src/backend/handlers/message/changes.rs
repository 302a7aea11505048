//! Handlers for edits and reactions, and for listing a message's versions and reactions.

use bytes::{Bytes, BytesMut};
use logstore::id::{ConversationId, SeqId, UserId};
use prost::Message;
use skein_protocol::thread::Threaded;

use crate::backend::Caller;
use crate::backend::handlers::Answer;
use crate::backend::handlers::paging::encode_page;
use crate::backend::local::LocalCore;
use crate::wire::body::{encode, parse};
use crate::wire::{convert, proto};
use fanout::service::HistoryPage;
use fanout::{Extras, RequestError, ThreadedExtras};

fn parse_message_ref(conversation: &Bytes, seq_id: u64) -> Result<(ConversationId, SeqId), RequestError> {
    Ok((convert::conversation_id(conversation)?, SeqId(seq_id)))
}

pub(crate) async fn edit(core: &LocalCore, caller: Caller, body: Bytes) -> Answer {
    let (request, thread) = parse::<Threaded<proto::EditMessage>>(body)?.into_parts();
    let (message, id) =
        (parse_message_ref(&request.conversation, request.seq_id)?, convert::request_id(&request.request_id)?);
    // A client may send back the extras that it has read, but only the end of a stream sets the stream's state.
    let extras = ThreadedExtras::new(Extras { stream: 0, ..request.extras.unwrap_or_default() }, thread);
    let (new, keeps_extra) = ((extras.encode_to_vec().into(), request.content), !request.remove_extra);
    let told = core.services().messages.edit_with(caller.user, message, id, new, keeps_extra).await?;
    Ok(encode(&proto::EditReply { seq_id: told.0 }))
}

pub(crate) async fn react(core: &LocalCore, caller: Caller, body: Bytes) -> Answer {
    let request: proto::React = parse(body)?;
    let (message, id) =
        (parse_message_ref(&request.conversation, request.seq_id)?, convert::request_id(&request.request_id)?);
    let messages = &core.services().messages;
    let told = messages.react(caller.user, message, id, &request.reaction, !request.remove).await?;
    Ok(encode(&proto::ReactReply { seq_id: told.0 }))
}

pub(crate) async fn versions(core: &LocalCore, caller: Caller, body: Bytes) -> Answer {
    let request: proto::ListVersions = parse(body)?;
    let (message, from) = (parse_message_ref(&request.conversation, request.seq_id)?, SeqId(request.from_seq));
    let page = core.services().messages.versions(caller.user, message, from).await?;
    let (records, next_from) = (page.versions, page.next_from);
    Ok(encode_page(&HistoryPage {
        records,
        head: message.1,
        next_from,
        changes: Default::default(),
        threads: Default::default(),
    }))
}

pub(crate) async fn reactors(core: &LocalCore, caller: Caller, body: Bytes) -> Answer {
    let request: proto::ListReactors = parse(body)?;
    let message = parse_message_ref(&request.conversation, request.seq_id)?;
    let (after, limit) = (UserId(request.after), request.limit as usize);
    let page = core.services().messages.reactors(caller.user, message, &request.reaction, after, limit).await?;
    let reactor = |(user, reactions): (UserId, Vec<String>)| proto::Reactor { user: user.0, reactions };
    let answer: BytesMut = encode(&proto::ReactorList {
        reactors: page.reactors.into_iter().map(reactor).collect(),
        next_after: page.next_after.map_or(0, |user| user.0),
    });
    Ok(answer)
}
