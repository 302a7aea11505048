//! Takes out of a group's LiveKit room the participants who would no longer get a token for it.
//!
//! LiveKit renews the token of anyone who is connected, and by default cannot revoke one. So the rooms are compared with
//! the groups again and again, which also catches a participant who comes back, and needs no state.
//!
//! Invariant: only this cluster's users, in rooms that are named after a group, are touched, and only after a linearizable
//! read. Recorders, agents and the rooms of other applications are left alone.

use futures::{StreamExt, stream};
use logstore::id::{ConversationId, ConversationName, UserId};
use sequencer::state::StateView;

use super::{Calls, access_in};
use crate::RequestError;
use crate::outbound::livekit::{LiveKit, Participant};
use crate::service::is_user_id;

const CONCURRENT_ROOMS_MAX: usize = 8;

impl Calls {
    /// Checks every room once. A failure in one room does not stop the others, and the first one is returned.
    pub async fn check_participants(&self, livekit: &LiveKit) -> Result<(), String> {
        let groups = Vec::from_iter(livekit.rooms().await?.iter().filter_map(|room| group_of(room)));
        let checks = stream::iter(groups).map(|group| self.check_room(livekit, group));
        let results: Vec<_> = checks.buffer_unordered(CONCURRENT_ROOMS_MAX).collect().await;
        results.into_iter().collect()
    }

    async fn check_room(&self, livekit: &LiveKit, group: ConversationId) -> Result<(), String> {
        let room = group.to_string();
        let with_user = |participant: Participant| Some((user_of(&participant)?, participant));
        let (users, participants): (Vec<_>, Vec<_>) =
            livekit.participants(&room).await?.into_iter().filter_map(with_user).unzip();
        let rights = self.rights_in(group, &users).await.map_err(|fault| fault.to_string())?;
        let mut result = Ok(());
        for (participant, right) in participants.iter().zip(rights) {
            result = result.and(match right {
                Some(Right::Nothing) => livekit.remove(&room, &participant.identity).await,
                Some(Right::Listen) if participant.can_speak() => livekit.silence(&room, &participant.identity).await,
                _ => Ok(()),
            });
        }
        result
    }

    /// Each user's right in a group's call, or `None` for an id that no account has ever had.
    async fn rights_in(&self, group: ConversationId, users: &[UserId]) -> Result<Vec<Option<Right>>, RequestError> {
        let now = self.core.clock.now();
        let is_enabled =
            |state: &StateView<'_>, user: &UserId| state.user(*user).map(|row| row.is_signed_in(0, row.sign_outs, now));
        let accounts = self.core.map_linearizably(users, |user| ConversationId::system(*user), is_enabled).await?;
        let right = |state: &StateView<'_>, user: &UserId| match access_in(state, *user, group) {
            Ok(true) => Right::Speak,
            Ok(false) => Right::Listen,
            Err(_) => Right::Nothing,
        };
        let rights = self.core.map_linearizably(users, |_| group, right).await?;
        let combine =
            |(is_enabled, right): (Option<bool>, Right)| Some(if is_enabled? { right } else { Right::Nothing });
        Ok(accounts.into_iter().zip(rights).map(combine).collect())
    }
}

enum Right {
    Speak,
    Listen,
    Nothing,
}

fn group_of(room: &str) -> Option<ConversationId> {
    let id = ConversationId(u128::from_str_radix(room, 16).ok()?);
    (matches!(id.name(), Some(ConversationName::Group(_))) && id.to_string() == room).then_some(id)
}

fn user_of(participant: &Participant) -> Option<UserId> {
    participant.identity.parse().ok().map(UserId).filter(|user| is_user_id(*user))
}
