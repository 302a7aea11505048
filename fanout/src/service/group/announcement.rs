//! Read confirmations for a group's announcement.

use logstore::id::{ConversationId, SeqId, UserId};
use sequencer::Command;
use sequencer::state::{MemberRow, MembersAfter, Role, StateView};

use super::{Groups, PAGE_MEMBERS_DEFAULT, PAGE_MEMBERS_MAX, ROWS_PER_READ, check_is_group_id, visible_member_count};
use crate::{Code, RequestError};

/// A page of the members who have, or have not, confirmed the announcement.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ConfirmedPage {
    /// The seq_id of the record that set the group's announcement, or 0 if there is no announcement.
    pub seq: SeqId,
    /// Current number of members.
    pub member_count: u32,
    /// Number of members who have confirmed reading the announcement.
    pub confirmed: u32,
    /// The members that match the query about who has confirmed the announcement, in order of user id.
    pub users: Vec<UserId>,
    /// The next page's cursor, or `None` if this is the last page.
    pub next_after: Option<UserId>,
}

impl Groups {
    /// Records that the user has read the group announcement that was set by record `seq`. This call is idempotent.
    pub async fn confirm(&self, user: UserId, group: ConversationId, seq: SeqId) -> Result<(), RequestError> {
        check_is_group_id(group)?;
        let confirmed = self.core.execute(self.core.shard_of(group), Command::Confirm { group, user, seq }).await;
        confirmed.map(drop).map_err(|fault| match fault.code {
            Code::BadRange if seq == SeqId(0) => {
                RequestError::new(Code::BadRange, "there is no announcement to confirm")
            }
            Code::BadRange => {
                RequestError::new(Code::BadRange, format!("record {seq} is not the current announcement"))
            }
            _ => fault,
        })
    }

    /// Lists the members who have confirmed reading the group's announcement. If `without` is set, lists those who have
    /// not. Only the group's owner and admins may call this.
    pub async fn confirmed(
        &self,
        reader: UserId,
        group: ConversationId,
        without: bool,
        after: UserId,
        limit: usize,
    ) -> Result<ConfirmedPage, RequestError> {
        check_is_group_id(group)?;
        let limit = if limit == 0 { PAGE_MEMBERS_DEFAULT } else { limit.min(PAGE_MEMBERS_MAX) };
        let shard = self.core.shard_of(group);
        let mut page = shard.read_linearizable(|state| confirmation_counts(state, reader, group)).await??;
        let (seq, mut next) = (page.seq, (page.seq > SeqId(0)).then_some(after));
        while let Some(after) = next.filter(|_| page.users.len() <= limit) {
            let run = shard.look(|state| {
                let MembersAfter { users, next_after } = state.members_after(group, after, ROWS_PER_READ);
                let is_asked_for = |row: &MemberRow| row.is_active() && (row.confirmed() == seq) != without;
                let found = users.into_iter().filter(|user| state.member(group, *user).is_some_and(is_asked_for));
                (found.collect::<Vec<_>>(), next_after)
            });
            let (found, next_after) = run.await?;
            page.users.extend(found);
            next = next_after;
        }
        let more = page.users.len() > limit;
        page.users.truncate(limit);
        page.next_after = page.users.last().copied().filter(|_| more);
        Ok(page)
    }
}

/// Returns the numbers of members and of confirmations, if the reader may see who has confirmed the announcement.
fn confirmation_counts(
    state: &StateView<'_>,
    reader: UserId,
    group: ConversationId,
) -> Result<ConfirmedPage, RequestError> {
    let member_count = visible_member_count(state, reader, group)?;
    if state.member(group, reader).is_none_or(|row| row.role == Role::Member) {
        return Err(RequestError::new(
            Code::NotAllowed,
            "only the owner and admins can see who has confirmed the announcement",
        ));
    }
    let settings = state.conversation(group).and_then(|row| row.settings.as_deref());
    let (seq, confirmed) = settings.map_or((SeqId(0), 0), |settings| (settings.announced, settings.confirmed));
    Ok(ConfirmedPage { seq, confirmed, member_count, ..ConfirmedPage::default() })
}
