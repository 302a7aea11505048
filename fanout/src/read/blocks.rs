//! Looks up the users that a user has blocked, for reads on shards other than the one that holds the user's account.
//!
//! The state row of a 1:1 conversation records whether its users have blocked each other, but a group's row does not.
//! In a group, blocks are therefore applied by reading the blocking user's account. Accounts on other nodes cost one call
//! per node, which returns only their block lists.
//!
//! Invariant: if an account cannot be read, it is never treated as having an empty block list. Each caller decides how
//! to handle the missing list.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::{join, join_all};
use hashbrown::HashMap;
use logstore::id::{ConversationId, ShardId, UserId};
use prost::Message;
use sequencer::state::{Person, StateView};
use sequencer::{Sequencer, Shard, ShardHandle};

use crate::RequestError;
use crate::query::{self, Answer, Query, QueryKind};

/// How long live delivery waits for block lists from other nodes. A shard's deliveries wait for these reads, and must
/// not stall because another shard is unreachable.
const LIVE_REMOTE_TIMEOUT: Duration = Duration::from_secs(1);
/// How long after a split live delivery waits for the children to open, so that blocks also hold during the pause.
const CHILD_OPENING_TIMEOUT: Duration = Duration::from_secs(3);
/// The most accounts of one shard that a lookup reads from disk, because deliveries wait for it.
const ACCOUNTS_FROM_DISK_MAX: usize = 1024;

/// The users that one user has blocked.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) enum BlockedUsers {
    #[default]
    Nobody,
    /// The contact list of a local account, which is shared instead of copied.
    Contacts(Arc<Person>),
    /// The ids that another node has returned, in ascending order.
    Listed(Arc<[UserId]>),
}

impl BlockedUsers {
    /// Whether the user has blocked `other`.
    pub fn has(&self, other: UserId) -> bool {
        match self {
            BlockedUsers::Nobody => false,
            BlockedUsers::Contacts(person) => person.blocks(other),
            BlockedUsers::Listed(users) => users.binary_search(&other).is_ok(),
        }
    }

    /// Whether the user has blocked `other` or their owner. Unlike `has`, this covers a bot that is newer than the block
    /// and has sent the user no request, at the cost of reading its account.
    pub async fn covers(&self, sequencer: &Sequencer, other: UserId) -> Result<bool, RequestError> {
        if self.has(other) || self.to_vec().is_empty() {
            return Ok(self.has(other));
        }
        let owner = |state: &StateView<'_>| Some(state.user(other)?.person().bots.bot()?.owner);
        let owner = sequencer.owner_of(ConversationId::system(other)).look(owner).await?;
        Ok(owner.is_some_and(|owner| self.has(owner)))
    }

    /// The blocked users, in ascending order.
    pub fn to_vec(&self) -> Vec<UserId> {
        match self {
            BlockedUsers::Nobody => Vec::new(),
            BlockedUsers::Contacts(person) => {
                let users = person.contacts.iter().filter(|(_, contact)| contact.is_blocked).map(|(user, _)| user);
                BTreeSet::from_iter(users.chain(person.blocked_bots.keys()).copied()).into_iter().collect()
            }
            BlockedUsers::Listed(users) => users.to_vec(),
        }
    }

    /// Reads a user's block list from the state of the shard that holds their account.
    pub fn of(state: &StateView<'_>, user: UserId) -> BlockedUsers {
        state.user(user).and_then(|row| row.person.clone()).map_or(BlockedUsers::Nobody, BlockedUsers::Contacts)
    }

    /// Reads a user's block list without waiting. `None` if their account is not in this node's memory.
    pub fn in_memory(sequencer: &Sequencer, user: UserId) -> Option<BlockedUsers> {
        account_shard(sequencer, user).look_in_memory(|state| BlockedUsers::of(state, user))
    }

    /// Reads a user's block list. `None` if their account cannot be read.
    pub async fn load(sequencer: &Sequencer, user: UserId) -> Option<BlockedUsers> {
        match BlockedUsers::in_memory(sequencer, user) {
            Some(blocks) => Some(blocks),
            None => load_from_homes(sequencer, &[user], None).await.remove(&user),
        }
    }

    /// Reads the block lists of several users for live delivery, with one read per shard that holds any of their
    /// accounts. Omits users whose accounts cannot be read or exceed [`ACCOUNTS_FROM_DISK_MAX`], and all accounts on other
    /// nodes if one of those nodes does not answer within [`LIVE_REMOTE_TIMEOUT`].
    pub async fn load_all(sequencer: &Sequencer, users: &[UserId]) -> HashMap<UserId, BlockedUsers> {
        load_from_homes(sequencer, users, Some(LIVE_REMOTE_TIMEOUT)).await
    }
}

async fn load_from_homes(
    sequencer: &Sequencer,
    users: &[UserId],
    remote_timeout: Option<Duration>,
) -> HashMap<UserId, BlockedUsers> {
    let load = || load_from_live_shards(sequencer, users, remote_timeout);
    sequencer.across_splits(load).await.unwrap_or_default()
}

/// Fails only if a shard has been split.
async fn load_from_live_shards(
    sequencer: &Sequencer,
    users: &[UserId],
    remote_timeout: Option<Duration>,
) -> Result<HashMap<UserId, BlockedUsers>, RequestError> {
    let mut homes: HashMap<ShardId, (&ShardHandle, Vec<UserId>)> = HashMap::new();
    for &user in users {
        let home = account_shard(sequencer, user);
        homes.entry(home.id()).or_insert_with(|| (home, Vec::new())).1.push(user);
    }
    let (mut local, mut remote, mut opening) = (Vec::new(), Vec::new(), Duration::ZERO);
    for (home, users) in homes.into_values() {
        match query::usable_replica(home) {
            Some(replica) => local.push(async move {
                let found = load_from_replica(&replica, &users).await;
                replica.check_not_retired().map(|()| found)
            }),
            None => {
                if sequencer.shard_table().parent(home.id()).is_some() {
                    opening = opening.max(CHILD_OPENING_TIMEOUT.saturating_sub(home.known_for()));
                }
                remote.push((
                    home.id(),
                    ReadBlocks { users: users.iter().map(|user| user.0).collect(), may_read_disk: true },
                ))
            }
        }
    }
    let replies = async move {
        let replies = query::ask_remote(sequencer, remote);
        match remote_timeout {
            Some(limit) => tokio::time::timeout(limit + opening, replies).await.unwrap_or_default(),
            None => replies.await,
        }
    };
    let (local, replies) = join(join_all(local), replies).await;
    let mut blocks = HashMap::new();
    for found in local {
        blocks.extend(found?);
    }
    for (shard, reply) in replies {
        query::check_not_retired(&reply)?;
        match reply {
            Ok(reply) => blocks.extend(reply.lists.into_iter().map(|(user, list)| (UserId(user), list.into()))),
            Err(error) => tracing::debug!(%shard, %error, "cannot read the blocked users of accounts on another node"),
        }
    }
    Ok(blocks)
}

async fn load_from_replica(home: &Shard, users: &[UserId]) -> Vec<(UserId, BlockedUsers)> {
    if users.len() <= ACCOUNTS_FROM_DISK_MAX {
        return read_accounts(home, users).await;
    }
    let (mut found, mut on_disk) = (Vec::new(), Vec::new());
    for &user in users {
        match home.look_in_memory(|state, _| BlockedUsers::of(state, user)) {
            Some(blocks) => found.push((user, blocks)),
            None => on_disk.push(user),
        }
    }
    on_disk.truncate(ACCOUNTS_FROM_DISK_MAX);
    found.extend(read_accounts(home, &on_disk).await);
    found
}

async fn read_accounts(home: &Shard, users: &[UserId]) -> Vec<(UserId, BlockedUsers)> {
    let found =
        home.look(|state, _| users.iter().map(|&user| (user, BlockedUsers::of(state, user))).collect::<Vec<_>>());
    found
        .await
        .inspect_err(|error| tracing::warn!(%error, "cannot read an account's blocked users"))
        .unwrap_or_default()
}

fn account_shard(sequencer: &Sequencer, user: UserId) -> &ShardHandle {
    sequencer.handle_of(ConversationId::system(user))
}

/// Reads the block lists of some of a shard's accounts.
#[derive(Message)]
pub(crate) struct ReadBlocks {
    #[prost(uint64, repeated, tag = "1")]
    users: Vec<u64>,
    /// Always set. Without it, a node of release 0.4.0 omits the accounts that are not in its memory.
    #[prost(bool, tag = "2")]
    may_read_disk: bool,
}

#[derive(Message)]
pub(crate) struct BlockLists {
    /// One list for each account that could be read.
    #[prost(btree_map = "uint64, message", tag = "1")]
    lists: BTreeMap<u64, BlockList>,
}

#[derive(PartialEq, Message)]
struct BlockList {
    #[prost(uint64, repeated, tag = "1")]
    blocked: Vec<u64>,
}

impl From<BlockList> for BlockedUsers {
    fn from(list: BlockList) -> BlockedUsers {
        BlockedUsers::Listed(list.blocked.into_iter().map(UserId).collect())
    }
}

impl Query for ReadBlocks {
    const KIND: QueryKind = QueryKind::Blocks;
    type Context = Sequencer;
    type Reply = BlockLists;

    fn answer<'a>(self, _: &'a Arc<Sequencer>, shard: &'a Shard) -> Answer<'a, BlockLists> {
        let users: Vec<UserId> = self.users.into_iter().map(UserId).collect();
        async move {
            let found = load_from_replica(shard, &users).await;
            let list =
                |blocks: BlockedUsers| BlockList { blocked: blocks.to_vec().iter().map(|user| user.0).collect() };
            Ok(BlockLists { lists: found.into_iter().map(|(user, blocks)| (user.0, list(blocks))).collect() })
        }
        .boxed()
    }
}
