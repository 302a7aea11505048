//! Group operations: membership, announcements and settings.

use std::time::Duration;

use prost::Message;
use skein_ids::{ClientMsgId, ConversationId, SeqId, TimeMs, UserId};
use skein_model::{Code, GroupEdited, GroupSet, LinkId};
use skein_protocol::convert::group;
use skein_protocol::convert::group::edited_to_wire;
use skein_protocol::operation::Operation;
use skein_protocol::proto;
use skein_protocol::proto::group_edited::What;

use crate::convert::{
    conversation_id_to_wire, decode_conversation_id, request_id_to_wire, user_ids_from_wire, user_ids_to_wire,
};
use crate::{Connection, Error, Refusal};

/// The response to a group change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Group {
    /// The group.
    pub conversation: ConversationId,
    /// The seq_id of the change's record. 0 if nothing changed.
    pub seq_id: SeqId,
    /// The users who were added or removed.
    pub changed: Vec<UserId>,
}

impl TryFrom<proto::GroupReply> for Group {
    type Error = Error;

    fn try_from(reply: proto::GroupReply) -> Result<Group, Error> {
        Ok(Group {
            conversation: decode_conversation_id(&reply.conversation)?,
            seq_id: SeqId(reply.seq_id),
            changed: user_ids_from_wire(reply.changed),
        })
    }
}

/// A group's details, as visible to this user.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupInfo {
    /// The group's name and settings. Every field is set.
    pub set: GroupSet,
    /// The announcement. Only members receive it.
    pub announcement: String,
    /// The group's owner.
    pub owner: UserId,
    /// Current number of members.
    pub member_count: u32,
    /// This user's role: 1 owner, 2 admin, 3 member, 0 not a member.
    pub role: u32,
    /// Until this time, only the owner and admins may write.
    pub muted_until: TimeMs,
    /// Muted users, and when each mute ends. Only the owner and admins receive the full list.
    pub muted: Vec<(UserId, TimeMs)>,
    /// Pending invitations and join requests. Only the owner and admins receive the full list.
    pub pending: Vec<GroupPending>,
    /// Whether the group has been dissolved.
    pub is_dissolved: bool,
    /// The group's pinned messages, in order.
    pub pins: Vec<GroupPin>,
    /// Join links. Only the owner and admins receive them.
    pub links: Vec<GroupLink>,
    /// The seq_id of the announcement's record, which members pass to confirm that they have read it. 0 if there is no
    /// announcement to confirm.
    pub announced: SeqId,
    /// Number of members who have confirmed reading the announcement.
    pub confirmed: u32,
    /// Whether this user has confirmed reading the announcement.
    pub has_confirmed: bool,
}

impl TryFrom<proto::GroupInfo> for GroupInfo {
    type Error = Error;

    fn try_from(info: proto::GroupInfo) -> Result<GroupInfo, Error> {
        let pending = |pending: proto::GroupPending| GroupPending {
            user: UserId(pending.user),
            invited_by: Some(UserId(pending.invited_by)).filter(|by| by.0 != 0),
            since: TimeMs(pending.since_ms),
        };
        let link = |link: proto::GroupLink| -> Result<GroupLink, Error> {
            let (by, until) = (UserId(link.by), TimeMs(link.until_ms));
            Ok(GroupLink { id: link_id(&link.link_id)?, by, until, uses: link.uses_left })
        };
        Ok(GroupInfo {
            set: group::set_from_wire(info.set.unwrap_or_default())
                .map_err(|fault| Error::Protocol(fault.to_string()))?,
            announcement: info.announcement,
            owner: UserId(info.owner),
            member_count: info.member_count,
            role: info.role,
            muted_until: TimeMs(info.muted_until_ms),
            muted: info.muted.iter().map(|muted| (UserId(muted.user), TimeMs(muted.until_ms))).collect(),
            pending: info.pending.into_iter().map(pending).collect(),
            is_dissolved: info.dissolved,
            pins: info.pins.into_iter().map(pin_from_wire).collect(),
            links: info.links.into_iter().map(link).collect::<Result<_, _>>()?,
            announced: SeqId(info.announcement_seq),
            confirmed: info.confirmed,
            has_confirmed: info.has_confirmed,
        })
    }
}

/// A link by which users join a group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct GroupLink {
    /// The invite link's id. The usable link itself is returned only once, to its creator.
    pub id: LinkId,
    /// The user who created the link.
    pub by: UserId,
    /// Expiry time.
    pub until: TimeMs,
    /// How many more times the invitation link can be used.
    pub uses: u32,
}

/// A pinned message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct GroupPin {
    /// The message's seq_id.
    pub seq: SeqId,
    /// The user who pinned the message.
    pub by: UserId,
    /// When the message was pinned.
    pub since: TimeMs,
}

/// A pending invitation or join request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct GroupPending {
    /// The user who was invited to the group, or who asked to join it.
    pub user: UserId,
    /// The inviter, or `None` for a join request.
    pub invited_by: Option<UserId>,
    /// When the invitation or request was made.
    pub since: TimeMs,
}

/// A member of a group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Member {
    /// The member.
    pub user: UserId,
    /// The member's role: 1 owner, 2 admin, 3 member.
    pub role: u32,
    /// The seq_id of the record that added the member to the group.
    pub join: SeqId,
    /// The member's nickname in this group. Empty if they have none.
    pub nickname: String,
    /// The member's application-defined data in this group. Empty if there is none.
    pub extra: String,
}

/// A page of members.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberPage {
    /// The members, sorted by user id.
    pub members: Vec<Member>,
    /// The next page's cursor, or `None` if this is the last page.
    pub next_after: Option<UserId>,
    /// Current number of members.
    pub member_count: u32,
}

impl From<proto::MemberList> for MemberPage {
    fn from(list: proto::MemberList) -> MemberPage {
        let member = |m: proto::Member| Member {
            user: UserId(m.user),
            role: m.role,
            join: SeqId(m.join_seq),
            nickname: m.nickname,
            extra: m.extra,
        };
        MemberPage {
            members: list.members.into_iter().map(member).collect(),
            next_after: (list.next_after != 0).then_some(UserId(list.next_after)),
            member_count: list.member_count,
        }
    }
}

impl Connection {
    /// Creates a group. A retry with the same `request` id returns the same group.
    pub async fn create_group(&self, name: &str, members: &[UserId], request: ClientMsgId) -> Result<Group, Error> {
        self.create_group_with_extra(name, "", members, request).await
    }

    /// Like [`Connection::create_group`], for a group with application-defined data.
    pub async fn create_group_with_extra(
        &self,
        name: &str,
        extra: &str,
        members: &[UserId],
        request: ClientMsgId,
    ) -> Result<Group, Error> {
        let (members, request_id) = (user_ids_to_wire(members), request_id_to_wire(request));
        self.request_group_change(
            Operation::CreateGroup,
            &proto::CreateGroup { name: name.into(), members, request_id, extra: extra.into() },
        )
        .await
    }

    /// Adds members to a group.
    pub async fn add_members(
        &self,
        group: ConversationId,
        users: &[UserId],
        request: ClientMsgId,
    ) -> Result<Group, Error> {
        self.change_members(Operation::AddMembers, group, users, request).await
    }

    /// Removes members from a group.
    pub async fn remove_members(
        &self,
        group: ConversationId,
        users: &[UserId],
        request: ClientMsgId,
    ) -> Result<Group, Error> {
        self.change_members(Operation::RemoveMembers, group, users, request).await
    }

    pub(super) async fn change_members(
        &self,
        operation: Operation,
        group: ConversationId,
        users: &[UserId],
        request: ClientMsgId,
    ) -> Result<Group, Error> {
        let (conversation, request_id) = (conversation_id_to_wire(group), request_id_to_wire(request));
        self.request_group_change(
            operation,
            &proto::ChangeMembers { conversation, users: user_ids_to_wire(users), request_id },
        )
        .await
    }

    /// Leaves a group.
    pub async fn leave_group(&self, group: ConversationId, request: ClientMsgId) -> Result<Group, Error> {
        let (conversation, request_id) = (conversation_id_to_wire(group), request_id_to_wire(request));
        self.request_group_change(Operation::LeaveGroup, &proto::LeaveGroup { conversation, request_id }).await
    }

    /// Lists a page of a group's members. `role` selects one role by number, or all roles if 0.
    pub async fn list_members(
        &self,
        group: ConversationId,
        role: u32,
        after: Option<UserId>,
        limit: u32,
    ) -> Result<MemberPage, Error> {
        let body = proto::ListMembers {
            conversation: conversation_id_to_wire(group),
            after: after.map_or(0, |user| user.0),
            limit,
            role,
        };
        Ok(self.call::<proto::MemberList>(Operation::ListMembers, &body).await?.into())
    }

    /// Edits a group, or asks to join it. Adding and removing members are separate calls. For a 1:1 conversation, this
    /// sets the message lifetime or a pin. Retrying with the same `request` id is idempotent.
    pub async fn edit_group(
        &self,
        group: ConversationId,
        what: GroupEdited,
        request: ClientMsgId,
    ) -> Result<Group, Error> {
        let (conversation, request_id) = (conversation_id_to_wire(group), request_id_to_wire(request));
        match edited_to_wire(what).what {
            Some(What::Set(set)) => {
                self.request_group_change(
                    Operation::SetGroup,
                    &proto::SetGroup { conversation, set: Some(set), request_id },
                )
                .await
            }
            Some(What::Announced(text)) => {
                let body = proto::AnnounceToGroup { conversation, text, request_id };
                self.request_group_change(Operation::AnnounceToGroup, &body).await
            }
            Some(What::Roles(roles)) => {
                let body = proto::SetRoles { conversation, roles: Some(roles), request_id };
                self.request_group_change(Operation::SetRoles, &body).await
            }
            Some(What::Transferred(user)) => {
                self.request_group_change(
                    Operation::TransferGroup,
                    &proto::TransferGroup { conversation, user, request_id },
                )
                .await
            }
            Some(What::Muted(muted)) => {
                let body = proto::MuteMembers { conversation, muted: Some(muted), request_id };
                self.request_group_change(Operation::MuteMembers, &body).await
            }
            Some(What::Linked(_)) => {
                let message = "use make_link to create a link: it returns the link's secret".into();
                Err(Refusal { number: Code::BadField.number(), message, retry_after: Duration::ZERO }.into())
            }
            Some(What::Unlinked(proto::GroupUnlinked { link_id })) => {
                self.request_group_change(
                    Operation::RevokeLink,
                    &proto::RevokeLink { conversation, link_id, request_id },
                )
                .await
            }
            Some(What::Nicknamed(proto::GroupNickname { user, nickname })) => {
                let body = proto::SetNickname { conversation, user, nickname, request_id };
                self.request_group_change(Operation::SetNickname, &body).await
            }
            Some(What::MemberExtra(proto::GroupMemberExtra { user, extra })) => {
                let body = proto::SetMemberExtra { conversation, user, extra, request_id };
                self.request_group_change(Operation::SetMemberExtra, &body).await
            }
            Some(What::Pinned(proto::GroupPinned { seq_id, removed: remove })) => {
                let body = proto::PinMessage { conversation, seq_id, request_id, remove };
                self.request_group_change(Operation::PinMessage, &body).await
            }
            Some(What::Invited(proto::GroupUsers { users })) => {
                self.request_group_change(Operation::Invite, &proto::ChangeMembers { conversation, users, request_id })
                    .await
            }
            Some(What::Declined(proto::GroupUsers { users })) => {
                let body = proto::ApproveMembers { conversation, users, accept: false, request_id };
                self.request_group_change(Operation::ApproveMembers, &body).await
            }
            Some(What::Dissolved(_)) => {
                self.request_group_change(Operation::DissolveGroup, &proto::DissolveGroup { conversation, request_id })
                    .await
            }
            Some(What::LifetimeMs(lifetime_ms)) => {
                self.request_group_change(
                    Operation::SetLifetime,
                    &proto::SetLifetime { conversation, lifetime_ms, request_id },
                )
                .await
            }
            Some(What::Asked(_)) | None => {
                let link = String::new();
                self.request_group_change(Operation::JoinGroup, &proto::JoinGroup { conversation, request_id, link })
                    .await
            }
        }
    }

    /// Sets a member's application-defined data in a group. An empty text removes it.
    pub async fn set_member_extra(
        &self,
        group: ConversationId,
        user: UserId,
        extra: &str,
        request: ClientMsgId,
    ) -> Result<Group, Error> {
        self.edit_group(group, GroupEdited::MemberExtra { user, extra: extra.into() }, request).await
    }

    /// Pins or unpins a message of a group or a 1:1. Returns the seq_id of the change's record, or 0 if nothing
    /// changed.
    pub async fn pin_message(
        &self,
        (conversation, seq): (ConversationId, SeqId),
        request: ClientMsgId,
        is_pinned: bool,
    ) -> Result<SeqId, Error> {
        let (conversation, request_id) = (conversation_id_to_wire(conversation), request_id_to_wire(request));
        let body = proto::PinMessage { conversation, seq_id: seq.0, request_id, remove: !is_pinned };
        Ok(self.request_group_change(Operation::PinAnyMessage, &body).await?.seq_id)
    }

    /// Lists the pinned messages of a group or a 1:1 that this user can see, in message order.
    pub async fn pins(&self, conversation: ConversationId) -> Result<Vec<GroupPin>, Error> {
        let body = proto::ListPins { conversation: conversation_id_to_wire(conversation) };
        let list: proto::PinList = self.call(Operation::ListPins, &body).await?;
        Ok(list.pins.into_iter().map(pin_from_wire).collect())
    }

    /// Creates a join link. `uses` is the maximum number of joins, and `until` is the expiry time. Returns the link and
    /// its id.
    pub async fn make_link(
        &self,
        group: ConversationId,
        until: TimeMs,
        uses: u32,
        request: ClientMsgId,
    ) -> Result<(String, LinkId), Error> {
        let (conversation, request_id) = (conversation_id_to_wire(group), request_id_to_wire(request));
        let body = proto::MakeLink { conversation, until_ms: until.0, uses, request_id };
        let made: proto::JoinLink = self.call(Operation::MakeLink, &body).await?;
        Ok((made.link, link_id(&made.link_id)?))
    }

    /// Joins a group through a join link.
    pub async fn join_by_link(&self, link: &str, request: ClientMsgId) -> Result<Group, Error> {
        let (request_id, link) = (request_id_to_wire(request), link.to_owned());
        self.request_group_change(Operation::JoinGroup, &proto::JoinGroup { request_id, link, ..Default::default() })
            .await
    }

    /// Accepts or declines an invitation. Declining also withdraws the user's own join request.
    pub async fn answer_invitation(
        &self,
        group: ConversationId,
        accept: bool,
        request: ClientMsgId,
    ) -> Result<Group, Error> {
        let (conversation, request_id) = (conversation_id_to_wire(group), request_id_to_wire(request));
        self.request_group_change(
            Operation::AnswerInvitation,
            &proto::AnswerInvitation { conversation, accept, request_id },
        )
        .await
    }

    /// Approves join requests.
    pub async fn approve_members(
        &self,
        group: ConversationId,
        users: &[UserId],
        request: ClientMsgId,
    ) -> Result<Group, Error> {
        let (conversation, request_id) = (conversation_id_to_wire(group), request_id_to_wire(request));
        let body = proto::ApproveMembers { conversation, users: user_ids_to_wire(users), accept: true, request_id };
        self.request_group_change(Operation::ApproveMembers, &body).await
    }

    /// Confirms that the user has read the announcement in record `seq`.
    pub async fn confirm_announcement(&self, group: ConversationId, seq: SeqId) -> Result<(), Error> {
        let body = proto::ConfirmAnnouncement { conversation: conversation_id_to_wire(group), seq_id: seq.0 };
        self.call::<proto::ConfirmReply>(Operation::ConfirmAnnouncement, &body).await.map(drop)
    }

    /// Lists a page of the members who have confirmed reading the announcement or, if `without` is set, the members who
    /// have not. Also returns the next page's cursor.
    pub async fn list_confirmed(
        &self,
        group: ConversationId,
        without: bool,
        after: UserId,
        limit: u32,
    ) -> Result<(Vec<UserId>, Option<UserId>), Error> {
        let conversation = conversation_id_to_wire(group);
        let body = proto::ListConfirmed { conversation, without, after: after.0, limit };
        let list: proto::ConfirmedList = self.call(Operation::ListConfirmed, &body).await?;
        let users = list.users.into_iter().map(UserId).collect();
        Ok((users, Some(UserId(list.next_after)).filter(|next| next.0 != 0)))
    }

    /// Fetches a group's details.
    pub async fn group(&self, group: ConversationId) -> Result<GroupInfo, Error> {
        self.fetch_group(group).await?.try_into()
    }

    pub(super) async fn fetch_group(&self, group: ConversationId) -> Result<proto::GroupInfo, Error> {
        self.call(Operation::GetGroup, &proto::GetGroup { conversation: conversation_id_to_wire(group) }).await
    }

    pub(super) async fn request_group_change(&self, operation: Operation, body: &impl Message) -> Result<Group, Error> {
        self.call::<proto::GroupReply>(operation, body).await?.try_into()
    }
}

fn pin_from_wire(pin: proto::GroupPin) -> GroupPin {
    GroupPin { seq: SeqId(pin.seq_id), by: UserId(pin.by), since: TimeMs(pin.since_ms) }
}

fn link_id(bytes: &[u8]) -> Result<LinkId, Error> {
    group::link_id(bytes).map_err(|fault| Error::Protocol(fault.to_string()))
}
