//! The default binary encoding of each type that can be a field in a `layout!`.
//!
//! | Type | Bytes |
//! |---|---|
//! | integer, id | little-endian |
//! | `bool` | 0 or 1 |
//! | text | length `u32`, then UTF-8 |
//! | `Option` | a `bool`, then the value if it is true |
//! | `Vec` | count `u32`, then the items |
//! | tuple | its fields in order |

use std::sync::Arc;

use logstore::RecordKind;
use logstore::id::{
    BodyHash, Bucket, ClientMsgId, ConnectionId, ConversationId, HistoryId, LogIndex, MediaId, NodeId, Ordinal,
    SegmentOrdinal, SeqId, ServerMsgId, ShardId, TimeMs, UserId,
};
use logstore::segment::Level as SegmentLevel;

use super::{Fields, Malformed, Sink};
use crate::Level;

/// A value that can be stored as a field. Decoding never panics, and checks each length before allocating.
pub trait Field: Sized {
    /// Writes the value.
    fn write_to(&self, out: &mut impl Sink);

    /// Decodes a value that was encoded by `write_to`.
    fn read_from(f: &mut Fields<'_>) -> Result<Self, Malformed>;

    /// The lowest format level at which a shard accepts a command that contains this value.
    fn min_level(&self) -> Level {
        Level::FIRST
    }
}

/// A field that can be an item of a list.
pub trait ListItem: Field {
    /// A lower bound on the encoded length of one list item. The decoder uses it to avoid allocating room for more
    /// items than the remaining input could hold.
    const LEN_MIN: usize;
}

/// Implements [`Field`] and [`ListItem`] for newtypes of integers: `newtypes!(UserId(u64));`
macro_rules! newtypes {
    ($($name:ident($integer:ty)),* $(,)?) => { $(
        impl $crate::codec::Field for $name {
            fn write_to(&self, out: &mut impl $crate::codec::Sink) {
                out.field::<$integer>(&self.0);
            }

            fn read_from(f: &mut $crate::codec::Fields<'_>) -> Result<Self, $crate::codec::Malformed> {
                f.field().map($name)
            }
        }

        impl $crate::codec::ListItem for $name {
            const LEN_MIN: usize = size_of::<$integer>();
        }
    )* };
}
pub(crate) use newtypes;

newtypes!(RecordKind(u8), SegmentLevel(u8), Bucket(u16), ShardId(u16));
newtypes!(BodyHash(u64), LogIndex(u64), MediaId(u64), NodeId(u64), Ordinal(u64), SegmentOrdinal(u64));
newtypes!(ConnectionId(u64), SeqId(u64), ServerMsgId(u64), TimeMs(u64), UserId(u64));
newtypes!(ClientMsgId(u128), ConversationId(u128), HistoryId(u128));

/// Implements [`Field`] for primitive types, by calling the [`Sink`] and [`Fields`] methods named after the type.
macro_rules! primitives {
    ($($name:ident),*) => { $(
        impl Field for $name {
            fn write_to(&self, out: &mut impl Sink) {
                out.$name(*self);
            }

            fn read_from(f: &mut Fields<'_>) -> Result<Self, Malformed> {
                f.$name()
            }
        }

        impl ListItem for $name {
            const LEN_MIN: usize = size_of::<$name>();
        }
    )* };
}

primitives!(bool, u8, u16, u32, u64, u128);

macro_rules! tuple {
    ($($name:ident $index:tt),*) => {
        impl<$($name: Field),*> Field for ($($name,)*) {
            fn write_to(&self, out: &mut impl Sink) {
                $(self.$index.write_to(out);)*
            }

            fn read_from(f: &mut Fields<'_>) -> Result<Self, Malformed> {
                Ok(($($name::read_from(f)?,)*))
            }

            fn min_level(&self) -> Level {
                Level::FIRST $(.max(self.$index.min_level()))*
            }
        }

        impl<$($name: ListItem),*> ListItem for ($($name,)*) {
            const LEN_MIN: usize = 0 $(+ $name::LEN_MIN)*;
        }
    };
}

tuple!(A 0, B 1);
tuple!(A 0, B 1, C 2);

/// A SHA-256 hash.
impl Field for [u8; 32] {
    fn write_to(&self, out: &mut impl Sink) {
        out.put(self);
    }

    fn read_from(f: &mut Fields<'_>) -> Result<Self, Malformed> {
        f.array("a hash")
    }
}

impl Field for String {
    fn write_to(&self, out: &mut impl Sink) {
        out.text(self);
    }

    fn read_from(f: &mut Fields<'_>) -> Result<Self, Malformed> {
        f.text()
    }
}

impl ListItem for String {
    const LEN_MIN: usize = 4;
}

impl Field for Arc<str> {
    fn write_to(&self, out: &mut impl Sink) {
        out.text(self);
    }

    fn read_from(f: &mut Fields<'_>) -> Result<Self, Malformed> {
        f.text().map(Arc::from)
    }
}

/// Encodes the format level that a shard is raised to. Level 1 is never written: it is the default when no level is
/// stored.
impl Field for Level {
    fn write_to(&self, out: &mut impl Sink) {
        out.u16(self.0);
    }

    fn read_from(f: &mut Fields<'_>) -> Result<Self, Malformed> {
        let level = Level(f.u16()?);
        if level.is_known() && level != Level::FIRST { Ok(level) } else { f.expected("a known format level") }
    }

    /// Returns the level that a shard must have before it can be raised to this format level. That is the previous
    /// level, because a shard is upgraded one level at a time.
    fn min_level(&self) -> Level {
        Level(self.0.saturating_sub(1)).max(Level::FIRST)
    }
}

impl<T: Field> Field for Box<T> {
    fn write_to(&self, out: &mut impl Sink) {
        T::write_to(self, out);
    }

    fn read_from(f: &mut Fields<'_>) -> Result<Self, Malformed> {
        T::read_from(f).map(Box::new)
    }

    fn min_level(&self) -> Level {
        T::min_level(self)
    }
}

impl<T: Field> Field for Option<T> {
    fn write_to(&self, out: &mut impl Sink) {
        out.option(self.as_ref(), |out, value| value.write_to(out));
    }

    fn read_from(f: &mut Fields<'_>) -> Result<Self, Malformed> {
        f.option(T::read_from)
    }

    fn min_level(&self) -> Level {
        self.as_ref().map_or(Level::FIRST, T::min_level)
    }
}

impl<T: ListItem> Field for Vec<T> {
    fn write_to(&self, out: &mut impl Sink) {
        out.list(self, |out, item| item.write_to(out));
    }

    fn read_from(f: &mut Fields<'_>) -> Result<Self, Malformed> {
        f.list(T::LEN_MIN, T::read_from)
    }

    fn min_level(&self) -> Level {
        self.iter().map(T::min_level).max().unwrap_or(Level::FIRST)
    }
}
