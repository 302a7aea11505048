//! Decides who sees a user's presence.
//!
//! Invariant: a stranger cannot grant it to themselves. It takes the user's friendship, or a 1:1 message from the user.

use logstore::id::{ConversationId, UserId};
use sequencer::state::StateView;

use super::Relations;
use crate::RequestError;

/// A user, and a viewer who asks for their presence.
type Pair = (UserId, UserId);

/// The answer of the user's account.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Visibility {
    Hidden,
    Shown,
    ShownUnlessStranger,
}

impl Relations {
    /// Returns the (user, viewer) pairs in which the viewer may see the user's presence.
    pub async fn seen(&self, pairs: Vec<(UserId, UserId)>) -> Result<Vec<(UserId, UserId)>, RequestError> {
        let home = |(user, _): &Pair| ConversationId::system(*user);
        let answers = self.core.map_linearizably(&pairs, home, visibility).await?;
        let answered = || pairs.iter().copied().zip(answers.iter().copied());
        let undecided = answered().filter(|(_, answer)| *answer == Visibility::ShownUnlessStranger);
        let mut strangers = self.with_strangers(undecided.map(|(pair, _)| pair).collect()).await?;
        // This replica may not have the user's first message yet. If it cannot catch up, the viewer stays a stranger.
        let shards = strangers.iter().map(|pair| self.core.shard_of(direct_of(pair)).id()).collect();
        self.core.catch_up_each_shard(shards).await;
        strangers = self.with_strangers(strangers).await?;
        strangers.sort_unstable();
        let is_seen = |(pair, answer): &(Pair, Visibility)| {
            *answer != Visibility::Hidden && strangers.binary_search(pair).is_err()
        };
        Ok(answered().filter(is_seen).map(|(pair, _)| pair).collect())
    }

    /// Returns the pairs that have no 1:1 conversation, or one which says that the viewer is a stranger to the user.
    async fn with_strangers(&self, pairs: Vec<Pair>) -> Result<Vec<Pair>, RequestError> {
        let if_stranger = |state: &StateView<'_>, pair: &Pair| {
            state.direct_state(direct_of(pair)).is_none_or(|row| row.is_with_stranger(pair.0 < pair.1)).then_some(*pair)
        };
        Ok(self.core.map_on_shards(&pairs, direct_of, if_stranger).await?.into_iter().flatten().collect())
    }
}

fn visibility(state: &StateView<'_>, &(user, viewer): &Pair) -> Visibility {
    match state.user(user).map(|row| row.person()) {
        _ if viewer == user => Visibility::Shown,
        Some(person) if !person.is_seen_by(viewer) => Visibility::Hidden,
        Some(person) if person.is_friend(viewer) => Visibility::Shown,
        _ => Visibility::ShownUnlessStranger,
    }
}

fn direct_of(&(user, viewer): &Pair) -> ConversationId {
    ConversationId::direct(user, viewer)
}
