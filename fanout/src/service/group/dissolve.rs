//! Dissolving a group. From the dissolution record on, nobody can write or join. The members are then removed in
//! batches.
//!
//! Invariant: the removal continues whether or not the caller waits. If the node fails, the shard's next leader
//! finishes it, because the shard lists the group as unfinished while it has members.

use std::sync::Arc;

use logstore::id::{ClientMsgId, ConversationId, SeqId, UserId};
use sequencer::state::StateView;
use sequencer::{BucketOwner, Command, GroupChange, GroupEdited, Outcome, Refusal};

use super::{Groups, current_members_after, server_request_id};
use crate::service::account::unexpected_outcome_error;
use crate::{Code, RequestError};

impl Groups {
    /// Dissolves a group and returns once it has no members. Former members can still read its history.
    pub async fn dissolve(
        &self,
        actor: UserId,
        group: ConversationId,
        request: ClientMsgId,
    ) -> Result<SeqId, RequestError> {
        let seq = self.edit(actor, group, GroupEdited::Dissolved, request).await?;
        let core = Arc::clone(&self.core);
        let emptied = tokio::spawn(async move { finish_dissolution(core.shard_of(group), group).await }).await;
        emptied.map_err(|error| RequestError::new(Code::Internal, error.to_string()))??;
        Ok(seq)
    }
}

/// A batch of members to remove from a group that is being dissolved.
struct RemovalBatch {
    owner: UserId,
    /// The members to remove. The owner is in the last batch, so that the group keeps its owner until everyone else is
    /// gone.
    leaving: Vec<UserId>,
    next_after: Option<UserId>,
    /// The idempotency key of the command that removes this batch. It is derived from the shard's latest log timestamp
    /// and the batch's first member, a pair that no other group change uses.
    request: ClientMsgId,
}

/// Removes the members of a dissolved group. Does nothing to any other group.
pub(in crate::service) async fn finish_dissolution(
    shard: BucketOwner<'_>,
    group: ConversationId,
) -> Result<(), RequestError> {
    let mut after = Some(UserId(0));
    while let Some(from) = after {
        let Some(rest) = shard.look(|state| next_removal_batch(state, group, from)).await? else { return Ok(()) };
        after = rest.next_after;
        if !rest.leaving.is_empty() {
            let change = GroupChange::new(group, rest.owner, rest.request, Vec::new(), rest.leaving);
            match shard.execute(Command::GroupChange(change)).await? {
                Outcome::Group { .. } => {}
                // The owner is no longer a member. Either another task has already removed all members, or the owner
                // left the group, in which case the remaining members are removed later.
                Outcome::Refused(Refusal::NotMember) => return Ok(()),
                Outcome::Refused(refusal) => return Err(refusal.into()),
                other => return Err(unexpected_outcome_error(&other)),
            }
        }
    }
    Ok(())
}

/// Returns the group's owner if the group has been dissolved but still has members to be removed. Otherwise returns
/// `None`.
fn owner_if_still_dissolving(state: &StateView<'_>, group: ConversationId) -> Option<UserId> {
    let row = state.conversation(group)?;
    let is_dissolved = row.settings.as_ref().is_some_and(|settings| settings.is_dissolved);
    Some(row.group.as_ref().filter(|of_group| is_dissolved && of_group.member_count > 0)?.owner)
}

fn next_removal_batch(state: &StateView<'_>, group: ConversationId, after: UserId) -> Option<RemovalBatch> {
    let owner = owner_if_still_dissolving(state, group)?;
    let run = current_members_after(state, group, after);
    let mut leaving: Vec<UserId> = run.members.iter().map(|(user, ..)| *user).filter(|user| *user != owner).collect();
    if run.next_after.is_none() {
        leaving.push(owner);
    }
    let request = server_request_id(state.time(), leaving.first().copied().unwrap_or_default());
    Some(RemovalBatch { owner, leaving, next_after: run.next_after, request })
}
