//! Reads the devices of a conversation's members.
//!
//! Invariant: the conversation's keys are read before its members, and those before their devices. Whatever changes in
//! between raises the count of changes, and so fails the entry that is checked against this roster.

use logstore::id::{ConversationId, HistoryId, TimeMs, UserId};
use sequencer::state::{Encryption, IdentityRow, SYSTEM_USER, StateView};
use sequencer::{Command, DeviceStep, Refusal};
use skein_key_formats::DeviceId;

use super::{Keys, encryption_of, require_member};
use crate::RequestError;
use crate::outcome::accepted;
use crate::read::summary::peer_of;
use crate::scheduling::concurrent::try_concurrently;
use crate::service::group::current_members_after;
use crate::service::parse_conversation_id;

/// An encrypted conversation's keys, and the devices for which the next one must be made.
#[derive(Clone, Debug)]
#[doc(hidden)]
pub struct Roster {
    pub keys: Encryption,
    /// The cluster's history, on which it depends whether a key is valid.
    pub history: HistoryId,
    /// In the order of their enrolment.
    pub devices: Vec<(UserId, DeviceId)>,
}

/// One member's devices.
struct Account {
    devices: Vec<(TimeMs, DeviceId, UserId)>,
    recovery: Option<DeviceId>,
    /// Whether the account will notify the conversation when they change.
    is_watched: bool,
}

impl Keys {
    /// Returns the roster to a member. If their peer in a 1:1 does not let them write, it has only that peer's recovery
    /// device, and does not show whether the peer's devices have changed.
    pub async fn roster(&self, user: UserId, conversation: ConversationId) -> Result<Roster, RequestError> {
        let (mut keys, is_refused) = self.read_keys(user, conversation).await?;
        let mut accounts = self.read_accounts(conversation, &self.members(conversation).await?).await?;
        if is_refused {
            (keys.valid, keys.authors) = (Vec::new(), Vec::new());
            for Account { devices, recovery, .. } in &mut accounts {
                devices.retain(|(_, device, owner)| *owner == user || Some(*device) == *recovery);
            }
        }
        Ok(self.roster_of(keys, accounts))
    }

    /// Like `roster`, and makes every member's account notify the conversation of its next change. Fails if the user's peer
    /// in a 1:1 does not let them write.
    pub(super) async fn watch_roster(
        &self,
        user: UserId,
        conversation: ConversationId,
    ) -> Result<Roster, RequestError> {
        let (keys, is_refused) = self.read_keys(user, conversation).await?;
        if is_refused {
            return Err(Refusal::NotAllowed.into());
        }
        let members = self.members(conversation).await?;
        let accounts = self.read_accounts(conversation, &members).await?;
        let (mut watched, mut unwatched) = (Vec::new(), Vec::new());
        for (user, account) in members.iter().zip(accounts) {
            if account.is_watched { watched.push(account) } else { unwatched.push(*user) }
        }
        self.core.sequencer.across_splits(|| self.watch(conversation, &unwatched)).await?;
        watched.extend(self.read_accounts(conversation, &unwatched).await?);
        // A new device finds its user's key logs through their list of conversations.
        if self.core.sequencer.uses_place_index() {
            let homes = Vec::from_iter(members.iter().map(|user| ConversationId::system(*user)));
            self.core.wait_for_effects(conversation, &homes).await?;
        }
        Ok(self.roster_of(keys, watched))
    }

    pub(super) async fn members(&self, conversation: ConversationId) -> Result<Vec<UserId>, RequestError> {
        let (shard, mut members, mut next) = (self.core.shard_of(conversation), Vec::new(), Some(UserId(0)));
        while let Some(after) = next {
            let batch = shard.look(|state| current_members_after(state, conversation, after)).await?;
            members.extend(batch.members.into_iter().map(|(user, ..)| user));
            next = batch.next_after;
        }
        members.dedup();
        Ok(members)
    }

    /// Also returns whether this is a 1:1 in which the peer does not let the user write.
    async fn read_keys(&self, user: UserId, conversation: ConversationId) -> Result<(Encryption, bool), RequestError> {
        parse_conversation_id(conversation)?;
        let is_peer_lower = peer_of(conversation, user) < user;
        let read = |state: &StateView<'_>| {
            require_member(state, conversation, user)?;
            let is_refused = user != SYSTEM_USER
                && state.direct_state(conversation).is_some_and(|direct| !direct.admits_other(is_peer_lower));
            encryption_of(state, conversation).map(|keys| (keys.clone(), is_refused))
        };
        self.core.shard_of(conversation).read_linearizable(read).await?
    }

    async fn read_accounts(
        &self,
        conversation: ConversationId,
        users: &[UserId],
    ) -> Result<Vec<Account>, RequestError> {
        let read = |row: &IdentityRow| Account {
            devices: row.devices.iter().map(|one| (one.enrolled, one.id(), one.keys.credential.user)).collect(),
            recovery: row.devices.iter().find(|one| one.keys.credential.is_recovery()).map(|one| one.id()),
            is_watched: row.watchers.contains(&conversation),
        };
        self.read_identities(users, read).await
    }

    async fn watch(&self, conversation: ConversationId, users: &[UserId]) -> Result<(), RequestError> {
        let mut commands = Vec::new();
        for (shard, users) in self.core.group_by_shard(users.iter().copied(), |user| ConversationId::system(*user)) {
            let command = Command::Device(Box::new(DeviceStep::Watch { conversation, users }));
            commands.push(async move { accepted(shard.execute(command).await) });
        }
        try_concurrently(commands).await.map(drop)
    }

    fn roster_of(&self, keys: Encryption, accounts: Vec<Account>) -> Roster {
        let mut devices = Vec::from_iter(accounts.into_iter().flat_map(|account| account.devices));
        devices.sort_unstable();
        let devices = devices.into_iter().map(|(_, device, user)| (user, device)).collect();
        Roster { keys, history: self.core.sequencer.history(), devices }
    }
}
