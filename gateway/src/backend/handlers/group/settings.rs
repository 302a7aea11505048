//! Handlers for a group's settings, announcements, invitations and join requests, and for dissolving it.

use bytes::Bytes;
use fanout::{Code, RequestError};
use logstore::id::{SeqId, TimeMs, UserId};
use sequencer::GroupEdited;
use skein_model::RoomSet;
use skein_protocol::convert::group::room_from_wire;

use super::membership::{encode_group_reply, parse_member_change};
use crate::backend::Caller;
use crate::backend::handlers::Answer;
use crate::backend::local::LocalCore;
use crate::wire::body::{encode, parse};
use crate::wire::{convert, group, proto};

pub(crate) async fn set(core: &LocalCore, caller: Caller, body: Bytes) -> Answer {
    let request: proto::SetGroup = parse(body)?;
    let wire = require_field(request.set, "set")?;
    let (room, mut set) = (room_from_wire(&wire)?, group::set(wire)?);
    if let (Some(files), Some(avatar)) = (&core.files, &mut set.avatar) {
        *avatar = files.prepare_avatar(caller.user, std::mem::take(avatar)).await?;
    }
    if room == RoomSet::default() {
        return apply_group_edit(core, caller, (&request.conversation, &request.request_id), GroupEdited::Set(set))
            .await;
    }
    let (id, request_id) =
        (convert::conversation_id(&request.conversation)?, convert::request_id(&request.request_id)?);
    let seq = core.services().groups.set_with_room(caller.user, id, (set, room), request_id).await?;
    Ok(encode_group_reply(id, seq, Vec::new()))
}

pub(crate) async fn announce(core: &LocalCore, caller: Caller, body: Bytes) -> Answer {
    let request: proto::AnnounceToGroup = parse(body)?;
    apply_group_edit(core, caller, (&request.conversation, &request.request_id), GroupEdited::Announced(request.text))
        .await
}

pub(crate) async fn set_roles(core: &LocalCore, caller: Caller, body: Bytes) -> Answer {
    let request: proto::SetRoles = parse(body)?;
    let what = group::roles(require_field(request.roles, "roles")?);
    apply_group_edit(core, caller, (&request.conversation, &request.request_id), what).await
}

pub(crate) async fn transfer(core: &LocalCore, caller: Caller, body: Bytes) -> Answer {
    let request: proto::TransferGroup = parse(body)?;
    let what = GroupEdited::Transferred(UserId(request.user));
    apply_group_edit(core, caller, (&request.conversation, &request.request_id), what).await
}

pub(crate) async fn mute(core: &LocalCore, caller: Caller, body: Bytes) -> Answer {
    let request: proto::MuteMembers = parse(body)?;
    let what = group::muted(&require_field(request.muted, "muted")?);
    apply_group_edit(core, caller, (&request.conversation, &request.request_id), what).await
}

pub(crate) async fn set_lifetime(core: &LocalCore, caller: Caller, body: Bytes) -> Answer {
    let request: proto::SetLifetime = parse(body)?;
    let conversation = convert::conversation_id(&request.conversation)?;
    let request_id = convert::request_id(&request.request_id)?;
    let groups = &core.services().groups;
    let seq = groups.set_lifetime(caller.user, conversation, request.lifetime_ms, request_id).await?;
    Ok(encode_group_reply(conversation, seq, Vec::new()))
}

pub(crate) async fn set_nickname(core: &LocalCore, caller: Caller, body: Bytes) -> Answer {
    let request: proto::SetNickname = parse(body)?;
    let user = if request.user == 0 { caller.user } else { UserId(request.user) };
    let what = GroupEdited::Nicknamed { user, name: request.nickname };
    apply_group_edit(core, caller, (&request.conversation, &request.request_id), what).await
}

pub(crate) async fn set_member_extra(core: &LocalCore, caller: Caller, body: Bytes) -> Answer {
    let request: proto::SetMemberExtra = parse(body)?;
    let user = if request.user == 0 { caller.user } else { UserId(request.user) };
    let what = GroupEdited::MemberExtra { user, extra: request.extra };
    apply_group_edit(core, caller, (&request.conversation, &request.request_id), what).await
}

pub(crate) async fn pin(core: &LocalCore, caller: Caller, body: Bytes) -> Answer {
    let request: proto::PinMessage = parse(body)?;
    let group = convert::conversation_id(&request.conversation)?;
    let (message, request_id) = ((group, SeqId(request.seq_id)), convert::request_id(&request.request_id)?);
    let seq = core.services().messages.pin(caller.user, message, request_id, !request.remove).await?;
    Ok(encode_group_reply(group, seq, Vec::new()))
}

pub(crate) async fn pins(core: &LocalCore, caller: Caller, body: Bytes) -> Answer {
    let request: proto::ListPins = parse(body)?;
    let pins = core.services().messages.pins(caller.user, convert::conversation_id(&request.conversation)?).await?;
    Ok(encode(&proto::PinList { pins: group::pins(&pins) }))
}

pub(crate) async fn make_link(core: &LocalCore, caller: Caller, body: Bytes) -> Answer {
    let request: proto::MakeLink = parse(body)?;
    let group = convert::conversation_id(&request.conversation)?;
    let (terms, request_id) = ((TimeMs(request.until_ms), request.uses), convert::request_id(&request.request_id)?);
    let made = core.services().groups.make_link(caller.user, group, terms, request_id).await?;
    Ok(encode(&proto::JoinLink { link: made.text, link_id: convert::id_bytes(made.id.0), seq_id: made.seq.0 }))
}

pub(crate) async fn revoke_link(core: &LocalCore, caller: Caller, body: Bytes) -> Answer {
    let request: proto::RevokeLink = parse(body)?;
    let what = GroupEdited::Unlinked(group::link_id(&request.link_id)?);
    apply_group_edit(core, caller, (&request.conversation, &request.request_id), what).await
}

pub(crate) async fn invite(core: &LocalCore, caller: Caller, body: Bytes) -> Answer {
    let (group, users, request_id) = parse_member_change(body)?;
    let seq = core.services().groups.edit(caller.user, group, GroupEdited::Invited(users), request_id).await?;
    Ok(encode_group_reply(group, seq, Vec::new()))
}

pub(crate) async fn dissolve(core: &LocalCore, caller: Caller, body: Bytes) -> Answer {
    let request: proto::DissolveGroup = parse(body)?;
    let group = convert::conversation_id(&request.conversation)?;
    let request_id = convert::request_id(&request.request_id)?;
    let seq = core.services().groups.dissolve(caller.user, group, request_id).await?;
    Ok(encode_group_reply(group, seq, Vec::new()))
}

pub(crate) async fn join(core: &LocalCore, caller: Caller, body: Bytes) -> Answer {
    let request: proto::JoinGroup = parse(body)?;
    let request_id = convert::request_id(&request.request_id)?;
    if !request.link.is_empty() {
        let (group, seq) = core.services().groups.join_by_link(caller.user, &request.link, request_id).await?;
        return Ok(encode_group_reply(group, seq, joined_users(caller, seq, true)));
    }
    let group = convert::conversation_id(&request.conversation)?;
    let (seq, is_in) = core.services().groups.join(caller.user, group, request_id).await?;
    Ok(encode_group_reply(group, seq, joined_users(caller, seq, is_in)))
}

pub(crate) async fn answer(core: &LocalCore, caller: Caller, body: Bytes) -> Answer {
    let request: proto::AnswerInvitation = parse(body)?;
    let group = convert::conversation_id(&request.conversation)?;
    let request_id = convert::request_id(&request.request_id)?;
    let (seq, is_in) = core.services().groups.answer(caller.user, group, request.accept, request_id).await?;
    Ok(encode_group_reply(group, seq, joined_users(caller, seq, is_in)))
}

pub(crate) async fn approve(core: &LocalCore, caller: Caller, body: Bytes) -> Answer {
    let request: proto::ApproveMembers = parse(body)?;
    let group = convert::conversation_id(&request.conversation)?;
    let (users, request_id) = (convert::users(request.users), convert::request_id(&request.request_id)?);
    let (seq, joined) = core.services().groups.approve(caller.user, group, users, request.accept, request_id).await?;
    Ok(encode_group_reply(group, seq, joined))
}

pub(crate) async fn get(core: &LocalCore, caller: Caller, body: Bytes) -> Answer {
    let request: proto::GetGroup = parse(body)?;
    let id = convert::conversation_id(&request.conversation)?;
    Ok(encode(&group::info(id, core.services().groups.info(caller.user, id).await?)))
}

async fn apply_group_edit(
    core: &LocalCore,
    caller: Caller,
    (group, id): (&Bytes, &Bytes),
    what: GroupEdited,
) -> Answer {
    let (group, request_id) = (convert::conversation_id(group)?, convert::request_id(id)?);
    let changed = what.users().iter().copied().filter(|user| user.0 != 0).collect();
    let seq = core.services().groups.edit(caller.user, group, what, request_id).await?;
    Ok(encode_group_reply(group, seq, if seq == SeqId(0) { Vec::new() } else { changed }))
}

/// Returns the users that the record at `seq` added to the group. That is the caller if they are now a member (`is_in`)
/// and `seq` is not 0, and otherwise nobody.
fn joined_users(caller: Caller, seq: SeqId, is_in: bool) -> Vec<UserId> {
    if is_in && seq != SeqId(0) { vec![caller.user] } else { Vec::new() }
}

fn require_field<T>(field: Option<T>, name: &str) -> Result<T, RequestError> {
    field.ok_or_else(|| RequestError::new(Code::BadField, format!("{name} is missing")))
}
