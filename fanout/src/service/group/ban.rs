//! Bans: imposing, lifting and listing them, and the errors that they cause.
//!
//! Invariants: the state machine enforces bans, and this module only explains its refusals. Only the owner and admins
//! see a reason. Besides them, only the banned user is told in an error when the ban ends.

use std::collections::BTreeMap;
use std::time::{Duration, UNIX_EPOCH};

use logstore::id::{ClientMsgId, ConversationId, SeqId, TimeMs, UserId};
use sequencer::state::{Ban, MembersAfter, MembershipBody, Role, SYSTEM_USER, StateView};
use sequencer::{BanTerms, Command, GroupBan, Level, Outcome};

use super::{Groups, PAGE_MEMBERS_DEFAULT, PAGE_MEMBERS_MAX, check_is_group_id, member_count_of};
use crate::exact_number::clamp_time;
use crate::service::account::unexpected_outcome_error;
use crate::service::text_check::TextField;
use crate::service::{check_request_id, is_user_id, no_such_conversation, not_member_error};
use crate::{Code, RequestError};

/// Maximum number of reads for one page of bans. Lifted and ended bans keep their rows, so a page can stay short.
const READS_PER_PAGE_MAX: usize = 16;
/// The last second of the year 9999, the latest time that RFC 3339 can express.
const PRINTABLE_TIME_MAX_MS: u64 = 253_402_300_799_000;

/// A page of the bans in force in a group.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
#[doc(hidden)]
pub struct BansPage {
    /// The bans, in order of user id.
    pub bans: Vec<(UserId, Ban)>,
    /// The next page's cursor, or `None` if this is the last page.
    pub next_after: Option<UserId>,
}

impl Groups {
    /// Bans users, and removes those who are members. Returns the record's seq_id and the users whose ban changed, or 0
    /// and an empty list if all were already banned on these terms.
    #[doc(hidden)]
    pub async fn ban(
        &self,
        actor: UserId,
        group: ConversationId,
        users: Vec<UserId>,
        terms: BanTerms,
        request: ClientMsgId,
    ) -> Result<(SeqId, Vec<UserId>), RequestError> {
        self.check_ban_request(group, &users, request)?;
        self.core.check_user_rate(&self.core.additions, actor, "too many bans").await?;
        self.check_accounts_exist(&users).await?;
        let checked = self.check_terms(actor, group, &terms).await;
        let terms = Some(BanTerms { until: clamp_time(terms.until), ..terms });
        let ban = GroupBan { group, actor, request, checked_upto: 0, users, terms };
        let Err(fault) = checked else { return self.ban_with_bots(ban).await };
        let seq = self.core.original_seq_id_of_command(group, &Command::GroupBan(Box::new(ban)), fault.clone()).await?;
        let changed = self.users_of_ban_record(group, seq).await?;
        if changed.is_empty() { Err(fault) } else { Ok((seq, changed)) }
    }

    /// Lifts bans. Returns the record's seq_id and the users who were banned, or 0 and an empty list if none was.
    #[doc(hidden)]
    pub async fn unban(
        &self,
        actor: UserId,
        group: ConversationId,
        users: Vec<UserId>,
        request: ClientMsgId,
    ) -> Result<(SeqId, Vec<UserId>), RequestError> {
        self.check_ban_request(group, &users, request)?;
        self.propose_ban(GroupBan { group, actor, request, checked_upto: 0, users, terms: None }).await
    }

    /// Empties the reasons of these users' bans, for a moderator. The system user imposes each again, with its end.
    pub(in crate::service) async fn remove_ban_reasons(
        &self,
        group: ConversationId,
        users: &[UserId],
    ) -> Result<(), RequestError> {
        let shard = self.core.shard_of(group);
        let now = shard.now();
        let users_by_end = shard.read_linearizable(|state| users_with_ban_reason(state, group, users, now)).await?;
        for (until, users) in users_by_end {
            let (request, terms) = (self.core.new_request_id(), Some(BanTerms { until, reason: String::new() }));
            self.propose_ban(GroupBan { group, actor: SYSTEM_USER, request, checked_upto: 0, users, terms }).await?;
        }
        Ok(())
    }

    /// Lists a page of the bans in force. Only the owner and admins may list them.
    #[doc(hidden)]
    pub async fn bans(
        &self,
        reader: UserId,
        group: ConversationId,
        after: UserId,
        limit: usize,
    ) -> Result<BansPage, RequestError> {
        check_is_group_id(group)?;
        let limit = if limit == 0 { PAGE_MEMBERS_DEFAULT } else { limit.min(PAGE_MEMBERS_MAX) };
        let shard = self.core.shard_of(group);
        let level = |state: &StateView<'_>| check_may_list_bans(state, reader, group).map(|()| state.level());
        let may_have_bans = shard.read_linearizable(level).await?? >= Level::EIGHTH;
        let (mut page, now) = (BansPage { bans: Vec::new(), next_after: may_have_bans.then_some(after) }, shard.now());
        for _ in 0..READS_PER_PAGE_MAX {
            let Some(after) = page.next_after.filter(|_| page.bans.len() < limit) else { break };
            let more = shard.look(|state| bans_after(state, group, after, limit, now)).await?;
            page.bans.extend(more.bans);
            page.next_after = more.next_after;
        }
        if page.bans.len() > limit {
            page.bans.truncate(limit);
            page.next_after = page.bans.last().map(|(user, _)| *user);
        }
        Ok(page)
    }

    /// Returns the error that names the ban of one of `users`, or `fault` if none of them is banned.
    pub(super) async fn ban_error_or(
        &self,
        fault: RequestError,
        actor: UserId,
        group: ConversationId,
        users: &[UserId],
    ) -> RequestError {
        let shard = self.core.shard_of(group);
        let now = shard.now();
        let checked = shard.read_linearizable(|state| check_not_banned(state, actor, group, users, now)).await;
        checked.ok().and_then(Result::err).unwrap_or(fault)
    }

    fn check_ban_request(
        &self,
        group: ConversationId,
        users: &[UserId],
        request: ClientMsgId,
    ) -> Result<(), RequestError> {
        check_request_id(request)?;
        check_is_group_id(group)?;
        self.check_users_per_change(users.len())
    }

    /// Checks that all the users have, or once had, an account.
    async fn check_accounts_exist(&self, users: &[UserId]) -> Result<(), RequestError> {
        let unknown = self.core.filter_users_by_account_state(users, |state, user| state.user(user).is_none()).await?;
        match users.iter().find(|user| !is_user_id(**user)).or(unknown.first()) {
            Some(user) => Err(RequestError::new(Code::NoSuchUser, format!("no such user: {user}"))),
            None => Ok(()),
        }
    }

    async fn check_terms(&self, actor: UserId, group: ConversationId, terms: &BanTerms) -> Result<(), RequestError> {
        if terms.reason.len() > Ban::REASON_BYTES_MAX {
            let message = format!("the reason is longer than {} bytes", Ban::REASON_BYTES_MAX);
            return Err(RequestError::new(Code::TooLong, message));
        }
        if terms.until != TimeMs(0) && terms.until <= self.core.shard_of(group).now() {
            let message = "until_ms: a ban must end in the future; leave it out for a permanent ban";
            return Err(RequestError::new(Code::BadField, message));
        }
        self.core.check_texts(actor, Some(group), &[(TextField::GroupBanReason, terms.reason.as_bytes())]).await
    }

    async fn ban_with_bots(&self, ban: GroupBan) -> Result<(SeqId, Vec<UserId>), RequestError> {
        let (group, users) = (ban.group, ban.users.clone());
        let has_bots = self.check_bots_are_covered((ban.actor, group), &users, Role::Admin).await?;
        let restrict = async {
            let banned = self.propose_ban(ban).await?;
            self.treat_bots_like_owners(group, &self.bots_of(&users).await?, TimeMs(0)).await?;
            Ok(banned)
        };
        self.with_bot_recovery(group, has_bots, restrict).await
    }

    async fn propose_ban(&self, ban: GroupBan) -> Result<(SeqId, Vec<UserId>), RequestError> {
        let group = ban.group;
        match self.core.shard_of(group).execute(Command::GroupBan(Box::new(ban))).await? {
            Outcome::Sent(stored) => Ok((stored.seq, self.users_of_ban_record(group, stored.seq).await?)),
            Outcome::Done => Ok((SeqId(0), Vec::new())),
            Outcome::Refused(sequencer::Refusal::NotAllowed) => Err(RequestError::new(
                Code::NotAllowed,
                "only the owner and admins can change bans; an admin cannot ban an admin, and nobody the owner",
            )),
            Outcome::Refused(refusal) => Err(refusal.into()),
            other => Err(unexpected_outcome_error(&other)),
        }
    }

    /// The users whose ban the record `seq` changed. Reading them from the record gives a retry the same answer.
    async fn users_of_ban_record(&self, group: ConversationId, seq: SeqId) -> Result<Vec<UserId>, RequestError> {
        let shard = self.core.shard_of(group);
        shard.read_barrier().await?;
        let record = shard.history(group, seq, seq, 1, usize::MAX).await?.pop();
        let bans = record.and_then(|record| MembershipBody::decode(&record.body)?.bans);
        Ok(bans.map(|bans| bans.users).unwrap_or_default())
    }
}

/// Fails if one of `users` is banned from the group. `actor` is the user who will read the error.
pub(in crate::service) fn check_not_banned(
    state: &StateView<'_>,
    actor: UserId,
    group: ConversationId,
    users: &[UserId],
    now: TimeMs,
) -> Result<(), RequestError> {
    // All bans are looked up before the first is used, so that one load brings in the rows that are on disk.
    let bans: Vec<_> = users.iter().filter_map(|user| Some((*user, state.ban(group, *user, now)?.until))).collect();
    let message = match bans.first().filter(|_| member_count_of(state, group) > 0) {
        None => return Ok(()),
        Some(&(user, _)) if user != actor => format!("user {user} is banned from this group"),
        Some((_, TimeMs(0))) => "you are banned from this group".to_owned(),
        Some((_, until)) => {
            let until = UNIX_EPOCH + Duration::from_millis(until.0.min(PRINTABLE_TIME_MAX_MS));
            format!("you are banned from this group until {}", humantime::format_rfc3339_millis(until))
        }
    };
    Err(RequestError::new(Code::Banned, message))
}

/// Those of `users` whose ban is in force and has a reason, grouped by the end of the ban.
fn users_with_ban_reason(
    state: &StateView<'_>,
    group: ConversationId,
    users: &[UserId],
    now: TimeMs,
) -> BTreeMap<TimeMs, Vec<UserId>> {
    let mut by_end: BTreeMap<TimeMs, Vec<UserId>> = BTreeMap::new();
    for &user in users {
        if let Some(ban) = state.ban(group, user, now).filter(|ban| !ban.reason.is_empty()) {
            by_end.entry(ban.until).or_default().push(user);
        }
    }
    by_end
}

fn check_may_list_bans(state: &StateView<'_>, reader: UserId, group: ConversationId) -> Result<(), RequestError> {
    if reader == SYSTEM_USER {
        return state.conversation(group).map(drop).ok_or_else(no_such_conversation);
    }
    match state.member(group, reader).ok_or_else(no_such_conversation)? {
        row if !row.is_active() => Err(not_member_error()),
        row if row.role == Role::Member => {
            Err(RequestError::new(Code::NotAllowed, "only the owner and admins can list bans"))
        }
        _ => Ok(()),
    }
}

/// The bans in force among about `rows_max` rows that follow the user `after`.
fn bans_after(state: &StateView<'_>, group: ConversationId, after: UserId, rows_max: usize, now: TimeMs) -> BansPage {
    let MembersAfter { users, next_after } = state.ban_rows_after(group, after, rows_max.max(PAGE_MEMBERS_DEFAULT));
    let bans = users.into_iter().filter_map(|user| Some((user, state.ban(group, user, now)?.clone())));
    BansPage { bans: bans.collect(), next_after }
}
