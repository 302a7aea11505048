//! The tables `contacts` and `profiles`, and the display names of users and conversations that are derived from them.

use skein_ids::UserId;
use skein_protocol::proto;

use super::codec::{decode_column, encode_contact, encode_profile};
use super::{Store, StoreError, Tables};
use crate::request::{contact_from_wire, profile_from_wire};
use crate::{Contact, Conversation, Profile};

/// The age at which a stored profile is fetched from the server again. The server does not announce changes to other
/// users' profiles.
const PROFILE_AGE_MS_MAX: u64 = 60 * 60 * 1000;

impl Store {
    /// Lists the user's friends, friend requests and blocked users, in user id order.
    pub fn contacts(&self) -> Result<Vec<Contact>, StoreError> {
        self.read(|tables| tables.query_all("SELECT wire FROM contacts ORDER BY user", [], decode_contact))
    }

    /// Returns the stored profile of a contact, or of a user who appears in a stored conversation. `None` until the
    /// profile has been fetched from the server.
    pub fn profile(&self, user: UserId) -> Result<Option<Profile>, StoreError> {
        self.read(|tables| tables.find_profile(user))
    }

    /// The name to show for a user. It is the first of these that is set: the remark (private alias) that the signed-in
    /// user gave them, their nickname, their account name, their id.
    pub fn display_name(&self, user: UserId) -> Result<String, StoreError> {
        self.read(|tables| {
            let contact = tables.query_first(
                "SELECT wire FROM contacts WHERE user = ?1",
                (user.0.cast_signed(),),
                decode_contact,
            )?;
            let remark = contact.map(|contact| contact.remark).unwrap_or_default();
            let profile = tables.find_profile(user)?.unwrap_or_default();
            let name = [remark, profile.nickname, profile.name].into_iter().find(|name| !name.is_empty());
            Ok(name.unwrap_or_else(|| user.to_string()))
        })
    }

    /// The name to show for a conversation: the group's name, or the other user's.
    pub fn title(&self, conversation: &Conversation) -> Result<String, StoreError> {
        match conversation.peer {
            UserId(0) => Ok(conversation.title.clone()),
            peer => self.display_name(peer),
        }
    }

    pub(in crate::store) fn replace_contacts(&self, contacts: &[Contact]) -> Result<(), StoreError> {
        self.write(|tables| {
            tables.execute("DELETE FROM contacts", [])?;
            for contact in contacts {
                tables.execute(
                    "REPLACE INTO contacts VALUES (?1, ?2)",
                    (contact.user.0.cast_signed(), encode_contact(contact)),
                )?;
                tables.insert_profile_placeholder(contact.user)?;
            }
            Ok(())
        })
    }

    /// Lists at most `limit` users whose profiles are missing or old, the missing ones first.
    pub(in crate::store) fn users_with_stale_profiles(&self, limit: u32) -> Result<Vec<UserId>, StoreError> {
        let sql = "SELECT user FROM profiles WHERE read_at < ?1 ORDER BY read_at LIMIT ?2";
        self.read(|tables| {
            let fresh_from = tables.now.0.saturating_sub(PROFILE_AGE_MS_MAX);
            tables.query_all(sql, (fresh_from, limit), |row| Ok(UserId(row.get::<_, i64>(0)?.cast_unsigned())))
        })
    }

    /// Stores the server's reply to a request for the profiles of `users`. A user without a profile has been deleted.
    pub(in crate::store) fn save_profiles(&self, users: &[UserId], profiles: &[Profile]) -> Result<(), StoreError> {
        self.write(|tables| {
            users.iter().try_for_each(|&user| {
                let wire = profiles.iter().find(|profile| profile.user == user).map(encode_profile);
                tables.execute("REPLACE INTO profiles VALUES (?1, ?2, ?3)", (user.0.cast_signed(), tables.now.0, wire))
            })
        })
    }
}

impl Tables<'_> {
    /// Adds a placeholder profile for a user to whom the stored data refers, so that the client later fetches the real
    /// profile. Does nothing for user 0.
    pub(super) fn insert_profile_placeholder(&self, user: UserId) -> Result<(), StoreError> {
        self.execute("INSERT OR IGNORE INTO profiles (user) SELECT ?1 WHERE ?1 != 0", (user.0.cast_signed(),))
    }

    fn find_profile(&self, user: UserId) -> Result<Option<Profile>, StoreError> {
        self.query_first(
            "SELECT wire FROM profiles WHERE user = ?1 AND wire IS NOT NULL",
            (user.0.cast_signed(),),
            |row| decode_column(row, 0, |wire: proto::Profile| Ok(profile_from_wire(wire))),
        )
    }
}

fn decode_contact(row: &rusqlite::Row<'_>) -> rusqlite::Result<Contact> {
    decode_column(row, 0, |wire: proto::Contact| Ok(contact_from_wire(wire)))
}
