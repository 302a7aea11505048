//! The members of groups: listing, adding and removing them, their roles, and bans.

use std::time::Duration;

use skein_client::{BanOptions, GroupEdited, UserId};

use super::SkeinClient;
use crate::convert::{
    parse_conversation, parse_count, parse_limit, parse_milliseconds, parse_time, parse_user, parse_users,
};
use crate::error::SkeinError;
use crate::observe::MembersObserver;
use crate::records::{GroupBanPage, GroupMember};

/// Maximum number of requests for one ban. Each recalls up to 1,000 of the 50,000 records that the server searches.
const BAN_REQUESTS_MAX: usize = 50;

#[uniffi::export]
impl SkeinClient {
    /// Follows the first `limit` members of a group, in the order of `members`.
    #[uniffi::method(default(limit = 500))]
    pub fn observe_members(&self, group: String, limit: i32) -> Result<MembersObserver, SkeinError> {
        Ok(MembersObserver::open(&self.device, parse_conversation(&group)?, parse_limit(limit)?))
    }

    /// Lists a group's members: the owner, the admins, and then the others as they joined. Only the first call for a
    /// group needs a connection.
    #[uniffi::method(default(offset = 0, limit = 500))]
    pub async fn members(&self, group: String, offset: i32, limit: i32) -> Result<Vec<GroupMember>, SkeinError> {
        let (group, limit) = (parse_conversation(&group)?, parse_limit(limit)?);
        let offset = parse_count("offset", offset, 0..=i32::MAX.cast_unsigned())?;
        self.device.run(|device| async move { device.load_members(group).await }).await?;
        self.device.read(move |view| view.members(group, offset, limit)).await
    }

    /// Makes users members at once.
    pub async fn add_members(&self, group: String, users: Vec<String>) -> Result<(), SkeinError> {
        let (group, users) = (parse_conversation(&group)?, parse_users(&users)?);
        self.device
            .change(move |connection, id| async move { connection.add_members(group, &users, id).await })
            .await
            .map(drop)
    }

    /// Invites users, who get a signal and answer with `answerInvitation`.
    pub async fn invite_members(&self, group: String, users: Vec<String>) -> Result<(), SkeinError> {
        self.edit_group(group, GroupEdited::Invited(parse_users(&users)?)).await
    }

    /// Admits users who have asked to join.
    pub async fn approve_members(&self, group: String, users: Vec<String>) -> Result<(), SkeinError> {
        let (group, users) = (parse_conversation(&group)?, parse_users(&users)?);
        self.device
            .change(move |connection, id| async move { connection.approve_members(group, &users, id).await })
            .await
            .map(drop)
    }

    /// Declines users' join requests, and withdraws their invitations.
    pub async fn decline_members(&self, group: String, users: Vec<String>) -> Result<(), SkeinError> {
        self.edit_group(group, GroupEdited::Declined(parse_users(&users)?)).await
    }

    /// Removes members. Unlike banned users, they can come back.
    pub async fn remove_members(&self, group: String, users: Vec<String>) -> Result<(), SkeinError> {
        let (group, users) = (parse_conversation(&group)?, parse_users(&users)?);
        self.device
            .change(move |connection, id| async move { connection.remove_members(group, &users, id).await })
            .await
            .map(drop)
    }

    /// Makes members admins, or ordinary members again.
    pub async fn set_admins(&self, group: String, users: Vec<String>, is_admin: bool) -> Result<(), SkeinError> {
        self.edit_group(group, GroupEdited::Roles { admin: is_admin, users: parse_users(&users)? }).await
    }

    /// Makes a member the owner, and the user an admin.
    pub async fn transfer_group(&self, group: String, user: String) -> Result<(), SkeinError> {
        self.edit_group(group, GroupEdited::Transferred(parse_user(&user)?)).await
    }

    /// Sets a member's name in a group. An empty text removes it.
    pub async fn set_member_nickname(&self, group: String, user: String, nickname: String) -> Result<(), SkeinError> {
        self.edit_group(group, GroupEdited::Nicknamed { user: parse_user(&user)?, name: nickname }).await
    }

    /// Keeps a member from writing until the given time, or all ordinary members if `user` is null. 0 unmutes.
    pub async fn mute_member(&self, group: String, user: Option<String>, until_ms: i64) -> Result<(), SkeinError> {
        let user = user.as_deref().map(parse_user).transpose()?.unwrap_or(UserId(0));
        self.edit_group(group, GroupEdited::Muted { user, until: parse_time("untilMs", until_ms)? }).await
    }

    /// Removes users from a group and keeps them out, until the given time or else for ever. Only the owner and admins
    /// see the `reason`. The messages that the users have sent in the last `recallsLastMs`, up to a week, are recalled.
    #[uniffi::method(default(until_ms = None, reason = "", recalls_last_ms = 0))]
    pub async fn ban_users(
        &self,
        group: String,
        users: Vec<String>,
        until_ms: Option<i64>,
        reason: String,
        recalls_last_ms: i64,
    ) -> Result<(), SkeinError> {
        let (group, users) = (parse_conversation(&group)?, parse_users(&users)?);
        let mut terms = BanOptions::default();
        (terms.until, terms.reason) = (parse_time("untilMs", until_ms.unwrap_or(0))?, reason);
        terms.remove_messages = Duration::from_millis(parse_milliseconds("recallsLastMs", recalls_last_ms)?);
        let ban = self.device.change(move |connection, id| async move {
            for _ in 0..BAN_REQUESTS_MAX {
                if !connection.ban_users(group, &users, &terms, id).await?.has_more_messages {
                    break;
                }
            }
            Ok(())
        });
        ban.await
    }

    /// Lifts bans. It does not make the users members again.
    pub async fn unban_users(&self, group: String, users: Vec<String>) -> Result<(), SkeinError> {
        let (group, users) = (parse_conversation(&group)?, parse_users(&users)?);
        self.device
            .change(move |connection, id| async move { connection.unban_users(group, &users, id).await })
            .await
            .map(drop)
    }

    /// Lists a page of a group's bans, for its owner and admins.
    #[uniffi::method(default(after = None))]
    pub async fn bans(&self, group: String, after: Option<String>) -> Result<GroupBanPage, SkeinError> {
        let (group, after) = (parse_conversation(&group)?, after.as_deref().map(parse_user).transpose()?);
        let page = self.device.request(move |connection| async move { connection.list_bans(group, after, 0).await });
        page.await.map(GroupBanPage::from)
    }
}
