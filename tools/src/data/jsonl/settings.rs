//! Group settings, as they appear in a conversation's line of a JSON lines export.

use logstore::id::{SeqId, TimeMs, UserId};
use sequencer::state::{GroupExtra, GroupSettings, JoinLink, OpenPeriod, Pending, Pin, Room, Silenced};
use sequencer::{Joining, LinkId};
use serde::{Deserialize, Serialize};

use super::value::{HexId, Number, is_default};

/// A group's settings, or the pins of a 1:1.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Settings {
    /// Reference to the group's picture.
    pub avatar: String,
    /// The group's description.
    pub description: String,
    /// The current announcement.
    pub announcement: String,
    /// Who may join the group without being added by a member.
    pub joining: JoiningName,
    /// Whether new members see earlier messages.
    pub shows_history: bool,
    /// Whether only the owner and admins may post.
    pub admins_post: bool,
    /// Whether the group was dissolved.
    pub dissolved: bool,
    /// Maximum number of members; 0 uses the server's limit.
    pub members_max: u32,
    /// Only the owner and admins may post before this time.
    pub muted_until_ms: u64,
    /// The muted members, each as a pair of the user id and the time at which the mute ends.
    pub silenced: Vec<(Number, u64)>,
    /// The pending invitations and join requests. Each consists of the user who would join, the user who initiated it,
    /// and its time.
    pub pending: Vec<(Number, Number, u64)>,
    /// Minimum time between a member's messages; 0 means no limit.
    #[serde(default, skip_serializing_if = "is_default")]
    pub slow_seconds: u32,
    /// Whether ordinary members who may post may also pin messages.
    #[serde(default, skip_serializing_if = "is_default")]
    pub members_pin: bool,
    /// Pinned messages, each as (seq_id of the message, user who pinned it, time of pinning).
    #[serde(default, skip_serializing_if = "is_default")]
    pub pins: Vec<(u64, Number, u64)>,
    /// The invite links. Each is a tuple of the hash of its secret, its creator, its expiry time and its remaining
    /// uses.
    #[serde(default, skip_serializing_if = "is_default")]
    pub links: Vec<(HexId, Number, u64, u32)>,
    /// The seq_id of the record that set the announcement.
    #[serde(default, skip_serializing_if = "is_default")]
    pub announced: u64,
    /// Number of members who have confirmed the announcement.
    #[serde(default, skip_serializing_if = "is_default")]
    pub confirmed: u32,
    /// Application-defined data, and the user who wrote it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub extra: Option<(String, Number)>,
    /// The latest period in which users could watch the group.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub open_to_users: Option<Period>,
    /// The same for guests.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub open_to_guests: Option<Period>,
    /// Whether watchers may send messages.
    #[serde(default, skip_serializing_if = "is_default")]
    pub watchers_post: bool,
}

/// The seq_id of the record that opened a room, and the seq_id and time of the one that closed it.
type Period = (u64, Option<(u64, u64)>);

/// Who may join a group without being added by a member.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum JoiningName {
    /// Invited users only.
    Invited,
    /// Invited users can join, and so can users whose join request an admin approves.
    Requested,
    /// Anyone.
    Open,
}

impl Settings {
    /// Builds the exported form of a group's stored settings.
    pub fn of(row: &GroupSettings) -> Settings {
        let joining = match row.joining {
            Joining::Invited => JoiningName::Invited,
            Joining::Requested => JoiningName::Requested,
            Joining::Open => JoiningName::Open,
        };
        let pending = |pending: &Pending| (Number(pending.user.0), Number(pending.by.0), pending.since.0);
        let link = |link: &JoinLink| (HexId(link.id.0), Number(link.by.0), link.until.0, link.uses);
        let period = |open: OpenPeriod| (open.first.0, open.closed.map(|(last, time)| (last.0, time.0)));
        Settings {
            avatar: row.avatar.clone(),
            description: row.description.clone(),
            announcement: row.announcement.clone(),
            joining,
            shows_history: row.shows_history,
            admins_post: row.admins_post,
            dissolved: row.is_dissolved,
            members_max: row.members_max,
            muted_until_ms: row.muted_until.0,
            silenced: row.silenced.iter().map(|silenced| (Number(silenced.user.0), silenced.until.0)).collect(),
            pending: row.pending.iter().map(pending).collect(),
            slow_seconds: row.slow_seconds,
            members_pin: row.members_pin,
            pins: row.pins.iter().map(|pin| (pin.seq.0, Number(pin.by.0), pin.since.0)).collect(),
            links: row.links.iter().map(link).collect(),
            announced: row.announced.0,
            confirmed: row.confirmed,
            extra: row.extra.author().map(|author| (row.extra.text().to_owned(), Number(author.0))),
            open_to_users: row.room.users.map(period),
            open_to_guests: row.room.guests.map(period),
            watchers_post: row.room.watchers_post,
        }
    }

    /// Converts the exported settings to their stored form.
    pub fn row(self) -> GroupSettings {
        let joining = match self.joining {
            JoiningName::Invited => Joining::Invited,
            JoiningName::Requested => Joining::Requested,
            JoiningName::Open => Joining::Open,
        };
        let silenced = |(user, until): (Number, u64)| Silenced { user: UserId(user.0), until: TimeMs(until) };
        let pending = |(user, by, since): (Number, Number, u64)| Pending {
            user: UserId(user.0),
            by: UserId(by.0),
            since: TimeMs(since),
        };
        let pin =
            |(seq, by, since): (u64, Number, u64)| Pin { seq: SeqId(seq), by: UserId(by.0), since: TimeMs(since) };
        let link = |(id, by, until, uses): (HexId, Number, u64, u32)| JoinLink {
            id: LinkId(id.0),
            by: UserId(by.0),
            until: TimeMs(until),
            uses,
        };
        let period = |(first, closed): Period| OpenPeriod {
            first: SeqId(first),
            closed: closed.map(|(last, time)| (SeqId(last), TimeMs(time))),
        };
        let (users, guests) = (self.open_to_users.map(period), self.open_to_guests.map(period));
        GroupSettings {
            room: Room { users, guests, watchers_post: self.watchers_post, earlier: [None; 2] },
            avatar: self.avatar,
            description: self.description,
            announcement: self.announcement,
            joining,
            shows_history: self.shows_history,
            admins_post: self.admins_post,
            is_dissolved: self.dissolved,
            members_max: self.members_max,
            muted_until: TimeMs(self.muted_until_ms),
            silenced: self.silenced.into_iter().map(silenced).collect(),
            pending: self.pending.into_iter().map(pending).collect(),
            slow_seconds: self.slow_seconds,
            members_pin: self.members_pin,
            pins: self.pins.into_iter().map(pin).collect(),
            links: self.links.into_iter().map(link).collect(),
            announced: SeqId(self.announced),
            confirmed: self.confirmed,
            extra: self.extra.map(|(text, author)| GroupExtra::new(text, UserId(author.0))).unwrap_or_default(),
        }
    }
}
