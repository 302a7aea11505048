//! Bots: accounts used by programs. A bot is owned by its creator, and has API keys instead of a password.
//!
//! Invariants:
//!
//! - A key is returned once, to its creator, and is stored only as a hash.
//! - Only the owner and administrators can see a bot's keys.
//! - A bot is deleted with its owner.

use std::sync::Arc;

use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use logstore::id::{ClientMsgId, ConversationId, TimeMs, UserId};
use sequencer::state::{Bot, BotKey, StateView};
use sequencer::{BotStep, Command};
use skein_model::FIXED_LIMITS;

use super::account::secret_hash;
use super::import::accounts;
use super::{ServiceContext, Services, is_user_id, name, no_such_user};
use crate::{Code, RequestError};

/// The prefix of an API key, which makes a leaked key recognizable.
const API_KEY_PREFIX: &str = "skbot_";
/// Maximum length of an API key's name.
const API_KEY_NAME_BYTES_MAX: usize = FIXED_LIMITS.bot_key_name_bytes;

/// The bot service.
pub struct Bots {
    core: Arc<ServiceContext>,
}

/// A bot, as its owner sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BotView {
    /// The bot's user id.
    pub user: UserId,
    /// The account's name.
    pub name: String,
    /// The bot's owner and API keys.
    pub bot: Bot,
}

/// The identity and permissions that a bot's valid API key grants. The key's number acts as the session id.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyGrant {
    /// The bot.
    pub user: UserId,
    /// The account's name.
    pub name: String,
    /// The key's number.
    pub key: u64,
    /// The key's scopes.
    pub scopes: u32,
}

/// An API key: `skbot_` followed by 48 bytes in base64.
///
/// ```text
///  | bot u64 | key u64 | secret 32 bytes |      big-endian
/// ```
struct ApiKey {
    bot: UserId,
    key: u64,
    secret: [u8; 32],
}

impl ApiKey {
    fn new(bot: UserId) -> ApiKey {
        // The API key's number also serves as a session id, so it must not be 0, which means "no session".
        ApiKey { bot, key: rand::random::<u64>().max(1), secret: rand::random() }
    }

    fn to_key_string(&self) -> String {
        let bytes = [&self.bot.0.to_be_bytes()[..], &self.key.to_be_bytes(), &self.secret].concat();
        format!("{API_KEY_PREFIX}{}", BASE64_URL_SAFE_NO_PAD.encode(bytes))
    }

    fn parse(text: &str) -> Option<ApiKey> {
        let bytes = BASE64_URL_SAFE_NO_PAD.decode(text.strip_prefix(API_KEY_PREFIX)?).ok()?;
        let (bot, rest) = bytes.split_first_chunk()?;
        let (key, secret) = rest.split_first_chunk()?;
        let (bot, key) = (UserId(u64::from_be_bytes(*bot)), u64::from_be_bytes(*key));
        Some(ApiKey { bot, key, secret: secret.try_into().ok()? })
    }
}

/// Whether a credential looks like an API key, as opposed to a token.
pub fn is_api_key(text: &str) -> bool {
    text.starts_with(API_KEY_PREFIX)
}

impl Bots {
    pub(super) fn new(core: Arc<ServiceContext>) -> Bots {
        Bots { core }
    }

    /// Lists a user's bots, oldest first.
    pub async fn list(&self, owner: UserId) -> Result<Vec<BotView>, RequestError> {
        let mut bots = Vec::new();
        for bot in self.owned_bots(owner).await? {
            bots.extend(self.read_bot(bot).await?);
        }
        Ok(bots)
    }

    /// Returns the details of `bot`, provided that the requesting user, `by`, is the bot's owner or an administrator
    /// (user 0).
    pub async fn seen_by(&self, by: UserId, bot: UserId) -> Result<BotView, RequestError> {
        let view = self.read_bot(bot).await?;
        view.filter(|view| by == UserId(0) || by == view.bot.owner).ok_or_else(no_such_user)
    }

    /// Creates an API key. Returns its number and the key itself, which cannot be retrieved again.
    pub async fn add_key(
        &self,
        by: UserId,
        bot: UserId,
        name: String,
        scopes: u32,
    ) -> Result<(u64, String), RequestError> {
        if name.len() > API_KEY_NAME_BYTES_MAX {
            return Err(RequestError::new(
                Code::TooLong,
                format!("the key name is too long: at most {API_KEY_NAME_BYTES_MAX} bytes"),
            ));
        }
        if !name::is_safe_to_display(&name) {
            return Err(RequestError::new(Code::BadField, "name: must not contain invisible characters"));
        }
        let new = ApiKey::new(bot);
        let key = BotKey { key: new.key, name, scopes, hash: secret_hash(&new.secret), since: TimeMs(0) };
        self.execute_bot_command(BotStep::AddKey { bot, by, key }).await?;
        Ok((new.key, new.to_key_string()))
    }

    /// Revokes a key and signs out everyone who is using it.
    pub async fn drop_key(&self, by: UserId, bot: UserId, key: u64) -> Result<(), RequestError> {
        self.execute_bot_command(BotStep::DropKey { bot, by, key }).await?;
        self.core.wait_for_device_notices(bot).await
    }

    /// Verifies an API key and returns its bot. Uses a linearizable read, so every node gives the current answer.
    pub async fn sign_in(&self, api_key: &str) -> Result<KeyGrant, RequestError> {
        let shown = ApiKey::parse(api_key).filter(|shown| is_user_id(shown.bot)).ok_or_else(no_such_key)?;
        let (home, hash) = (self.core.home_shard_of(shown.bot), secret_hash(&shown.secret));
        let grant = |state: &StateView<'_>| {
            let row = state.user(shown.bot).filter(|row| row.takes_key(shown.key))?;
            let key = row.person().bots.bot()?.keys.iter().find(|key| key.key == shown.key && key.hash == hash)?;
            Some(KeyGrant { user: shown.bot, name: row.name.clone(), key: key.key, scopes: key.scopes })
        };
        home.read_linearizable(grant).await?.ok_or_else(no_such_key)
    }

    /// The bots that a user owns.
    pub(super) async fn owned_bots(&self, owner: UserId) -> Result<Vec<UserId>, RequestError> {
        if !is_user_id(owner) {
            return Err(no_such_user());
        }
        let home = self.core.home_shard_of(owner);
        let owned = |state: &StateView<'_>| Some(state.user(owner)?.person().bots.owned().to_vec());
        home.read_linearizable(owned).await?.ok_or_else(no_such_user)
    }

    async fn read_bot(&self, bot: UserId) -> Result<Option<BotView>, RequestError> {
        if !is_user_id(bot) {
            return Ok(None);
        }
        let home = self.core.home_shard_of(bot);
        let view = |state: &StateView<'_>| {
            let row = state.user(bot)?;
            Some(BotView { user: bot, name: row.name.clone(), bot: row.person().bots.bot()?.clone() })
        };
        Ok(home.read_linearizable(view).await?)
    }

    /// Maximum number of bots per user.
    fn bots_per_user_max(&self) -> u64 {
        self.core.limits.user_bots.min(sequencer::state::Bots::OWNED_MAX as u64)
    }

    /// Turns the newly created account `bot` into a bot owned by `owner`.
    async fn assign_owner(&self, owner: UserId, bot: UserId) -> Result<(), RequestError> {
        let most = u32::try_from(self.bots_per_user_max()).unwrap_or(u32::MAX);
        self.execute_bot_command(BotStep::Own { owner, bot, most }).await?;
        self.core.wait_for_effects(ConversationId::system(owner), &[ConversationId::system(bot)]).await
    }

    async fn execute_bot_command(&self, step: BotStep) -> Result<(), RequestError> {
        if !is_user_id(step.home()) {
            return Err(no_such_user());
        }
        self.core.execute(self.core.home_shard_of(step.home()), Command::Bot(Box::new(step))).await.map(drop)
    }
}

impl Services {
    /// Creates a bot owned by a user. A retry with the same `request` id returns the same bot.
    pub async fn create_bot(&self, owner: UserId, name: &str, request: ClientMsgId) -> Result<BotView, RequestError> {
        self.check_bot_limit(owner, name).await?;
        // Derive the account's request id from the owner's id too. Otherwise another user who knew the request id could
        // get this bot's account by repeating the request.
        let said = [owner.0.to_be_bytes().as_slice(), &request.0.to_be_bytes()].concat();
        let bot = self.accounts.create(owner, name, accounts::derive_request_id("skein bot 1", &said)).await?;
        if let Err(fault) = self.bots.assign_owner(owner, bot).await {
            if self.is_bot_creation_impossible(owner, &fault).await? {
                self.delete_account(bot, false).await?;
            }
            return Err(fault);
        }
        self.bots.seen_by(owner, bot).await
    }

    /// Whether `fault` means that the newly created account can never become a bot, for example because a concurrent
    /// request used up the owner's bot limit. Returns false for a temporary failure to reach the account's shard,
    /// because a retry then completes the creation.
    async fn is_bot_creation_impossible(&self, owner: UserId, fault: &RequestError) -> Result<bool, RequestError> {
        match fault.code {
            Code::NotAllowed | Code::NoSuchUser => Ok(true),
            Code::LimitReached => Ok(self.bots.owned_bots(owner).await?.len() as u64 >= self.bots.bots_per_user_max()),
            _ => Ok(false),
        }
    }

    /// Checks the owner's bot limit before the account is created, because an account that cannot become a bot would
    /// still use up its name.
    async fn check_bot_limit(&self, owner: UserId, name: &str) -> Result<(), RequestError> {
        let (owned, most) = (self.bots.owned_bots(owner).await?, self.bots.bots_per_user_max());
        if (owned.len() as u64) < most {
            return Ok(());
        }
        // The owner is at the bot limit, but this may be a retry of the request that created their last bot.
        let named = self.accounts.named(name).await?;
        let is_there = named.is_some_and(|named| owned.contains(&named.user));
        is_there.then_some(()).ok_or_else(|| {
            RequestError::new(Code::LimitReached, format!("too many bots: a user can own at most {most}"))
        })
    }

    /// Deletes a bot like any other account. `by` must be its owner or an administrator (user 0).
    pub async fn remove_bot(&self, by: UserId, bot: UserId, erase: bool) -> Result<(), RequestError> {
        self.bots.seen_by(by, bot).await?;
        if by == UserId(0) { self.delete_account(bot, erase).await } else { self.delete_own_account(bot, erase).await }
    }
}

fn no_such_key() -> RequestError {
    RequestError::new(Code::Unauthenticated, "the API key is unknown or no longer valid")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_api_key_round_trips_and_other_text_is_rejected() {
        let key = ApiKey::new(UserId(7));
        let text = key.to_key_string();
        let read = ApiKey::parse(&text).unwrap();
        assert_eq!((read.bot, read.key, read.secret), (key.bot, key.key, key.secret));
        assert!(is_api_key(&text) && text.len() == API_KEY_PREFIX.len() + 64);
        for wrong in
            ["", API_KEY_PREFIX, &text[1..], &text[..text.len() - 4], &*format!("{text}AAAA"), "eyJ0.eyJ1.AAAA"]
        {
            assert!(ApiKey::parse(wrong).is_none(), "{wrong}");
        }
    }
}
