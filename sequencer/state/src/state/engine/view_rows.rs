//! Loads from disk the rows that a state view needed but did not find in memory.

use std::io;

use logstore::id::{ConversationId, UserId};

use super::row::Row;
use super::source::StateSource;
use crate::state::{Brought, Key, MemberRangeRequest, Missing, StoredMembersPage};

/// Number of on-disk state rows read per batch.
const ROWS_PER_SCAN: usize = 1024;

impl Brought {
    /// Loads from disk the rows that a read did not find in memory. May block, so do not call it on an async worker.
    pub fn bring(&mut self, missing: Missing, below: &dyn StateSource) -> io::Result<()> {
        // Read the number of the newest generation on disk (a generation is the entries between two `Seal` commands)
        // before loading any row. Every row loaded afterwards is then at least as new as that generation.
        let as_of = below.generation();
        let is_empty =
            self.rows.is_empty() && self.places.is_empty() && self.members.is_empty() && self.bans.is_empty();
        self.as_of = if is_empty { as_of } else { self.as_of.min(as_of) };
        for user in missing.places {
            self.load_memberships(user, below)?;
        }
        for run in missing.members {
            let page = self.load_range(run, Key::Member, below)?;
            self.members.insert(run, page);
        }
        for run in missing.bans {
            let page = self.load_range(run, Key::Ban, below)?;
            self.bans.insert(run, page);
        }
        for key in missing.rows {
            if !self.rows.contains_key(&key) {
                let row = below.load(&key)?;
                self.rows.insert(key, row);
            }
        }
        Ok(())
    }

    fn load_memberships(&mut self, user: UserId, below: &dyn StateSource) -> io::Result<()> {
        let prefix = Key::Place(user, ConversationId(0)).encode();
        let prefix = &prefix[..prefix.len() - size_of::<ConversationId>()];
        let (mut places, mut after) = (Vec::new(), None);
        loop {
            let run = below.scan(prefix, after.as_deref(), ROWS_PER_SCAN)?;
            places.extend(run.rows.iter().filter_map(|(key, _)| match key {
                Key::Place(_, conversation) => Some(*conversation),
                _ => None,
            }));
            after = match run.next_after {
                Some(after) => Some(after),
                None => break,
            };
        }
        self.places.insert(user, places);
        Ok(())
    }

    /// Loads a range of a table whose keys, made by `key_of`, are a group and a user.
    fn load_range(
        &mut self,
        run: MemberRangeRequest,
        key_of: fn(ConversationId, UserId) -> Key,
        below: &dyn StateSource,
    ) -> io::Result<StoredMembersPage> {
        let MemberRangeRequest { group, after, rows_max } = run;
        let from = key_of(group, after).encode();
        let prefix = &from[..from.len() - size_of::<UserId>()];
        let read = below.scan(prefix, Some(&from), rows_max)?;
        let upto = read.next_after.as_deref().map(|last| match Key::decode(last) {
            Ok(Key::Member(_, user) | Key::Ban(_, user)) => user,
            _ => after,
        });
        let mut users = Vec::with_capacity(read.rows.len());
        for (key, row) in read.rows {
            if let (&Key::Member(_, user), Row::Member(_)) | (&Key::Ban(_, user), Row::Ban(_)) = (&key, &row) {
                users.push(user);
                self.rows.insert(key, Some(row));
            }
        }
        Ok(StoredMembersPage { users, upto })
    }
}
