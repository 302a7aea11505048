//! Rooms: groups that users can watch without joining them.
//!
//! Invariants:
//!
//! - Watchers see only a group's latest open period for users, or that for guests. Opening it again therefore never
//!   shows an earlier record. The period before is remembered only to finish the watches that it had.
//! - While a room is open to guests, it is open to users.
//! - Rooms are stored only from format level 11 on.

use std::hash::{Hash, Hasher};

use logstore::id::{SeqId, TimeMs, UserId};
use skein_model::{RoomSet, Watching};

use crate::row::ConversationRow;

/// The lowest of the four ids with which the services read a room's periods.
const FIRST_READER: UserId = UserId(u64::MAX - 3);

/// A group's settings for watchers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[doc(hidden)]
pub struct Room {
    pub users: Option<OpenPeriod>,
    pub guests: Option<OpenPeriod>,
    pub watchers_post: bool,
    /// The periods before `users` and `guests`.
    pub earlier: [Option<OpenPeriod>; 2],
}

/// The records that were written while a room was open.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[doc(hidden)]
pub struct OpenPeriod {
    /// The record that opened the room.
    pub first: SeqId,
    /// The record that closed it, and the log time of that record.
    pub closed: Option<(SeqId, TimeMs)>,
}

/// The two kinds of watcher. Every watcher of one kind sees the same records.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[doc(hidden)]
pub enum Audience {
    Users,
    Guests,
}

/// What a group knows about a user who has posted as a watcher under slow mode.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
#[doc(hidden)]
pub struct WatcherRow {
    /// The log time of their last message.
    pub wrote_at: TimeMs,
}

impl Room {
    pub fn watching(&self) -> Watching {
        match (self.open_since(Audience::Users), self.open_since(Audience::Guests)) {
            (None, _) => Watching::Nobody,
            (Some(_), None) => Watching::Users,
            (Some(_), Some(_)) => Watching::Anyone,
        }
    }

    /// The settings, as the update that would restore them.
    pub fn settings(&self) -> RoomSet {
        RoomSet::new(Some(self.watching()), Some(self.watchers_post))
    }

    pub fn period(&self, audience: Audience) -> Option<OpenPeriod> {
        match audience {
            Audience::Users => self.users,
            Audience::Guests => self.guests,
        }
    }

    /// The period before the latest.
    pub fn earlier_period(&self, audience: Audience) -> Option<OpenPeriod> {
        self.earlier[audience as usize]
    }

    /// The id with which the services read the period that the record `opened` began. It changes when the room is opened
    /// again. No account can have it.
    pub fn reader(&self, audience: Audience, opened: SeqId) -> Option<UserId> {
        let periods = [self.period(audience), self.earlier_period(audience)];
        let age = periods.iter().position(|period| period.is_some_and(|period| period.first == opened))?;
        Some(UserId(FIRST_READER.0 + 2 * age as u64 + audience as u64))
    }

    /// The inverse of [`Room::reader`].
    pub(crate) fn period_of_reader(&self, reader: UserId) -> Option<OpenPeriod> {
        let index = reader.0.checked_sub(FIRST_READER.0)?;
        [self.users, self.guests, self.earlier[0], self.earlier[1]][index as usize]
    }

    /// The record that opened the room, if it is open.
    pub fn open_since(&self, audience: Audience) -> Option<SeqId> {
        self.period(audience).filter(|period| period.closed.is_none()).map(|period| period.first)
    }

    /// Whether users who are not members may send messages.
    pub fn lets_watchers_post(&self) -> bool {
        self.watchers_post && self.open_since(Audience::Users).is_some()
    }

    /// Returns the room after an update whose record has the given seq_id and time.
    pub(crate) fn updated(mut self, set: RoomSet, record: (SeqId, TimeMs)) -> Room {
        let watching = set.watching.unwrap_or(self.watching());
        self.watchers_post = set.watchers_post.unwrap_or(self.watchers_post);
        open_or_close((&mut self.users, &mut self.earlier[0]), watching != Watching::Nobody, record);
        open_or_close((&mut self.guests, &mut self.earlier[1]), watching == Watching::Anyone, record);
        self
    }

    /// Whether the room satisfies the invariants.
    pub(crate) fn is_sound(&self) -> bool {
        let is_ordered =
            |period: &OpenPeriod| period.first > SeqId(0) && period.closed.is_none_or(|(last, _)| period.first < last);
        let covers_guests = match self.open_since(Audience::Guests) {
            Some(first) => self.open_since(Audience::Users).is_some_and(|since| since <= first),
            None => true,
        };
        [self.users, self.guests].iter().chain(&self.earlier).flatten().all(is_ordered) && covers_guests
    }
}

fn open_or_close(
    (period, earlier): (&mut Option<OpenPeriod>, &mut Option<OpenPeriod>),
    is_open: bool,
    (seq, time): (SeqId, TimeMs),
) {
    match period.as_mut().filter(|period| period.closed.is_none()) {
        Some(open) if !is_open => open.closed = Some((seq, time)),
        None if is_open => *earlier = period.replace(OpenPeriod { first: seq, closed: None }),
        _ => {}
    }
}

/// A group that has never been a room hashes as it did before rooms, so its digest is the same in every release.
impl Hash for Room {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        if *self != Room::default() {
            (self.users, self.guests, self.watchers_post, self.earlier).hash(hasher);
        }
    }
}

impl ConversationRow {
    /// The group's settings for watchers, if it has ever been open to them.
    #[doc(hidden)]
    pub fn room(&self) -> Option<&Room> {
        Some(&self.settings.as_ref()?.room).filter(|room| room.users.is_some())
    }

    /// See [`Room::lets_watchers_post`].
    pub(crate) fn lets_watchers_post(&self) -> bool {
        self.room().is_some_and(Room::lets_watchers_post)
    }
}
