//! Handlers that create a group, and add, remove and list its members.

use bytes::Bytes;
use logstore::id::{ConversationId, SeqId, UserId};

use crate::backend::Caller;
use crate::backend::handlers::Answer;
use crate::backend::handlers::paging::page_size;
use crate::backend::local::LocalCore;
use crate::wire::body::{encode, parse};
use crate::wire::{convert, proto};

/// Default and maximum number of members per page: about 20 KiB, plus their texts.
const MEMBERS_PER_PAGE: usize = 1000;

pub(crate) async fn create(core: &LocalCore, caller: Caller, body: Bytes) -> Answer {
    let request: proto::CreateGroup = parse(body)?;
    let request_id = convert::request_id(&request.request_id)?;
    let members = convert::users(request.members);
    let created =
        core.services().groups.create_with_extra(caller.user, &request.name, &request.extra, members, request_id);
    let (group, seq, members) = created.await?;
    Ok(encode_group_reply(group, seq, members))
}

pub(crate) async fn add(core: &LocalCore, caller: Caller, body: Bytes) -> Answer {
    let (group, users, request_id) = parse_member_change(body)?;
    let (seq, added) = core.services().groups.add(caller.user, group, users, request_id).await?;
    Ok(encode_group_reply(group, seq, added))
}

pub(crate) async fn remove(core: &LocalCore, caller: Caller, body: Bytes) -> Answer {
    let (group, users, request_id) = parse_member_change(body)?;
    let (seq, removed) = core.services().groups.remove(caller.user, group, users, request_id).await?;
    Ok(encode_group_reply(group, seq, removed))
}

pub(crate) async fn leave(core: &LocalCore, caller: Caller, body: Bytes) -> Answer {
    let request: proto::LeaveGroup = parse(body)?;
    let group = convert::conversation_id(&request.conversation)?;
    let request_id = convert::request_id(&request.request_id)?;
    let seq = core.services().groups.leave(caller.user, group, request_id).await?;
    Ok(encode_group_reply(group, seq, vec![caller.user]))
}

pub(crate) async fn members(core: &LocalCore, caller: Caller, body: Bytes) -> Answer {
    let request: proto::ListMembers = parse(body)?;
    let group = convert::conversation_id(&request.conversation)?;
    let after = (request.after != 0).then_some(UserId(request.after));
    let limit = page_size(request.limit, MEMBERS_PER_PAGE, MEMBERS_PER_PAGE as u64);
    let role = (request.role != 0).then(|| convert::role(request.role)).transpose()?;
    let page = core.services().groups.members(caller.user, group, role, after, limit).await?;
    Ok(encode(&convert::members(page)))
}

pub(crate) async fn confirm(core: &LocalCore, caller: Caller, body: Bytes) -> Answer {
    let request: proto::ConfirmAnnouncement = parse(body)?;
    let group = convert::conversation_id(&request.conversation)?;
    core.services().groups.confirm(caller.user, group, SeqId(request.seq_id)).await?;
    Ok(encode(&proto::ConfirmReply {}))
}

pub(crate) async fn confirmed(core: &LocalCore, caller: Caller, body: Bytes) -> Answer {
    let request: proto::ListConfirmed = parse(body)?;
    let group = convert::conversation_id(&request.conversation)?;
    let (without, after, limit) = (request.without, UserId(request.after), request.limit as usize);
    let page = core.services().groups.confirmed(caller.user, group, without, after, limit).await?;
    Ok(encode(&proto::ConfirmedList {
        seq_id: page.seq.0,
        member_count: page.member_count,
        confirmed: page.confirmed,
        users: page.users.into_iter().map(|user| user.0).collect(),
        next_after: page.next_after.map_or(0, |user| user.0),
    }))
}

pub(crate) fn parse_member_change(
    body: Bytes,
) -> Result<(ConversationId, Vec<UserId>, logstore::id::ClientMsgId), fanout::RequestError> {
    let request: proto::ChangeMembers = parse(body)?;
    let group = convert::conversation_id(&request.conversation)?;
    Ok((group, convert::users(request.users), convert::request_id(&request.request_id)?))
}

pub(crate) fn encode_group_reply(group: ConversationId, seq: SeqId, changed: Vec<UserId>) -> bytes::BytesMut {
    encode(&proto::GroupReply {
        conversation: convert::id_bytes(group.0),
        seq_id: seq.0,
        changed: changed.into_iter().map(|user| user.0).collect(),
    })
}
