//! Lists a shard's accounts in order of id, a page at a time.
//!
//! Invariant: a page includes every account in its range that existed when it was requested, even if rows move from
//! memory to segment files meanwhile. This holds because memory is scanned first, and a row leaves memory only once it
//! is in a segment file.

use logstore::id::UserId;

use crate::shard::Shard;
use crate::state::{Key, ShardState};
use crate::store::Scanned;
use crate::{Error, Result, runtime};

/// A page of a shard's account ids, including those of deleted accounts.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct AccountIds {
    /// The ids, in ascending order.
    pub users: Vec<UserId>,
    /// The cursor for the next page. `None` if there are no more accounts.
    pub next_after: Option<UserId>,
}

impl AccountIds {
    /// Drops all but the `count` lowest ids, and sorts the ids that remain.
    fn keep_lowest_ids(mut self, count: usize) -> AccountIds {
        if self.users.len() > count {
            self.users.select_nth_unstable(count);
            self.users.truncate(count);
            self.next_after = self.users.iter().max().copied();
        }
        self.users.sort_unstable();
        self
    }

    /// Merges two pages of account ids that were both read starting after the same id. The merged page ends where the
    /// first of the two pages to end does, and higher ids are dropped.
    pub fn merge(mut self, other: AccountIds) -> AccountIds {
        let next_after = self.next_after.into_iter().chain(other.next_after).min();
        self.users.extend(other.users);
        self.users.retain(|user| next_after.is_none_or(|last| *user <= last));
        self.users.sort_unstable();
        self.users.dedup();
        AccountIds { users: self.users, next_after }
    }
}

impl Shard {
    /// Lists up to `count` of this shard's accounts whose ids are above `after`. `count` must not be 0.
    pub async fn accounts_after(&self, after: UserId, count: usize) -> Result<AccountIds> {
        let scan_memory = |state: &ShardState| {
            let users = state.accounts_in_memory().filter(|user| *user > after).collect();
            (AccountIds { users, next_after: None }, state.is_whole())
        };
        let (in_memory, is_whole) = self.read(|state, _| scan_memory(state));
        let in_memory = in_memory.keep_lowest_ids(count);
        if is_whole {
            return Ok(in_memory);
        }
        Ok(in_memory.merge(self.sealed_accounts_after(after, count).await?).keep_lowest_ids(count))
    }

    async fn sealed_accounts_after(&self, after: UserId, count: usize) -> Result<AccountIds> {
        let (shard, source) = (self.id(), self.core.prefetcher().source().clone());
        let scan = move || {
            let from = Key::User(after).encode();
            source.scan(&from[..1], Some(&from), count)
        };
        let scanned = runtime::blocking(scan).await.and_then(|scanned| scanned);
        let Scanned { rows, next_after } = scanned.map_err(|source| Error::SealedState { shard, source })?;
        let user_of = |key: &Key| if let Key::User(user) = key { Some(*user) } else { None };
        let next_after = next_after.and_then(|last| Key::decode(&last).ok()).as_ref().and_then(user_of);
        Ok(AccountIds { users: rows.iter().filter_map(|(key, _)| user_of(key)).collect(), next_after })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn page(users: &[u64], next_after: Option<u64>) -> AccountIds {
        AccountIds { users: users.iter().copied().map(UserId).collect(), next_after: next_after.map(UserId) }
    }

    #[test]
    fn a_merged_page_ends_where_either_source_may_have_more() {
        assert_eq!(page(&[1, 4, 9], None).merge(page(&[2, 4, 5], Some(5))), page(&[1, 2, 4, 5], Some(5)));
        assert_eq!(page(&[1, 3], Some(3)).merge(page(&[2, 8], Some(8))), page(&[1, 2, 3], Some(3)));
        assert_eq!(page(&[7], None).merge(page(&[2], None)), page(&[2, 7], None));
    }

    #[test]
    fn a_shortened_page_continues_after_its_last_id() {
        assert_eq!(page(&[9, 1, 4], None).keep_lowest_ids(2), page(&[1, 4], Some(4)));
        assert_eq!(page(&[9, 1], None).keep_lowest_ids(2), page(&[1, 9], None));
    }
}
