//! Contacts: friends, blocking and privacy settings.

use skein_ids::{TimeMs, UserId};
use skein_model::{ContactView, FriendStep, Friendship, WantedContacts, WhoMayWrite, WhoSees};
use skein_protocol::convert::contact::{policy_from_wire, policy_to_wire};
use skein_protocol::operation::Operation;
use skein_protocol::proto;

use crate::{Connection, Error};

impl Connection {
    /// Requests, accepts, rejects, withdraws or ends a friendship. Returns the updated contact.
    pub async fn befriend(&self, user: UserId, step: FriendStep) -> Result<ContactView, Error> {
        let operation = match step {
            FriendStep::Ask(greeting) => {
                let body = proto::AskFriend { user: user.0, greeting };
                return Ok(contact_from_wire(self.call(Operation::AskFriend, &body).await?));
            }
            FriendStep::Accept => Operation::AcceptFriend,
            FriendStep::Reject => Operation::RejectFriend,
            FriendStep::Withdraw => Operation::WithdrawFriend,
            FriendStep::End => Operation::EndFriend,
        };
        Ok(contact_from_wire(self.call(operation, &proto::OfUser { user: user.0 }).await?))
    }

    /// Blocks or unblocks a user.
    pub async fn block(&self, user: UserId, block: bool) -> Result<ContactView, Error> {
        let operation = if block { Operation::Block } else { Operation::Unblock };
        Ok(contact_from_wire(self.call(operation, &proto::OfUser { user: user.0 }).await?))
    }

    /// Sets the user's private name for a contact. An empty text removes it.
    pub async fn remark(&self, user: UserId, remark: &str) -> Result<ContactView, Error> {
        let body = proto::Remark { user: user.0, remark: remark.into() };
        Ok(contact_from_wire(self.call(Operation::RemarkFriend, &body).await?))
    }

    /// Stars or unstars a contact.
    pub async fn star(&self, user: UserId, starred: bool) -> Result<ContactView, Error> {
        Ok(contact_from_wire(self.call(Operation::StarFriend, &proto::StarFriend { user: user.0, starred }).await?))
    }

    /// Replaces a contact's tags.
    pub async fn tag(&self, user: UserId, tags: Vec<String>) -> Result<ContactView, Error> {
        Ok(contact_from_wire(self.call(Operation::TagFriend, &proto::TagFriend { user: user.0, tags }).await?))
    }

    /// Lists a page of the friends, requests or blocked users that match `wanted`, in user id order. Also returns the
    /// next page's cursor.
    pub async fn contacts(
        &self,
        after: UserId,
        wanted: WantedContacts<'_>,
    ) -> Result<(Vec<ContactView>, Option<UserId>), Error> {
        let WantedContacts { blocked, starred, tag } = wanted;
        let operation = if blocked { Operation::ListBlocked } else { Operation::ListFriends };
        let body = proto::ListContacts { since: 0, after: after.0, limit: 0, starred, tag: tag.into() };
        let list: proto::ContactList = self.call(operation, &body).await?;
        let next_after = Some(UserId(list.next_after)).filter(|next| next.0 != 0);
        Ok((list.contacts.into_iter().map(contact_from_wire).collect(), next_after))
    }

    /// Sets who may write to this user and who may see their presence. `None` leaves a setting unchanged. Returns the
    /// resulting policy.
    pub async fn set_policy(
        &self,
        writers: Option<WhoMayWrite>,
        viewers: Option<WhoSees>,
    ) -> Result<(WhoMayWrite, WhoSees), Error> {
        let answer: proto::FriendPolicy = self.call(Operation::SetPolicy, &policy_to_wire((writers, viewers))).await?;
        let (writers, viewers) = policy_from_wire(&answer).map_err(|fault| Error::Protocol(fault.message))?;
        // An older server omits the presence setting, so use the default, which shows presence to everyone who may
        // message the user.
        Ok((writers.unwrap_or_default(), viewers.unwrap_or_default()))
    }
}

pub(crate) fn contact_from_wire(contact: proto::Contact) -> ContactView {
    ContactView {
        user: UserId(contact.user),
        friendship: match contact.friendship {
            1 => Friendship::Asked,
            2 => Friendship::Invited,
            3 => Friendship::Friends,
            _ => Friendship::Nothing,
        },
        is_blocked: contact.blocked,
        remark: contact.remark,
        greeting: contact.greeting,
        is_starred: contact.starred,
        tags: contact.tags,
        since: TimeMs(contact.since_ms),
    }
}
