//! Accounts: registration, sign-in and lookup, and their administration, including erasure.

use std::time::Duration;

use skein_ids::{ClientMsgId, ShardId, TimeMs, UserId};
use skein_protocol::operation::Operation;
use skein_protocol::proto;

use crate::convert::{refusals_from_wire, request_id_to_wire, shard_id, try_convert_all, user_ids_to_wire};
use crate::{Connection, Error, Refusal, Tokens, User};

/// The response to a request to erase a user's messages.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct BegunErasure {
    /// The shards that have not yet finished erasing the user's messages.
    pub pending: Vec<Erasure>,
    /// Whether quotes, forwards, nicknames and other copies of the user's text are erased too. False until `skein
    /// cluster upgrade` has been run.
    pub erases_copies: bool,
}

/// An unfinished erasure on one shard.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Erasure {
    /// The shard.
    pub shard: ShardId,
    /// The user whose messages are erased.
    pub user: UserId,
    /// The last log index that the erasure covers. Messages in later entries are kept.
    pub upto_index: u64,
    /// When the erasure was requested, according to the timestamps in the shard's log.
    pub asked_at: TimeMs,
    /// A human-readable description of what the erasure is waiting for.
    pub waits_for: String,
    /// The nodes that have not yet confirmed that the data is gone from their files.
    pub pending_nodes: Vec<PendingNode>,
}

impl TryFrom<proto::Erasure> for Erasure {
    type Error = Error;

    fn try_from(erasure: proto::Erasure) -> Result<Erasure, Error> {
        let node = |proto::PendingNode { node, reason }| PendingNode { node, reason };
        Ok(Erasure {
            shard: shard_id(erasure.shard)?,
            user: UserId(erasure.user),
            upto_index: erasure.upto_index,
            asked_at: TimeMs(erasure.asked_at_ms),
            waits_for: erasure.waits_for,
            pending_nodes: erasure.pending_nodes.into_iter().map(node).collect(),
        })
    }
}

/// A node on which an erasure has not finished.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct PendingNode {
    /// The node's number.
    pub node: u64,
    /// Why the node has not finished erasing the user's data: `cleaning`, `unreachable` or `old_release`.
    pub reason: String,
}

impl Connection {
    /// Creates an account and signs in. Retrying with the same `request` id is idempotent.
    pub async fn register(&self, name: &str, password: &str, request: ClientMsgId) -> Result<Tokens, Error> {
        self.register_invited(name, password, "", request).await
    }

    /// Like `register`, with an invite code for servers that require one.
    pub async fn register_invited(
        &self,
        name: &str,
        password: &str,
        invite: &str,
        request: ClientMsgId,
    ) -> Result<Tokens, Error> {
        let (name, password, invite) = (name.into(), password.into(), invite.into());
        let body = proto::Register { name, password, request_id: request_id_to_wire(request), invite };
        Ok(self.call::<proto::Tokens>(Operation::Register, &body).await?.into())
    }

    /// Signs in.
    pub async fn login(&self, name: &str, password: &str) -> Result<Tokens, Error> {
        let body = proto::Login { name: name.into(), password: password.into() };
        Ok(self.call::<proto::Tokens>(Operation::Login, &body).await?.into())
    }

    /// Signs in with a token from an issuer that the server trusts.
    pub async fn login_external(&self, token: &str) -> Result<Tokens, Error> {
        let body = proto::ExternalLogin { token: token.into() };
        Ok(self.call::<proto::Tokens>(Operation::ExternalLogin, &body).await?.into())
    }

    /// Exchanges a refresh token for a new access token and refresh token.
    pub async fn refresh(&self, refresh_token: &str) -> Result<Tokens, Error> {
        let body = proto::Refresh { refresh_token: refresh_token.into() };
        Ok(self.call::<proto::Tokens>(Operation::Refresh, &body).await?.into())
    }

    /// Changes the user's password, and ends all of their other sessions.
    pub async fn change_password(&self, old: &str, new: &str) -> Result<(), Error> {
        let body = proto::ChangePassword { old: old.into(), new: new.into(), user: 0 };
        self.call::<proto::AccountReply>(Operation::ChangePassword, &body).await.map(drop)
    }

    /// Deletes the user's account for good. A user without a password passes an empty one, or their issuer's token.
    /// With `erase`, the messages that the user has sent are erased too.
    pub async fn delete_account(&self, password: &str, erase: bool) -> Result<(), Error> {
        let body = proto::DeleteAccount { password: password.into(), erase, user: 0 };
        self.call::<proto::AccountReply>(Operation::DeleteAccount, &body).await.map(drop)
    }

    /// Looks up accounts by name and by id. Unknown ones are omitted.
    pub async fn find_users(&self, names: &[String], ids: &[UserId]) -> Result<Vec<User>, Error> {
        let body = proto::FindUsers { names: names.to_vec(), ids: user_ids_to_wire(ids), external_ids: Vec::new() };
        let found: proto::FoundUsers = self.call(Operation::FindUsers, &body).await?;
        Ok(found.users.into_iter().map(User::from).collect())
    }

    /// Creates accounts from (name, password hash) pairs, where the hash is argon2id, bcrypt, PBKDF2 or empty. Existing
    /// accounts are returned unchanged. Returns the accounts that now exist, and (position, reason) for each refusal.
    pub async fn import_users(&self, users: &[(String, String)]) -> Result<(Vec<User>, Vec<(usize, Refusal)>), Error> {
        let import = |(name, phc): &(String, String)| proto::ImportUser {
            name: name.clone(),
            password_phc: phc.clone(),
            ..proto::ImportUser::default()
        };
        self.import_accounts(users.iter().map(import).collect(), true).await
    }

    /// Like `import_users`, but lets the caller set every field of each account. Without `match_existing`, a name that
    /// someone else has registered is refused.
    pub async fn import_accounts(
        &self,
        users: Vec<proto::ImportUser>,
        match_existing: bool,
    ) -> Result<(Vec<User>, Vec<(usize, Refusal)>), Error> {
        let body = proto::ImportUsers { users, match_existing };
        let imported: proto::ImportedUsers = self.call(Operation::ImportUsers, &body).await?;
        Ok((imported.users.into_iter().map(User::from).collect(), refusals_from_wire(imported.refusals)))
    }

    /// Issues access tokens without a password, one per name, in order.
    pub async fn mint_tokens(&self, names: &[String], lifetime: Duration) -> Result<Vec<Tokens>, Error> {
        let lifetime_ms = lifetime.as_millis() as u64;
        self.mint(&proto::MintTokens { names: names.to_vec(), lifetime_ms, ..proto::MintTokens::default() }).await
    }

    pub(super) async fn mint(&self, body: &proto::MintTokens) -> Result<Vec<Tokens>, Error> {
        let minted: proto::MintedTokens = self.call(Operation::MintTokens, body).await?;
        let (asked, given) = (body.names.len() + body.external_ids.len(), minted.tokens.len());
        if given != asked {
            return Err(Error::Protocol(format!("the server returned {given} tokens for {asked} names")));
        }
        Ok(minted.tokens.into_iter().map(Tokens::from).collect())
    }

    /// Starts erasing a user's messages and returns the unfinished erasures. Poll [`Connection::list_erasures`] for
    /// completion.
    pub async fn erase_user(&self, name: &str) -> Result<Vec<Erasure>, Error> {
        Ok(self.begin_erasure(name).await?.pending)
    }

    /// Like [`Connection::erase_user`], but the result also says whether the erasure covers copies of the user's text,
    /// such as quotes.
    pub async fn begin_erasure(&self, name: &str) -> Result<BegunErasure, Error> {
        let body = proto::EraseUser { name: name.into(), user: 0 };
        let reply = self.call::<proto::Erasures>(Operation::EraseUser, &body).await?;
        Ok(BegunErasure { pending: try_convert_all(reply.erasures)?, erases_copies: reply.erases_copies })
    }

    /// Lists unfinished erasures.
    pub async fn list_erasures(&self) -> Result<Vec<Erasure>, Error> {
        try_convert_all(self.call::<proto::Erasures>(Operation::ListErasures, &proto::ListErasures {}).await?.erasures)
    }
}
