//! Reads and builds the place index, which lists for each user the shards on which they have a conversation.

mod build;

use logstore::id::{ConversationId, ShardId, UserId};
use sequencer::Sequencer;

pub(crate) use build::build_place_index;

use crate::RequestError;

/// The shards that may hold a conversation of the user, in ascending order. While the place index is not in use, these
/// are all shards. The read is not linearizable, and the index lags behind a conversation that is just being created.
pub async fn shards_of_user(sequencer: &Sequencer, user: UserId) -> Result<Vec<ShardId>, RequestError> {
    if sequencer.uses_place_index() {
        let home = sequencer.handle_of(ConversationId::system(user));
        if let Some(shards) = home.look(|state| state.indexed_shards(user)).await? {
            return Ok(shards);
        }
    }
    Ok(sequencer.handles().iter().map(|shard| shard.id()).collect())
}
