//! The one rule for what a user can read of a conversation: the records of their memberships, and those of a room's
//! open period.
//!
//! Invariant: a user who is banned sees nothing as a watcher.

use std::borrow::Cow;
use std::ops::{Deref, Range};

use logstore::id::{ConversationId, SeqId, TimeMs, UserId};

use crate::row::{Audience, Interval, MemberRow, OpenPeriod};
use crate::state::StateView;

const END: SeqId = SeqId(u64::MAX);

/// A reader of a conversation. It dereferences to a member row whose intervals hold all that they can see.
#[derive(Clone, Debug)]
#[doc(hidden)]
pub struct Viewer<'a> {
    row: Cow<'a, MemberRow>,
    unseen_edits: Range<SeqId>,
    is_encrypted: bool,
    watched_from: Option<SeqId>,
}

impl<'a> StateView<'a> {
    /// Returns `None` if `user` is neither a present or former member nor allowed to watch. `user` can also be the
    /// system user, or the [reader](crate::state::Room::reader) of one of a room's periods.
    #[doc(hidden)]
    pub fn viewer(&self, conversation: ConversationId, user: UserId, now: TimeMs) -> Option<Viewer<'a>> {
        let row = self.conversation(conversation);
        let (room, is_encrypted) = (row.and_then(|row| row.room()), row.is_some_and(|row| row.encryption().is_some()));
        if let Some(period) = room.and_then(|room| room.period_of_reader(user)) {
            return Some(Viewer::of_period(period));
        }
        let member = self.reader(conversation, user);
        let is_banned = || !member.is_some_and(MemberRow::is_active) && self.ban(conversation, user, now).is_some();
        match room.and_then(|room| room.open_since(Audience::Users)).filter(|_| !is_banned()) {
            Some(first) => Some(Viewer::of_open_room(member, first)),
            None => member.map(|member| Viewer { is_encrypted, ..Viewer::of_member(member) }),
        }
    }
}

impl<'a> Viewer<'a> {
    pub fn of_member(row: &'a MemberRow) -> Viewer<'a> {
        let left_at = row.intervals.last().and_then(|interval| interval.end).unwrap_or(END);
        Viewer { row: Cow::Borrowed(row), unseen_edits: left_at..END, is_encrypted: false, watched_from: None }
    }

    fn of_period(OpenPeriod { first, closed }: OpenPeriod) -> Viewer<'a> {
        let end = closed.map(|(last, _)| last.next());
        let row = MemberRow { intervals: [Interval { join: first, end }].into(), ..MemberRow::blank() };
        Viewer {
            row: Cow::Owned(row),
            unseen_edits: end.unwrap_or(END)..END,
            is_encrypted: false,
            watched_from: Some(first),
        }
    }

    /// Adds the records from `first` on to those of the user's memberships.
    fn of_open_room(member: Option<&'a MemberRow>, first: SeqId) -> Viewer<'a> {
        let Some(member) = member else { return Viewer::of_period(OpenPeriod { first, closed: None }) };
        let mut viewer = Viewer::of_member(member);
        if member.intervals.last().is_some_and(|last| last.end.is_none() && last.join <= first) {
            return viewer;
        }
        (viewer.unseen_edits.end, viewer.watched_from) = (first, (!member.is_active()).then_some(first));
        let row = viewer.row.to_mut();
        let has_cleared = member.intervals.first().is_some_and(|earliest| member.visible_from > earliest.join);
        if !has_cleared {
            row.visible_from = row.visible_from.min(first);
        }
        row.intervals.retain(|interval| interval.join < first);
        row.intervals.iter_mut().for_each(|interval| interval.end = interval.end.map(|end| end.min(first)));
        row.intervals.push(Interval { join: first, end: None });
        viewer
    }

    /// Whether an edit applies for this reader, who can see the edited message. A member also sees the edits that were
    /// made while they were away, unless the conversation is encrypted: they have no key for those.
    pub fn sees_edit(&self, edit: SeqId) -> bool {
        let holds = |interval: &Interval| (interval.join..interval.end.unwrap_or(END)).contains(&edit);
        !self.unseen_edits.contains(&edit) && (!self.is_encrypted || self.row.intervals.iter().any(holds))
    }

    /// The record that opened the room, if the reader sees it without being a member.
    pub fn watched_from(&self) -> Option<SeqId> {
        self.watched_from
    }
}

impl Deref for Viewer<'_> {
    type Target = MemberRow;

    fn deref(&self) -> &MemberRow {
        &self.row
    }
}
