//! Checks that every reserved account name has led to an account. The name is reserved on one shard, and the account is
//! created on another.

use std::sync::Arc;

use logstore::id::{ConversationId, UserId};

use crate::node::Sequencer;

pub(crate) async fn check_node(node: &Arc<Sequencer>, claimed: &[UserId]) {
    for user in claimed {
        let home = node.handle_of(ConversationId::system(*user));
        let is_there = home.look(|state| state.user(*user).is_some()).await.unwrap();
        assert!(is_there, "a name was claimed for {user}, but the account was never created");
    }
}
