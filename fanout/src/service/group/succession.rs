//! Chooses the person who takes over a group when its owner leaves.
//!
//! A group's shard does not know which members are bots, because accounts are on other shards. The successor is
//! therefore chosen here and named in the command.
//!
//! Invariants:
//!
//! - A user's first attempt to leave names that same user as the successor. The state machine refuses the attempt if
//!   and only if the user owns the group and other members remain. So whenever a successor is needed, this module gets
//!   to choose one, even if the group's owner has changed in the meantime.
//! - A person's group never passes to a bot. If only bots would remain, they are removed first.

use std::collections::BTreeSet;

use logstore::id::{ConversationId, UserId};
use sequencer::state::{AccountStatus, Role, StateView};
use sequencer::{Command, GroupChange, Outcome, Refusal};

use super::{Groups, ROWS_PER_READ, current_members_after, server_request_id};
use crate::{Code, RequestError};

/// Maximum number of searches for a new group owner. The search is repeated only if the chosen successor leaves the
/// group at the same time as the old owner.
const SUCCESSOR_SEARCHES_MAX: usize = 8;
/// Number of candidates for group owner whose accounts are read together. The first candidate is nearly always chosen.
const CANDIDATES_PER_READ: usize = 32;

impl Groups {
    /// Proposes a membership change. If the change removes the group's owner, this also chooses the next owner.
    pub(super) async fn propose_membership_change(&self, change: GroupChange) -> Result<Outcome, RequestError> {
        if change.remove.contains(&change.actor) {
            return self.propose_departure(change, false).await;
        }
        self.core.execute(self.core.shard_of(change.group), Command::GroupChange(change)).await
    }

    /// Proposes a change that removes its own actor. `was_bot` is set for a deleted bot, whose account no longer says so.
    pub(super) async fn propose_departure(
        &self,
        mut change: GroupChange,
        was_bot: bool,
    ) -> Result<Outcome, RequestError> {
        let shard = self.core.shard_of(change.group);
        change.heir = change.actor;
        for _ in 0..=SUCCESSOR_SEARCHES_MAX {
            match shard.execute(Command::GroupChange(change.clone())).await? {
                Outcome::Refused(Refusal::Retry) => change.heir = self.choose_successor(&change, was_bot).await?,
                Outcome::Refused(refusal) => return Err(refusal.into()),
                outcome => return Ok(outcome),
            }
        }
        Err(Refusal::Retry.into())
    }

    /// Chooses the group's next owner when the user who makes this change is leaving. Returns that same user if the
    /// group needs no successor.
    async fn choose_successor(&self, change: &GroupChange, was_bot: bool) -> Result<UserId, RequestError> {
        let candidates = self.successor_candidates(change).await?;
        if let Some(person) = self.first_human_candidate(&candidates).await? {
            return Ok(person);
        }
        if was_bot || !self.core.filter_users_by_account_state(&[change.actor], is_bot).await?.is_empty() {
            // If a group is owned by a bot and has only bots as members, ownership passes to another bot.
            return Ok(candidates.first().copied().unwrap_or(change.actor));
        }
        self.remove_bots(change.actor, change.group, &candidates).await?;
        Ok(change.actor)
    }

    /// The remaining members who could become the owner: admins first, then by seniority, then by user id. Empty unless
    /// the actor owns the group.
    async fn successor_candidates(&self, change: &GroupChange) -> Result<Vec<UserId>, RequestError> {
        let (shard, group) = (self.core.shard_of(change.group), change.group);
        let owns = |state: &StateView<'_>| state.member(group, change.actor).is_some_and(|row| row.role == Role::Owner);
        let mut next = shard.look(owns).await?.then_some(UserId(0));
        let (mut members, removed) = (Vec::new(), BTreeSet::from_iter(&change.remove));
        while let Some(after) = next {
            let run = shard.look(|state| current_members_after(state, group, after)).await?;
            members.extend(run.members.into_iter().filter(|(user, ..)| !removed.contains(user)));
            next = run.next_after;
        }
        members.sort_unstable_by_key(|&(user, role, since)| (role != Role::Admin, since, user));
        Ok(members.into_iter().map(|(user, ..)| user).collect())
    }

    /// Returns the first candidate who is not a bot and can sign in or, failing that, the first who is not a bot.
    async fn first_human_candidate(&self, candidates: &[UserId]) -> Result<Option<UserId>, RequestError> {
        let mut fallback = None;
        for some in candidates.chunks(CANDIDATES_PER_READ) {
            let bots = self.core.filter_users_by_account_state(some, is_bot).await?;
            let people: Vec<UserId> = some.iter().copied().filter(|user| !bots.contains(user)).collect();
            let able = self.core.filter_users_by_account_state(&people, can_sign_in).await?;
            if let Some(person) = people.iter().find(|user| able.contains(user)) {
                return Ok(Some(*person));
            }
            fallback = fallback.or(people.first().copied());
        }
        Ok(fallback)
    }

    async fn remove_bots(&self, owner: UserId, group: ConversationId, bots: &[UserId]) -> Result<(), RequestError> {
        let shard = self.core.shard_of(group);
        for some in bots.chunks(ROWS_PER_READ) {
            let request = server_request_id(shard.now(), some[0]);
            let change = GroupChange::new(group, owner, request, Vec::new(), some.to_vec());
            match self.core.execute(shard, Command::GroupChange(change)).await {
                // The owner has already left the group, or transferred its ownership, from another device.
                Err(fault) if matches!(fault.code, Code::NotMember | Code::NotAllowed) => break,
                removed => drop(removed?),
            }
        }
        Ok(())
    }
}

fn is_bot(state: &StateView<'_>, user: UserId) -> bool {
    state.user(user).is_some_and(|row| row.person().bots.bot().is_some())
}

fn can_sign_in(state: &StateView<'_>, user: UserId) -> bool {
    state.user(user).is_some_and(|row| row.person().standing == AccountStatus::Good)
}
