//! Lists other users' devices.
//!
//! Invariant: a user's devices are shown only to those who may have to encrypt for them: whoever may write to the user, and
//! the members of the user's encrypted groups. The recovery device stands for the identity, and does not change with the
//! others.

use logstore::id::{ConversationId, ConversationName, UserId};
use sequencer::state::{DeviceKeys, MemberRow, StateView};
use skein_model::FIXED_LIMITS;

use super::Keys;
use crate::service::is_user_id;
use crate::{Code, RequestError};

/// The packages of this many users, each with all their devices, fit in a reply.
const USERS_MAX: usize = FIXED_LIMITS.key_users;

/// One user's devices, and what their account says of the reader.
struct Listing {
    user: UserId,
    devices: Vec<DeviceKeys>,
    admits_reader: bool,
    blocks_reader: bool,
}

impl Keys {
    /// Returns what these users' devices have published, as far as `reader` may see it.
    pub async fn published(&self, reader: UserId, users: &[UserId]) -> Result<Vec<DeviceKeys>, RequestError> {
        if users.len() > USERS_MAX {
            return Err(RequestError::new(Code::TooMany, format!("too many users: at most {USERS_MAX}")));
        }
        self.require_level()?;
        let users = Vec::from_iter(users.iter().copied().filter(|user| is_user_id(*user)));
        let owner = self.core.owner_of_bot(reader).await?;
        let read = |state: &StateView<'_>, user: &UserId| Listing::of(state, *user, reader, owner);
        let mut listings = self.core.map_linearizably(&users, |user| ConversationId::system(*user), read).await?;
        if listings.iter().any(Listing::needs_conversation) {
            let conversations = self.encrypted_conversations_of(reader).await?;
            for listing in &mut listings {
                if listing.needs_conversation() {
                    self.keep_needed_devices(listing, reader, &conversations).await?;
                }
            }
        }
        Ok(listings.into_iter().flat_map(|listing| listing.devices).collect())
    }

    async fn encrypted_conversations_of(&self, user: UserId) -> Result<Vec<ConversationId>, RequestError> {
        let all = Vec::from_iter(self.core.conversations_of(user).await?);
        let if_encrypted = |state: &StateView<'_>, id: &ConversationId| {
            (state.is_encrypted(*id) && state.member(*id, user).is_some_and(MemberRow::is_active)).then_some(*id)
        };
        Ok(self.core.map_on_shards(&all, |id| *id, if_encrypted).await?.into_iter().flatten().collect())
    }

    /// Leaves all devices if the user is in one of the reader's encrypted groups, the recovery device if the two have an
    /// encrypted 1:1, and otherwise none.
    async fn keep_needed_devices(
        &self,
        listing: &mut Listing,
        reader: UserId,
        encrypted: &[ConversationId],
    ) -> Result<(), RequestError> {
        let (user, blocks_reader) = (listing.user, listing.blocks_reader);
        let is_group = |id: &ConversationId| matches!(id.name(), Some(ConversationName::Group(_)));
        let groups = Vec::from_iter(encrypted.iter().copied().filter(is_group));
        // A former member can still ask for a key.
        let is_in = |state: &StateView<'_>, group: &ConversationId| {
            state.member(*group, user).is_some_and(|member| member.is_active() || !blocks_reader)
        };
        if !self.core.map_on_shards(&groups, |id| *id, is_in).await?.contains(&true) {
            let has_direct = encrypted.contains(&ConversationId::direct(reader, user));
            listing.devices.retain(|device| has_direct && device.credential.is_recovery());
        }
        Ok(())
    }
}

impl Listing {
    /// `owner` is the reader's owner, if the reader is a bot.
    fn of(state: &StateView<'_>, user: UserId, reader: UserId, owner: Option<UserId>) -> Listing {
        let enrolled = state.identity(user).into_iter().flat_map(|row| &row.devices);
        let devices = enrolled.map(|device| device.keys.clone()).collect();
        let person = state.user(user).map(|row| row.person());
        let blocks_reader = person.is_some_and(|it| it.blocks(reader) || owner.is_some_and(|owner| it.blocks(owner)));
        let admits_reader = user == reader || (!blocks_reader && person.is_some_and(|it| it.admits(reader)));
        Listing { user, devices, admits_reader, blocks_reader }
    }

    /// Whether it depends on their common conversations which devices the reader sees.
    fn needs_conversation(&self) -> bool {
        !self.admits_reader && !self.devices.is_empty()
    }
}
