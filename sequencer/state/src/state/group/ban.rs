//! Bans, which keep users out of a group.
//!
//! Invariants:
//!
//! - While a ban is in force, its user is not a member, is not invited and has no join request. The command that
//!   imposes it removes all three at once, and every command that could add one calls `check_not_banned`.
//! - A command that changes a ban appends one membership record. The reason is only in the ban's row, so members never
//!   receive it.
//! - The owner cannot be banned, so a ban never needs a successor.

use std::collections::BTreeSet;

use logstore::RecordKind;
use logstore::id::{BodyHash, ConversationId, UserId};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::signals::signals_for_ban;
use crate::codec::Sink;
use crate::row::{Ban, BanRow, Key, MemberRow, MembershipBody, MessageKey, Role, is_valid_user_id};
use crate::state::ShardState;
use crate::state::message::generated::duplicate_or_conflict;
use crate::{Applied, BanChange, BanTerms, GroupBan, Outcome, Refusal};

impl ShardState {
    pub(in crate::state) fn change_bans(
        &mut self,
        command: &GroupBan,
        offset: u32,
        out: &mut Applied,
    ) -> Result<Outcome, Refusal> {
        self.check_shard_owns_conversation(command.group)?;
        self.check_not_hidden_by_import(command.group)?;
        let key = MessageKey { conversation: command.group, sender: command.actor, id: command.request };
        let asked = command.hash();
        if let Some((stored, before)) = self.dedup.find(&key) {
            return duplicate_or_conflict(stored, before, asked);
        }
        if self.is_retry_without_record(&key, asked)? {
            return Ok(Outcome::Done);
        }
        self.dedup.admit(key.id, self.own.time, command.checked_upto)?;
        let row = self.conversation(command.group).ok_or(Refusal::NoSuchConversation)?;
        self.check_id_is_newer_than_trimmed(row, key.id)?;
        row.group.as_ref().filter(|group| group.member_count > 0).ok_or(Refusal::NoSuchConversation)?;
        self.authorise_ban(command)?;
        if row.settings.as_ref().is_some_and(|settings| settings.is_dissolved) {
            return Err(Refusal::Dissolved);
        }
        let users = self.users_whose_ban_changes(command);
        if users.is_empty() {
            self.remember_without_record(&key, asked);
            return Ok(Outcome::Done);
        }
        let body = match &command.terms {
            Some(terms) => self.impose_bans(command, terms, users, out),
            None => {
                self.clear_bans(command.group, &users);
                let bans = Some(Box::new(BanChange::lifted(users)));
                MembershipBody { actor: command.actor, bans, ..MembershipBody::default() }
            }
        };
        Ok(Outcome::Sent(self.append_membership_record(&key, asked, &body, offset, out)))
    }

    /// Applies the ranks of a removal: an admin may ban ordinary members and non-members, and the owner and the system
    /// user may ban admins too. Any of them may lift any ban.
    fn authorise_ban(&self, command: &GroupBan) -> Result<(), Refusal> {
        let role = |user: UserId| Some(self.member(command.group, user).filter(|row| row.is_active())?.role);
        let outranks_admins = match role(command.actor) {
            None if self.acts_as_system(command.actor) => true,
            None => return Err(Refusal::NotMember),
            Some(Role::Member) => return Err(Refusal::NotAllowed),
            Some(role) => role == Role::Owner,
        };
        let is_protected = |user: &UserId| match role(*user) {
            Some(Role::Owner) => true,
            Some(Role::Admin) => !outranks_admins,
            Some(Role::Member) | None => false,
        };
        match &command.terms {
            None => Ok(()),
            Some(_) if !command.users.iter().all(|user| is_valid_user_id(*user)) => Err(Refusal::NoSuchUser),
            Some(_) if command.users.iter().any(is_protected) => Err(Refusal::NotAllowed),
            Some(_) => Ok(()),
        }
    }

    /// The command's users whose ban differs from the requested one, in ascending order.
    fn users_whose_ban_changes(&self, command: &GroupBan) -> Vec<UserId> {
        let wanted = command.terms.as_ref().map(|terms| (terms.until, &terms.reason));
        let current = |user| self.ban_in_force(command.group, user).map(|ban| (ban.until, &ban.reason));
        let users: BTreeSet<UserId> = command.users.iter().copied().collect();
        users.into_iter().filter(|user| current(*user) != wanted).collect()
    }

    /// Stores the bans and cancels their users' invitations and join requests. Returns the body of the record that
    /// removes those who are members.
    fn impose_bans(
        &mut self,
        command: &GroupBan,
        terms: &BanTerms,
        users: Vec<UserId>,
        out: &mut Applied,
    ) -> MembershipBody {
        let GroupBan { group, actor, .. } = *command;
        let ban = Ban { by: actor, since: self.own.time, until: terms.until, reason: terms.reason.clone() };
        users.iter().for_each(|user| self.put_ban(group, *user, Some(ban.clone())));
        self.cancel_pending_joins(group, actor, &users, out);
        let is_member = |user: &UserId| self.member(group, *user).is_some_and(MemberRow::is_active);
        let left = users.iter().copied().filter(is_member).collect();
        let bans = Some(Box::new(BanChange::imposed(users, terms.until)));
        MembershipBody { actor, left, bans, ..MembershipBody::default() }
    }

    /// Cancels the invitations and join requests of banned users. Those who had asked are told that they were not let
    /// in, unless an outbox is full: a ban must not wait for another shard.
    fn cancel_pending_joins(&mut self, group: ConversationId, actor: UserId, users: &[UserId], out: &mut Applied) {
        let Some(row) = self.tables.conversations.get_mut(&group) else { return };
        let told = signals_for_ban(row.settings.as_deref(), users, actor);
        let name = row.group.as_ref().map(|group| group.name.clone()).unwrap_or_default();
        row.remove_pending_joins(users);
        if self.check_outbox_capacity_for_signals(&told).is_ok() {
            self.send_group_notifications(told, group, &name, out);
        }
    }

    /// Refuses a way into the group if one of the users is banned from it.
    pub(in crate::state) fn check_not_banned(&self, group: ConversationId, users: &[UserId]) -> Result<(), Refusal> {
        if users.iter().any(|user| self.ban_in_force(group, *user).is_some()) { Err(Refusal::Banned) } else { Ok(()) }
    }

    /// Forgets the users' bans, whether or not they have ended. A join does this, so that a clock that is set back cannot
    /// put a member's old ban in force again.
    pub(in crate::state) fn clear_bans(&mut self, group: ConversationId, users: &[UserId]) {
        for &user in users {
            if self.ban_row(group, user).is_some_and(|row| row.0.is_some()) {
                self.put_ban(group, user, None);
            }
        }
    }

    pub(in crate::state) fn put_ban(&mut self, group: ConversationId, user: UserId, ban: Option<Ban>) {
        // One small command can write many rows, so they count towards the next segment.
        self.unsealed_bytes += (size_of::<Ban>() + ban.as_ref().map_or(0, |ban| ban.reason.len())) as u64;
        self.tables.bans.insert((group, user), BanRow(ban));
    }

    fn ban_in_force(&self, group: ConversationId, user: UserId) -> Option<&Ban> {
        self.ban_row(group, user)?.in_force(self.own.time)
    }

    fn ban_row(&self, group: ConversationId, user: UserId) -> Option<&BanRow> {
        debug_assert!(self.is_near(&Key::Ban(group, user)), "a state row was read before being loaded");
        self.tables.bans.get(&(group, user))
    }
}

impl GroupBan {
    /// The hash of this request, which distinguishes a retry from a different request with the same id.
    pub(in crate::state) fn hash(&self) -> BodyHash {
        let mut bytes = bytes::BytesMut::new();
        bytes.field(&self.terms);
        bytes.field(&self.users);
        BodyHash(xxh3_64_with_seed(&bytes, u64::from(RecordKind::MEMBERSHIP.0)))
    }
}
