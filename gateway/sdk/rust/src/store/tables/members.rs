//! The tables `member_lists` and `members`: the members of the groups for which the application has asked.
//!
//! A list is read from the server once, and then follows the group's records. It is read again only after a hole in the
//! history.
//!
//! Invariant: applying records to a list that already includes them does no harm, once all later ones are applied too.

use rusqlite::{Row, params};
use skein_ids::{ConversationId, SeqId, UserId};
use skein_model::GroupEdited;

use super::{Store, StoreError, Tables};
use crate::{Member, Membership, Record};

const OWNER: u32 = 1;
const ADMIN: u32 = 2;
const MEMBER: u32 = 3;

impl Store {
    /// Lists a group's members: the owner, then the admins, then the others, each in the order in which they joined.
    /// Empty until [`Client::load_members`](crate::store::Client::load_members) has read them, and after the user has
    /// left the group.
    pub fn members(&self, group: ConversationId) -> Result<Vec<Member>, StoreError> {
        let sql = "SELECT user, role, join_seq_id, nickname, extra FROM members WHERE conversation = ?1 \
                   ORDER BY role, join_seq_id, user";
        self.read(|tables| tables.query_all(sql, (group.to_bytes(),), decode_member))
    }

    /// Returns a group whose stored members may have changed in a hole of its history.
    pub(in crate::store) fn group_with_stale_members(&self) -> Result<Option<ConversationId>, StoreError> {
        let sql = "SELECT conversation FROM member_lists CROSS JOIN conversations ON id = conversation \
                   WHERE last_hole > as_of ORDER BY random() LIMIT 1";
        self.read(|tables| tables.query_first(sql, [], |row| Ok(ConversationId::from_bytes(row.get(0)?))))
    }

    /// The newest record of a group that the store knows of. Members that are read later include its changes.
    pub(in crate::store) fn passed_to(&self, group: ConversationId) -> Result<SeqId, StoreError> {
        self.read(|tables| Ok(tables.find_or_new_conversation(group)?.passed_to))
    }

    /// Stores a list that was read after the record `as_of`, and applies the records that have arrived since.
    pub(in crate::store) fn save_members(
        &self,
        group: ConversationId,
        as_of: SeqId,
        members: &[Member],
    ) -> Result<(), StoreError> {
        self.write(|tables| {
            tables.forget_members(group)?;
            tables.execute("INSERT INTO member_lists VALUES (?1, ?2)", (group.to_bytes(), as_of.0))?;
            members.iter().try_for_each(|member| tables.add_member(group, member))?;
            tables.announcements_after(group, as_of)?.iter().try_for_each(|record| tables.change_members(record))
        })
    }

    pub(in crate::store) fn forget_members(&self, group: ConversationId) -> Result<(), StoreError> {
        self.write(|tables| tables.forget_members(group))
    }
}

impl Tables<'_> {
    /// Applies a record to its group's members, if they are stored.
    pub(super) fn change_members(&self, record: &Record) -> Result<(), StoreError> {
        let group = record.conversation;
        if (record.membership.is_none() && record.group.is_none()) || !self.has_members(group)? {
            return Ok(());
        }
        if let Some(change) = &record.membership {
            return self.apply_membership(group, record.seq_id, change);
        }
        match &record.group {
            Some(GroupEdited::Roles { admin, users }) => {
                let role = if *admin { ADMIN } else { MEMBER };
                users.iter().try_for_each(|&user| self.set_member_column(group, user, "role", role))
            }
            Some(GroupEdited::Transferred(owner)) => self.set_owner(group, *owner),
            Some(GroupEdited::Nicknamed { user, name }) => self.set_member_column(group, *user, "nickname", name),
            Some(GroupEdited::MemberExtra { user, extra }) => self.set_member_column(group, *user, "extra", extra),
            _ => Ok(()),
        }
    }

    fn apply_membership(&self, group: ConversationId, seq: SeqId, change: &Membership) -> Result<(), StoreError> {
        if change.left.contains(&self.user) {
            return self.forget_members(group);
        }
        for &user in &change.joined {
            let member = Member { user, role: MEMBER, join: seq, nickname: String::new(), extra: String::new() };
            self.add_member(group, &member)?;
        }
        for user in &change.left {
            let sql = "DELETE FROM members WHERE conversation = ?1 AND user = ?2 AND join_seq_id <= ?3";
            self.execute(sql, (group.to_bytes(), user.0.cast_signed(), seq.0))?;
        }
        if change.owner != UserId(0) {
            self.set_owner(group, change.owner)?;
        }
        self.changed().members.insert(group);
        Ok(())
    }

    /// Adds a member, unless the list has them already.
    fn add_member(&self, group: ConversationId, member: &Member) -> Result<(), StoreError> {
        let Member { user, role, join, nickname, extra } = member;
        self.execute(
            "INSERT OR IGNORE INTO members VALUES (?1, ?2, ?3, ?4, ?5, ?6)",
            params![group.to_bytes(), user.0.cast_signed(), role, join.0, nickname, extra],
        )?;
        self.want_profile(*user, 0)
    }

    /// Makes `owner` the owner, and the previous owner an admin.
    fn set_owner(&self, group: ConversationId, owner: UserId) -> Result<(), StoreError> {
        let sql = "UPDATE members SET role = ?3 WHERE conversation = ?1 AND role = ?2";
        self.execute(sql, (group.to_bytes(), OWNER, ADMIN))?;
        self.set_member_column(group, owner, "role", OWNER)
    }

    fn set_member_column(
        &self,
        group: ConversationId,
        user: UserId,
        column: &'static str,
        value: impl rusqlite::ToSql,
    ) -> Result<(), StoreError> {
        self.changed().members.insert(group);
        let sql = format!("UPDATE members SET {column} = ?3 WHERE conversation = ?1 AND user = ?2");
        self.execute(&sql, (group.to_bytes(), user.0.cast_signed(), value))
    }

    fn forget_members(&self, group: ConversationId) -> Result<(), StoreError> {
        self.changed().members.insert(group);
        self.execute("DELETE FROM members WHERE conversation = ?1", (group.to_bytes(),))?;
        self.execute("DELETE FROM member_lists WHERE conversation = ?1", (group.to_bytes(),))
    }

    fn has_members(&self, group: ConversationId) -> Result<bool, StoreError> {
        let sql = "SELECT 1 FROM member_lists WHERE conversation = ?1";
        Ok(self.query_first(sql, (group.to_bytes(),), |_| Ok(()))?.is_some())
    }
}

fn decode_member(row: &Row<'_>) -> rusqlite::Result<Member> {
    Ok(Member {
        user: UserId(row.get::<_, i64>(0)?.cast_unsigned()),
        role: row.get(1)?,
        join: SeqId(row.get(2)?),
        nickname: row.get(3)?,
        extra: row.get(4)?,
    })
}
