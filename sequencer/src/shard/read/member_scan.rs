//! Member scan: lists, in batches, every user who has a member row in a shard.
//!
//! Invariant: every user who had a member row when the scan began is found, even if rows are written to segment files
//! and evicted meanwhile. Memory is scanned first, and a row leaves memory only once it is in a segment file.

use std::sync::Arc;

use bytes::Bytes;
use logstore::id::{ConversationId, UserId};

use crate::shard::Shard;
use crate::shard::core::ShardCore;
use crate::state::Key;
use crate::{Error, Result, runtime};

/// Approximate number of users returned per batch.
const USERS_PER_BATCH: usize = 1024;
/// Maximum number of hash classes scanned per batch. A class is a group of users, selected by the hash of their id.
/// Scanning a class examines a few hundred users, even if few of them belong to it.
const USER_HASH_PARTITIONS_PER_BATCH: usize = 32;

/// The state of an unfinished scan over a conversation's members.
pub struct MemberScan {
    core: Arc<ShardCore>,
    next: ScanPhase,
}

enum ScanPhase {
    /// Scan the member rows in memory, starting at this hash class (a group of users by the hash of their id).
    Memory(usize),
    /// Scan the member rows in segment files, starting after this key.
    Sealed(Option<Bytes>),
    Done,
}

impl Shard {
    /// Starts a scan of all users who are members of a conversation in this shard.
    pub fn survey(&self) -> MemberScan {
        MemberScan { core: self.core.clone(), next: ScanPhase::Memory(0) }
    }
}

impl MemberScan {
    /// The next batch of users, which may repeat earlier users. `None` at the end. Fails if the rows in segment files
    /// cannot be read.
    pub async fn next(&mut self) -> Result<Option<Vec<UserId>>> {
        let (users, next) = match &self.next {
            ScanPhase::Memory(class) => self.scan_memory(*class),
            ScanPhase::Sealed(after) => self.scan_segments(after.clone()).await?,
            ScanPhase::Done => return Ok(None),
        };
        self.next = next;
        Ok(Some(users))
    }

    fn scan_memory(&self, first: usize) -> (Vec<UserId>, ScanPhase) {
        let (state, mut users, mut class) = (&self.core.read().0, Vec::new(), first);
        while users.len() < USERS_PER_BATCH && class < first + USER_HASH_PARTITIONS_PER_BATCH {
            match state.users_in_index_partition(class) {
                Some(found) => users.extend(found),
                None => return (users, if state.is_whole() { ScanPhase::Done } else { ScanPhase::Sealed(None) }),
            }
            class += 1;
        }
        (users, ScanPhase::Memory(class))
    }

    async fn scan_segments(&self, after: Option<Bytes>) -> Result<(Vec<UserId>, ScanPhase)> {
        let (shard, source) = (self.core.shard(), self.core.prefetcher().source().clone());
        let any = Key::Place(UserId(0), ConversationId(0)).encode();
        let prefix = any.len() - size_of::<UserId>() - size_of::<ConversationId>();
        let read = runtime::blocking(move || source.scan(&any[..prefix], after.as_deref(), USERS_PER_BATCH)).await;
        let read = read.and_then(|read| read).map_err(|source| Error::SealedState { shard, source })?;
        let users = read.rows.into_iter().filter_map(|(key, _)| match key {
            Key::Place(user, _) => Some(user),
            _ => None,
        });
        Ok((users.collect(), read.next_after.map_or(ScanPhase::Done, |after| ScanPhase::Sealed(Some(after)))))
    }
}
