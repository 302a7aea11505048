//! End-to-end encryption: the requests of `docs/protocol/encryption.md`. The server decrypts nothing.
//!
//! ```text
//!   an account's identity and devices          `devices`
//!   other users' devices, and who sees them    `directory`
//!   a conversation's members and devices       `roster`
//!   new entries, asks and shares               `append`
//!   reading and trimming a key log             `key_log`
//! ```
//!
//! Invariant: a change of an account's devices is answered only once it has reached every conversation that has a key for
//! them.

mod append;
mod devices;
mod directory;
mod key_log;
mod roster;

use std::fmt::Display;
use std::sync::Arc;

use logstore::RecordKind;
use logstore::id::{ConversationId, ConversationName, SeqId, UserId};
use sequencer::state::{Encryption, IdentityRow, StateView};
use sequencer::{ChangeKeys, Command, KeysChange, Level, Refusal};
use skein_key_formats::Authorization;

use super::conversation::direct::OpenDirectCache;
use super::message::check_destination_conversation;
use super::rate_limit::{Rate, RateLimiter};
use super::{Outgoing, ServiceContext, no_such_conversation, not_member_error, parse_conversation_id};
use crate::read::summary::peer_of;
use crate::{Code, RequestError};

pub use devices::{Enrolment, KeysCaller};
pub use key_log::{KeyLogPage, ListedKeyItem};
pub use roster::Roster;

/// The service for identities, devices and key logs.
#[doc(hidden)]
pub struct Keys {
    core: Arc<ServiceContext>,
    opens: Arc<OpenDirectCache>,
    enrolments: RateLimiter,
    items: RateLimiter,
    pieces: RateLimiter,
}

impl Keys {
    pub(super) fn new(core: Arc<ServiceContext>, opens: Arc<OpenDirectCache>) -> Keys {
        let limiter = |rate| RateLimiter::new(rate, &core.limits, &core.sequencer, &core.clock);
        let [enrolments, items, pieces] =
            [Rate::UserEnrolments, Rate::MemberKeyItems, Rate::MemberKeyPieces].map(limiter);
        Keys { core, opens, enrolments, items, pieces }
    }

    /// Turns encryption on, unless it is already on, and returns the record that did so. If an authorization is given,
    /// its signer is the record's author.
    pub async fn encrypt(
        &self,
        user: UserId,
        conversation: ConversationId,
        authorization: &[u8],
    ) -> Result<SeqId, RequestError> {
        self.require_level()?;
        check_destination_conversation(user, conversation).map_or(Ok(()), Err)?;
        if let ConversationName::Direct(..) = parse_conversation_id(conversation)? {
            self.opens.open(&self.core, user, peer_of(conversation, user)).await?;
        }
        let shard = self.core.shard_of(conversation);
        let began = |state: &StateView<'_>| {
            require_member(state, conversation, user)?;
            let row = state.conversation(conversation).ok_or_else(no_such_conversation)?;
            let members = row.group.as_ref().map_or(0, |group| group.member_count as usize);
            check_member_count(members).map(|()| row.encryption().map(|keys| keys.from))
        };
        if let Some(from) = shard.read_linearizable(began).await?? {
            return Ok(from);
        }
        self.core.require_identities(&self.members(conversation).await?).await?;
        let authorization = self.verify_authorization(conversation, authorization).await?;
        let author = authorization.map_or(user, |signed| signed.device.user);
        self.change(conversation, author, KeysChange::Encrypt { authorization }).await?;
        shard.look(began).await??.ok_or_else(|| Refusal::Retry.into())
    }

    /// Accepts a device that the account has, or whose enrolment a restore has lost, but none that was removed. After
    /// a restore, a lost device's serial is unused, or has gone to another.
    async fn verify_authorization(
        &self,
        conversation: ConversationId,
        bytes: &[u8],
    ) -> Result<Option<Authorization>, RequestError> {
        if bytes.is_empty() {
            return Ok(None);
        }
        let refusal = |why: &dyn Display| RequestError::new(Code::NotAllowed, format!("authorization: {why}"));
        let signed = Authorization::decode(bytes, conversation).map_err(|error| refusal(&error))?;
        let device = signed.device;
        let is_current = |row: &IdentityRow| {
            let is_in_use = row.devices.iter().any(|listed| listed.keys.credential.serial == device.serial);
            row.identity() == Some(device.identity) && (is_in_use || device.serial > row.last_serial)
        };
        let is_current = self.read_identities(&[device.user], is_current).await? == [true];
        is_current.then_some(Some(signed)).ok_or_else(|| refusal(&"its device is not one of its user's"))
    }

    async fn change(
        &self,
        conversation: ConversationId,
        author: UserId,
        change: KeysChange,
    ) -> Result<(), RequestError> {
        let command = ChangeKeys { conversation, author, request: self.core.new_request_id(), change };
        self.core.execute(self.core.shard_of(conversation), Command::ChangeKeys(Box::new(command))).await.map(drop)
    }

    /// A node of an earlier release cannot answer a read of the new rows.
    fn require_level(&self) -> Result<(), RequestError> {
        if self.core.sequencer.level() >= Level::ELEVENTH { Ok(()) } else { Err(Refusal::NeedsUpgrade.into()) }
    }
}

impl ServiceContext {
    /// Whether a conversation is encrypted. The read is linearizable, or a lagging replica would let plaintext through.
    pub(super) async fn is_encrypted(&self, conversation: ConversationId) -> Result<bool, RequestError> {
        Ok(self.shard_of(conversation).read_linearizable(|state| state.is_encrypted(conversation)).await?)
    }

    /// Fails with `refusal` unless the conversation is encrypted. A stale replica does not cause the failure.
    pub(super) async fn require_encrypted(
        &self,
        conversation: ConversationId,
        refusal: RequestError,
    ) -> Result<(), RequestError> {
        let check =
            |state: &StateView<'_>| state.is_encrypted(conversation).then_some(()).ok_or_else(|| refusal.clone());
        self.check_state_with_fresh_retry(self.shard_of(conversation), check).await
    }

    /// Refuses an edit's text for an encrypted conversation, before a hook or the log gets it. The caller has read the
    /// edited message linearizably.
    pub(super) async fn check_not_plaintext(
        &self,
        Outgoing { conversation, kind, .. }: &Outgoing,
    ) -> Result<(), RequestError> {
        let is_encrypted = |state: &StateView<'_>| state.is_encrypted(*conversation);
        if kind.plain() != RecordKind::ENCRYPTED && self.shard_of(*conversation).look(is_encrypted).await? {
            return Err(Refusal::Encrypted.into());
        }
        Ok(())
    }

    /// Checks that these users may join a group, if it is encrypted. A join that races with the encryption is not checked:
    /// that member can read from their enrolment on.
    pub(super) async fn check_encrypted_joins(
        &self,
        group: ConversationId,
        users: &[UserId],
    ) -> Result<(), RequestError> {
        if users.is_empty() || self.sequencer.level() < Level::ELEVENTH {
            return Ok(());
        }
        let joining = |state: &StateView<'_>| {
            encryption_of(state, group).ok()?;
            let members = state.conversation(group)?.group.as_ref()?.member_count as usize;
            let new = users.iter().copied().filter(|user| require_member(state, group, *user).is_err());
            Some((members, Vec::from_iter(new)))
        };
        let Some((members, new)) = self.shard_of(group).read_linearizable(joining).await? else { return Ok(()) };
        check_member_count(members + new.len())?;
        self.require_identities(&new).await?;
        for user in new {
            self.encrypted_joins
                .check_member(group, user, "too many joins to this encrypted group in this hour")
                .await?;
        }
        Ok(())
    }

    async fn require_identities(&self, users: &[UserId]) -> Result<(), RequestError> {
        let lacks = |state: &StateView<'_>, user| state.identity(user).and_then(|row| row.identity()).is_none();
        let refusal = |user| RequestError::new(Code::NotAllowed, format!("user {user} has not set up encryption"));
        self.filter_users_by_account_state(users, lacks).await?.first().map_or(Ok(()), |user| Err(refusal(user)))
    }
}

fn encryption_of<'a>(state: &StateView<'a>, conversation: ConversationId) -> Result<&'a Encryption, RequestError> {
    let row = state.conversation(conversation).ok_or_else(no_such_conversation)?;
    row.encryption().ok_or_else(|| Refusal::NotEncrypted.into())
}

/// The system user counts as a member of every conversation.
fn require_member(state: &StateView<'_>, conversation: ConversationId, user: UserId) -> Result<(), RequestError> {
    let member = state.reader(conversation, user).ok_or_else(no_such_conversation)?;
    member.is_active().then_some(()).ok_or_else(not_member_error)
}

fn check_member_count(members: usize) -> Result<(), RequestError> {
    let most = Encryption::MEMBERS_MAX;
    let too_many =
        || RequestError::new(Code::LimitReached, format!("an encrypted group can have at most {most} members"));
    (members <= most).then_some(()).ok_or_else(too_many)
}
