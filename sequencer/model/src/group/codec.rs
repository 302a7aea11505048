//! The stored encoding of [`GroupEdited`]: a tag and little-endian fields. See `docs/format.md` for the layouts.
//!
//! Invariants: decoding never panics, checks each length before allocating, and accepts only what the encoder could
//! have written.

use bytes::{Bytes, BytesMut};

use super::field::{Expected, Field};
use super::{GroupEdited, GroupSet, Joining};
use crate::Level;

/// The first bytes of a group change record's body: the format version (1) and three reserved bytes.
pub(super) const BODY_PREFIX: [u8; 4] = [1, 0, 0, 0];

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
                    tag @ (SETTINGS_TAG | EXTENDED_SETTINGS_TAG | SETTINGS_WITH_EXTRA_TAG) => {
                        read_group_settings(tag, input).map(GroupEdited::Set)
                    }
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
                    GroupEdited::Set(set) if set.extra.is_some() => Level::EIGHTH,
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
    since EIGHTH {
        24 => MemberExtra { user, extra };
    }
}

/// The type tags of the stored layouts of [`GroupEdited::Set`]. The extended layout has two more fields at the end, and
/// the third adds `extra` to that. A change is written in the shortest layout that holds it.
const SETTINGS_TAG: u8 = 1;
const EXTENDED_SETTINGS_TAG: u8 = 10;
const SETTINGS_WITH_EXTRA_TAG: u8 = 23;

macro_rules! set_layouts {
    ($($field:ident),*; extended $($extended:ident),*) => {
        fn write_group_settings(set: &GroupSet, out: &mut impl FnMut(&[u8])) {
            let tag = tag_of_group_settings(set);
            out(&[tag]);
            $(set.$field.write(out);)*
            if tag != SETTINGS_TAG {
                $(set.$extended.write(out);)*
            }
            if let Some(extra) = &set.extra {
                extra.write(out);
            }
        }

        fn tag_of_group_settings(set: &GroupSet) -> u8 {
            match set.extra {
                Some(_) => SETTINGS_WITH_EXTRA_TAG,
                None if $(set.$extended.is_some())||* => EXTENDED_SETTINGS_TAG,
                None => SETTINGS_TAG,
            }
        }

        fn read_group_settings(tag: u8, input: &mut &[u8]) -> Result<GroupSet, Expected> {
            let set = GroupSet {
                $($field: Field::read(input)?,)*
                $($extended: if tag == SETTINGS_TAG { None } else { Field::read(input)? },)*
                extra: (tag == SETTINGS_WITH_EXTRA_TAG).then(|| String::read(input)).transpose()?,
            };
            if tag == tag_of_group_settings(&set) { Ok(set) } else { Err("at least one extended setting") }
        }
    };
}

set_layouts!(
    name, avatar, description, joining, shows_history, admins_post, members_max;
    extended slow_seconds, members_pin
);
