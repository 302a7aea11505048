//! Applies group changes other than membership: profile, permissions, join policy and dissolution.
//!
//! Invariants: an edit that changes something appends one record with the change and the acting user, and an edit that
//! changes nothing appends no record. No member can do more than their role allows. A group has exactly one owner.

use std::collections::BTreeSet;

use logstore::RecordKind;
use logstore::id::{BodyHash, TimeMs, UserId};
use skein_model::Watching;

use super::signals::signals_for_edit;
use crate::row::{
    ConversationRow, GroupExtra, GroupSettings, JoinLink, MemberRow, MessageKey, Pending, Role, is_valid_user_id,
};
use crate::state::message::generated::duplicate_or_conflict;
use crate::state::{MEMBERS_MAX, ShardState};
use crate::{Applied, GroupEdit, GroupEdited, GroupSet, Joining, Level, Outcome, Refusal, Send};

/// The parts of a group's state that an edit can change.
#[derive(Clone, PartialEq, Eq)]
struct EditableGroupState {
    name: String,
    owner: UserId,
    settings: GroupSettings,
    /// How long new messages in the group are kept before they expire, in milliseconds.
    lifetime_ms: u64,
    /// Members whose role changes.
    roles: Vec<(UserId, Role)>,
    /// The member whose nickname in the group changes, and their new nickname.
    nickname: Option<(UserId, String)>,
    /// The member whose application-defined data changes, and their new data.
    member_extra: Option<(UserId, String)>,
}

impl ShardState {
    pub(in crate::state) fn edit_group(
        &mut self,
        edit: &GroupEdit,
        offset: u32,
        out: &mut Applied,
    ) -> Result<Outcome, Refusal> {
        self.check_shard_owns_conversation(edit.group)?;
        self.check_not_hidden_by_import(edit.group)?;
        let key = MessageKey { conversation: edit.group, sender: edit.actor, id: edit.request };
        let asked = edit.hash();
        if let Some((stored, before)) = self.dedup.find(&key) {
            return duplicate_or_conflict(stored, before, asked);
        }
        if self.is_retry_without_record(&key, asked)? {
            return Ok(Outcome::Done);
        }
        self.dedup.admit(key.id, self.own.time, edit.checked_upto)?;
        let row = self.conversation(edit.group).ok_or(Refusal::NoSuchConversation)?;
        self.check_id_is_newer_than_trimmed(row, key.id)?;
        let edit_conversation = if row.direct.is_some() { Self::edit_direct } else { Self::apply_group_edit };
        let outcome = edit_conversation(self, &key, edit, offset, out)?;
        if outcome == Outcome::Done {
            self.remember_without_record(&key, asked);
        }
        Ok(outcome)
    }

    /// Applies an edit that is no retry to a group.
    pub(in crate::state) fn apply_group_edit(
        &mut self,
        key: &MessageKey,
        edit: &GroupEdit,
        offset: u32,
        out: &mut Applied,
    ) -> Result<Outcome, Refusal> {
        let row = self.conversation(edit.group).ok_or(Refusal::NoSuchConversation)?;
        let mut before = EditableGroupState::from_row(row).ok_or(Refusal::NoSuchConversation)?;
        self.authorise_edit(edit, &before.settings)?;
        let mut after = self.state_after_edit(edit, before.clone())?;
        if after == before {
            return Ok(Outcome::Done);
        }
        if after.settings.shows_history {
            row.check_not_encrypted()?;
        }
        if matches!(edit.what, GroupEdited::Invited(_) | GroupEdited::Asked) {
            // The entries that lapsed to make room were not declined, so nobody is notified of them.
            before.settings.pending.retain(|pending| after.settings.pending(pending.user).is_some());
        }
        let deciders = self.join_approvers(edit, after.owner);
        let told = signals_for_edit(&before.settings, &after.settings, edit.actor, &deciders);
        let told = row.drop_signals_to_former_inviters(told);
        self.check_outbox_capacity_for_signals(&told)?;
        self.track_dissolution(edit, out)?;
        let (body, name) = (edit.what.encode(), after.name.clone());
        let asked = Send::hash_of(RecordKind::GROUP_EDITED, &body);
        let stored = self.append_generated_record(key, RecordKind::GROUP_EDITED, asked, body, offset, out);
        after.settings.reset_confirmations_on_announcement(&edit.what, stored.seq);
        self.store_edited_group(edit, after, out);
        self.send_group_notifications(told, edit.group, &name, out);
        Ok(Outcome::Sent(stored))
    }

    /// Adds a dissolved group to the shard's list of unfinished operations, because its members still have to be
    /// removed.
    fn track_dissolution(&mut self, edit: &GroupEdit, out: &Applied) -> Result<(), Refusal> {
        if edit.what == GroupEdited::Dissolved {
            self.own.unfinished.check_room(edit.group)?;
            self.own.unfinished.begin(edit.group, out.index);
        }
        Ok(())
    }

    /// Checks permissions. The owner can do everything, and admins everything but change roles, transfer or dissolve.
    /// Members can invite if the group is open. Non-members can ask to join, and anyone can decline an invitation or
    /// request that concerns only themselves.
    fn authorise_edit(&self, edit: &GroupEdit, settings: &GroupSettings) -> Result<(), Refusal> {
        use GroupEdited::{
            Asked, Declined, Dissolved, Invited, Linked, MemberExtra, Nicknamed, Pinned, Roles, Transferred,
        };
        let actor = self.member(edit.group, edit.actor).filter(|row| row.is_active());
        match (&edit.what, actor.map(|row| row.role)) {
            (Asked, _) => Ok(()),
            (Declined(users), _) if users[..] == [edit.actor] => Ok(()),
            // Invitations, links and pins belong to a member, so the system user cannot create them.
            (Invited(_) | Linked { .. } | Pinned { .. }, None) => Err(Refusal::NotMember),
            (_, None) if self.acts_as_system(edit.actor) => Ok(()),
            (_, None) => Err(Refusal::NotMember),
            // All members see these texts, so setting one requires permission to write.
            (Nicknamed { user, .. } | MemberExtra { user, .. }, Some(role)) if *user == edit.actor => {
                settings.check_may_write(edit.actor, role, self.own.time)
            }
            (_, Some(Role::Owner)) => Ok(()),
            (Roles { .. } | Transferred(_) | Dissolved, _) => Err(Refusal::NotAllowed),
            (_, Some(Role::Admin)) => Ok(()),
            (Invited(_), Some(Role::Member)) if settings.joining == Joining::Open => Ok(()),
            (Pinned { .. }, Some(role)) if settings.members_pin => {
                settings.check_may_write(edit.actor, role, self.own.time)
            }
            (_, Some(Role::Member)) => Err(Refusal::NotAllowed),
        }
    }

    /// Returns the group state that results from applying `edit` to `edited`, or the reason for refusing the edit.
    fn state_after_edit(
        &self,
        edit: &GroupEdit,
        mut edited: EditableGroupState,
    ) -> Result<EditableGroupState, Refusal> {
        let (now, settings) = (self.own.time, &mut edited.settings);
        if settings.is_dissolved && edit.what != GroupEdited::Dissolved {
            return Err(Refusal::Dissolved);
        }
        match &edit.what {
            GroupEdited::Set(set) => edited.apply_settings(set, edit.actor)?,
            GroupEdited::Announced(text) => settings.announcement.clone_from(text),
            GroupEdited::Roles { admin, users } => {
                let role = if *admin { Role::Admin } else { Role::Member };
                edited.roles = self.role_changes(edit, users, role)?;
            }
            GroupEdited::Transferred(user) => {
                if self.role_of(edit, *user)? != Role::Owner {
                    edited.roles = vec![(edited.owner, Role::Admin), (*user, Role::Owner)];
                    edited.owner = *user;
                }
            }
            GroupEdited::Muted { user: UserId(0), until } => {
                settings.muted_until = if now < *until { *until } else { TimeMs(0) };
            }
            GroupEdited::Muted { user, until } => {
                // Whoever is not a member of a room may be a watcher.
                let may_watch = settings.room.watching() != Watching::Nobody && is_valid_user_id(*user);
                let role = self.role_of(edit, *user).or_else(|why| if may_watch { Ok(Role::Member) } else { Err(why) });
                if now < *until && role? != Role::Member {
                    return Err(Refusal::NotAllowed);
                }
                settings.mute_member(*user, *until, &self.own)?;
            }
            GroupEdited::Linked { link: id, until, uses } => {
                settings.add_link(JoinLink { id: *id, by: edit.actor, until: *until, uses: *uses }, &self.own)?;
            }
            GroupEdited::Unlinked(id) => settings.links.retain(|link| link.id != *id),
            GroupEdited::Nicknamed { user, name } => {
                edited.nickname = self.member_text_change(edit, *user, MemberRow::nickname, name)?;
            }
            GroupEdited::MemberExtra { user, extra } => {
                edited.member_extra = self.member_text_change(edit, *user, MemberRow::extra, extra)?;
            }
            GroupEdited::Pinned { seq, is_pinned } => {
                self.set_message_pinned(edit, *seq, *is_pinned, &mut settings.pins)?
            }
            GroupEdited::Invited(users) => self.invite(edit, users, settings)?,
            GroupEdited::Asked => self.request_to_join(edit, settings)?,
            GroupEdited::Declined(users) => settings.pending.retain(|pending| !users.contains(&pending.user)),
            GroupEdited::Dissolved => {
                settings.is_dissolved = true;
                settings.pending.clear();
                settings.links.clear();
            }
            GroupEdited::Lifetime(ms) if *ms == edited.lifetime_ms => {}
            GroupEdited::Lifetime(ms) => {
                self.conversation(edit.group).map_or(Ok(()), |row| row.check_lifetime_change_limit(*ms, &self.own))?;
                edited.lifetime_ms = *ms;
            }
        }
        Ok(edited)
    }

    /// A member's role. Refuses a user who is not a member.
    fn role_of(&self, edit: &GroupEdit, user: UserId) -> Result<Role, Refusal> {
        let row = self.member(edit.group, user).filter(|row| row.is_active());
        row.map(|row| row.role).ok_or(Refusal::NotMember)
    }

    /// The members whose role actually changes. The owner's role can change only through a transfer.
    fn role_changes(&self, edit: &GroupEdit, users: &[UserId], to: Role) -> Result<Vec<(UserId, Role)>, Refusal> {
        let mut changed = Vec::new();
        for &user in users {
            match self.role_of(edit, user)? {
                Role::Owner => return Err(Refusal::NotAllowed),
                role if role != to => changed.push((user, to)),
                _ => {}
            }
        }
        Ok(changed)
    }

    /// Returns the user and their new nickname or application-defined data, or `None` if it equals the `current` one.
    /// An admin can change those of ordinary members, and only the owner those of the owner.
    fn member_text_change(
        &self,
        edit: &GroupEdit,
        user: UserId,
        current: fn(&MemberRow) -> &str,
        text: &str,
    ) -> Result<Option<(UserId, String)>, Refusal> {
        let is_below =
            user == edit.actor || self.acts_as_system(edit.actor) || self.role_of(edit, edit.actor)? == Role::Owner;
        if !is_below && self.role_of(edit, user)? != Role::Member {
            return Err(Refusal::NotAllowed);
        }
        let row = self.member(edit.group, user).filter(|row| row.is_active()).ok_or(Refusal::NotMember)?;
        Ok((current(row) != text).then(|| (user, text.to_owned())))
    }

    fn invite(&self, edit: &GroupEdit, users: &[UserId], settings: &mut GroupSettings) -> Result<(), Refusal> {
        if !users.iter().all(|user| is_valid_user_id(*user)) {
            return Err(Refusal::NoSuchUser);
        }
        let is_in = |user: UserId| self.member(edit.group, user).is_some_and(MemberRow::is_active);
        self.check_not_banned(edit.group, users)?;
        self.add_pending_joins(edit.actor, users.iter().copied().filter(|user| !is_in(*user)).collect(), settings)
    }

    fn add_pending_joins(
        &self,
        by: UserId,
        users: BTreeSet<UserId>,
        settings: &mut GroupSettings,
    ) -> Result<(), Refusal> {
        let since = self.own.time;
        if self.own.level >= Level::EIGHTH {
            settings.make_room_for_pending(&users, since);
        }
        users.into_iter().try_for_each(|user| settings.add_invitation_or_join_request(Pending { user, by, since }))
    }

    fn request_to_join(&self, edit: &GroupEdit, settings: &mut GroupSettings) -> Result<(), Refusal> {
        if !is_valid_user_id(edit.actor) {
            return Err(Refusal::NoSuchUser);
        }
        let is_in = self.member(edit.group, edit.actor).is_some_and(MemberRow::is_active);
        if is_in || settings.pending(edit.actor).is_some() {
            return Ok(());
        }
        self.check_not_banned(edit.group, &[edit.actor])?;
        if settings.joining == Joining::Invited {
            return Err(Refusal::NotAllowed);
        }
        self.add_pending_joins(edit.actor, BTreeSet::from([edit.actor]), settings)
    }

    fn store_edited_group(&mut self, edit: &GroupEdit, edited: EditableGroupState, out: &Applied) {
        for (user, role) in edited.roles {
            self.set_role(edit.group, user, role, out);
        }
        if let Some((user, name)) = edited.nickname
            && let Some(member) = self.tables.members.get_mut(&(edit.group, user))
        {
            member.update_member_group_data(|kept| kept.nickname = name);
            member.changed_at = out.index;
        }
        if let Some((user, extra)) = edited.member_extra
            && let Some(member) = self.tables.members.get_mut(&(edit.group, user))
        {
            member.update_member_group_data(|kept| kept.extra = extra);
            member.changed_at = out.index;
        }
        self.save_original_name(edit.group, &edited.name);
        let row = self
            .tables
            .conversations
            .get_mut(&edit.group)
            .expect("the group's conversation row exists, because it was just read");
        row.set_settings(edited.settings);
        row.close_room_without_moderator();
        if row.lifetime_ms() != edited.lifetime_ms {
            row.set_lifetime(edited.lifetime_ms, self.own.time);
        }
        if let Some(group) = &mut row.group {
            (group.name, group.owner) = (edited.name, edited.owner);
        }
    }
}

impl EditableGroupState {
    /// Copies a group's editable state from its row. `None` if the row is not a group, or the group has no members
    /// left.
    fn from_row(row: &ConversationRow) -> Option<EditableGroupState> {
        let group = row.group.as_ref().filter(|group| group.member_count > 0)?;
        let settings = row.settings.as_deref().cloned().unwrap_or_default();
        let (name, owner, lifetime_ms) = (group.name.clone(), group.owner, row.lifetime_ms());
        Some(EditableGroupState {
            name,
            owner,
            settings,
            lifetime_ms,
            roles: Vec::new(),
            nickname: None,
            member_extra: None,
        })
    }

    fn apply_settings(&mut self, set: &GroupSet, actor: UserId) -> Result<(), Refusal> {
        fn overwrite_if_some<T: Clone>(place: &mut T, value: &Option<T>) {
            if let Some(value) = value {
                place.clone_from(value);
            }
        }
        if set.members_max.is_some_and(|most| most as usize > MEMBERS_MAX) {
            return Err(Refusal::LimitReached);
        }
        if set.slow_seconds.is_some_and(|seconds| seconds > GroupSettings::SLOW_SECONDS_MAX) {
            return Err(Refusal::LimitReached);
        }
        overwrite_if_some(&mut self.name, &set.name);
        overwrite_if_some(&mut self.settings.avatar, &set.avatar);
        overwrite_if_some(&mut self.settings.description, &set.description);
        overwrite_if_some(&mut self.settings.joining, &set.joining);
        overwrite_if_some(&mut self.settings.shows_history, &set.shows_history);
        overwrite_if_some(&mut self.settings.admins_post, &set.admins_post);
        overwrite_if_some(&mut self.settings.members_max, &set.members_max);
        overwrite_if_some(&mut self.settings.slow_seconds, &set.slow_seconds);
        overwrite_if_some(&mut self.settings.members_pin, &set.members_pin);
        if let Some(text) = set.extra.as_ref().filter(|text| *text != self.settings.extra.text()) {
            self.settings.extra = GroupExtra::new(text.clone(), actor);
        }
        Ok(())
    }
}

impl GroupEdit {
    /// The hash of this request, which distinguishes a retry from a different request with the same id.
    pub(in crate::state) fn hash(&self) -> BodyHash {
        Send::hash_of(RecordKind::GROUP_EDITED, &self.what.encode())
    }
}
