//! Randomly chooses a client's next action. No I/O.

use logstore::id::{ConversationId, UserId};
use rand::RngExt;
use rand::rngs::SmallRng;

use super::population::Room;

/// Maximum messages per burst.
pub const BURST_MAX: usize = 8;
/// Mean number of messages per client action: 8 of 10 actions are sends, with 4.5 messages on average.
pub const MESSAGES_PER_ACTION: f64 = 3.6;

/// Mean number of messages per client action when each send action is limited to one message.
pub const SINGLE_MESSAGES_PER_ACTION: f64 = 0.8;

/// A client action.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    /// Send this many messages without waiting for acks.
    Send(ConversationId, usize),
    /// Read a conversation's latest seq_id.
    Read(ConversationId),
    /// Change a group's membership.
    Change(ConversationId, MembershipAction),
    /// Close the client's connection without waiting for its requests in flight.
    Cut,
    /// Simulate a client restart. The client loses all its state except its sync position.
    Die,
}

/// A membership change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MembershipAction {
    /// The group's owner adds this user to the group.
    Add(UserId),
    /// The group's owner removes this user from the group.
    Remove(UserId),
    /// The user who performs the action leaves the group.
    Leave,
}

/// Chooses a random action for `user` in one of the conversations in `rooms`. The callback `inside` says whether the
/// user is a member of a group. Groups that they are not in are rarely chosen.
pub fn choose(chance: &mut SmallRng, user: UserId, rooms: &[Room], inside: impl Fn(ConversationId) -> bool) -> Action {
    let mut room = &rooms[chance.random_range(0..rooms.len())];
    if room.owner.is_some() && !inside(room.conversation) && chance.random_range(0..10) > 0 {
        // Fall back to the last conversation: 1:1 conversations are at the end of the list, and every user has one.
        room = &rooms[rooms.len() - 1];
    }
    let conversation = room.conversation;
    match chance.random_range(0..1000) {
        0..800 => Action::Send(conversation, chance.random_range(1..=BURST_MAX)),
        800..950 => Action::Read(conversation),
        950..975 => choose_membership_change(chance, user, room)
            .map_or(Action::Read(conversation), |who| Action::Change(conversation, who)),
        975..990 => Action::Cut,
        _ => Action::Die,
    }
}

fn choose_membership_change(chance: &mut SmallRng, user: UserId, room: &Room) -> Option<MembershipAction> {
    let owner = room.owner?;
    if user != owner {
        return Some(MembershipAction::Leave);
    }
    let other = room.people[chance.random_range(0..room.people.len())];
    // Add group members more often than they are removed, because only the owner adds members while any member can
    // leave.
    match chance.random_range(0..4) {
        _ if other == owner => None,
        0 => Some(MembershipAction::Remove(other)),
        _ => Some(MembershipAction::Add(other)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rand::SeedableRng;

    #[test]
    fn the_owner_never_leaves_and_direct_membership_never_changes() {
        let room = |owner, number| Room {
            conversation: ConversationId::group(number),
            owner,
            people: [1, 2, 3].map(UserId).to_vec(),
        };
        let rooms = [room(Some(UserId(1)), 1), room(Some(UserId(2)), 2), room(None, 3)];
        let mut chance = SmallRng::seed_from_u64(5);
        let acts: Vec<Action> = (0..20_000).map(|_| choose(&mut chance, UserId(1), &rooms, |_| true)).collect();
        let [own, other, direct] = [1, 2, 3].map(ConversationId::group);
        assert!(
            !acts.contains(&Action::Change(own, MembershipAction::Leave))
                && acts.contains(&Action::Change(other, MembershipAction::Leave))
        );
        assert!(!acts.iter().any(|act| matches!(act, Action::Change(at, _) if *at == direct)));
        let own_changes =
            [MembershipAction::Add(UserId(2)), MembershipAction::Remove(UserId(3))].map(|who| Action::Change(own, who));
        assert!(own_changes.iter().all(|act| acts.contains(act)));
        assert!(!acts.contains(&Action::Change(own, MembershipAction::Remove(UserId(1)))));
        let sent: usize = acts.iter().map(|act| if let Action::Send(_, count) = act { *count } else { 0 }).sum();
        assert!((sent as f64 / acts.len() as f64 - MESSAGES_PER_ACTION).abs() < 0.1);
    }
}
