//! Looks up the users that a user has blocked, for reads on shards other than the one that holds the user's account.
//!
//! The state row of a 1:1 conversation records whether its users have blocked each other, but a group's row does not.
//! In a group, blocks are therefore applied by reading the blocking user's account, which may be on another node.
//!
//! Invariant: if an account cannot be read, it is never treated as having an empty block list. Each caller decides how
//! to handle the missing list.

use std::sync::Arc;

use futures::future::join_all;
use hashbrown::HashMap;
use logstore::id::{ConversationId, ShardId, UserId};
use sequencer::state::{Person, StateView};
use sequencer::{Sequencer, ShardHandle};

/// The users that one user has blocked. It shares the account's contact list instead of copying it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct BlockedUsers(Option<Arc<Person>>);

impl BlockedUsers {
    /// Whether the user has blocked `other`.
    pub fn has(&self, other: UserId) -> bool {
        self.0.as_ref().and_then(|person| person.contacts.get(&other)).is_some_and(|contact| contact.is_blocked)
    }

    /// Whether the user has blocked nobody.
    pub fn is_empty(&self) -> bool {
        self.0.as_ref().is_none_or(|person| !person.contacts.values().any(|contact| contact.is_blocked))
    }

    /// Reads a user's block list from the state of the shard that holds their account.
    pub fn of(state: &StateView<'_>, user: UserId) -> BlockedUsers {
        BlockedUsers(state.user(user).and_then(|row| row.person.clone()))
    }

    /// Reads a user's block list without waiting. `None` if their account is not in this node's memory.
    pub fn in_memory(sequencer: &Sequencer, user: UserId) -> Option<BlockedUsers> {
        account_shard(sequencer, user).look_in_memory(|state| BlockedUsers::of(state, user))
    }

    /// Reads a user's block list. `None` if their account cannot be read.
    pub async fn load(sequencer: &Sequencer, user: UserId) -> Option<BlockedUsers> {
        account_shard(sequencer, user)
            .look(|state| BlockedUsers::of(state, user))
            .await
            .inspect_err(log_unreadable_account)
            .ok()
    }

    /// Reads the block lists of several users, with one read per shard that holds any of their accounts. Omits users
    /// whose accounts cannot be read.
    pub async fn load_all(sequencer: &Sequencer, users: &[UserId]) -> HashMap<UserId, BlockedUsers> {
        let mut homes: HashMap<ShardId, (&ShardHandle, Vec<UserId>)> = HashMap::new();
        for &user in users {
            let home = account_shard(sequencer, user);
            homes.entry(home.id()).or_insert_with(|| (home, Vec::new())).1.push(user);
        }
        let mut reads = Vec::with_capacity(homes.len());
        for (home, users) in homes.into_values() {
            reads.push(load_blocks_from_shard(home, users));
        }
        join_all(reads).await.into_iter().flatten().collect()
    }
}

async fn load_blocks_from_shard(home: &ShardHandle, users: Vec<UserId>) -> Vec<(UserId, BlockedUsers)> {
    let found = home.look(|state| users.iter().map(|&user| (user, BlockedUsers::of(state, user))).collect::<Vec<_>>());
    found.await.inspect_err(log_unreadable_account).unwrap_or_default()
}

fn account_shard(sequencer: &Sequencer, user: UserId) -> &ShardHandle {
    sequencer.handle_of(ConversationId::system(user))
}

fn log_unreadable_account(error: &sequencer::Error) {
    tracing::warn!(%error, "cannot read an account's blocked users");
}
