//! Tests what must stay hidden from former members, from blocked users, from strangers, and from the peer of a 1:1
//! conversation that has no message yet.

mod blocked_bots;
mod blocks;
mod empty_direct;
mod former_members;
mod strangers;

use fanout::service::ConversationSummary;
use logstore::id::{ConversationId, UserId};
use sequencer::{Command, Level, Outcome};

use crate::world::World;

/// Upgrades every shard to storage format level 3.
async fn upgrade_to_format_level_3(world: &World) {
    for shard in world.replicas() {
        for level in shard.read(|state, _| state.level()).steps_to(Level::THIRD) {
            assert_eq!(shard.execute(Command::Level(level)).await.unwrap(), Outcome::Done);
        }
    }
}

async fn world_at_newest_level() -> World {
    let world = World::new().await;
    world.sequencer.upgrade_shard_formats(Level::NEWEST).await.unwrap();
    world
}

/// Returns a user's summary of a conversation, and checks that their conversation list and a subscription response
/// agree on it.
async fn conversation_summary(world: &World, user: UserId, id: ConversationId) -> Option<ConversationSummary> {
    let listed = world.services.conversations.list(user, 0, &[], true).await.unwrap().items;
    let listed = listed.into_iter().find(|row| row.conversation == id);
    let attached = world.attach(user, world.connection()).await;
    let attached = attached.into_iter().flat_map(|shard| shard.rows).find(|row| row.conversation == id);
    let shown = |row: &ConversationSummary| {
        (row.title.clone(), row.lifetime_ms, row.visible_from, row.head_seq, row.unread, row.mentions)
    };
    assert_eq!(listed.as_ref().map(shown), attached.as_ref().map(shown));
    listed
}
