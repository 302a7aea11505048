//! Reading and changing a group's settings.

use logstore::id::{ClientMsgId, ConversationId, SeqId, TimeMs, UserId};
use sequencer::state::{GroupSettings, InGroup, MEMBERS_MAX, Role, SYSTEM_USER, StateView};
use sequencer::{Command, GroupEdit, GroupEdited, GroupSet, Joining, Outcome};

use super::pin::visible_pins;
use super::{Groups, check_is_group_id, check_request_id};
use crate::exact_number::clamp_time;
use crate::service::account::unexpected_outcome_error;
use crate::service::media::avatar;
use crate::service::text_check::TextField;
use crate::service::{name, no_such_conversation};
use crate::{Code, RequestError};

/// A group's details, as visible to one user.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupInfo {
    /// The group's name.
    pub name: String,
    /// The group's owner.
    pub owner: UserId,
    /// Current number of members.
    pub member_count: u32,
    /// The reader's role, or `None` for a non-member.
    pub role: Option<Role>,
    /// Whether the reader has confirmed the announcement.
    pub has_confirmed: bool,
    /// The settings, filtered for the reader. The owner and admins see all muted and pending users and the join links.
    /// Others see only their own muted or pending state. Members see the announcement, and the pins of messages that
    /// are visible to them.
    pub settings: GroupSettings,
}

impl Groups {
    /// Changes a group in a way other than adding or removing members. Returns the record's seq_id, or 0 if nothing
    /// changed.
    pub async fn edit(
        &self,
        actor: UserId,
        group: ConversationId,
        mut what: GroupEdited,
        request: ClientMsgId,
    ) -> Result<SeqId, RequestError> {
        check_request_id(request)?;
        check_is_group_id(group)?;
        self.check_edit(actor, &what).await?;
        let checked = self.core.check_texts(actor, Some(group), &texts_of(&what)).await;
        if let GroupEdited::Muted { until, .. } | GroupEdited::Linked { until, .. } = &mut what {
            *until = clamp_time(*until);
        }
        let invites = matches!(what, GroupEdited::Invited(_));
        let muted = if let GroupEdited::Muted { user, .. } = what { Some(user) } else { None };
        let new_avatar = if let GroupEdited::Set(set) = &what { set.avatar.clone() } else { None };
        let edit = GroupEdit { group, actor, request, checked_upto: 0, what, admins: Vec::new() };
        if let Err(fault) = checked {
            return self.core.original_seq_id_of_command(group, &Command::GroupEdit(Box::new(edit)), fault).await;
        }
        match (new_avatar, muted) {
            (Some(text), _) => avatar::set_avatar(&self.core, actor, group, &text, self.propose_edit(edit)).await,
            (_, Some(user)) => self.mute_with_bots(user, edit).await,
            _ if invites => self.propose_invitation_or_join_request(edit).await,
            _ => self.propose_edit(edit).await,
        }
    }

    pub(super) async fn propose_edit(&self, edit: GroupEdit) -> Result<SeqId, RequestError> {
        match self.core.execute(self.core.shard_of(edit.group), Command::GroupEdit(Box::new(edit))).await? {
            Outcome::Sent(stored) => Ok(stored.seq),
            Outcome::Done => Ok(SeqId(0)),
            other => Err(unexpected_outcome_error(&other)),
        }
    }

    /// Returns a group's details. A non-member can see a group only if they can watch it, could ask to join it or are
    /// invited.
    pub async fn info(&self, reader: UserId, group: ConversationId) -> Result<GroupInfo, RequestError> {
        check_is_group_id(group)?;
        let shard = self.core.shard_of(group);
        let now = shard.now();
        let found = shard.read_linearizable(|state| info(state, reader, group, now)).await?;
        let mut info = found.ok_or_else(no_such_conversation)?;
        self.drop_pending_joins_of_deleted_users(&mut info.settings.pending).await?;
        Ok(info)
    }

    async fn check_edit(&self, actor: UserId, what: &GroupEdited) -> Result<(), RequestError> {
        match what {
            GroupEdited::Set(set) => self.check_new_settings(set),
            GroupEdited::Announced(text) => self.check_text_length("the announcement", text),
            GroupEdited::Nicknamed { name, .. } => {
                name::check_nickname(name)?;
                self.core.check_signal_rate(actor).await
            }
            GroupEdited::MemberExtra { extra, .. } => {
                check_extra(extra, InGroup::EXTRA_BYTES_MAX)?;
                // A backend may fill in the data of a whole group.
                if actor == SYSTEM_USER { Ok(()) } else { self.core.check_signal_rate(actor).await }
            }
            GroupEdited::Invited(users) => {
                self.core.check_signal_rate(actor).await?;
                self.check_actor_may_add(actor, users).await
            }
            _ => self.check_users_per_change(what.users().len()),
        }
    }

    fn check_new_settings(&self, set: &GroupSet) -> Result<(), RequestError> {
        if let Some(title) = &set.name {
            name::check_title(title, &self.core.limits)?;
        }
        self.check_text_length("the avatar", set.avatar.as_deref().unwrap_or_default())?;
        self.check_text_length("the description", set.description.as_deref().unwrap_or_default())?;
        check_extra(set.extra.as_deref().unwrap_or_default(), GroupSettings::EXTRA_BYTES_MAX)?;
        let most = self.core.limits.group_members.min(MEMBERS_MAX as u64);
        if set.members_max.is_some_and(|members| u64::from(members) > most) {
            return Err(RequestError::new(Code::LimitReached, format!("a group can have at most {most} members")));
        }
        let most = GroupSettings::SLOW_SECONDS_MAX;
        if set.slow_seconds.is_some_and(|seconds| seconds > most) {
            return Err(RequestError::new(
                Code::LimitReached,
                format!("the slow mode interval can be at most {most} s"),
            ));
        }
        Ok(())
    }

    fn check_text_length(&self, what: &str, text: &str) -> Result<(), RequestError> {
        let most = self.core.limits.group_text_bytes;
        let fits = text.len() as u64 <= most;
        fits.then_some(())
            .ok_or_else(|| RequestError::new(Code::TooLong, format!("{what} is longer than {most} bytes")))
    }
}

/// Checks the size of a group's or a member's application-defined data.
pub(super) fn check_extra(extra: &str, bytes_max: usize) -> Result<(), RequestError> {
    if extra.len() > bytes_max {
        return Err(RequestError::new(Code::TooLong, format!("extra is too long: at most {bytes_max} bytes")));
    }
    Ok(())
}

/// The texts that a change to a group shows to other users.
fn texts_of(what: &GroupEdited) -> Vec<(TextField, &[u8])> {
    match what {
        GroupEdited::Set(GroupSet { name, avatar, description, extra, .. }) => {
            let all = [
                (TextField::GroupName, name),
                (TextField::GroupAvatar, avatar),
                (TextField::GroupDescription, description),
                (TextField::GroupExtra, extra),
            ];
            all.into_iter().filter_map(|(field, text)| Some((field, text.as_ref()?.as_bytes()))).collect()
        }
        GroupEdited::Announced(text) => vec![(TextField::GroupAnnouncement, text.as_bytes())],
        GroupEdited::Nicknamed { name, .. } => vec![(TextField::GroupNickname, name.as_bytes())],
        GroupEdited::MemberExtra { extra, .. } => vec![(TextField::GroupMemberExtra, extra.as_bytes())],
        _ => Vec::new(),
    }
}

/// Returns a group's details, or `None` if the group is not visible to the reader. Invite links and pins that have
/// expired by `now` are omitted.
pub(in crate::service) fn info(
    state: &StateView<'_>,
    reader: UserId,
    group: ConversationId,
    now: TimeMs,
) -> Option<GroupInfo> {
    let row = state.conversation(group)?;
    let of_group = row.group.as_ref().filter(|of_group| of_group.member_count > 0)?;
    let member = state.member(group, reader).filter(|row| row.is_active());
    let role = member.map(|row| row.role);
    let mut settings = row.settings.as_deref().cloned().unwrap_or_default();
    let is_watcher = || state.viewer(group, reader, now).is_some_and(|viewer| viewer.watched_from().is_some());
    let is_public = settings.joining != Joining::Invited;
    let is_system = reader == SYSTEM_USER;
    let is_outsider = role.is_none() && !is_system;
    if is_outsider && !is_public && settings.pending(reader).is_none() && !is_watcher() {
        return None;
    }
    if is_outsider {
        settings.announcement.clear();
        (settings.announced, settings.confirmed) = (SeqId(0), 0);
    }
    settings.links.retain(|link| now < link.until);
    let pin_reader = if is_system { state.reader(group, reader) } else { member };
    settings.pins = pin_reader.map_or_else(Vec::new, |member| visible_pins(row, member, now));
    if !is_system && !matches!(role, Some(Role::Owner | Role::Admin)) {
        settings.silenced.retain(|silenced| silenced.user == reader);
        settings.pending.retain(|pending| pending.user == reader);
        settings.links.clear();
    }
    let (name, owner, member_count) = (of_group.name.clone(), of_group.owner, of_group.member_count);
    let announced = Some(settings.announced).filter(|seq| *seq > SeqId(0));
    let has_confirmed = member.is_some_and(|row| Some(row.confirmed()) == announced);
    Some(GroupInfo { name, owner, member_count, role, has_confirmed, settings })
}
