//! Reads and builds the place index, which lists for each user the shards on which they have a conversation.

mod build;

use logstore::id::{ConversationId, ShardId, UserId};
use sequencer::Sequencer;
use sequencer::state::StateView;

pub(crate) use build::build_place_index;

use crate::RequestError;
use crate::all_shards::live_shards;

/// The live shards that may hold a conversation of the user, in ascending order. While the place index is not in use, these
/// are all shards. The read is not linearizable, and the index lags behind a conversation that is just being created.
pub async fn shards_of_user(sequencer: &Sequencer, user: UserId) -> Result<Vec<ShardId>, RequestError> {
    if !sequencer.uses_place_index() {
        return Ok(live_shards(sequencer));
    }
    let read = |state: &StateView<'_>| {
        let table = sequencer.shard_table();
        // The row may name the child of a split that this node has not heard of.
        state.indexed_shards_in(user, table).filter(|shards| shards.iter().all(|shard| table.is_live(*shard)))
    };
    let indexed = sequencer.owner_of(ConversationId::system(user)).look(read).await?;
    Ok(indexed.unwrap_or_else(|| live_shards(sequencer)))
}
