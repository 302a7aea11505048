//! Applies account and contact commands on the shard that stores the user's account.
//!
//! Invariants: a deleted account can do nothing. The user's own devices learn of every change through a record in the
//! user's system log. When a command changes who may message a user, the shards of the affected 1:1 conversations must
//! be told. Either that happens at once, or the shard lists it as unfinished work until it has happened.

use logstore::id::{ConversationId, LogIndex, UserId};

use crate::command::{ContactChange, People};
use crate::row::{AccountStatus, Bots, Contact, News, PhcMark, Profile, UserRow, WhoMayWrite, is_valid_user_id};
use crate::state::ShardState;
use crate::{Applied, Level, Outcome, Refusal};

impl ShardState {
    pub(crate) fn apply_account_command(&mut self, command: People, out: &mut Applied) -> Result<Outcome, Refusal> {
        match command {
            People::SignOut { user, sessions } => self.sign_out(user, sessions, out),
            People::UseSession { user, credential, follows, device } => {
                self.use_session(user, credential, follows, device)
            }
            People::SetPassword { user, password_phc, keep, old } => {
                self.set_password(user, password_phc, keep, old, out)
            }
            People::RehashPassword { user, password_phc, old } => {
                self.account(user)?.check_password(Some(old))?;
                self.account_mut(user)?.password_phc = password_phc;
                Ok(Outcome::Done)
            }
            People::SetStanding { user, standing } => self.set_status(user, standing, out),
            People::SetProfile { user, profile } => self.set_profile(user, profile, out),
            People::SetPolicy { user, policy } => self.set_policy(user, policy, out),
            People::SetSeenBy { user, by } => {
                self.account_mut(user)?.person_mut().seen_by = by;
                Ok(self.notify_own_devices(user, UserId(0), out))
            }
            People::RecordLastSeen { users } => Ok(self.record_last_seen(users)),
            People::Grant { user, peers } => self.resend_direct_chat_permissions(user, &peers, out),
            People::Granted { user, upto } => self.finish_permission_update(user, upto),
            People::SetContact { user, peer, change } => self.set_contact(user, peer, change, out),
            People::BlockBots { user, owner, is_blocked, added, removed } => {
                self.block_bots(user, (owner, is_blocked), &added, &removed, out)
            }
            People::Befriend { user, peer, step } => self.apply_friendship_command(user, peer, step, out),
            People::Signal { to, from, request, name, content } => {
                self.send_application_signal(to, from, request, name, content, out)
            }
        }
    }

    /// Returns the user's account row, if this shard holds the account and the account has not been deleted.
    pub(in crate::state) fn account(&self, user: UserId) -> Result<&UserRow, Refusal> {
        self.check_shard_owns_conversation(ConversationId::system(user))?;
        self.user(user).filter(|row| row.is_there()).ok_or(Refusal::NoSuchUser)
    }

    pub(in crate::state) fn account_mut(&mut self, user: UserId) -> Result<&mut UserRow, Refusal> {
        self.account(user)?;
        Ok(self.tables.users.get_mut(&user).expect("the user row exists, because it was just read"))
    }

    fn set_password(
        &mut self,
        user: UserId,
        phc: String,
        keep: u64,
        old: Option<PhcMark>,
        out: &mut Applied,
    ) -> Result<Outcome, Refusal> {
        if self.account(user)?.person().bots.bot().is_some() {
            return Err(Refusal::NotAllowed);
        }
        let row = self.account_mut(user)?;
        row.check_password(old)?;
        row.password_phc = phc;
        self.sign_out_all_but(user, keep, out)?;
        Ok(self.notify_own_devices(user, UserId(0), out))
    }

    /// Sets an account's status. A deleted account keeps only its name: its friendships end, its external id is freed
    /// and its push tokens are dropped.
    fn set_status(&mut self, user: UserId, standing: AccountStatus, out: &mut Applied) -> Result<Outcome, Refusal> {
        self.check_shard_owns_conversation(ConversationId::system(user))?;
        if !self.user(user).ok_or(Refusal::NoSuchUser)?.is_there() {
            return self.continue_deletion(user, standing, out.index);
        }
        self.own.unfinished.check_room(ConversationId::system(user))?;
        let of_bots = self.bot_status_effects(user, standing)?;
        if !standing.is_there() {
            self.end_all_friendships(user, out)?;
            self.free_external_id(user, out);
            self.forget_last_seen(user);
            self.remove_identity(user, out);
            self.drop_tokens(user, |_| true, out);
        }
        if standing != AccountStatus::Good {
            self.sign_out_all_but(user, 0, out)?;
        }
        let is_resumable = self.is_resumable_deletion(standing);
        let row = self.account_mut(user)?;
        if !standing.is_there() {
            row.password_phc.clear();
            let before = std::mem::take(row.person_mut());
            if is_resumable && matches!(before.bots, Bots::Owns(_)) {
                row.person_mut().bots = before.bots;
            }
        }
        row.person_mut().standing = standing;
        of_bots.into_iter().for_each(|(to, effect)| self.emit(ConversationId::system(to), effect, out));
        self.own.unfinished.begin(ConversationId::system(user), out.index);
        Ok(self.notify_own_devices(user, UserId(0), out))
    }

    /// Moves an account that is being deleted to the status `standing`. If an earlier request asked to erase the
    /// account's messages, a later request cannot cancel that.
    fn continue_deletion(
        &mut self,
        user: UserId,
        standing: AccountStatus,
        index: LogIndex,
    ) -> Result<Outcome, Refusal> {
        // Even a refusal puts the row into the next segment, which must be the same whichever release replays the log.
        self.tables.users.get_mut(&user).filter(|_| !standing.is_there()).ok_or(Refusal::NoSuchUser)?;
        if self.is_resumable_deletion(standing) {
            self.own.unfinished.check_room(ConversationId::system(user))?;
            self.own.unfinished.begin(ConversationId::system(user), index);
        }
        let person =
            self.tables.users.get_mut(&user).expect("the user row exists, because it was just read").person_mut();
        if standing == AccountStatus::Deleted {
            person.bots = Bots::Nothing;
        }
        let erases = person.standing == AccountStatus::Leaving { erase: true };
        person.standing = match standing {
            AccountStatus::Leaving { erase } => AccountStatus::Leaving { erase: erase || erases },
            standing => standing,
        };
        Ok(Outcome::Done)
    }

    /// Whether the shard keeps all that is needed to finish the deletion that `standing` asks for: the list of the
    /// account's bots, and an unfinished operation even if the account was deleted before.
    fn is_resumable_deletion(&self, standing: AccountStatus) -> bool {
        self.own.level >= Level::TWELFTH && matches!(standing, AccountStatus::Leaving { .. })
    }

    pub(in crate::state) fn set_profile(
        &mut self,
        user: UserId,
        profile: Profile,
        out: &mut Applied,
    ) -> Result<Outcome, Refusal> {
        self.account_mut(user)?.person_mut().profile = profile;
        Ok(self.notify_own_devices(user, UserId(0), out))
    }

    fn set_policy(&mut self, user: UserId, policy: WhoMayWrite, out: &mut Applied) -> Result<Outcome, Refusal> {
        self.own.unfinished.check_room(ConversationId::system(user))?;
        self.account_mut(user)?.person_mut().policy = policy;
        self.own.unfinished.begin(ConversationId::system(user), out.index);
        Ok(self.notify_own_devices(user, UserId(0), out))
    }

    /// Tells each of the user's 1:1 conversations with `peers` again who may send messages in it. This works for a
    /// deleted account too, so that nobody can write to that account any more.
    fn resend_direct_chat_permissions(
        &mut self,
        user: UserId,
        peers: &[UserId],
        out: &mut Applied,
    ) -> Result<Outcome, Refusal> {
        self.check_shard_owns_conversation(ConversationId::system(user))?;
        self.user(user).ok_or(Refusal::NoSuchUser)?;
        for &peer in peers.iter().filter(|peer| is_valid_user_id(**peer)) {
            self.check_room(self.target(ConversationId::direct(user, peer))?)?;
        }
        peers
            .iter()
            .filter(|peer| is_valid_user_id(**peer))
            .for_each(|&peer| self.resend_direct_write_permissions(user, peer, out));
        Ok(Outcome::Done)
    }

    fn finish_permission_update(&mut self, user: UserId, upto: LogIndex) -> Result<Outcome, Refusal> {
        self.check_shard_owns_conversation(ConversationId::system(user))?;
        self.own.unfinished.end(ConversationId::system(user), upto);
        Ok(Outcome::Done)
    }

    fn set_contact(
        &mut self,
        user: UserId,
        peer: UserId,
        change: ContactChange,
        out: &mut Applied,
    ) -> Result<Outcome, Refusal> {
        if user == peer || !is_valid_user_id(user) || !is_valid_user_id(peer) {
            return Err(Refusal::NoSuchUser);
        }
        // Refuse invalid tags, because a row that was stored with them would fail to decode.
        if matches!(&change, ContactChange::Tag(tags) if !Contact::are_tags(tags)) {
            return Err(Refusal::Malformed);
        }
        self.account(user)?;
        self.check_room(self.target(ConversationId::direct(user, peer))?)?;
        let (now, index) = (self.own.time, out.index);
        let contact =
            self.account_mut(user)?.person_mut().contact_mut(peer, now, index).ok_or(Refusal::LimitReached)?;
        match change {
            ContactChange::Remark(remark) => contact.remark = remark,
            ContactChange::Star(starred) => contact.is_starred = starred,
            ContactChange::Tag(tags) => contact.tags = tags,
            ContactChange::Block(block) => {
                contact.is_blocked = block;
                self.resend_direct_write_permissions(user, peer, out);
            }
        }
        Ok(self.notify_own_devices(user, peer, out))
    }

    /// Notifies a user's own devices that the user's account or one of their contacts has changed. The parameter
    /// `about` identifies the contact.
    pub(crate) fn notify_own_devices(&mut self, user: UserId, about: UserId, out: &mut Applied) -> Outcome {
        self.notify(user, News::Changed, (user, about), String::new(), out);
        Outcome::Done
    }
}
