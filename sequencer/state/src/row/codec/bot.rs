//! Encoding of the bot data in a user's account row.

use logstore::id::UserId;

use crate::codec::{Fields, ListItem, Malformed, Sink, layout};
use crate::row::{Bot, BotKey, Bots};

/// The encoding tags that mark an account as an owner of bots, or as a bot.
const TAG_OWNS_BOTS: u8 = 1;
const TAG_IS_BOT: u8 = 2;

/// Writes an account's bot data. Writes nothing if the account neither owns a bot nor is one.
pub(super) fn put_bots(out: &mut impl Sink, bots: &Bots) {
    match bots {
        Bots::Nothing => {}
        Bots::Owns(bots) => {
            out.u8(TAG_OWNS_BOTS);
            out.field(bots);
        }
        Bots::Is(bot) => {
            out.u8(TAG_IS_BOT);
            out.u64(bot.owner.0);
            out.bool(bot.rests);
            out.field(&bot.keys);
        }
    }
}

/// Reads an account's bot data, which must be present.
pub(super) fn read_bots(f: &mut Fields<'_>) -> Result<Bots, Malformed> {
    let bots = match f.u8()? {
        TAG_OWNS_BOTS => Bots::Owns(f.field()?),
        TAG_IS_BOT => Bots::Is(Bot { owner: UserId(f.u64()?), rests: f.bool()?, keys: f.field()? }),
        _ => return f.expected("a known tag for an account's bot data (bot owner or bot)"),
    };
    let keys = bots.bot().map_or(0, |bot| bot.keys.len());
    let fits = bots.owned().len() <= Bots::OWNED_MAX && keys <= Bot::KEYS_MAX;
    if fits { Ok(bots) } else { f.expected("bot and key counts within the limits") }
}

layout!(BotKey { key, name, scopes, hash, since });

impl ListItem for BotKey {
    const LEN_MIN: usize = 56;
}
