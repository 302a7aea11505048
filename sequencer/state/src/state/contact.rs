//! Friendships: requesting, accepting, rejecting, withdrawing and ending them.
//!
//! Invariants:
//!
//! - The home shard of the user with the lower id decides each friendship change, and sends the results in order to the
//!   other user's home shard. The two shards agree once the messages in flight have arrived.
//! - If the other user's contact list is full, the shard that holds their account reports this to the shard that
//!   decided the change. That shard then undoes the change on both shards.
//! - Two users who send each other a request become friends.
//! - A friendship command that would not change the friendship's state is a no-op.
//! - Only account deletion ends a friendship without asking the shard that normally decides on it. The deleted user's
//!   own shard can do so safely, because no change can follow a deletion.

use logstore::id::{ConversationId, UserId};

use super::ShardState;
use crate::row::{Friendship, News, is_valid_user_id};
use crate::{Applied, Effect, Outcome, Refusal};
use crate::{Befriended, FriendStep};

impl ShardState {
    pub(super) fn apply_friendship_command(
        &mut self,
        user: UserId,
        peer: UserId,
        step: FriendStep,
        out: &mut Applied,
    ) -> Result<Outcome, Refusal> {
        let (low, high) = (user.min(peer), user.max(peer));
        if low == high || !is_valid_user_id(low) || !is_valid_user_id(high) {
            return Err(Refusal::NoSuchUser);
        }
        self.check_shard_owns_conversation(ConversationId::system(low))?;
        let row = self.user(low).ok_or(Refusal::NoSuchUser)?;
        let (now, person) = (self.own.time, row.person());
        let kept = person.friendship(high, now);
        let seen = if user == low { kept } else { kept.seen_by_the_other() };
        let Some(news) = event_for_friend_command(&step, seen)? else { return Ok(Outcome::Done) };
        match news.friendship(user == low) {
            // Ending a friendship is always allowed, so that the friends of a deleted account can still remove it from
            // their contacts.
            Friendship::Nothing => {}
            _ if !row.is_there() => return Err(Refusal::NoSuchUser),
            becomes if !person.contact_limits_allow(high, becomes, now, self.level()) => {
                return Err(Refusal::LimitReached);
            }
            _ => {}
        }
        self.check_room(self.target(ConversationId::system(high))?)?;
        self.check_room(self.target(ConversationId::direct(low, high))?)?;
        let greeting = if let FriendStep::Ask(greeting) = step { greeting } else { String::new() };
        self.record_and_forward_friend_change(Befriended { user: low, peer: high, by: user, news, greeting }, out);
        Ok(Outcome::Done)
    }

    /// Records a friendship change decided on this shard, and sends it to the shard that stores the other user's
    /// account.
    fn record_and_forward_friend_change(&mut self, here: Befriended, out: &mut Applied) {
        let there = Befriended { user: here.peer, peer: here.user, ..here.clone() };
        self.emit(ConversationId::system(there.user), Effect::Befriended(Box::new(there)), out);
        self.record_friendship_change(here, out);
    }

    /// Undoes a friendship change because the other user's contact list had no room for it. The result is as if the
    /// other user had declined. Does nothing if the friendship has changed since.
    pub(super) fn undo_friendship_change(&mut self, decided: &Befriended, out: &mut Applied) {
        let Befriended { user, peer, by, news, .. } = *decided;
        let Ok(row) = self.account(user) else { return };
        let kept = row.person().friendship(peer, self.own.time);
        let ended = event_for_ending_friendship(kept.seen_by_the_other());
        if let Some(ended) = ended.filter(|_| kept == news.friendship(by == user)) {
            self.record_and_forward_friend_change(
                Befriended { user, peer, by: peer, news: ended, greeting: String::new() },
                out,
            );
        }
    }

    /// On account deletion, notifies all friends and pending contacts as if the user had ended each relationship.
    /// Either all are notified, or nothing is done.
    pub(super) fn end_all_friendships(&mut self, user: UserId, out: &mut Applied) -> Result<(), Refusal> {
        let (now, person) = (self.own.time, self.account(user)?.person());
        let parted = person.contacts.iter().filter_map(|(&peer, contact)| {
            let news = event_for_ending_friendship(contact.friendship_at(now))?;
            Some(Befriended { user: peer, peer: user, by: user, news, greeting: String::new() })
        });
        let parted: Vec<Befriended> = parted.collect();
        for there in &parted {
            self.check_room(self.target(ConversationId::system(there.user))?)?;
        }
        for there in parted {
            self.emit(ConversationId::system(there.user), Effect::Befriended(Box::new(there)), out);
        }
        Ok(())
    }

    /// Records a friendship change on the shard that stores the account of one of the two users. A change made by
    /// someone whom that user has blocked is recorded too, because refusing it would reveal the block, but the user is
    /// not notified.
    pub(super) fn record_friendship_change(&mut self, change: Befriended, out: &mut Applied) {
        let Befriended { user, peer, by, news, greeting } = change;
        let Ok(row) = self.account(user) else { return };
        let (now, person) = (self.own.time, row.person());
        let (before, becomes) = (person.friendship(peer, now), news.friendship(by == user));
        if before == becomes {
            return;
        }
        if becomes != Friendship::Nothing && !person.contact_limits_allow(peer, becomes, now, self.level()) {
            let decided = Befriended { user: peer, peer: user, by, news, greeting: String::new() };
            return self.emit(ConversationId::system(peer), Effect::BefriendedInVain(Box::new(decided)), out);
        }
        let is_hidden = by == peer && person.blocks(peer);
        let person =
            self.tables.users.get_mut(&user).expect("the user row exists, because it was just read").person_mut();
        let Some(contact) = person.contact_mut(peer, now, out.index) else { return };
        (contact.friendship, contact.since, contact.greeting) = (becomes, now, greeting.clone());
        if becomes == Friendship::Nothing {
            contact.clear_friend_settings();
        }
        if !is_hidden {
            self.notify(user, news, (by, peer), greeting, out);
        }
        if before == Friendship::Friends || becomes == Friendship::Friends {
            self.resend_direct_write_permissions(user, peer, out);
        }
    }
}

/// Returns the event that a friendship command produces, or `None` if the command changes nothing. `seen` is the
/// current state of the friendship from the acting user's side.
fn event_for_friend_command(step: &FriendStep, seen: Friendship) -> Result<Option<News>, Refusal> {
    use Friendship::{Asked, Friends, Invited, Nothing};
    Ok(Some(match (step, seen) {
        (FriendStep::Ask(_), Nothing) => News::Asked,
        (FriendStep::Ask(_) | FriendStep::Accept, Invited) => News::Accepted,
        // Send the rejection even if this shard has not stored the friend request, as happens if this user's contact
        // list was full. The other user's shard may still have the request, and must clear it.
        (FriendStep::Reject, Invited | Nothing) => News::Rejected,
        (FriendStep::Withdraw, Asked | Nothing) => News::Withdrawn,
        (FriendStep::End, Friends | Nothing) => News::Ended,
        (FriendStep::Accept, Nothing | Asked) => return Err(Refusal::NoSuchRecord),
        (FriendStep::Reject | FriendStep::Withdraw, Friends) => return Err(Refusal::NoSuchRecord),
        _ => return Ok(None),
    }))
}

/// Returns the notification to send to the other user when a user ends a friendship or pending friend request that is
/// in the state `friendship`. Returns `None` if there is neither.
fn event_for_ending_friendship(friendship: Friendship) -> Option<News> {
    match friendship {
        Friendship::Nothing => None,
        Friendship::Asked => Some(News::Withdrawn),
        Friendship::Invited => Some(News::Rejected),
        Friendship::Friends => Some(News::Ended),
    }
}

impl News {
    /// Returns the state of the friendship after this event: as seen by the user who acted if `by_user` is true, and as
    /// seen by the other user if it is false.
    fn friendship(self, by_user: bool) -> Friendship {
        match self {
            News::Asked if by_user => Friendship::Asked,
            News::Asked => Friendship::Invited,
            News::Accepted => Friendship::Friends,
            _ => Friendship::Nothing,
        }
    }
}
