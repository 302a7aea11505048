//! Opens and closes rooms, and authorizes what watchers write.
//!
//! Invariants:
//!
//! - A watcher has no member row, so posting adds nothing to their conversations.
//! - A watcher may write no more than an ordinary member: mutes, slow mode and `admins_post` apply, and so do bans.

use std::sync::Arc;

use logstore::RecordKind;
use logstore::id::{BodyHash, ConversationId, ConversationName, SeqId, TimeMs, UserId};
use skein_model::{RoomSet, Watching};

use super::slow_mode::check_interval;
use crate::row::{Audience, ConversationRow, GroupSettings, MessageKey, Role, WatcherRow, is_valid_user_id};
use crate::state::ShardState;
use crate::state::message::generated::duplicate_or_conflict;
use crate::{Applied, Outcome, Refusal, RoomEdit, Send};

impl ShardState {
    pub(in crate::state) fn edit_room(
        &mut self,
        edit: &RoomEdit,
        offset: u32,
        out: &mut Applied,
    ) -> Result<Outcome, Refusal> {
        self.check_shard_owns_conversation(edit.group)?;
        self.check_not_hidden_by_import(edit.group)?;
        let (key, asked) = (MessageKey { conversation: edit.group, sender: edit.actor, id: edit.request }, edit.hash());
        if let Some((stored, before)) = self.dedup.find(&key) {
            return duplicate_or_conflict(stored, before, asked);
        }
        if self.is_retry_without_record(&key, asked)? {
            return Ok(Outcome::Done);
        }
        self.dedup.admit(key.id, self.own.time, edit.checked_upto)?;
        let row = self.conversation(edit.group).ok_or(Refusal::NoSuchConversation)?;
        self.check_id_is_newer_than_trimmed(row, key.id)?;
        row.group.as_ref().filter(|group| group.member_count > 0).ok_or(Refusal::NoSuchConversation)?;
        self.authorise_room_edit(edit)?;
        let mut settings = row.settings.as_deref().cloned().unwrap_or_default();
        if settings.is_dissolved {
            return Err(Refusal::Dissolved);
        }
        let room = settings.room.updated(edit.set, (row.last_seq.next(), self.own.time));
        if std::mem::replace(&mut settings.room, room) == room {
            self.remember_without_record(&key, asked);
            return Ok(Outcome::Done);
        }
        if room.watching() != Watching::Nobody {
            row.check_not_encrypted()?;
        }
        let stored =
            self.append_generated_record(&key, RecordKind::GROUP_EDITED, asked, edit.set.encode(), offset, out);
        let row = self.tables.conversations.get_mut(&edit.group);
        row.expect("the group exists, because a record was just appended to it").set_settings(settings);
        Ok(Outcome::Sent(stored))
    }

    fn authorise_room_edit(&self, edit: &RoomEdit) -> Result<(), Refusal> {
        match self.member(edit.group, edit.actor).filter(|row| row.is_active()).map(|row| row.role) {
            Some(Role::Owner | Role::Admin) => Ok(()),
            Some(Role::Member) => Err(Refusal::NotAllowed),
            None if self.acts_as_system(edit.actor) => Ok(()),
            None => Err(Refusal::NotMember),
        }
    }

    /// Whether a send to this conversation may need the rows of a watcher, as far as the rows in memory tell.
    pub(in crate::state) fn may_have_watchers_posting(&self, conversation: ConversationId) -> bool {
        let settings = || self.tables.conversations.get(&conversation)?.settings.as_ref();
        matches!(conversation.name(), Some(ConversationName::Group(_)))
            && settings().is_some_and(|settings| settings.room.lets_watchers_post())
    }

    /// Checks that a user who is not a member may write to a group.
    pub(in crate::state) fn authorise_watcher(&self, group: ConversationId, user: UserId) -> Result<(), Refusal> {
        let row = self.conversation(group).ok_or(Refusal::NoSuchConversation)?;
        row.authorise_watcher(user, || self.check_not_banned(group, &[user]).is_err(), self.own.time)
    }

    /// Checks a message from a user who is not a member. If slow mode applies, it starts their wait.
    #[cold]
    pub(in crate::state) fn admit_watcher_message(
        &mut self,
        group: ConversationId,
        user: UserId,
    ) -> Result<(), Refusal> {
        self.authorise_watcher(group, user)?;
        let settings = self.conversation(group).and_then(|row| row.settings.as_ref());
        let Some(seconds @ 1..) = settings.map(|settings| settings.slow_seconds) else { return Ok(()) };
        let wrote_at = self.tables.watchers.get(&(group, user)).map_or(TimeMs(0), |row| row.wrote_at);
        check_interval(wrote_at, seconds, &self.own)?;
        self.tables.watchers.insert((group, user), WatcherRow { wrote_at: self.own.time });
        Ok(())
    }

    /// Whether a user who is not a member can see a record as a watcher.
    pub(in crate::state) fn watcher_sees(&self, group: ConversationId, user: UserId, seq: SeqId) -> bool {
        self.conversation(group).is_some_and(|row| row.is_open_at(seq)) && self.check_not_banned(group, &[user]).is_ok()
    }
}

impl ConversationRow {
    /// Checks that a user who is not a member may write to this group.
    pub(in crate::state) fn authorise_watcher(
        &self,
        user: UserId,
        is_banned: impl FnOnce() -> bool,
        now: TimeMs,
    ) -> Result<(), Refusal> {
        let settings = self.settings.as_ref().filter(|_| self.lets_watchers_post() && is_valid_user_id(user));
        let settings = settings.ok_or(Refusal::NotMember)?;
        if is_banned() { Err(Refusal::Banned) } else { settings.check_may_write(user, Role::Member, now) }
    }

    /// Whether the group is open to users, and has been since the record `seq`.
    pub(in crate::state) fn is_open_at(&self, seq: SeqId) -> bool {
        self.room().and_then(|room| room.open_since(Audience::Users)).is_some_and(|first| first <= seq)
    }

    /// Closes the room at the newest record, if that has dissolved the group or removed its last member.
    pub(super) fn close_room_without_moderator(&mut self) {
        let is_empty = self.group.as_ref().is_some_and(|group| group.member_count == 0);
        let must_close = |settings: &&mut Arc<GroupSettings>| {
            settings.room.watching() != Watching::Nobody && (is_empty || settings.is_dissolved)
        };
        if let Some(settings) = self.settings.as_mut().filter(must_close).map(Arc::make_mut) {
            let closed = RoomSet::new(Some(Watching::Nobody), None);
            settings.room = settings.room.updated(closed, (self.last_seq, self.last_time));
        }
    }
}

impl RoomEdit {
    /// The hash of this request, which distinguishes a retry from a different request with the same id.
    pub(in crate::state) fn hash(&self) -> BodyHash {
        Send::hash_of(RecordKind::GROUP_EDITED, &self.set.encode())
    }
}
