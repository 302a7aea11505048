//! Describes the records that change a conversation or its members.

use skein_client::{GroupEdited, Membership, Record, UserId};

use super::View;
use crate::error::SkeinError;
use crate::records::{GroupNotice, NamedUsers, signed, to_strings};

/// One record can add a thousand members, and each name is a read of the store.
const NAMED_USERS_MAX: usize = 10;

impl View<'_> {
    pub(super) fn notice(&mut self, record: &Record) -> Result<GroupNotice, SkeinError> {
        match (&record.membership, &record.group) {
            (Some(change), _) => self.describe_membership(change),
            (None, Some(change)) => self.describe_group_change(change),
            (None, None) => Ok(GroupNotice::Other),
        }
    }

    fn describe_membership(&mut self, change: &Membership) -> Result<GroupNotice, SkeinError> {
        Ok(match &change.bans {
            Some(bans) if bans.is_lifted => GroupNotice::Unbanned { users: self.name_users(&bans.users)? },
            Some(bans) => GroupNotice::Banned { users: self.name_users(&bans.users)? },
            None => GroupNotice::MembersChanged {
                joined: self.name_users(&change.joined)?,
                left: self.name_users(&change.left)?,
                new_owner: self.summarize_optional_user(change.owner)?,
            },
        })
    }

    fn describe_group_change(&mut self, change: &GroupEdited) -> Result<GroupNotice, SkeinError> {
        Ok(match change {
            GroupEdited::Set(set) => GroupNotice::SettingsChanged { name: set.name.clone() },
            GroupEdited::Announced(text) => GroupNotice::Announced { text: text.clone() },
            GroupEdited::Roles { admin, users } => {
                GroupNotice::RolesChanged { users: self.name_users(users)?, is_admin: *admin }
            }
            GroupEdited::Transferred(owner) => GroupNotice::OwnerChanged { owner: self.summarize_user(*owner)? },
            GroupEdited::Muted { user, until } => {
                GroupNotice::Muted { user: self.summarize_optional_user(*user)?, until_ms: signed(until.0) }
            }
            GroupEdited::Pinned { seq, is_pinned } => {
                GroupNotice::PinChanged { seq: signed(seq.0), is_pinned: *is_pinned }
            }
            GroupEdited::Invited(users) => GroupNotice::Invited { users: self.name_users(users)? },
            GroupEdited::Declined(users) => GroupNotice::Declined { users: self.name_users(users)? },
            GroupEdited::Asked => GroupNotice::JoinRequested,
            GroupEdited::Dissolved => GroupNotice::Dissolved,
            GroupEdited::Lifetime(lifetime_ms) => GroupNotice::LifetimeChanged { lifetime_ms: signed(*lifetime_ms) },
            _ => GroupNotice::Other,
        })
    }

    fn name_users(&mut self, users: &[UserId]) -> Result<NamedUsers, SkeinError> {
        let named = self.summarize_users(&users[..users.len().min(NAMED_USERS_MAX)])?;
        Ok(NamedUsers { ids: to_strings(users), named })
    }
}
