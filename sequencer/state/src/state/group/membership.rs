//! Group creation and membership changes.
//!
//! Invariants:
//!
//! - A change appends one membership record that lists the users who actually changed, or no record if none did.
//! - A membership interval starts at the member's join record and ends just after their leave record, so the leave
//!   record is the last thing that a departing member receives.
//! - A group with members has an owner among them. The record in which the owner leaves names the next owner.

use std::collections::BTreeSet;

use logstore::RecordKind;
use logstore::id::{BodyHash, ClientMsgId, ConversationId, ConversationName, Ordinal, SeqId, UserId};
use xxhash_rust::xxh3::Xxh3;

use super::signals::signals_for_change;
use crate::row::{
    ConversationRow, Encryption, GroupExtra, GroupRow, GroupSettings, Interval, MemberRow, MembershipBody, MessageKey,
    Role, is_valid_user_id,
};
use crate::state::{MEMBERS_MAX, ShardState};
use crate::{Applied, GroupChange, Level, Outcome, Refusal, Stored};

/// The outcome of a membership change that adds and removes nobody.
const NO_CHANGE: Outcome = Outcome::Group { seq: SeqId(0), added: Vec::new(), removed: Vec::new() };

impl ShardState {
    #[allow(clippy::too_many_arguments)]
    pub(in crate::state) fn create_group(
        &mut self,
        group: ConversationId,
        creator: UserId,
        request: ClientMsgId,
        name: String,
        members: Vec<UserId>,
        extra: String,
        offset: u32,
        out: &mut Applied,
    ) -> Result<Outcome, Refusal> {
        let Some(ConversationName::Group(_)) = group.name() else { return Err(Refusal::NoSuchConversation) };
        self.check_shard_owns_conversation(group)?;
        self.check_not_hidden_by_import(group)?;
        let added = initial_members(creator, &members);
        let asked = hash_of_creation(&name, &extra, &added);
        if let Some(row) = self.conversation(group).and_then(|row| row.group.as_ref()) {
            if (row.creator, row.request) != (creator, request) {
                return Err(Refusal::NotAllowed);
            }
            // A retried group creation lists the same members as the original request, so the response can be built
            // from the request, without reading the stored members.
            let repeated = Outcome::Group { seq: SeqId(1), added, removed: vec![] };
            return if row.asked == asked { Ok(repeated) } else { Err(Refusal::IdempotencyConflict) };
        }
        if !added.iter().all(|user| is_valid_user_id(*user)) {
            return Err(Refusal::NoSuchUser);
        }
        if added.len() > MEMBERS_MAX {
            return Err(Refusal::LimitReached);
        }
        self.check_room_for_places(&added)?;
        let row = GroupRow { name, owner: creator, creator, request, asked, member_count: 0, created: self.own.time };
        let mut row = empty_group(row, out);
        row.set_settings(GroupSettings { extra: GroupExtra::new(extra, creator), ..GroupSettings::default() });
        self.tables.conversations.insert(group, row);
        self.figures.conversations += 1;
        let key = MessageKey { conversation: group, sender: creator, id: request };
        let body = MembershipBody { actor: creator, joined: added, ..MembershipBody::default() };
        let outcome = self.change_members(&key, asked, body, offset, out);
        self.set_role(group, creator, Role::Owner, out);
        Ok(outcome)
    }

    pub(in crate::state) fn change_group_members(
        &mut self,
        change: &GroupChange,
        offset: u32,
        out: &mut Applied,
    ) -> Result<Outcome, Refusal> {
        self.check_shard_owns_conversation(change.group)?;
        self.check_not_hidden_by_import(change.group)?;
        let key = MessageKey { conversation: change.group, sender: change.actor, id: change.request };
        if let Some((stored, body_hash)) = self.dedup.find(&key) {
            return self.retried_change_outcome(change, stored.seq, body_hash);
        }
        let asked = hash_of_membership_change(&change.add, &change.remove);
        if self.is_retry_without_record(&key, asked)? {
            return Ok(NO_CHANGE);
        }
        self.dedup.admit(key.id, self.own.time, change.checked_upto)?;
        let conversation = self.conversation(change.group).ok_or(Refusal::NoSuchConversation)?;
        self.check_id_is_newer_than_trimmed(conversation, key.id)?;
        let row = conversation.group.as_ref().ok_or(Refusal::NoSuchConversation)?;
        let (owner, member_count, settings) = (row.owner, row.member_count as usize, conversation.settings.as_deref());
        // An empty group cannot be joined, because it would have no owner.
        self.authorise_change(change, settings.filter(|_| member_count > 0))?;
        let (added, removed) = self.effective_changes(change)?;
        self.check_not_banned(change.group, &added)?;
        // Check the size limit only if members are added, so that members can still be removed from a group that is too
        // large because the limit was lowered.
        if !added.is_empty() && member_count + added.len() - removed.len() > members_max(change, conversation) {
            return Err(Refusal::LimitReached);
        }
        if added.is_empty() && removed.is_empty() {
            self.remember_without_record(&key, asked);
            return Ok(NO_CHANGE);
        }
        let heir = if removed.contains(&owner) {
            self.validate_successor(change, member_count, &added, &removed)?
        } else {
            None
        };
        let (told, name) = (signals_for_change(settings, &added, change.actor), row.name.clone());
        let told = conversation.drop_signals_to_former_inviters(told);
        self.check_outbox_capacity_for_signals(&told)?;
        self.check_room_for_places(&added)?;
        let owner = heir.unwrap_or_default();
        self.clear_bans(change.group, &added);
        let body = MembershipBody { actor: change.actor, joined: added, left: removed, owner, bans: None };
        let outcome = self.change_members(&key, asked, body, offset, out);
        self.send_group_notifications(told, change.group, &name, out);
        if let Some(link) = change.link
            && let Some(row) = self.tables.conversations.get_mut(&change.group)
        {
            row.consume_join_link_use(link);
        }
        if let Some(heir) = heir {
            self.transfer_ownership(change.group, heir, out);
        }
        Ok(outcome)
    }

    /// Checks that the actor may make this membership change. The owner and admins may add and remove members, but
    /// admins can remove only ordinary members. Anyone may leave, and anyone may join if the group's settings admit
    /// them.
    fn authorise_change(&self, change: &GroupChange, settings: Option<&GroupSettings>) -> Result<(), Refusal> {
        let role = |user: UserId| Some(self.member(change.group, user).filter(|row| row.is_active())?.role);
        if !change.add.is_empty() && settings.is_some_and(|settings| settings.is_dissolved) {
            return Err(Refusal::Dissolved);
        }
        if self.acts_as_system(change.actor) {
            return self.authorise_system_change(change);
        }
        let joins = change.add == [change.actor] && change.remove.is_empty();
        let Some(actor) = role(change.actor) else {
            let lets_in = |settings: &GroupSettings| match change.link {
                Some(link) => settings.link(link, self.own.time).is_some(),
                None => settings.lets_in(change.actor),
            };
            let why_not = if change.link.is_some() { Refusal::NoSuchLink } else { Refusal::NotMember };
            return if joins && settings.is_some_and(lets_in) { Ok(()) } else { Err(why_not) };
        };
        // The user is already a member, so another of their devices joined first. Joining by link again is not an
        // error.
        if joins && change.link.is_some() {
            return Ok(());
        }
        let leaves = change.add.is_empty() && change.remove == [change.actor];
        let is_below = |user: &UserId| *user == change.actor || matches!(role(*user), None | Some(Role::Member));
        let may_change = match actor {
            Role::Owner => true,
            Role::Admin => change.remove.iter().all(is_below),
            Role::Member => false,
        };
        let contradicts = change.add.iter().any(|user| change.remove.contains(user));
        if leaves || (may_change && !contradicts) { Ok(()) } else { Err(Refusal::NotAllowed) }
    }

    /// Checks that the system user may make this membership change. The system user may add anyone, and may remove
    /// anyone but the group's owner.
    fn authorise_system_change(&self, change: &GroupChange) -> Result<(), Refusal> {
        let group = self.conversation(change.group).and_then(|row| row.group.as_ref());
        let owner = group.filter(|group| group.member_count > 0).ok_or(Refusal::NoSuchConversation)?.owner;
        let is_forbidden = |user: &UserId| *user == owner || change.add.contains(user);
        if change.remove.iter().any(is_forbidden) { Err(Refusal::NotAllowed) } else { Ok(()) }
    }

    /// Returns the users who actually join the group and those who actually leave it if `change` is applied, each in
    /// ascending order.
    fn effective_changes(&self, change: &GroupChange) -> Result<(Vec<UserId>, Vec<UserId>), Refusal> {
        let row = |user: UserId| self.member(change.group, user);
        let is_active = |user: UserId| row(user).is_some_and(MemberRow::is_active);
        if !change.add.iter().all(|user| is_valid_user_id(*user)) {
            return Err(Refusal::NoSuchUser);
        }
        let sorted = |users: &[UserId]| users.iter().copied().collect::<BTreeSet<_>>().into_iter();
        let added: Vec<_> = sorted(&change.add).filter(|user| !is_active(*user)).collect();
        let removed = sorted(&change.remove).filter(|user| is_active(*user)).collect();
        let is_full = |user: &UserId| row(*user).is_some_and(|row| row.intervals.len() >= MemberRow::INTERVALS_MAX);
        let is_refused = self.own.level < Level::EIGHTH && added.iter().any(is_full);
        if is_refused { Err(Refusal::LimitReached) } else { Ok((added, removed)) }
    }

    fn change_members(
        &mut self,
        key: &MessageKey,
        asked: BodyHash,
        body: MembershipBody,
        offset: u32,
        out: &mut Applied,
    ) -> Outcome {
        let stored = self.append_membership_record(key, asked, &body, offset, out);
        Outcome::Group { seq: stored.seq, added: body.joined, removed: body.left }
    }

    /// Appends the record of a group membership change, and updates the state rows that the change affects.
    pub(in crate::state) fn append_membership_record(
        &mut self,
        key: &MessageKey,
        asked: BodyHash,
        body: &MembershipBody,
        offset: u32,
        out: &mut Applied,
    ) -> Stored {
        let stored = self.append_generated_record(key, RecordKind::MEMBERSHIP, asked, body.encode(), offset, out);
        let row = self
            .tables
            .conversations
            .get_mut(&key.conversation)
            .expect("the conversation exists, because a record was just appended to it");
        let ordinal = row.last_ordinal;
        if let Some(group) = &mut row.group {
            group.member_count = group.member_count + body.joined.len() as u32 - body.left.len() as u32;
            if group.member_count == 0 {
                self.own.unfinished.end(key.conversation, out.index);
            }
        }
        row.close_room_without_moderator();
        row.remove_pending_joins(&body.joined);
        let shows_history = row.settings.as_ref().is_some_and(|settings| settings.shows_history);
        for &user in &body.joined {
            self.record_member_join(key.conversation, user, stored.seq, ordinal, out);
            if shows_history {
                self.reveal_earlier_history(key.conversation, user, stored.seq);
            }
            if let Some(row) = self.tables.members.get_mut(&(key.conversation, user)) {
                row.limit_intervals();
            }
        }
        for &user in &body.left {
            self.record_member_leave(key.conversation, user, stored.seq, ordinal, out);
        }
        self.clear_announcement_confirmations(key.conversation, &body.left);
        self.update_former_members(key.conversation, body);
        self.invalidate_keys(key.conversation, &body.joined);
        self.invalidate_keys(key.conversation, &body.left);
        stored
    }

    fn record_member_join(&mut self, group: ConversationId, user: UserId, seq: SeqId, ordinal: Ordinal, out: &Applied) {
        match self.tables.members.get_mut(&(group, user)) {
            Some(row) => {
                row.intervals.push(Interval { join: seq, end: None });
                row.role = Role::Member;
                row.join_ordinal = ordinal;
                row.changed_at = out.index;
            }
            None => {
                self.tables.members.insert((group, user), MemberRow::joined(seq, ordinal, Role::Member, out.index));
                self.index_member(group, user);
            }
        }
    }

    /// Adds a new member row to the membership index.
    pub(crate) fn index_member(&mut self, conversation: ConversationId, user: UserId) {
        self.index.add_membership(conversation, user);
        self.placed.push(user);
    }

    /// Lets a user who joins at record `seq` see everything before it too. Their earlier membership intervals are
    /// replaced.
    fn reveal_earlier_history(&mut self, group: ConversationId, user: UserId, seq: SeqId) {
        if let Some(row) = self.tables.members.get_mut(&(group, user)) {
            // If the user has cleared their history, the cleared messages stay hidden.
            if row.intervals.first().is_none_or(|first| row.visible_from <= first.join) {
                row.visible_from = SeqId(1);
            }
            let before = Interval { join: SeqId(1), end: Some(seq) };
            row.intervals = [before, Interval { join: seq, end: None }].into_iter().collect();
        }
    }

    fn record_member_leave(
        &mut self,
        group: ConversationId,
        user: UserId,
        seq: SeqId,
        ordinal: Ordinal,
        out: &Applied,
    ) {
        let row = self
            .tables
            .members
            .get_mut(&(group, user))
            .expect("the member row exists, because only active members can be removed");
        if let Some(interval) = row.intervals.last_mut() {
            interval.end = Some(seq.next());
        }
        row.left_at = (ordinal, out.time);
        row.role = Role::Member;
        row.clear_draft();
        row.changed_at = out.index;
    }

    /// Validates the group's next owner, whom the proposing node chose. Returns `None` if the group becomes empty. If
    /// the chosen user has left the group meanwhile, the change is refused and must be retried.
    fn validate_successor(
        &self,
        change: &GroupChange,
        member_count: usize,
        added: &[UserId],
        removed: &[UserId],
    ) -> Result<Option<UserId>, Refusal> {
        if member_count + added.len() == removed.len() {
            return Ok(None);
        }
        let heir = change.heir;
        let was_active = self.member(change.group, heir).is_some_and(MemberRow::is_active);
        let is_active = if was_active { !removed.contains(&heir) } else { added.contains(&heir) };
        if is_active { Ok(Some(heir)) } else { Err(Refusal::Retry) }
    }

    fn transfer_ownership(&mut self, group: ConversationId, heir: UserId, out: &Applied) {
        self.set_role(group, heir, Role::Owner, out);
        if let Some(row) = self.tables.conversations.get_mut(&group).and_then(|row| row.group.as_mut()) {
            row.owner = heir;
        }
    }

    pub(in crate::state) fn set_role(&mut self, group: ConversationId, user: UserId, role: Role, out: &Applied) {
        if let Some(row) = self.tables.members.get_mut(&(group, user)) {
            row.role = role;
            row.changed_at = out.index;
        }
    }

    fn retried_change_outcome(&self, change: &GroupChange, seq: SeqId, asked: BodyHash) -> Result<Outcome, Refusal> {
        retried_change_outcome(change, seq, asked, |user| self.member(change.group, user))
    }
}

/// The member limit for a change: the lowest of the group's own limit, that of encryption, and the one in the command.
fn members_max(change: &GroupChange, row: &ConversationRow) -> usize {
    let by_settings = row.settings.as_deref().map_or(MEMBERS_MAX, GroupSettings::members_max);
    let by_group = row.encryption().map_or(by_settings, |_| by_settings.min(Encryption::MEMBERS_MAX));
    match change.members_max {
        0 => by_group,
        most => by_group.min(most as usize),
    }
}

/// Returns the result for a retry of a membership change that was already accepted. `asked` is the hash of the original
/// request, and `row` looks up a member's row.
pub(in crate::state) fn retried_change_outcome<'a>(
    change: &GroupChange,
    seq: SeqId,
    asked: BodyHash,
    row: impl Fn(UserId) -> Option<&'a MemberRow>,
) -> Result<Outcome, Refusal> {
    if asked != hash_of_membership_change(&change.add, &change.remove) {
        return Err(Refusal::IdempotencyConflict);
    }
    // This request is a retry. Reconstruct the original result by selecting the requested users who joined or left at
    // the record that the first attempt wrote.
    let named = |users: &[UserId], by: &dyn Fn(&Interval) -> bool| -> Vec<UserId> {
        let users: BTreeSet<UserId> = users.iter().copied().collect();
        users.into_iter().filter(|user| row(*user).is_some_and(|row| row.intervals.iter().any(by))).collect()
    };
    let added = named(&change.add, &|interval| interval.join == seq);
    let removed = named(&change.remove, &|interval| interval.end == Some(seq.next()));
    Ok(Outcome::Group { seq, added, removed })
}

/// The initial members, including the creator, in ascending order.
pub(in crate::state) fn initial_members(creator: UserId, members: &[UserId]) -> Vec<UserId> {
    members.iter().copied().chain([creator]).collect::<BTreeSet<_>>().into_iter().collect()
}

/// The hash by which a retry of this membership change is recognized. It is computed from the request. The record's
/// body would not work, because the body depends on who was a member at the time.
pub(in crate::state) fn hash_of_membership_change(add: &[UserId], remove: &[UserId]) -> BodyHash {
    BodyHash(hasher_of_users(add, remove).digest())
}

pub(in crate::state) fn hash_of_creation(name: &str, extra: &str, members: &[UserId]) -> BodyHash {
    let mut hasher = hasher_of_users(members, &[]);
    hasher.update(name.as_bytes());
    if !extra.is_empty() {
        // No UTF-8 text contains this byte, so it separates the two unambiguously.
        hasher.update(&[0xff]);
        hasher.update(extra.as_bytes());
    }
    BodyHash(hasher.digest())
}

fn hasher_of_users(add: &[UserId], remove: &[UserId]) -> Xxh3 {
    let mut hasher = Xxh3::with_seed(u64::from(RecordKind::MEMBERSHIP.0));
    for users in [add, remove] {
        hasher.update(&(users.len() as u64).to_le_bytes());
        for user in users {
            hasher.update(&user.0.to_le_bytes());
        }
    }
    hasher
}

pub(in crate::state) fn empty_group(group: GroupRow, out: &Applied) -> ConversationRow {
    ConversationRow {
        last_seq: SeqId(0),
        last_ordinal: Ordinal(0),
        last_index: out.index,
        last_time: out.time,
        direct: None,
        group: Some(Box::new(group)),
        upkeep: None,
        settings: None,
    }
}
