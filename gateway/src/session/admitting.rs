//! Who a client is that shows its token, and whether he is signed in still.
//!
//! What always holds: nobody is taken for whom a token names before its signature was verified; that is done once, by a core in another
//! process when it is asked whether he is signed in, and here if there is none or it does not answer. What it gives for the token, a pass,
//! is its word that it has done so.

use std::time::Duration;

use bytes::Bytes;
use fanout::service::is_api_key;
use fanout::{Code, Fault};
use logstore::id::UserId;

use super::{Claims, Gateway};
use crate::connection::{Caller, Connection};
use crate::operation::{encode, parse};
use crate::wire::operation::Operation;
use crate::wire::proto;

/// Whether somebody is signed in.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Standing {
    /// He is.
    In,
    /// He is not any more, or no core takes tokens of the key that signed his.
    Over(Fault),
    /// Nobody can say now; or he is an administrator, who has a key, and no account.
    Unknown,
}

impl Gateway {
    /// Who shows this token, or the API key of a bot, on a connection, and whether it is known that he is signed in still: nobody may be able to say `within` the
    /// time. Who is not is refused.
    pub(crate) async fn admit(
        &self,
        connection: &Connection,
        shown: &str,
        within: Duration,
    ) -> Result<(Claims, bool), Fault> {
        let exchanged = if is_api_key(shown) { Some(self.exchange(shown).await?) } else { None };
        let token = exchanged.as_deref().unwrap_or(shown);
        let verifies = self.core().verifies();
        let claims = if verifies { self.read(token).await? } else { self.verify(token).await? };
        self.core().introduce(connection, token);
        let caller = Caller { connection: connection.id(), ..Caller::of(&claims) };
        let showing = self.showing.acquire().await;
        let standing =
            self.asking.ask(|| tokio::time::timeout(within, self.standing(caller))).await.unwrap_or(Standing::Unknown);
        drop(showing);
        match standing {
            Standing::Over(why) => Err(why),
            // A core of an older version answers whoever is asked for.
            Standing::In if !verifies || connection.has_pass() => Ok((claims, true)),
            Standing::In => Ok((self.verify(token).await?, true)),
            Standing::Unknown if verifies => Ok((self.verify(token).await?, false)),
            Standing::Unknown => Ok((claims, false)),
        }
    }

    /// The token that stands for an API key. Only cores know keys.
    async fn exchange(&self, api_key: &str) -> Result<String, Fault> {
        let login = encode(&proto::BotLogin { api_key: api_key.to_owned() }).freeze();
        let answer = self.core().clone().answer(Caller::NOBODY, Operation::BotLogin, login).await?;
        Ok(parse::<proto::Tokens>(answer)?.access_token)
    }

    /// Whether somebody is signed in, as far as a core can say. Whoever stays connected is asked about again.
    pub(super) async fn standing(&self, caller: Caller) -> Standing {
        if caller.user == UserId(0) {
            return Standing::Unknown;
        }
        match self.core().clone().answer(caller, Operation::ListSessions, Bytes::new()).await {
            Ok(_) => Standing::In,
            Err(fault) if matches!(fault.code, Code::SessionOver | Code::Unauthenticated) => Standing::Over(fault),
            Err(_) => Standing::Unknown,
        }
    }
}
