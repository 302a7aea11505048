//! Handlers with which an operator inspects a user, ends their sessions, and lists all groups.

use bytes::{Bytes, BytesMut};
use fanout::service::GroupSummary;
use fanout::{Code, RequestError};
use logstore::id::{ConversationId, UserId};
use sequencer::Sessions;

use super::page_limit;
use crate::backend::Caller;
use crate::backend::handlers::Answer;
use crate::backend::handlers::account::device::{cluster_devices, to_push_device};
use crate::backend::handlers::account::session_list;
use crate::backend::handlers::conversation::no_such_user;
use crate::backend::handlers::service::user::summary_to_proto;
use crate::backend::local::LocalCore;
use crate::wire::body::{encode, parse};
use crate::wire::{convert, proto};

pub(crate) async fn inspect_user(core: &LocalCore, _: Caller, body: Bytes) -> Answer {
    let request: proto::InspectUser = parse(body)?;
    let user = match (request.user, request.name.as_str()) {
        (0, "") => return Err(RequestError::new(Code::BadField, "either name or user is required")),
        (0, name) => core.services().accounts.named_exactly(name).await?.ok_or_else(|| no_such_user(name))?.user,
        (user, _) => UserId(user),
    };
    let (account, _) = core.services().backend.inspect_user(user).await?;
    let sessions = session_list(core.services().accounts.open_sessions(user).await?, 0);
    let woken = core.services().devices.list(user).await?.into_iter().map(to_push_device).collect();
    let devices = cluster_devices(core, user).await;
    Ok(encode(&proto::UserDetails {
        account: Some(summary_to_proto(account)),
        sessions: sessions.sessions,
        session_devices: sessions.devices,
        devices: Some(proto::DeviceList { devices, woken }),
    }))
}

pub(crate) async fn end_sessions(core: &LocalCore, _: Caller, body: Bytes) -> Answer {
    let proto::EndSessions { user, session } = parse(body)?;
    let (accounts, user) = (&core.services().accounts, UserId(user));
    match session {
        0 => accounts.sign_out(user, Sessions::AllBut(0)).await?,
        session => accounts.sign_out_session(user, session, 0).await?,
    }
    Ok(BytesMut::new())
}

pub(crate) async fn list_groups(core: &LocalCore, _: Caller, body: Bytes) -> Answer {
    let proto::ListGroups { after_conversation, limit } = parse(body)?;
    let after =
        if after_conversation.is_empty() { 0 } else { convert::id16(&after_conversation, "after_conversation")? };
    let (groups, next) = core.services().backend.list_groups(ConversationId(after), page_limit(limit)).await?;
    Ok(encode(&proto::GroupList {
        groups: groups.into_iter().map(group_to_proto).collect(),
        next_conversation: next.map(|group| convert::id_bytes(group.0)).unwrap_or_default(),
    }))
}

fn group_to_proto(group: GroupSummary) -> proto::GroupSummary {
    proto::GroupSummary {
        conversation: convert::id_bytes(group.group.0),
        name: group.name,
        owner: group.owner.0,
        member_count: group.member_count,
        head_seq: group.head.0,
        active_ms: group.active.0,
        dissolved: group.is_dissolved,
    }
}
