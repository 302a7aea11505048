//! The settings that make a group a room, which users can watch without joining it.

use bytes::Bytes;

use super::codec::BODY_PREFIX;
use super::field::{Expected, Field};

/// The tag of a [`RoomSet`], among those of the other changes to a group.
const ROOM_TAG: u8 = 25;

/// Who may watch a group without being a member.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Watching {
    /// Only members can read the group.
    #[default]
    Nobody,
    /// Every signed-in user who is not banned.
    Users,
    /// Also guests, if the server admits them.
    Anyone,
}

/// An update to a group's settings for watchers. `None` leaves a setting unchanged.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct RoomSet {
    /// Who may watch.
    pub watching: Option<Watching>,
    /// Whether the users who may watch may also send messages.
    pub watchers_post: Option<bool>,
}

impl Watching {
    /// The number that represents this setting, in stored data and on the wire.
    pub fn number(self) -> u8 {
        match self {
            Watching::Nobody => 1,
            Watching::Users => 2,
            Watching::Anyone => 3,
        }
    }

    /// The setting that `number` represents, if any.
    pub fn from_number(number: u8) -> Option<Watching> {
        [Watching::Nobody, Watching::Users, Watching::Anyone].into_iter().find(|watching| watching.number() == number)
    }
}

impl RoomSet {
    /// Creates an update.
    pub fn new(watching: Option<Watching>, watchers_post: Option<bool>) -> RoomSet {
        RoomSet { watching, watchers_post }
    }

    /// Encodes the update as the body of a group change record.
    pub fn encode(&self) -> Bytes {
        let mut out = BODY_PREFIX.to_vec();
        self.write_fields(|bytes| out.extend_from_slice(bytes));
        out.into()
    }

    /// Decodes a record body. Returns `None` if it holds anything else.
    pub fn decode(bytes: &[u8]) -> Option<RoomSet> {
        let mut rest = bytes.strip_prefix(&BODY_PREFIX)?;
        RoomSet::read_fields(&mut rest).ok().filter(|_| rest.is_empty())
    }

    /// Passes the encoding that commands embed to `out`.
    #[doc(hidden)]
    pub fn write_fields(&self, mut out: impl FnMut(&[u8])) {
        ROOM_TAG.write(&mut out);
        self.watching.write(&mut out);
        self.watchers_post.write(&mut out);
    }

    /// The inverse of [`RoomSet::write_fields`].
    #[doc(hidden)]
    pub fn read_fields(bytes: &mut &[u8]) -> Result<RoomSet, &'static str> {
        if u8::read(bytes)? != ROOM_TAG {
            return Err("a change to a room");
        }
        Ok(RoomSet { watching: Field::read(bytes)?, watchers_post: Field::read(bytes)? })
    }
}

impl Field for Watching {
    fn write(&self, out: &mut impl FnMut(&[u8])) {
        out(&[self.number()]);
    }

    fn read(input: &mut &[u8]) -> Result<Watching, Expected> {
        Watching::from_number(u8::read(input)?).ok_or("a known setting for watchers")
    }
}
