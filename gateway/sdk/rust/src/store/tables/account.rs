//! Stores which user the local store belongs to, the offset of the server's clock, and the session cursor (the sync
//! position).

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use rusqlite::Connection as Database;
use skein_ids::{ConversationId, TimeMs, UserId};

use super::{Store, StoreError, Tables};
use crate::{MessageClock, Progress, Step, User};

impl Store {
    /// The user whose data this is, or `None` before the first connection.
    pub fn user(&self) -> Result<Option<User>, StoreError> {
        self.read(|tables| tables.owner())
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

    pub(in crate::store) fn save_clock(&self, clock: MessageClock) -> Result<(), StoreError> {
        let now = SystemTime::now();
        let readings = (clock.server_time(now).0, MessageClock::default().server_time(now).0);
        self.write(|tables| tables.execute("UPDATE account SET server_time = ?1, local_time = ?2", readings))
    }
}

impl Tables<'_> {
    /// Makes `user` the owner of a new store. Fails if the store has another owner.
    pub(super) fn set_store_owner(&mut self, user: &User, history: &[u8]) -> Result<(), StoreError> {
        if let Some(owner) = self.owner()?.filter(|owner| owner.id != user.id) {
            return Err(StoreError::OtherUser { owner, signed_in: user.clone() });
        }
        self.user = user.id;
        self.execute(
            "UPDATE account SET user = ?1, name = ?2, history = iif(history = x'', ?3, history)",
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

    fn owner(&self) -> Result<Option<User>, StoreError> {
        self.query_first("SELECT user, name FROM account WHERE user != 0", [], |row| {
            Ok(User { id: UserId(row.get(0)?), name: row.get(1)? })
        })
    }
}

pub(super) fn read_user_and_clock(database: &Database) -> rusqlite::Result<(UserId, MessageClock)> {
    database.query_row("SELECT user, server_time, local_time FROM account", [], |row| {
        let local_time = UNIX_EPOCH + Duration::from_millis(row.get(2)?);
        Ok((UserId(row.get(0)?), MessageClock::new(TimeMs(row.get(1)?), local_time)))
    })
}
