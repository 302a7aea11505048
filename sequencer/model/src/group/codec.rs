//! The stored encoding of [`GroupEdited`]: a tag and little-endian fields. See `docs/format.md` for the layouts.
//!
//! Invariants: decoding never panics, checks each length before allocating, and accepts only what the encoder could
//! have written.

use bytes::{Bytes, BytesMut};

use super::field::{Expected, Field};
use super::{GroupEdited, GroupSet, Joining};
use crate::Level;

/// The first bytes of a group change record's body: the format version (1) and three reserved bytes.
const BODY_PREFIX: [u8; 4] = [1, 0, 0, 0];

impl GroupEdited {
    /// Encodes the edit as a record body, as described in `docs/format.md`.
    pub fn encode(&self) -> Bytes {
        let mut out = BytesMut::new();
        out.extend_from_slice(&BODY_PREFIX);
        self.write_fields(|bytes| out.extend_from_slice(bytes));
        out.freeze()
    }

    /// Decodes a record body. Returns `None` if the bytes are not a valid group change.
    pub fn decode(bytes: &[u8]) -> Option<GroupEdited> {
        let mut rest = bytes.strip_prefix(&BODY_PREFIX)?;
        GroupEdited::read_fields(&mut rest).ok().filter(|_| rest.is_empty())
    }

    /// Encodes the edit's tag and fields and passes the bytes to `out`. Commands embed this encoding. A record body has
    /// the same encoding after a prefix.
    pub fn write_fields(&self, mut out: impl FnMut(&[u8])) {
        self.write(&mut out);
    }

    /// The inverse of [`GroupEdited::write_fields`]. Advances `bytes` past what it has read, even if it fails. The
    /// error describes the input that was expected.
    pub fn read_fields(bytes: &mut &[u8]) -> Result<GroupEdited, &'static str> {
        GroupEdited::read(bytes)
    }
}

impl Joining {
    /// The number that represents this join policy in stored data, starting at 1.
    pub fn number(self) -> u8 {
        match self {
            Joining::Invited => 1,
            Joining::Requested => 2,
            Joining::Open => 3,
        }
    }

    /// The join policy that is stored as `number`, if any.
    pub fn from_number(number: u8) -> Option<Joining> {
        [Joining::Invited, Joining::Requested, Joining::Open].into_iter().find(|joining| joining.number() == number)
    }
}

/// Generates the encoder, the decoder and the minimum storage format version of [`GroupEdited`] from each variant's tag
/// and fields, listed in their stored order. It is a reduced copy of the server's `layouts!` macro, because clients do
/// not depend on the server crate.
macro_rules! layouts {
    ($(since $level:ident { $($tag:literal => $variant:ident $({ $($field:ident),* })? $(($only:ident))?;)* })+) => {
        impl Field for GroupEdited {
            fn write(&self, out: &mut impl FnMut(&[u8])) {
                match self {
                    GroupEdited::Set(set) => write_group_settings(set, out),
                    $($(GroupEdited::$variant $({ $($field),* })? $(($only))? => {
                        out(&[$tag]);
                        $($($field.write(out);)*)?
                        $($only.write(out);)?
                    })*)+
                }
            }

            fn read(input: &mut &[u8]) -> Result<GroupEdited, Expected> {
                match u8::read(input)? {
                    tag @ (SETTINGS_TAG | EXTENDED_SETTINGS_TAG) => read_group_settings(tag, input).map(GroupEdited::Set),
                    $($($tag => {
                        $($(let $field = Field::read(input)?;)*)?
                        $(let $only = Field::read(input)?;)?
                        Ok(GroupEdited::$variant $({ $($field),* })? $(($only))?)
                    })*)+
                    _ => Err("a known group change"),
                }
            }
        }

        impl GroupEdited {
            /// The lowest cluster level (storage format version) at which a cluster accepts this change.
            pub fn level(&self) -> Level {
                match self {
                    GroupEdited::Set(_) => Level::FIRST,
                    $($(GroupEdited::$variant { .. } => Level::$level,)*)+
                }
            }
        }
    };
}

layouts! {
    since FIRST {
        2 => Announced(text);
        3 => Roles { admin, users };
        4 => Transferred(user);
        5 => Muted { user, until };
        6 => Invited(users);
        7 => Asked;
        8 => Declined(users);
        9 => Dissolved;
        11 => Pinned { seq, is_pinned };
        12 => Nicknamed { user, name };
        13 => Linked { link, until, uses };
        14 => Unlinked(link);
        20 => Lifetime(ms);
    }
}

/// The type tags of the two stored layouts of [`GroupEdited::Set`]. The extended layout has two more fields at the end,
/// and is used only if one of them is set.
const SETTINGS_TAG: u8 = 1;
const EXTENDED_SETTINGS_TAG: u8 = 10;

macro_rules! set_layouts {
    ($($field:ident),*; extended $($extra:ident),*) => {
        fn write_group_settings(set: &GroupSet, out: &mut impl FnMut(&[u8])) {
            let is_extended = $(set.$extra.is_some())||*;
            out(&[if is_extended { EXTENDED_SETTINGS_TAG } else { SETTINGS_TAG }]);
            $(set.$field.write(out);)*
            if is_extended {
                $(set.$extra.write(out);)*
            }
        }

        fn read_group_settings(tag: u8, input: &mut &[u8]) -> Result<GroupSet, Expected> {
            let set = GroupSet {
                $($field: Field::read(input)?,)*
                $($extra: if tag == EXTENDED_SETTINGS_TAG { Field::read(input)? } else { None },)*
            };
            if tag == SETTINGS_TAG $(|| set.$extra.is_some())* { Ok(set) } else { Err("at least one extended setting") }
        }
    };
}

set_layouts!(
    name, avatar, description, joining, shows_history, admins_post, members_max;
    extended slow_seconds, members_pin
);
