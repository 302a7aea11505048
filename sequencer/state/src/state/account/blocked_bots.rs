//! Extends a user's block to the bots of the blocked user.
//!
//! Invariant: the shard of a 1:1 conversation is told whenever its bot is added to the user's blocked bots, or removed.

use logstore::id::{ConversationId, UserId};

use crate::row::{Person, is_valid_user_id};
use crate::state::ShardState;
use crate::{Applied, Outcome, Refusal};

impl ShardState {
    pub(super) fn block_bots(
        &mut self,
        user: UserId,
        (owner, is_blocked): (UserId, bool),
        added: &[UserId],
        removed: &[UserId],
        out: &mut Applied,
    ) -> Result<Outcome, Refusal> {
        let (person, changed) = (self.account(user)?.person(), [added, removed].concat());
        if !changed.iter().all(|bot| is_valid_user_id(*bot) && *bot != user) {
            return Err(Refusal::NoSuchUser);
        }
        if person.blocks(owner) != is_blocked {
            return Ok(Outcome::Done);
        }
        let mut blocked_bots = person.blocked_bots.clone();
        blocked_bots.retain(|bot, _| !removed.contains(bot));
        blocked_bots.extend(added.iter().map(|bot| (*bot, owner)));
        if blocked_bots.len() > Person::BLOCKED_BOTS_MAX {
            return Err(Refusal::LimitReached);
        }
        for &bot in &changed {
            self.check_room(self.target(ConversationId::direct(user, bot))?)?;
        }
        self.account_mut(user)?.person_mut().blocked_bots = blocked_bots;
        for bot in changed {
            self.resend_direct_write_permissions(user, bot, out);
            // The block hides the bot's friend request, so the user's devices must fetch the contact again.
            if let Some(contact) = self.account_mut(user)?.person_mut().contacts.get_mut(&bot) {
                contact.changed_at = out.index;
                self.notify_own_devices(user, bot, out);
            }
        }
        Ok(Outcome::Done)
    }
}
