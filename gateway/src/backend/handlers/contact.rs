//! Handlers for friends, blocking and privacy policies.

use bytes::{Bytes, BytesMut};
use fanout::service::{ContactPage, ContactView, WantedContacts};
use logstore::id::{LogIndex, UserId};
use sequencer::FriendStep;
use sequencer::state::Friendship;

use super::Answer;
use crate::backend::Caller;
use crate::backend::local::LocalCore;
use crate::wire::body::{encode, parse};
use crate::wire::{policy, proto};

pub(super) async fn request_friend(core: &LocalCore, caller: Caller, body: Bytes) -> Answer {
    let request: proto::AskFriend = parse(body)?;
    let step = FriendStep::Ask(request.greeting);
    Ok(encode_contact(core.services().relations.befriend(caller.user, UserId(request.user), step).await?))
}

pub(super) async fn accept(core: &LocalCore, caller: Caller, body: Bytes) -> Answer {
    apply_friend_action(core, caller, FriendStep::Accept, body).await
}

pub(super) async fn reject(core: &LocalCore, caller: Caller, body: Bytes) -> Answer {
    apply_friend_action(core, caller, FriendStep::Reject, body).await
}

pub(super) async fn withdraw(core: &LocalCore, caller: Caller, body: Bytes) -> Answer {
    apply_friend_action(core, caller, FriendStep::Withdraw, body).await
}

pub(super) async fn end(core: &LocalCore, caller: Caller, body: Bytes) -> Answer {
    apply_friend_action(core, caller, FriendStep::End, body).await
}

async fn apply_friend_action(core: &LocalCore, caller: Caller, step: FriendStep, body: Bytes) -> Answer {
    let request: proto::OfUser = parse(body)?;
    Ok(encode_contact(core.services().relations.befriend(caller.user, UserId(request.user), step).await?))
}

pub(super) async fn remark(core: &LocalCore, caller: Caller, body: Bytes) -> Answer {
    let request: proto::Remark = parse(body)?;
    Ok(encode_contact(core.services().relations.set_remark(caller.user, UserId(request.user), request.remark).await?))
}

pub(super) async fn star(core: &LocalCore, caller: Caller, body: Bytes) -> Answer {
    let request: proto::StarFriend = parse(body)?;
    Ok(encode_contact(core.services().relations.star(caller.user, UserId(request.user), request.starred).await?))
}

pub(super) async fn tag(core: &LocalCore, caller: Caller, body: Bytes) -> Answer {
    let request: proto::TagFriend = parse(body)?;
    Ok(encode_contact(core.services().relations.tag(caller.user, UserId(request.user), &request.tags).await?))
}

pub(super) async fn block(core: &LocalCore, caller: Caller, body: Bytes) -> Answer {
    set_blocked(core, caller, true, body).await
}

pub(super) async fn unblock(core: &LocalCore, caller: Caller, body: Bytes) -> Answer {
    set_blocked(core, caller, false, body).await
}

async fn set_blocked(core: &LocalCore, caller: Caller, block: bool, body: Bytes) -> Answer {
    let request: proto::OfUser = parse(body)?;
    Ok(encode_contact(core.services().relations.block(caller.user, UserId(request.user), block).await?))
}

pub(super) async fn friends(core: &LocalCore, caller: Caller, body: Bytes) -> Answer {
    list_contacts(core, caller, false, body).await
}

pub(super) async fn blocked(core: &LocalCore, caller: Caller, body: Bytes) -> Answer {
    list_contacts(core, caller, true, body).await
}

async fn list_contacts(core: &LocalCore, caller: Caller, blocked: bool, body: Bytes) -> Answer {
    let proto::ListContacts { since, after, limit, starred, tag } = parse(body)?;
    let relations = &core.services().relations;
    let wanted = WantedContacts { blocked, starred, tag: &tag };
    let page = relations.contacts(caller.user, LogIndex(since), UserId(after), limit as usize, wanted).await?;
    let ContactPage { contacts, next_after, as_of, is_whole } = page;
    Ok(encode(&proto::ContactList {
        contacts: contacts.into_iter().map(contact_to_proto).collect(),
        next_after: next_after.map_or(0, |user| user.0),
        as_of: as_of.0,
        whole: is_whole,
    }))
}

/// Sets who may send messages to the caller and who may see the caller's presence. A setting that the request omits is
/// unchanged. Returns both settings.
pub(super) async fn policy(core: &LocalCore, caller: Caller, body: Bytes) -> Answer {
    let request: proto::FriendPolicy = parse(body)?;
    let (writers, viewers) = policy::said(&request)?;
    let relations = &core.services().relations;
    if let Some(writers) = writers {
        relations.set_policy(caller.user, writers).await?;
    }
    if let Some(viewers) = viewers {
        relations.set_seen_by(caller.user, viewers).await?;
    }
    let (write, see) = relations.policy(caller.user).await?;
    // Respond with the requested values where given, because this replica may not have applied the change yet.
    Ok(encode(&policy::body((writers.or(Some(write)), viewers.or(Some(see))))))
}

fn encode_contact(contact: ContactView) -> BytesMut {
    encode(&contact_to_proto(contact))
}

fn contact_to_proto(contact: ContactView) -> proto::Contact {
    proto::Contact {
        user: contact.user.0,
        friendship: match contact.friendship {
            Friendship::Nothing => 0,
            Friendship::Asked => 1,
            Friendship::Invited => 2,
            Friendship::Friends => 3,
        },
        blocked: contact.is_blocked,
        remark: contact.remark,
        greeting: contact.greeting,
        starred: contact.is_starred,
        tags: contact.tags,
        since_ms: contact.since.0,
    }
}
