//! Applies the steps of a plain import, which add to accounts and conversations that may be in use.
//!
//! Invariants:
//!
//! - An imported record is never stored with an earlier time than the record before it, because retention and the
//!   lookup of retries rely on that order. Its original time is part of its message id.
//! - Nothing that users have done here is overridden: a banned user does not join, an unread message stays
//!   unread, and a password or nickname that was set here is not replaced.
//! - No system log gets a record.

use std::sync::Arc;

use bytes::Bytes;
use logstore::id::{ConnectionId, ConversationId, ConversationName, Ordinal, SeqId, TimeMs, UserId};
use logstore::{BodyPlace, RecordKind};

use super::engine::apply::{ValidatedRecord, append};
use super::group::membership::empty_group;
use super::message::send::UNSEALED_RECORD_OVERHEAD_BYTES;
use super::{MEMBERS_MAX, ShardState};
use crate::command::batch::PLAIN_MESSAGE_HEADER_LEN;
use crate::row::{
    Contact, EditBody, Friendship, GroupRow, Interval, MediaRow, MembershipBody, MessageKey, Role, is_valid_user_id,
};
use crate::{
    Applied, CursorMove, GroupEdit, GroupEdited, Level, Outcome, PlainContent, PlainRecord, PlainStep, Refusal, Send,
};

impl ShardState {
    pub(super) fn apply_plain_step(&mut self, step: PlainStep, offset: u32, out: &mut Applied) -> Result<(), Refusal> {
        let now = self.own.time;
        match step {
            PlainStep::Record(record) => return self.import_plain_record(record, offset, out),
            PlainStep::Read { conversation, user, seq, ordinal, passes } => {
                self.import_read_position(conversation, user, (seq, ordinal), passes, out)?;
            }
            PlainStep::Open { user, peer } => drop(self.open_direct(user, peer, out)?),
            PlainStep::Friend { user, peer, is_friend } => self.import_into_contact(user, peer, out, |contact| {
                let becomes = if is_friend { Friendship::Friends } else { Friendship::Nothing };
                if contact.friendship != becomes {
                    (contact.friendship, contact.since, contact.greeting) = (becomes, now, String::new());
                }
            })?,
            PlainStep::Block { user, peer } => {
                self.import_into_contact(user, peer, out, |contact| contact.is_blocked = true)?;
            }
            PlainStep::Nickname { user, nickname } => {
                check_unset_or_equal(&self.account(user)?.person().profile.nickname, &nickname)?;
                self.account_mut(user)?.person_mut().profile.nickname = nickname;
            }
            PlainStep::ReplaceNickname { user, old, nickname } => {
                if ![&old, &nickname].contains(&&self.account(user)?.person().profile.nickname) {
                    return Err(Refusal::NotAllowed);
                }
                self.account_mut(user)?.person_mut().profile.nickname = nickname;
            }
            PlainStep::Password { user, password_phc } => self.import_password(user, password_phc)?,
            PlainStep::Upload { media, owner, about, place, until } => {
                self.account(owner)?;
                if media.home() != ConversationId::system(owner).bucket() {
                    return Err(Refusal::ImportMisfit);
                }
                if self.tables.media.get(&media).is_none() {
                    let about = Arc::new(about);
                    self.tables
                        .media
                        .insert(media, MediaRow { owner, about, place, until, idle_since: now, ..MediaRow::default() });
                }
            }
        }
        self.force_next_segment_write();
        Ok(())
    }

    fn import_password(&mut self, user: UserId, password_phc: String) -> Result<(), Refusal> {
        let row = self.account(user)?;
        if row.person().bots.bot().is_some() {
            return Err(Refusal::NotAllowed);
        }
        // Any sign-in or change of the password here would have left an argon2id hash.
        if self.own.level < Level::ELEVENTH || row.password_phc.starts_with("$argon2id$") {
            check_unset_or_equal(&row.password_phc, &password_phc)?;
        }
        self.account_mut(user)?.password_phc = password_phc;
        Ok(())
    }

    /// Changes a contact without notifying anyone, and updates the permissions of the two users' 1:1 conversation.
    pub(super) fn import_into_contact(
        &mut self,
        user: UserId,
        peer: UserId,
        out: &mut Applied,
        change: impl FnOnce(&mut Contact),
    ) -> Result<(), Refusal> {
        if user == peer || !is_valid_user_id(peer) {
            return Err(Refusal::NoSuchUser);
        }
        let now = self.own.time;
        if !self.account(user)?.person().contact_limits_allow(peer, Friendship::Friends, now, self.level()) {
            return Err(Refusal::LimitReached);
        }
        self.check_room(self.target(ConversationId::direct(user, peer))?)?;
        change(self.account_mut(user)?.person_mut().contact_mut(peer, now, out.index).ok_or(Refusal::LimitReached)?);
        self.resend_direct_write_permissions(user, peer, out);
        Ok(())
    }

    fn import_read_position(
        &mut self,
        conversation: ConversationId,
        user: UserId,
        position: (SeqId, Ordinal),
        passes: SeqId,
        out: &mut Applied,
    ) -> Result<(), Refusal> {
        let row = self.conversation(conversation).ok_or(Refusal::NoSuchConversation)?;
        let member = self.member(conversation, user).ok_or(Refusal::NotMember)?;
        if member.read < passes && member.intervals.last().is_some_and(|latest| latest.join <= passes) {
            return Err(Refusal::NotAllowed);
        }
        let reach = member.last_visible_seq(row);
        let (read, read_ordinal) = if position.0 > reach { (reach, member.left_at.0) } else { position };
        self.move_cursors(&[CursorMove { conversation, user, delivered: read, read, read_ordinal }], out);
        Ok(())
    }

    fn import_plain_record(&mut self, record: PlainRecord, offset: u32, out: &mut Applied) -> Result<(), Refusal> {
        let key = MessageKey { conversation: record.conversation, sender: record.sender, id: record.id };
        let (sent_at, import_key) = record.id.import_parts().ok_or(Refusal::ImportMisfit)?;
        self.check_plain_record(&key, &record)?;
        let before = self.conversation(key.conversation).filter(|row| row.last_seq > SeqId(0));
        let time = sent_at.max(before.map_or(TimeMs(0), |row| row.last_time)).min(self.own.time);
        // The code that appends records dates them by these two fields.
        let now = (std::mem::replace(&mut self.own.time, time), std::mem::replace(&mut out.time, time));
        let appended = self.append_plain_content(&key, record.content, offset, out);
        (self.own.time, out.time) = now;
        appended?;
        let row = self.tables.conversations.get_mut(&key.conversation).expect("a record was just appended");
        row.optional_state_mut().last_imported_key = import_key;
        Ok(())
    }

    fn check_plain_record(&self, key: &MessageKey, record: &PlainRecord) -> Result<(), Refusal> {
        self.check_not_hidden_by_import(key.conversation)?;
        let row = self.conversation(key.conversation);
        let (last_key, next) = row.map_or((0, SeqId(1)), |row| (row.last_imported_key(), row.last_seq.next()));
        if record.follows != last_key || ![SeqId(0), next].contains(&record.seq) {
            return Err(Refusal::Retry);
        }
        row.map_or(Ok(()), |row| row.check_not_encrypted())?;
        let creates = matches!(record.content, PlainContent::Create { .. });
        match (key.conversation.name(), row) {
            (Some(ConversationName::Group(_)), None) if creates => {}
            (_, Some(_)) if creates => return Err(Refusal::NotEmpty),
            (_, Some(row)) if row.settings.as_ref().is_some_and(|set| set.is_dissolved) => {
                return Err(Refusal::Dissolved);
            }
            (Some(ConversationName::Group(_)), Some(_)) => {}
            (Some(ConversationName::Direct(..)), Some(row)) if row.direct.is_some_and(|direct| direct.is_open()) => {}
            _ => return Err(Refusal::NoSuchConversation),
        }
        let is_by_system = matches!(record.content, PlainContent::GroupEdit(_));
        if is_valid_user_id(key.sender) == is_by_system || !key.is_possible(self.own.level) {
            return Err(Refusal::NotMember);
        }
        if self.dedup.find(key).is_some() {
            return Err(Refusal::IdempotencyConflict);
        }
        match &record.content {
            PlainContent::Create { users, .. } => self.check_joiners(key.conversation, users, 1),
            PlainContent::Join { users, .. } => {
                // A group without members has no owner, and stays empty.
                let group = row.and_then(|row| row.group.as_ref()).filter(|group| group.member_count > 0);
                self.check_joiners(key.conversation, users, group.ok_or(Refusal::NotAllowed)?.member_count)
            }
            _ => Ok(()),
        }
    }

    fn check_joiners(&self, group: ConversationId, users: &[(UserId, bool)], members: u32) -> Result<(), Refusal> {
        let users: Vec<UserId> = users.iter().map(|(user, _)| *user).collect();
        if !users.is_sorted_by(|one, next| one < next) || !users.iter().all(|user| is_valid_user_id(*user)) {
            return Err(Refusal::ImportMisfit);
        }
        if members as usize + users.len() > MEMBERS_MAX {
            return Err(Refusal::LimitReached);
        }
        let active = users.iter().filter(|user| self.member(group, **user).is_some_and(|row| row.is_active())).count();
        if active > 0 && active == users.len() {
            return Err(Refusal::NotEmpty);
        }
        // The importer has looked at these rows, so they have changed since.
        let is_outdated = active > 0 || self.check_not_banned(group, &users).is_err();
        if is_outdated || self.check_room_for_places(&users).is_err() { Err(Refusal::Retry) } else { Ok(()) }
    }

    fn append_plain_content(
        &mut self,
        key: &MessageKey,
        content: PlainContent,
        offset: u32,
        out: &mut Applied,
    ) -> Result<(), Refusal> {
        match content {
            PlainContent::Message { kind, body } => self.import_message(key, kind, &body, offset, out)?,
            PlainContent::Reaction { to, text } => {
                let body = self.import_reaction(key, to, &text)?.encode();
                let hash = Send::hash_of(RecordKind::REACTED, &body);
                self.append_generated_record(key, RecordKind::REACTED, hash, body, offset, out);
            }
            PlainContent::Create { title, users } => self.import_group(key, title, users, offset, out),
            PlainContent::Join { users, sees_from } => self.import_join(key, &users, sees_from, offset, out),
            PlainContent::Leave => self.import_leave(key, offset, out)?,
            PlainContent::Edit { seq, kind, body } => {
                self.import_edit(key, EditBody { seq, kind, content: &body }, offset, out)?
            }
            PlainContent::Recall { seq, ordinal } => self.import_recall(key, seq, ordinal, offset, out)?,
            PlainContent::GroupEdit(what) => self.import_group_edit(key, what, offset, out)?,
        }
        Ok(())
    }

    fn import_group_edit(
        &mut self,
        key: &MessageKey,
        what: GroupEdited,
        offset: u32,
        out: &mut Applied,
    ) -> Result<(), Refusal> {
        if !matches!(what, GroupEdited::Set(_) | GroupEdited::Roles { .. } | GroupEdited::Transferred(_)) {
            return Err(Refusal::ImportMisfit);
        }
        let edit = GroupEdit {
            group: key.conversation,
            actor: key.sender,
            request: key.id,
            checked_upto: 0,
            what,
            admins: Vec::new(),
        };
        match self.apply_group_edit(key, &edit, offset, out)? {
            // Without a record, the chain does not go on.
            Outcome::Done => Err(Refusal::NotEmpty),
            _ => Ok(()),
        }
    }

    fn import_message(
        &mut self,
        key: &MessageKey,
        kind: RecordKind,
        body: &Bytes,
        offset: u32,
        out: &mut Applied,
    ) -> Result<(), Refusal> {
        if !kind.is_countable() || kind == RecordKind::SIGNAL {
            return Err(Refusal::ImportMisfit);
        }
        let root = skein_model::ThreadedExtras::root_of(kind, body);
        root.map_or(Ok(()), |root| self.check_thread(key.conversation, root))?;
        let body_hash = Send::hash_of(kind, body);
        let record = ValidatedRecord {
            conversation: key.conversation,
            kind,
            sender: key.sender,
            client_msg_id: key.id,
            body_hash,
            body: BodyPlace::InEntry { offset: offset + PLAIN_MESSAGE_HEADER_LEN as u32, len: body.len() as u32 },
            origin: ConnectionId(0),
            command_offset: offset,
            made_body: None,
        };
        let row = self.tables.conversations.get_mut(&key.conversation).expect("the conversation has been checked");
        let stored = append(&mut self.own, row, record, out);
        self.dedup.remember(kind, key, &stored, body_hash);
        self.end_silence(key.conversation, key.sender);
        if let Some((root, appended)) = root.zip(out.records.last()) {
            self.add_reply(root, &appended.head);
        }
        self.unsealed_bytes += UNSEALED_RECORD_OVERHEAD_BYTES + body.len() as u64;
        Ok(())
    }

    fn import_group(
        &mut self,
        key: &MessageKey,
        name: String,
        mut users: Vec<(UserId, bool)>,
        offset: u32,
        out: &mut Applied,
    ) {
        let (owner, asked) = (key.sender, Send::hash_of(RecordKind::MEMBERSHIP, name.as_bytes()));
        let row = GroupRow { name, owner, creator: owner, request: key.id, asked, member_count: 0, created: out.time };
        self.tables.conversations.insert(key.conversation, empty_group(row, out));
        self.figures.conversations += 1;
        if let Err(position) = users.binary_search_by_key(&owner, |(user, _)| *user) {
            users.insert(position, (owner, false));
        }
        self.import_join(key, &users, SeqId(0), offset, out);
        self.set_role(key.conversation, owner, Role::Owner, out);
    }

    fn import_join(
        &mut self,
        key: &MessageKey,
        users: &[(UserId, bool)],
        sees_from: SeqId,
        offset: u32,
        out: &mut Applied,
    ) {
        let joined: Vec<UserId> = users.iter().map(|(user, _)| *user).collect();
        self.clear_bans(key.conversation, &joined);
        let seq = self.import_membership(key, MembershipBody { joined, ..MembershipBody::default() }, offset, out);
        for &(user, is_admin) in users {
            self.force_next_segment_write();
            let member = self.tables.members.get_mut(&(key.conversation, user)).expect("the user has just joined");
            member.role = if is_admin { Role::Admin } else { Role::Member };
            if member.intervals.len() == 1 && (SeqId(1)..seq).contains(&sees_from) {
                member.visible_from = sees_from;
                member.intervals.insert(0, Interval { join: sees_from, end: Some(seq) });
            }
        }
    }

    fn import_leave(&mut self, key: &MessageKey, offset: u32, out: &mut Applied) -> Result<(), Refusal> {
        let member = self.member(key.conversation, key.sender).filter(|member| member.is_active());
        let is_group = matches!(key.conversation.name(), Some(ConversationName::Group(_)));
        if member.ok_or(Refusal::NotMember)?.role == Role::Owner || !is_group {
            return Err(Refusal::NotAllowed);
        }
        self.import_membership(
            key,
            MembershipBody { left: vec![key.sender], ..MembershipBody::default() },
            offset,
            out,
        );
        Ok(())
    }

    fn import_membership(&mut self, key: &MessageKey, body: MembershipBody, offset: u32, out: &mut Applied) -> SeqId {
        let body = MembershipBody { actor: key.sender, ..body };
        let hash = Send::hash_of(RecordKind::MEMBERSHIP, &body.encode());
        self.append_membership_record(key, hash, &body, offset, out).seq
    }
}

fn check_unset_or_equal(stored: &str, imported: &str) -> Result<(), Refusal> {
    if stored.is_empty() || stored == imported { Ok(()) } else { Err(Refusal::NotAllowed) }
}
