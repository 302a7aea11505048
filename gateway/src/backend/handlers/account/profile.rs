//! Handlers for user profiles.

use bytes::{Bytes, BytesMut};
use fanout::service::{Card, ProfileUpdate};
use fanout::{Code, RequestError};
use sequencer::state::Profile;

use crate::backend::Caller;
use crate::backend::handlers::{Answer, wait_for_account_read_barrier};
use crate::backend::local::LocalCore;
use crate::wire::body::{encode, parse};
use crate::wire::{convert, proto};

pub(crate) async fn profiles(core: &LocalCore, caller: Caller, body: Bytes) -> Answer {
    let request: proto::GetProfiles = parse(body)?;
    let (asked, most) = (request.names.len() + request.ids.len(), core.limits().find_users as usize);
    if asked > most {
        return Err(RequestError::new(
            Code::TooMany,
            format!("too many users: {asked} requested, at most {most} per request"),
        ));
    }
    let mut users = super::users_named(core, caller, &request.names).await?;
    users.extend(convert::users(request.ids));
    if users.contains(&caller.user) {
        wait_for_account_read_barrier(core, caller.user).await?;
    }
    core.services().catch_up_on(&users).await;
    let cards = core.services().relations.cards(&users).await?;
    Ok(encode(&proto::ProfileList { profiles: cards.into_iter().map(profile_to_proto).collect() }))
}

pub(crate) async fn set_profile(core: &LocalCore, caller: Caller, body: Bytes) -> Answer {
    let proto::Profile { nickname, avatar, bio, extra, keep, .. } = parse(body)?;
    let named = |bit: u32, text: String| (keep.unwrap_or(0) & bit == 0).then_some(text);
    let avatar = match (&core.files, named(2, avatar)) {
        (Some(files), Some(avatar)) => Some(files.prepare_avatar(caller.user, avatar).await?),
        (_, avatar) => avatar,
    };
    let update = ProfileUpdate { nickname: named(1, nickname), avatar, bio: named(4, bio), extra: named(8, extra) };
    core.services().relations.update_profile(caller.user, update).await?;
    Ok(BytesMut::new())
}

fn profile_to_proto(card: Card) -> proto::Profile {
    let Card { user, name, profile: Profile { nickname, avatar, bio, extra }, bot_of } = card;
    let bot_of = bot_of.map_or(0, |owner| owner.0);
    proto::Profile { user: user.0, name, nickname, avatar, bio, extra, bot_of, keep: None }
}
