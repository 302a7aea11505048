//! Groups: creating them, their settings, and the user's own membership.

use skein_client::{GroupEdited, GroupSet, Joining, RoomSet, Watching};

use super::SkeinClient;
use crate::convert::{parse_conversation, parse_count, parse_time, parse_users};
use crate::error::SkeinError;
use crate::records::{GroupChanges, GroupDetails};

#[uniffi::export]
impl SkeinClient {
    /// Creates a group that the user owns, and returns its id. `extra` is the application's own data.
    #[uniffi::method(default(members = [], extra = ""))]
    pub async fn create_group(&self, name: String, members: Vec<String>, extra: String) -> Result<String, SkeinError> {
        let members = parse_users(&members)?;
        let group = self.device.change(|connection, id| async move {
            connection.create_group_with_extra(&name, &extra, &members, id).await
        });
        Ok(group.await?.conversation.to_string())
    }

    /// Asks the server for a group's settings, invitations and join requests.
    pub async fn group_details(&self, group: String) -> Result<GroupDetails, SkeinError> {
        let group = parse_conversation(&group)?;
        self.device
            .request(move |connection| async move { connection.group_with_room(group).await })
            .await
            .map(GroupDetails::from)
    }

    /// Changes a group's settings.
    pub async fn update_group(&self, group: String, changes: GroupChanges) -> Result<(), SkeinError> {
        let parse_seconds = |seconds| parse_count("slowModeSeconds", seconds, 0..=i32::MAX.cast_unsigned());
        let set = GroupSet {
            name: changes.name,
            description: changes.description,
            avatar: changes.avatar,
            extra: changes.extra,
            joining: changes.join_policy.map(Joining::from),
            shows_history: changes.shows_history,
            admins_post: changes.only_admins_post,
            members_pin: changes.members_can_pin,
            slow_seconds: changes.slow_mode_seconds.map(parse_seconds).transpose()?,
            ..GroupSet::default()
        };
        let group = parse_conversation(&group)?;
        let room = RoomSet::new(changes.watching.map(Watching::from), changes.watchers_can_post);
        self.device
            .change(move |connection, id| async move { connection.set_group_with_room(group, set, room, id).await })
            .await
            .map(drop)
    }

    /// Sets a group's announcement. An empty text removes it.
    pub async fn announce(&self, group: String, text: String) -> Result<(), SkeinError> {
        self.edit_group(group, GroupEdited::Announced(text)).await
    }

    /// Ends a group for good. Its members keep the history.
    pub async fn dissolve_group(&self, group: String) -> Result<(), SkeinError> {
        self.edit_group(group, GroupEdited::Dissolved).await
    }

    /// Joins a group, or asks to if an admin must approve. Returns whether this call has made the user a member.
    pub async fn join_group(&self, group: String) -> Result<bool, SkeinError> {
        let group = parse_conversation(&group)?;
        let reply = self
            .device
            .change(move |connection, id| async move { connection.edit_group(group, GroupEdited::Asked, id).await });
        Ok(!reply.await?.changed.is_empty())
    }

    /// Creates a link with which up to `uses` users can join until the given time. The server returns it only once.
    pub async fn create_join_link(&self, group: String, until_ms: i64, uses: i32) -> Result<String, SkeinError> {
        let (group, until) = (parse_conversation(&group)?, parse_time("untilMs", until_ms)?);
        let uses = parse_count("uses", uses, 1..=i32::MAX.cast_unsigned())?;
        let link =
            self.device.change(move |connection, id| async move { connection.make_link(group, until, uses, id).await });
        Ok(link.await?.0)
    }

    /// Joins a group with a link, and returns the group's id.
    pub async fn join_by_link(&self, link: String) -> Result<String, SkeinError> {
        let group = self.device.change(|connection, id| async move { connection.join_by_link(&link, id).await });
        Ok(group.await?.conversation.to_string())
    }

    /// Accepts or declines an invitation. Declining also withdraws the user's own join request.
    pub async fn answer_invitation(&self, group: String, accepts: bool) -> Result<(), SkeinError> {
        let group = parse_conversation(&group)?;
        self.device
            .change(move |connection, id| async move { connection.answer_invitation(group, accepts, id).await })
            .await
            .map(drop)
    }

    /// Leaves a group. The user keeps the history.
    pub async fn leave_group(&self, group: String) -> Result<(), SkeinError> {
        let group = parse_conversation(&group)?;
        self.device.change(move |connection, id| async move { connection.leave_group(group, id).await }).await.map(drop)
    }
}

impl SkeinClient {
    pub(super) async fn edit_group(&self, group: String, change: GroupEdited) -> Result<(), SkeinError> {
        let group = parse_conversation(&group)?;
        self.device
            .change(move |connection, id| async move { connection.edit_group(group, change, id).await })
            .await
            .map(drop)
    }
}
