//! Profiles, and the avatars of users and groups.

use skein_ids::{ClientMsgId, ConversationId, MediaId, UserId};
use skein_model::{GroupEdited, GroupSet};
use skein_protocol::operation::Operation;
use skein_protocol::proto;

use super::Group;
use crate::convert::user_ids_to_wire;
use crate::{Connection, Error};

/// A user's public profile, which every signed-in user can see.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Profile {
    /// The user's id. Ignored in a request that updates the profile.
    pub user: UserId,
    /// The account's name. Ignored in a request that updates the profile.
    pub name: String,
    /// The name to display.
    pub nickname: String,
    /// The avatar: a reference to an uploaded file (see [`avatar_media`]), or application-defined text.
    pub avatar: String,
    /// The user's description of themselves.
    pub bio: String,
    /// Application-defined data.
    pub extra: String,
    /// The bot's owner, if the account is a bot. The server ignores this field in a request that sets a profile.
    pub bot_of: Option<UserId>,
}

/// Returns the media id that a user's or group's avatar refers to, for [`Connection::get_media`]. Returns `None` if the
/// avatar is application-defined text.
pub fn avatar_media(avatar: &str) -> Option<MediaId> {
    avatar.parse::<u64>().ok().filter(|id| id.to_string() == avatar).map(MediaId)
}

impl Connection {
    /// Returns the profiles of the given users. Unknown users are omitted.
    pub async fn profiles(&self, users: &[UserId]) -> Result<Vec<Profile>, Error> {
        let body = proto::GetProfiles { names: Vec::new(), ids: user_ids_to_wire(users) };
        let list: proto::ProfileList = self.call(Operation::GetProfiles, &body).await?;
        Ok(list.profiles.into_iter().map(profile_from_wire).collect())
    }

    /// Replaces this user's whole profile.
    pub async fn set_profile(&self, profile: Profile) -> Result<(), Error> {
        let Profile { nickname, avatar, bio, extra, .. } = profile;
        let body = proto::Profile { nickname, avatar, bio, extra, ..Default::default() };
        self.call::<proto::AccountReply>(Operation::SetProfile, &body).await.map(drop)
    }

    /// Makes one of this user's uploads their avatar, or removes the avatar. `me` must be the signed-in user: their
    /// profile is read and then written back, so a concurrent change from another device can be lost.
    pub async fn set_avatar(&self, me: UserId, media: Option<MediaId>) -> Result<(), Error> {
        let current = self.profiles(&[me]).await?.pop();
        let current = current.ok_or_else(|| Error::Protocol(format!("user {me} has no profile")))?;
        self.set_profile(Profile { avatar: media_to_avatar_text(media), ..current }).await
    }

    /// Makes one of this user's uploads a group's avatar, or removes the avatar.
    pub async fn set_group_avatar(
        &self,
        group: ConversationId,
        media: Option<MediaId>,
        request: ClientMsgId,
    ) -> Result<Group, Error> {
        let set = GroupSet { avatar: Some(media_to_avatar_text(media)), ..GroupSet::default() };
        self.edit_group(group, GroupEdited::Set(set), request).await
    }
}

fn media_to_avatar_text(media: Option<MediaId>) -> String {
    media.map(|media| media.0.to_string()).unwrap_or_default()
}

pub(crate) fn profile_from_wire(profile: proto::Profile) -> Profile {
    let proto::Profile { user, name, nickname, avatar, bio, extra, bot_of, .. } = profile;
    let bot_of = (bot_of != 0).then_some(UserId(bot_of));
    Profile { user: UserId(user), name, nickname, avatar, bio, extra, bot_of }
}
