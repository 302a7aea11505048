//! How somebody gets into a group without having been added: the door is open, he is invited, or he asks and an admin agrees.
//!
//! What always holds: who joins does it by a change of members like any other, which apply allows or not; what is looked at here only
//! says which change to propose.

use logstore::id::{ClientMsgId, ConversationId, SeqId, UserId};
use sequencer::state::{Look, MemberRow, Pending, Role};
use sequencer::{GroupEdit, GroupEdited};

use super::editing::info;
use super::{Groups, active_after, check_group, check_request};
use crate::service::{exists, no_such_conversation, not_member};
use crate::{Code, Fault};

/// So many admins are told of a request to join; the others find it in the group's log.
const ADMINS_TOLD: usize = 16;
/// In a larger group its owner is told alone: a stranger's request is not worth a look at so many members.
const SOUGHT_AMONG: u32 = 10_000;

impl Groups {
    /// Joins where the group lets the user in, else asks to. Gives the record that says it, and whether he is a member now; who is one
    /// already, or has asked already, is told so without a record.
    pub async fn join(
        &self,
        user: UserId,
        group: ConversationId,
        request: ClientMsgId,
    ) -> Result<(SeqId, bool), Fault> {
        check_request(request)?;
        let known = self.info(user, group).await?;
        if known.role.is_some() {
            return Ok((SeqId(0), true));
        }
        if known.settings.lets_in(user) {
            return match self.let_in(user, group, vec![user], request).await {
                // Another device of his was faster: only members are told that they may not add, strangers that they are none.
                Err(fault) if fault.code == Code::NotAllowed => Ok((SeqId(0), true)),
                answer => answer.map(|(seq, joined)| (seq, seq == SeqId(0) || joined == [user])),
            };
        }
        self.core.count_signal(user)?;
        let admins = match known.settings.pending(user) {
            None => self.admins(group, known.member_count).await?,
            Some(_) => Vec::new(),
        };
        let asked = GroupEdit { group, actor: user, request, checked_upto: 0, what: GroupEdited::Asked, admins };
        self.propose_edit(asked).await.map(|seq| (seq, false))
    }

    /// The admins who are told that somebody asks to join.
    async fn admins(&self, group: ConversationId, member_count: u32) -> Result<Vec<UserId>, Fault> {
        let (mut admins, mut next) = (Vec::new(), (member_count <= SOUGHT_AMONG).then_some(UserId(0)));
        while let Some(after) = next.filter(|_| admins.len() < ADMINS_TOLD) {
            let run = self.core.shard_of(group).look(|state, _| active_after(state, group, after)).await?;
            let found = run.members.into_iter().filter(|(_, role, _)| *role == Role::Admin);
            admins.extend(found.map(|(user, ..)| user));
            next = run.next_after;
        }
        admins.truncate(ADMINS_TOLD);
        Ok(admins)
    }

    /// Answers an invitation; a request of one's own is taken back by declining.
    pub async fn answer(
        &self,
        user: UserId,
        group: ConversationId,
        accept: bool,
        request: ClientMsgId,
    ) -> Result<(SeqId, bool), Fault> {
        if !accept {
            return self.edit(user, group, GroupEdited::Declined(vec![user]), request).await.map(|seq| (seq, false));
        }
        let known = self.info(user, group).await?;
        if known.role.is_none() && !known.settings.pending(user).is_some_and(Pending::is_invited) {
            return Err(Fault::new(Code::NotPending, "nobody has invited you"));
        }
        self.join(user, group, request).await
    }

    /// Decides about requests: who is let in is a member by it. Gives the record, and who joined.
    pub async fn approve(
        &self,
        actor: UserId,
        group: ConversationId,
        users: Vec<UserId>,
        accept: bool,
        request: ClientMsgId,
    ) -> Result<(SeqId, Vec<UserId>), Fault> {
        if !accept {
            return self.edit(actor, group, GroupEdited::Declined(users), request).await.map(|seq| (seq, Vec::new()));
        }
        check_group(group)?;
        self.check_count(users.len())?;
        let shard = self.core.shard_of(group);
        shard.look_fresh(|state, _| check_asked(state, actor, group, &users)).await??;
        if let Some(user) = self.core.those(&users, |state, user| !exists(state, user)).await?.first() {
            return Err(Fault::new(Code::NotPending, format!("user {user} has asked, and is there no more")));
        }
        self.let_in(actor, group, users, request).await
    }
}

/// Only who has asked is let in this way; who is in by now may have been by an earlier attempt.
fn check_asked(state: &Look<'_>, actor: UserId, group: ConversationId, users: &[UserId]) -> Result<(), Fault> {
    let known = info(state, actor, group).ok_or_else(no_such_conversation)?;
    let is_in = |user: UserId| state.member(group, user).is_some_and(MemberRow::is_active);
    match known.role {
        Some(Role::Owner | Role::Admin) => {}
        Some(Role::Member) => return Err(Fault::new(Code::NotAllowed, "owner and admins decide who joins")),
        None => return Err(not_member()),
    }
    let has_asked = |user: UserId| known.settings.pending(user).is_some_and(|pending| !pending.is_invited());
    match users.iter().find(|user| !has_asked(**user) && !is_in(**user)) {
        Some(user) => Err(Fault::new(Code::NotPending, format!("user {user} has not asked to join"))),
        None => Ok(()),
    }
}
