//! Account deletion.
//!
//! ```text
//!  mark as leaving ──▶ delete the bots ──▶ close the 1:1s ──▶ leave the groups ──▶ erase ──▶ no longer unfinished
//! ```
//!
//! Invariants:
//!
//! - One command marks the account (`Leaving`), ends its sessions, suspends its bots and lists the deletion among the
//!   shard's unfinished operations. Until that command, nothing has changed.
//! - The later steps are idempotent, and continue whether or not the caller waits. If one of them or the node fails,
//!   the leader of the account's shard repeats them.
//! - After enough time has passed, the retention job repeats them once more, for the requests that were in flight. The
//!   account stays `Leaving` until then.

use std::sync::Arc;

use logstore::id::{ConversationId, ConversationName, TimeMs, UserId};
use logstore::segment::DirectoryRow;
use sequencer::state::{AccountStatus, StateView};
use sequencer::{Level, People, Shard};

use crate::service::contact::refresh_write_permissions;
use crate::service::conversation::erasure;
use crate::service::group::Groups;
use crate::service::{ServiceContext, Services, is_user_id, moderation, no_such_user};
use crate::{Code, RequestError};

/// Time after which a deleted account has no connections left: its requests have ended, and its connections have
/// rechecked their sessions.
const DELETION_GRACE_MS: u64 = 5 * 60 * 1000;

impl Services {
    /// Deletes an account and its bots permanently. Afterwards nobody can sign in to it or write to it, it has no groups
    /// or friends, and its name is hidden. Its messages are erased, or remain under its user id.
    pub async fn delete_account(&self, user: UserId, erase: bool) -> Result<(), RequestError> {
        let core = Arc::clone(self.removals.core());
        outlasting_the_caller(async move {
            let deletion = Deletion::begin(&core, user, erase).await?;
            // An account that is already deleted can have held copies too.
            let held = if erase { moderation::erase_held_copies(&core, user).await } else { Ok(()) };
            deletion.finish(&core).await.and(held)
        })
        .await
    }

    pub(in crate::service) async fn delete_keeping_held_copies(
        &self,
        user: UserId,
        erase: bool,
    ) -> Result<(), RequestError> {
        let core = Arc::clone(self.removals.core());
        outlasting_the_caller(async move { Deletion::begin(&core, user, erase).await?.finish(&core).await }).await
    }

    /// Whether the user's own token is enough to delete their account: they are a person, and have no password to give.
    #[doc(hidden)]
    pub async fn deletes_without_password(&self, user: UserId) -> Result<bool, RequestError> {
        let core = self.removals.core();
        // An older release gives a service key that acts as a user a token that looks like the user's own.
        if core.sequencer.level() < Level::EIGHTH {
            return Ok(false);
        }
        let has_no_password = |state: &StateView<'_>, user| {
            let person = state.user(user).filter(|row| row.is_there() && row.person().bots.bot().is_none());
            person.is_some_and(|row| row.password_phc.is_empty())
        };
        Ok(!core.filter_users_by_account_state(&[user], has_no_password).await?.is_empty())
    }
}

async fn outlasting_the_caller(
    work: impl Future<Output = Result<(), RequestError>> + Send + 'static,
) -> Result<(), RequestError> {
    tokio::spawn(work).await.map_err(|error| RequestError::new(Code::Internal, error.to_string()))?
}

/// The deletion of one account.
struct Deletion {
    user: UserId,
    /// The account's status when it was read.
    standing: AccountStatus,
    erase: bool,
    /// A marked account no longer says that it is a bot.
    is_bot: bool,
    /// From format level 12, a marked account still lists its bots. Below it, the retention job finds them.
    bots: Vec<UserId>,
}

impl Deletion {
    async fn begin(core: &ServiceContext, user: UserId, erase: bool) -> Result<Deletion, RequestError> {
        let found = Deletion::read(core, user).await?;
        core.propose_user_change(user, People::SetStanding { user, standing: AccountStatus::Leaving { erase } })
            .await?;
        Ok(Deletion { erase: erase || found.erase, ..found })
    }

    async fn read(core: &ServiceContext, user: UserId) -> Result<Deletion, RequestError> {
        if !is_user_id(user) {
            return Err(no_such_user());
        }
        let read = |state: &StateView<'_>| {
            let person = state.user(user)?.person();
            let (standing, bots) = (person.standing, person.bots.owned().to_vec());
            let erase = standing == AccountStatus::Leaving { erase: true };
            Some(Deletion { user, standing, erase, is_bot: person.bots.bot().is_some(), bots })
        };
        core.home_shard_of(user).read_linearizable(read).await?.ok_or_else(no_such_user)
    }

    /// The bots leave their groups first, so that none of them inherits a group from the user.
    async fn finish(&self, core: &Arc<ServiceContext>) -> Result<(), RequestError> {
        for &bot in &self.bots {
            Deletion::begin(core, bot, self.erase).await?.clean_up(core).await?;
        }
        self.clean_up(core).await
    }

    /// Takes the steps that concern this account alone, and removes it from the unfinished operations.
    async fn clean_up(&self, core: &Arc<ServiceContext>) -> Result<(), RequestError> {
        let Deletion { user, erase, is_bot, .. } = *self;
        let begun = |state: &StateView<'_>| {
            // A request that has asked for an erasure since must stay listed.
            let is_covered = erase || state.user(user)?.person().standing != AccountStatus::Leaving { erase: true };
            state.unfinished().begun_at(ConversationId::system(user)).filter(|_| is_covered)
        };
        let begun = core.home_shard_of(user).read_linearizable(begun).await?;
        refresh_write_permissions(core, user).await?;
        Groups::new(Arc::clone(core)).leave_all_groups(user, is_bot).await?;
        if erase {
            erasure::erase_on_all_shards(core, user).await?;
        }
        let Some(upto) = begun else { return Ok(()) };
        core.propose_user_change(user, People::Granted { user, upto }).await
    }
}

/// Finishes the operation that an account's shard lists for it: its deletion, or a change of who may write to it.
pub(in crate::service) async fn finish_account_change(
    core: &Arc<ServiceContext>,
    user: UserId,
) -> Result<(), RequestError> {
    let deletion = Deletion::read(core, user).await?;
    match deletion.standing {
        AccountStatus::Leaving { .. } => deletion.finish(core).await,
        _ => refresh_write_permissions(core, user).await,
    }
}

/// Completes pending deletions of the accounts that are stored on the shard `home`. `rows` lists conversations in that
/// shard's segment files. The accounts to check are found through that list, because each account has its own system
/// log (a conversation of notifications).
pub(in crate::service) async fn finish_pending_deletions(
    core: &Arc<ServiceContext>,
    home: &Shard,
    rows: &[DirectoryRow],
    now: TimeMs,
) -> Result<(), RequestError> {
    let gone = home.look(|state, _| {
        rows.iter().filter_map(|row| account_due_for_deletion(state, row.conversation, now)).collect::<Vec<_>>()
    });
    for user in gone.await? {
        if let Err(fault) = complete_deletion(core, user).await {
            tracing::warn!(%user, %fault, "cannot finish deleting an account; will retry");
        }
    }
    let resting = home.look(|state, _| {
        rows.iter().filter_map(|row| suspended_bot_and_owner_of_log(state, row.conversation)).collect::<Vec<_>>()
    });
    for (bot, owner) in resting.await? {
        if let Err(fault) = delete_orphaned_bot(core, bot, owner).await {
            tracing::warn!(%bot, %fault, "cannot check whether a bot's owner was deleted; will retry");
        }
    }
    Ok(())
}

/// If `log` is the system log (notification conversation) of a suspended bot, returns the user ids of the bot and its
/// owner.
fn suspended_bot_and_owner_of_log(state: &StateView<'_>, log: ConversationId) -> Option<(UserId, UserId)> {
    let Some(ConversationName::System(user)) = log.name() else { return None };
    state.user(user)?.person().bots.bot().filter(|bot| bot.rests).map(|bot| (user, bot.owner))
}

/// Starts deleting a bot that was created while its owner was being deleted.
async fn delete_orphaned_bot(core: &ServiceContext, bot: UserId, owner: UserId) -> Result<(), RequestError> {
    let standing =
        match core.home_shard_of(owner).look(|state| state.user(owner).map(|row| row.person().standing)).await? {
            Some(leaving @ AccountStatus::Leaving { .. }) => leaving,
            Some(AccountStatus::Deleted) => AccountStatus::Leaving { erase: false },
            _ => return Ok(()),
        };
    core.propose_user_change(bot, People::SetStanding { user: bot, standing }).await
}

/// Returns the user who owns the system log `log`, if they were marked for deletion and the grace period has passed.
fn account_due_for_deletion(state: &StateView<'_>, log: ConversationId, now: TimeMs) -> Option<UserId> {
    let Some(ConversationName::System(user)) = log.name() else { return None };
    let AccountStatus::Leaving { .. } = state.user(user)?.person().standing else { return None };
    // The last record in the user's system log is the one that marked the account for deletion.
    let since = state.conversation(log)?.last_time;
    (since.0.saturating_add(DELETION_GRACE_MS) < now.0).then_some(user)
}

async fn complete_deletion(core: &Arc<ServiceContext>, user: UserId) -> Result<(), RequestError> {
    Deletion::read(core, user).await?.clean_up(core).await?;
    core.propose_user_change(user, People::SetStanding { user, standing: AccountStatus::Deleted }).await
}
