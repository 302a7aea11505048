//! Plans the changes that the old system has made to what an earlier run imported.
//!
//! Invariant: whatever somebody has changed in the cluster is not changed again, but reported.

use anyhow::Result;
use bytes::Bytes;
use fanout::service::Imports;
use logstore::RecordKind;
use logstore::id::{TimeMs, UserId};
use sequencer::state::SYSTEM_USER;
use sequencer::{GroupEdited, GroupSet, Level, PlainContent};

use super::super::model::Message;
use super::super::scratch::{Account, Stored, Topic};
use super::{Planner, Verdict};

const CHANGED_HERE: &str = "somebody has changed it in Skein since";

impl Planner<'_> {
    /// Compares a message with the one that was imported under its id.
    pub(super) fn update_message(
        &mut self,
        stored: Stored,
        sender: UserId,
        time: Option<TimeMs>,
        message: &Message,
    ) -> Result<Verdict> {
        let Stored { seq, ordinal, .. } = stored;
        // Many systems forget who sent a deleted message.
        let is_known_by_time = message.is_deleted && time.is_some();
        if (stored.sender != sender && !is_known_by_time) || time.is_some_and(|time| time != stored.time) {
            return Ok(Verdict::LeaveOut(
                "its id was imported with another sender or time; for the ids of another system, use --source",
            ));
        }
        if stored.is_removed {
            return Ok(Verdict::Present);
        }
        if message.is_deleted {
            return self.change("a deletion", &[], stored.sender, PlainContent::Recall { seq, ordinal });
        }
        let imported = self.scratch.change(self.timeline.number, Topic::Text(seq))?.checksum.unwrap_or(stored.checksum);
        if imported == Imports::checksum(message.text.as_bytes()) {
            return Ok(Verdict::Present);
        }
        // The server adds the message's quote and files.
        let edit =
            PlainContent::Edit { seq, kind: RecordKind::TEXT, body: Bytes::copy_from_slice(message.text.as_bytes()) };
        self.change("a changed text", &[Topic::Text(seq)], sender, edit)
    }

    pub(super) fn rename(&mut self, title: &str) -> Result<Verdict> {
        // The checksum is 0 for a group that this run creates, and from a server that does not report it.
        if [0, Imports::checksum(title.as_bytes())].contains(&self.timeline.state.title_checksum) {
            return Ok(Verdict::Present);
        }
        let set = GroupSet { name: Some(title.into()), ..GroupSet::default() };
        self.change_group("a group's new name", &[Topic::Title], GroupEdited::Set(set))
    }

    pub(super) fn archive(&mut self, is_archived: bool) -> Result<Verdict> {
        if self.timeline.state.admins_post == is_archived {
            return Ok(Verdict::Present);
        }
        let set = GroupSet { admins_post: Some(is_archived), ..GroupSet::default() };
        self.change_group("the archived state of a group", &[Topic::AdminsPost], GroupEdited::Set(set))
    }

    pub(super) fn update_role(&mut self, user: UserId, is_admin: bool) -> Result<Verdict> {
        let state = &self.timeline.state;
        let is_comparable =
            self.timeline.source.lists_members && state.current_members.contains(&user.0) && state.owner != user.0;
        if !is_comparable || state.admins.contains(&user.0) == is_admin {
            return Ok(Verdict::Present);
        }
        self.moved.insert(user);
        self.change_group("a role", &[Topic::Role(user)], GroupEdited::Roles { admin: is_admin, users: vec![user] })
    }

    pub(super) fn own(&mut self, account: Account, is_stated: bool) -> Result<Verdict> {
        let (state, user) = (&self.timeline.state, account.user);
        let former = UserId(state.owner);
        let has_left = self.timeline.roster.as_ref().is_some_and(|roster| roster.get(&former) != Some(&true));
        if !state.exists || former == user || former == UserId(0) || !(is_stated || has_left) {
            return Ok(Verdict::Present);
        }
        let (what, topics) = ("a change of the owner", [Topic::Role(former), Topic::Role(user)]);
        if let Some(why) = self.obstacle_to_change(&topics)? {
            return Ok(Verdict::Outdated((what, why)));
        }
        if !state.members.contains(&user.0) {
            if let Some(why) = self.reason_not_to_join(account, None) {
                return Ok(Verdict::LeaveOut(why));
            }
            self.first_join(user, None, false)?;
            return Ok(Verdict::Prepare { step: self.plan.steps.len() - 1 });
        }
        self.moved.extend([former, user]);
        self.change_group(what, &topics, GroupEdited::Transferred(user))
    }

    fn change_group(&mut self, what: &'static str, topics: &[Topic], edit: GroupEdited) -> Result<Verdict> {
        self.change(what, topics, SYSTEM_USER, PlainContent::GroupEdit(edit))
    }

    fn change(
        &mut self,
        what: &'static str,
        topics: &[Topic],
        sender: UserId,
        content: PlainContent,
    ) -> Result<Verdict> {
        if let Some(why) = self.obstacle_to_change(topics)? {
            return Ok(Verdict::Outdated((what, why)));
        }
        // No later run looks for this record, so its key only has to differ from all others.
        self.append(self.timeline.key("change", [self.last.0, self.last.1.0], ""), sender, None, None, content);
        Ok(Verdict::Change { step: self.plan.steps.len() - 1, what })
    }

    fn obstacle_to_change(&self, topics: &[Topic]) -> Result<Option<&'static str>> {
        if self.level < Level::ELEVENTH {
            return Ok(Some("it needs format level 11; run `skein cluster upgrade`, and import again"));
        }
        for topic in topics {
            if self.scratch.change(self.timeline.number, *topic)?.is_here {
                return Ok(Some(CHANGED_HERE));
            }
        }
        Ok(None)
    }
}
