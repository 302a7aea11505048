//! The observers of contacts, members, presence and the user's profile.

use std::sync::Arc;

use skein_client::{ConversationId, UserId};

use super::Feed;
use crate::device::Device;
use crate::error::SkeinError;
use crate::records::{ContactEntry, GroupMember, UserPresence, UserProfile};

/// Follows the user's friends, friend requests and blocked users.
#[derive(uniffi::Object)]
pub struct ContactsObserver {
    feed: Feed<Vec<ContactEntry>>,
}

/// Follows a group's members.
#[derive(uniffi::Object)]
pub struct MembersObserver {
    feed: Feed<Vec<GroupMember>>,
    group: ConversationId,
}

/// Follows the presence of some users.
#[derive(uniffi::Object)]
pub struct PresenceObserver {
    feed: Feed<Vec<UserPresence>>,
}

/// Follows the signed-in user's profile.
#[derive(uniffi::Object)]
pub struct ProfileObserver {
    feed: Feed<Option<UserProfile>>,
}

#[uniffi::export]
impl ContactsObserver {
    /// Returns the contacts at once, and from then on when they have changed. Returns null after `cancel` or a
    /// shutdown.
    pub async fn next(&self) -> Result<Option<Vec<ContactEntry>>, SkeinError> {
        self.feed.next().await
    }

    /// Ends the observation.
    pub fn cancel(&self) {
        self.feed.cancel();
    }
}

#[uniffi::export]
impl MembersObserver {
    /// Returns the members, and from then on waits until they have changed. Returns null after `cancel` or a shutdown.
    /// Needs a connection the first time that this device asks for the group's members.
    pub async fn next(&self) -> Result<Option<Vec<GroupMember>>, SkeinError> {
        if !self.feed.has_delivered() {
            let (device, group) = (self.feed.device(), self.group);
            self.feed.while_open(async move { device.load_members(group).await }).await?;
        }
        self.feed.next().await
    }

    /// Ends the observation.
    pub fn cancel(&self) {
        self.feed.cancel();
    }
}

#[uniffi::export]
impl PresenceObserver {
    /// Returns the presence that is known at once, and from then on when it has changed. The list is empty while the
    /// client is offline. Returns null after `cancel` or a shutdown.
    pub async fn next(&self) -> Result<Option<Vec<UserPresence>>, SkeinError> {
        self.feed.next().await
    }

    /// Ends the observation.
    pub fn cancel(&self) {
        self.feed.cancel();
    }
}

#[uniffi::export]
impl ProfileObserver {
    /// Returns the profile once the store has it, and from then on when it has changed. Returns null after `cancel` or
    /// a shutdown.
    pub async fn next(&self) -> Result<Option<UserProfile>, SkeinError> {
        while let Some(stored) = self.feed.next().await? {
            if stored.is_some() {
                return Ok(stored);
            }
        }
        Ok(None)
    }

    /// Ends the observation.
    pub fn cancel(&self) {
        self.feed.cancel();
    }
}

impl ContactsObserver {
    pub(crate) fn open(device: &Arc<Device>) -> ContactsObserver {
        ContactsObserver { feed: Feed::new(device, None, |view| view.contacts()) }
    }
}

impl MembersObserver {
    pub(crate) fn open(device: &Arc<Device>, group: ConversationId, limit: u32) -> MembersObserver {
        MembersObserver { feed: Feed::new(device, None, move |view| view.members(group, 0, limit)), group }
    }
}

impl PresenceObserver {
    pub(crate) fn open(device: &Arc<Device>, users: Vec<UserId>) -> Result<PresenceObserver, SkeinError> {
        let focus = device.focus_on_users(users.clone())?;
        Ok(PresenceObserver { feed: Feed::new(device, Some(focus), move |view| Ok(view.presence(&users))) })
    }
}

impl ProfileObserver {
    pub(crate) fn open(device: &Arc<Device>) -> ProfileObserver {
        ProfileObserver { feed: Feed::new(device, None, |view| view.own_profile()) }
    }
}
