//! Mutes a member with their bots, and keeps the mutes of former members from using up a group's limit on muted members.
//!
//! Invariant: a mute outlasts its member's leaving, so that rejoining does not undo it. It is dropped only when the list
//! is full and a current member is to be muted.

use logstore::id::{ConversationId, SeqId, TimeMs, UserId};
use sequencer::state::{Role, StateView};
use sequencer::{GroupEdit, GroupEdited};

use super::bots::mute_of;
use super::{Groups, server_request_id};
use crate::{Code, RequestError};

/// Maximum number of mutes that one request drops. More than one is needed only if other requests take the room.
const UNMUTES_MAX: usize = 4;

impl Groups {
    /// Proposes the mute of `user`, and then that of their bots.
    pub(super) async fn mute_with_bots(&self, user: UserId, edit: GroupEdit) -> Result<SeqId, RequestError> {
        let (group, shard) = (edit.group, self.core.shard_of(edit.group));
        let mutes = matches!(edit.what, GroupEdited::Muted { until, .. } if shard.now() < until);
        let has_bots = mutes && self.check_bots_are_covered((edit.actor, group), &[user], Role::Member).await?;
        let former = shard.read_linearizable(|state| mute_of(state, group, user)).await?;
        let restrict = async {
            let seq = self.propose_mute(edit).await?;
            self.treat_bots_like_owners(group, &self.bots_of(&[user]).await?, former).await?;
            Ok(seq)
        };
        self.with_bot_recovery(group, has_bots, restrict).await
    }

    /// Proposes a mute. While the list is full, first unmutes the former member who left longest ago.
    pub(super) async fn propose_mute(&self, edit: GroupEdit) -> Result<SeqId, RequestError> {
        let shard = self.core.shard_of(edit.group);
        for _ in 0..UNMUTES_MAX {
            let fault = match self.propose_edit(edit.clone()).await {
                Err(fault) if fault.code == Code::LimitReached => fault,
                result => return result,
            };
            let Some(user) = shard.read_linearizable(|state| longest_gone(state, edit.group)).await? else {
                return Err(RequestError {
                    message: "too many members are muted: `skein cluster upgrade` lifts this limit".into(),
                    ..fault
                });
            };
            let (request, what) = (server_request_id(shard.now(), user), GroupEdited::Muted { user, until: TimeMs(0) });
            self.propose_edit(GroupEdit { request, what, ..edit.clone() }).await?;
        }
        self.propose_edit(edit).await
    }
}

/// The muted former member who left the group first.
fn longest_gone(state: &StateView<'_>, group: ConversationId) -> Option<UserId> {
    let muted = &state.conversation(group)?.settings.as_ref()?.silenced;
    let left = |user: UserId| Some((state.member(group, user)?.intervals.last()?.end?, user));
    muted.iter().filter_map(|one| left(one.user)).min().map(|(_, user)| user)
}
