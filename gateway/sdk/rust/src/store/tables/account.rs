//! Stores which user the local store belongs to, the offset of the server's clock, and the session cursor (the sync
//! position).

use std::sync::atomic::Ordering;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use rusqlite::Connection as Database;
use skein_ids::{ConversationId, TimeMs, UserId};

use super::{Store, StoreError, Tables, repeat_after_repair};
use crate::{MessageClock, Progress, Step, User};

/// The person who uses the application now, as far as it knows them without asking the server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PresentUser {
    /// 0 if unknown.
    id: UserId,
    /// Empty if unknown.
    name: String,
}

impl PresentUser {
    /// Names the user by their id.
    pub fn with_id(id: UserId) -> PresentUser {
        PresentUser { id, name: String::new() }
    }

    /// Names the user by their account name, in any case. Prefer the id if a deleted account's name can be taken again.
    pub fn with_name(name: impl Into<String>) -> PresentUser {
        PresentUser { id: UserId(0), name: name.into() }
    }

    fn is_nobody(&self) -> bool {
        self.id == UserId(0) && self.name.is_empty()
    }

    fn is_known_to_be(&self, other: &PresentUser) -> bool {
        if self.id != UserId(0) && other.id != UserId(0) {
            return self.id == other.id;
        }
        !self.name.is_empty() && self.name.to_lowercase() == other.name.to_lowercase()
    }
}

impl From<User> for PresentUser {
    fn from(User { id, name }: User) -> PresentUser {
        PresentUser { id, name }
    }
}

impl Store {
    /// Makes `user` the store's owner, and empties it if it had another. Call this before showing the store or starting
    /// a client, if people can share the device. It works offline. A client whose tokens are another user's then stops
    /// with [`StoreError::OtherUser`].
    pub fn claim(&self, user: &PresentUser) -> Result<(), StoreError> {
        if self.read(|tables| tables.owner_other_than(user))?.is_some() {
            self.clear()?;
        }
        let sql = "UPDATE account SET user = iif(user = 0, ?1, user), name = iif(name = '', ?2, name), session_end = 0";
        self.open.is_account_deleted.store(false, Ordering::Relaxed);
        repeat_after_repair(|| self.write(|tables| tables.execute(sql, (user.id.0, &user.name))))
    }

    /// The user whose data this is, or `None` while their id is not known.
    pub fn user(&self) -> Result<Option<User>, StoreError> {
        self.read(|tables| tables.owner())
    }

    /// Like [`Store::user`], but fails with [`StoreError::SignedOut`] if the store was emptied after its client started.
    pub(in crate::store) fn user_unless_emptied(&self) -> Result<Option<User>, StoreError> {
        self.read(|tables| if tables.generations_behind == 0 { tables.owner() } else { Err(StoreError::SignedOut) })
    }

    /// Whether this store's client has stopped because the account was deleted. Nobody can send its queue, so show that
    /// to the user now. It is deleted when the store's last clone is dropped, or else when the file is opened again.
    pub fn is_account_deleted(&self) -> bool {
        self.open.is_account_deleted.load(Ordering::Relaxed)
    }

    /// The server's clock as of the last connection, for creating message ids while offline.
    pub fn clock(&self) -> Result<MessageClock, StoreError> {
        self.read(|tables| Ok(read_user_and_clock(tables.database)?.1))
    }

    /// The session cursor and each conversation's highest seq_id: the position from which a session resumes.
    pub fn progress(&self) -> Result<Progress, StoreError> {
        self.read(|tables| {
            let history = tables.query_first("SELECT lower(hex(history)) FROM account", [], |row| row.get(0))?;
            let steps: Vec<(u32, u64)> = tables.query_all("SELECT slot, step FROM cursor", [], |row| {
                Ok((row.get(0)?, u64::from_be_bytes(row.get(1)?)))
            })?;
            let highest: Vec<(String, u64)> =
                tables.query_all("SELECT id, highest FROM conversations WHERE highest > 0", [], |row| {
                    Ok((ConversationId::from_bytes(row.get(0)?).to_string(), row.get(1)?))
                })?;
            Ok(Progress {
                history: history.unwrap_or_default(),
                steps: steps.into_iter().collect(),
                conversations: highest.into_iter().collect(),
            })
        })
    }

    /// Whether the stored data belongs to another history than the server's.
    pub(in crate::store) fn is_restored(&self, history: &[u8]) -> Result<bool, StoreError> {
        self.read(|tables| tables.is_restored(history))
    }

    /// A number that changes whenever damage empties the store, in any process.
    pub(in crate::store) fn repair_id(&self) -> Result<i64, StoreError> {
        self.read(|tables| Ok(read_repair_id(tables.database)?))
    }

    pub(in crate::store) fn save_clock(&self, clock: MessageClock) -> Result<(), StoreError> {
        let now = SystemTime::now();
        let readings = (clock.server_time(now).0, MessageClock::default().server_time(now).0);
        self.write(|tables| tables.execute("UPDATE account SET server_time = ?1, local_time = ?2", readings))
    }
}

impl Tables<'_> {
    /// Makes `user` the owner of a new store, or of one whose session has ended. Fails if it has another owner.
    pub(super) fn set_store_owner(&mut self, user: &User, history: &[u8]) -> Result<(), StoreError> {
        if let Some(PresentUser { id, name }) = self.owner_other_than(&user.clone().into())? {
            if self.session_end()? == 0 {
                return Err(StoreError::OtherUser { owner: User { id, name }, signed_in: user.clone() });
            }
            self.database.execute_batch("DELETE FROM queue; DELETE FROM unconfirmed; DELETE FROM encrypted")?;
            self.count_removal()?;
            self.changed().everything = true;
        }
        self.user = user.id;
        self.execute(
            "UPDATE account SET user = ?1, name = ?2, session_end = 0, history = iif(history = x'', ?3, history)",
            (user.id.0, &user.name, history),
        )?;
        self.want_profile(user.id, self.now.0)
    }

    pub(super) fn advance_cursor(&self, step: Step) -> Result<(), StoreError> {
        self.execute(
            "INSERT INTO cursor VALUES (?1, ?2) ON CONFLICT DO UPDATE SET step = max(step, excluded.step)",
            (step.slot, step.value.to_be_bytes()),
        )
    }

    /// Stores `history`, the id of the server's data timeline (which changes after a restore), and clears the session
    /// cursor. Returns false, and changes nothing, if the cursor already belongs to that timeline.
    pub(super) fn reset_cursor_if_history_id_changed(&self, history: &[u8]) -> Result<bool, StoreError> {
        let is_new = self.database.execute("UPDATE account SET history = ?1 WHERE history != ?1", (history,))? > 0;
        if is_new {
            self.execute("DELETE FROM cursor", [])?;
        }
        Ok(is_new)
    }

    /// Whether the server's history id is known, and is another than the stored one.
    pub(super) fn is_restored(&self, history: &[u8]) -> Result<bool, StoreError> {
        let sql = "SELECT history != ?1 AND history != x'' AND ?1 != x'' FROM account";
        Ok(self.database.query_row(sql, (history,), |row| row.get(0))?)
    }

    /// Returns the store's owner, unless it has none or that is `user`.
    fn owner_other_than(&self, user: &PresentUser) -> Result<Option<PresentUser>, StoreError> {
        let decode = |row: &rusqlite::Row<'_>| Ok(PresentUser { id: UserId(row.get(0)?), name: row.get(1)? });
        let owner = self.query_first("SELECT user, name FROM account", [], decode)?;
        Ok(owner.filter(|owner| !owner.is_nobody() && !owner.is_known_to_be(user)))
    }

    fn owner(&self) -> Result<Option<User>, StoreError> {
        self.query_first("SELECT user, name FROM account WHERE user != 0", [], |row| {
            Ok(User { id: UserId(row.get(0)?), name: row.get(1)? })
        })
    }
}

pub(super) fn read_repair_id(database: &Database) -> rusqlite::Result<i64> {
    database.query_row("SELECT repair_id FROM account", [], |row| row.get(0))
}

pub(super) fn read_user_and_clock(database: &Database) -> rusqlite::Result<(UserId, MessageClock)> {
    database.query_row("SELECT user, server_time, local_time FROM account", [], |row| {
        let local_time = UNIX_EPOCH + Duration::from_millis(row.get(2)?);
        Ok((UserId(row.get(0)?), MessageClock::new(TimeMs(row.get(1)?), local_time)))
    })
}
