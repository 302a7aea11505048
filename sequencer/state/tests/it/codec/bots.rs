//! Generators for the bot data in commands, effects and account rows.

use logstore::id::{TimeMs, UserId};
use proptest::collection::vec;
use proptest::prelude::*;
use skein_state::state::{Bot, BotKey, Bots};
use skein_state::{BotStep, Effect};

use super::{arbitrary_text, arbitrary_user};

fn arbitrary_bot_key() -> impl Strategy<Value = BotKey> {
    (any::<[u64; 2]>(), arbitrary_text(), any::<u32>(), any::<[u8; 32]>())
        .prop_map(|([key, since], name, scopes, hash)| BotKey { key, name, scopes, hash, since: TimeMs(since) })
}

pub fn bot_step() -> impl Strategy<Value = BotStep> {
    prop_oneof![
        (arbitrary_user(), arbitrary_user(), any::<u32>()).prop_map(|(owner, bot, most)| BotStep::Own {
            owner,
            bot,
            most
        }),
        (arbitrary_user(), arbitrary_user(), arbitrary_bot_key()).prop_map(|(bot, by, key)| BotStep::AddKey {
            bot,
            by,
            key
        }),
        (arbitrary_user(), arbitrary_user(), any::<u64>()).prop_map(|(bot, by, key)| BotStep::DropKey { bot, by, key }),
    ]
}

pub fn bot_effect() -> impl Strategy<Value = Effect> {
    (arbitrary_user(), arbitrary_user(), any::<Option<bool>>()).prop_map(|(bot, owner, rests)| match rests {
        Some(rests) => Effect::BotOwned { bot, owner, rests },
        None => Effect::BotGone { bot, owner },
    })
}

/// Generates an account's bot data, which is usually empty.
pub fn bots() -> impl Strategy<Value = Bots> {
    prop_oneof![
        2 => Just(Bots::Nothing),
        1 => vec(any::<u64>().prop_map(UserId), 1..4).prop_map(Bots::Owns),
        1 => (arbitrary_user(), any::<bool>(), vec(arbitrary_bot_key(), 0..3)).prop_map(|(owner, rests, keys)| Bots::Is(Bot { owner, rests, keys })),
    ]
}
