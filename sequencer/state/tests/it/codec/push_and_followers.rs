//! Generators for the commands and effects of push tokens and log followers, and the bytes of the tokens' row.

use logstore::id::{ConversationId, LogIndex, SeqId, TimeMs, UserId};
use proptest::prelude::*;
use skein_state::state::engine::row::Row;
use skein_state::state::{Key, PushToken, PushTokensRow};
use skein_state::{Effect, Follow, Token, TokenChange, TokenHeld, TokenOf, Woken};

use super::{arbitrary_text, arbitrary_user};

fn arbitrary_push_token() -> impl Strategy<Value = Token> {
    (arbitrary_text(), arbitrary_text()).prop_map(|(provider, token)| Token { provider, token })
}

fn arbitrary_token_registration() -> impl Strategy<Value = TokenHeld> {
    (arbitrary_user(), arbitrary_push_token(), any::<u64>()).prop_map(|(user, token, since)| TokenHeld {
        user,
        token,
        since: TimeMs(since),
    })
}

pub fn token_effect() -> impl Strategy<Value = Effect> {
    (arbitrary_token_registration(), 0..3usize)
        .prop_map(|(held, which)| [Effect::TokenClaimed, Effect::TokenFreed, Effect::TokenTaken][which](Box::new(held)))
}

pub fn token_change() -> impl Strategy<Value = TokenChange> {
    prop_oneof![
        (arbitrary_user(), any::<u64>(), arbitrary_text(), arbitrary_push_token(), 0..3u32).prop_map(
            |(user, session, device, token, minter)| TokenChange::Register { user, session, device, token, minter }
        ),
        (arbitrary_user(), arbitrary_text())
            .prop_map(|(user, device)| TokenChange::Drop { user, which: TokenOf::Device(device) }),
        arbitrary_token_registration().prop_map(|TokenHeld { user, token, since }| TokenChange::Drop {
            user,
            which: TokenOf::Gone { token, upto: since }
        }),
    ]
}

pub fn follow() -> impl Strategy<Value = Follow> {
    prop_oneof![
        (arbitrary_text(), any::<Option<u64>>())
            .prop_map(|(name, after)| Follow::From { name, after: after.map(LogIndex) }),
        (arbitrary_text(), any::<[u64; 2]>()).prop_map(|(name, [begun, upto])| Follow::Reached {
            name,
            begun: LogIndex(begun),
            upto: LogIndex(upto)
        }),
        prop::collection::vec(any::<(u128, u64, u64)>(), 0..4).prop_map(|woken| {
            let one = |(conversation, user, seq)| Woken {
                conversation: ConversationId(conversation),
                user: UserId(user),
                seq: SeqId(seq),
            };
            Follow::Woken(woken.into_iter().map(one).collect())
        }),
    ]
}

#[test]
fn push_tokens_store_their_minters_only_if_one_has_any() {
    let row = |minter| {
        let token = Token { provider: "p".into(), token: "t".into() };
        let (user, since) = (UserId(1), TimeMs(2));
        Row::PushTokens(PushTokensRow(vec![PushToken { user, token, since, session: 3, device: "d".into(), minter }]))
    };
    let (plain, minted) = (row(0).encode(), row(7).encode());
    assert_eq!((plain[0], &minted[..]), (1, &[&[2], &plain[1..], &7u32.to_le_bytes()].concat()[..]));
    assert_eq!(Row::decode(&Key::PushTokens(ConversationId(1)), &minted).unwrap(), row(7));
}
