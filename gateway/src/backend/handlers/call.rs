//! Handlers for calls.

use bytes::Bytes;
use fanout::service::{CallView, Endpoint};
use fanout::tail::CallSignal;
use logstore::id::{ClientMsgId, ConversationName, SeqId};

use super::Answer;
use crate::backend::Caller;
use crate::backend::local::LocalCore;
use crate::backend::local::call_access::Participant;
use crate::wire::body::{encode, parse};
use crate::wire::{convert, proto};

pub(super) async fn start(core: &LocalCore, caller: Caller, body: Bytes) -> Answer {
    let proto::StartCall { conversation, client_msg_id, endpoint, video } = parse(body)?;
    let message =
        (convert::conversation_id(&conversation)?, ClientMsgId(convert::id16(&client_msg_id, "client_msg_id")?));
    reply(core.services().calls.start(device(caller, endpoint), message, video).await?)
}

pub(super) async fn answer(core: &LocalCore, caller: Caller, body: Bytes) -> Answer {
    let proto::CallRef { conversation, seq_id, endpoint } = parse(body)?;
    let conversation = convert::conversation_id(&conversation)?;
    reply(core.services().calls.answer(device(caller, endpoint), conversation, SeqId(seq_id)).await?)
}

pub(super) async fn signal(core: &LocalCore, caller: Caller, body: Bytes) -> Answer {
    let proto::CallSignal { conversation, seq_id, endpoint, number, received, data } = parse(body)?;
    let conversation = convert::conversation_id(&conversation)?;
    let signal = CallSignal { conversation, seq: SeqId(seq_id), number, received, data };
    reply(core.services().calls.signal(device(caller, endpoint), signal).await?)
}

pub(super) async fn end(core: &LocalCore, caller: Caller, body: Bytes) -> Answer {
    let proto::EndCall { conversation, seq_id, endpoint, force } = parse(body)?;
    let call = (convert::conversation_id(&conversation)?, SeqId(seq_id));
    reply(core.services().calls.end(device(caller, endpoint), call, force).await?)
}

pub(super) async fn get(core: &LocalCore, caller: Caller, body: Bytes) -> Answer {
    let proto::CallRef { conversation, seq_id, endpoint } = parse(body)?;
    let conversation = convert::conversation_id(&conversation)?;
    reply(core.services().calls.get(device(caller, endpoint), conversation, SeqId(seq_id)).await?)
}

pub(super) async fn access(core: &LocalCore, Caller { user, .. }: Caller, body: Bytes) -> Answer {
    let conversation = convert::conversation_id(&parse::<proto::GetCallAccess>(body)?.conversation)?;
    let may_speak = core.services().calls.check_access(user, conversation).await?;
    if !matches!(conversation.name(), Some(ConversationName::Group(_))) {
        return Ok(encode(&core.call_access.load().for_direct(user, core.clock.now())));
    }
    let card = core.services().relations.cards(&[user]).await?.pop();
    let name = card.map(|card| if card.profile.nickname.is_empty() { card.name } else { card.profile.nickname });
    let member = Participant { user, name: name.unwrap_or_default(), may_speak };
    Ok(encode(&core.call_access.load().for_group(conversation, member, core.clock.now())?))
}

fn device(caller: Caller, number: u64) -> Endpoint {
    Endpoint { user: caller.user, number, connection: caller.connection }
}

fn reply(CallView { status, is_here }: CallView) -> Answer {
    Ok(encode(&proto::Call { is_here, ..convert::call(&status) }))
}
