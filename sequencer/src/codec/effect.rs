//! Encoding of effects and of the commands that carry them between shards. See `docs/format.md` for the layouts.

use logstore::id::{ClientMsgId, ConversationId, ShardId, UserId};

use super::field::{Fields, Sink};
use super::{Malformed, people, push_token};
use crate::state::News;
use crate::{AccountSeed, Command, Effect, TokenHeld};

const CREATE_ACCOUNT: u8 = 1;
const CONFIRM_NAME: u8 = 2;
const OPEN_PEER: u8 = 3;
const GRANT_DIRECT: u8 = 4;
const PEER_ANSWERED: u8 = 5;
/// A `CreateAccount` that includes the claimed confusable skeleton.
const CREATE_CLAIMED: u8 = 6;
const HOLD_NAME: u8 = 7;
const BEFRIENDED: u8 = 10;
const BEFRIENDED_IN_VAIN: u8 = 11;
const INVITED_TO_GROUP: u8 = 20;
const OF_GROUP: u8 = 21;
const TOKEN_CLAIMED: u8 = 32;
const TOKEN_FREED: u8 = 33;
const TOKEN_TAKEN: u8 = 34;
const BOT_OWNED: u8 = 40;
const BOT_GONE: u8 = 41;

/// Minimum encoded length of an effect: its kind, an id and a length.
pub(super) const EFFECT_LEN_MIN: usize = 13;

pub(super) fn put_effects(out: &mut impl Sink, from: ShardId, incarnation: u64, first: u64, effects: &[Effect]) {
    out.u16(from.0);
    out.u64(incarnation);
    out.u64(first);
    out.list(effects, put_effect);
}

pub(super) fn read_effects(f: &mut Fields<'_>) -> Result<Command, Malformed> {
    Ok(Command::Effects {
        from: ShardId(f.u16()?),
        incarnation: f.u64()?,
        first: f.u64()?,
        effects: f.list(EFFECT_LEN_MIN, read_effect)?,
    })
}

pub(super) fn put_ack(out: &mut impl Sink, to: ShardId, incarnation: u64, upto: u64) {
    out.u16(to.0);
    out.u64(incarnation);
    out.u64(upto);
}

pub(super) fn read_ack(f: &mut Fields<'_>) -> Result<Command, Malformed> {
    Ok(Command::AckEffects { to: ShardId(f.u16()?), incarnation: f.u64()?, upto: f.u64()? })
}

pub(super) fn put_effect<S: Sink>(out: &mut S, effect: &Effect) {
    match effect {
        Effect::CreateAccount { user, name, look, seed } => {
            out.u8(if look.is_some() { CREATE_CLAIMED } else { CREATE_ACCOUNT });
            out.u64(user.0);
            out.text(name);
            out.text(&seed.password_phc);
            if let Some(look) = look {
                out.text(look);
            }
        }
        Effect::ConfirmName { name, user } => {
            out.u8(CONFIRM_NAME);
            out.u64(user.0);
            out.text(name);
        }
        Effect::HoldName { name, user, request } => {
            out.u8(HOLD_NAME);
            out.u64(user.0);
            out.u128(request.0);
            out.text(name);
        }
        Effect::OpenPeer { initiator, peer } => {
            out.u8(OPEN_PEER);
            out.u64(initiator.0);
            out.u64(peer.0);
        }
        Effect::GrantDirect { conversation, home_of, low_may_send, high_may_send, exists } => {
            out.u8(GRANT_DIRECT);
            out.u128(conversation.0);
            out.u64(home_of.0);
            out.bool(*low_may_send);
            out.bool(*high_may_send);
            out.bool(*exists);
        }
        Effect::PeerAnswered { initiator, peer, exists } => {
            out.u8(PEER_ANSWERED);
            out.u64(initiator.0);
            out.u64(peer.0);
            out.bool(*exists);
        }
        Effect::Befriended(change) => {
            out.u8(BEFRIENDED);
            people::put_befriended(out, change);
        }
        Effect::BefriendedInVain(decided) => {
            out.u8(BEFRIENDED_IN_VAIN);
            people::put_befriended(out, decided);
        }
        Effect::OfGroup { news, user, by, group, name } => {
            match news {
                News::InvitedToGroup => out.u8(INVITED_TO_GROUP),
                news => out.put(&[OF_GROUP, news.number()]),
            }
            out.u64(user.0);
            out.u64(by.0);
            out.u128(group.0);
            out.text(name);
        }
        Effect::TokenClaimed(held) => put_token_effect(out, TOKEN_CLAIMED, held),
        Effect::TokenFreed(held) => put_token_effect(out, TOKEN_FREED, held),
        Effect::TokenTaken(held) => put_token_effect(out, TOKEN_TAKEN, held),
        Effect::BotOwned { bot, owner, rests } => {
            out.u8(BOT_OWNED);
            out.u64(bot.0);
            out.u64(owner.0);
            out.bool(*rests);
        }
        Effect::BotGone { bot, owner } => {
            out.u8(BOT_GONE);
            out.u64(bot.0);
            out.u64(owner.0);
        }
    }
}

fn put_token_effect(out: &mut impl Sink, kind: u8, held: &TokenHeld) {
    out.u8(kind);
    push_token::put_held(out, held);
}

pub(super) fn read_effect(f: &mut Fields<'_>) -> Result<Effect, Malformed> {
    Ok(match f.u8()? {
        kind @ (CREATE_ACCOUNT | CREATE_CLAIMED) => Effect::CreateAccount {
            user: UserId(f.u64()?),
            name: f.text()?,
            seed: AccountSeed { password_phc: f.text()? },
            look: if kind == CREATE_CLAIMED { Some(f.text()?) } else { None },
        },
        CONFIRM_NAME => {
            let user = UserId(f.u64()?);
            Effect::ConfirmName { name: f.text()?, user }
        }
        HOLD_NAME => {
            let (user, request) = (UserId(f.u64()?), ClientMsgId(f.u128()?));
            Effect::HoldName { name: f.text()?, user, request }
        }
        OPEN_PEER => Effect::OpenPeer { initiator: UserId(f.u64()?), peer: UserId(f.u64()?) },
        GRANT_DIRECT => Effect::GrantDirect {
            conversation: ConversationId(f.u128()?),
            home_of: UserId(f.u64()?),
            low_may_send: f.bool()?,
            high_may_send: f.bool()?,
            exists: f.bool()?,
        },
        PEER_ANSWERED => {
            Effect::PeerAnswered { initiator: UserId(f.u64()?), peer: UserId(f.u64()?), exists: f.bool()? }
        }
        BEFRIENDED => Effect::Befriended(Box::new(people::read_befriended(f)?)),
        BEFRIENDED_IN_VAIN => Effect::BefriendedInVain(Box::new(people::read_befriended(f)?)),
        kind @ (INVITED_TO_GROUP | OF_GROUP) => Effect::OfGroup {
            news: if kind == OF_GROUP { people::read_news(f)? } else { News::InvitedToGroup },
            user: UserId(f.u64()?),
            by: UserId(f.u64()?),
            group: ConversationId(f.u128()?),
            name: f.text()?,
        },
        TOKEN_CLAIMED => Effect::TokenClaimed(push_token::read_held(f)?),
        TOKEN_FREED => Effect::TokenFreed(push_token::read_held(f)?),
        TOKEN_TAKEN => Effect::TokenTaken(push_token::read_held(f)?),
        BOT_OWNED => Effect::BotOwned { bot: UserId(f.u64()?), owner: UserId(f.u64()?), rests: f.bool()? },
        BOT_GONE => Effect::BotGone { bot: UserId(f.u64()?), owner: UserId(f.u64()?) },
        _ => return f.fail("an effect this version knows"),
    })
}
