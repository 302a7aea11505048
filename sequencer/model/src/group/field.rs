//! The stored encoding of each type of field in a group edit.

use skein_ids::{SeqId, TimeMs, UserId};

use super::{Joining, LinkId};

/// A decoding error: a description of the input that was expected.
pub(super) type Expected = &'static str;

/// A value that can be encoded as one field of a stored group edit.
pub(super) trait Field: Sized {
    /// Passes the value's bytes to `out`.
    fn write(&self, out: &mut impl FnMut(&[u8]));

    /// Decodes a value that `write` encoded, and advances `input` past it.
    fn read(input: &mut &[u8]) -> Result<Self, Expected>;
}

macro_rules! integers {
    ($($integer:ty: $expected:literal),*) => { $(
        impl Field for $integer {
            fn write(&self, out: &mut impl FnMut(&[u8])) {
                out(&self.to_le_bytes());
            }

            fn read(input: &mut &[u8]) -> Result<Self, Expected> {
                let (bytes, rest) = input.split_first_chunk().ok_or($expected)?;
                *input = rest;
                Ok(Self::from_le_bytes(*bytes))
            }
        }
    )* };
}

integers!(u8: "1 byte", u32: "4 bytes", u64: "8 bytes", u128: "16 bytes");

macro_rules! newtypes {
    ($($name:ident),*) => { $(
        impl Field for $name {
            fn write(&self, out: &mut impl FnMut(&[u8])) {
                self.0.write(out);
            }

            fn read(input: &mut &[u8]) -> Result<Self, Expected> {
                Field::read(input).map($name)
            }
        }
    )* };
}

newtypes!(LinkId, SeqId, TimeMs, UserId);

impl Field for bool {
    fn write(&self, out: &mut impl FnMut(&[u8])) {
        out(&[u8::from(*self)]);
    }

    fn read(input: &mut &[u8]) -> Result<bool, Expected> {
        match u8::read(input)? {
            0 => Ok(false),
            1 => Ok(true),
            _ => Err("0 or 1"),
        }
    }
}

impl Field for Joining {
    fn write(&self, out: &mut impl FnMut(&[u8])) {
        out(&[self.number()]);
    }

    fn read(input: &mut &[u8]) -> Result<Joining, Expected> {
        Joining::from_number(u8::read(input)?).ok_or("a known join policy")
    }
}

impl<T: Field> Field for Option<T> {
    fn write(&self, out: &mut impl FnMut(&[u8])) {
        self.is_some().write(out);
        if let Some(value) = self {
            value.write(out);
        }
    }

    fn read(input: &mut &[u8]) -> Result<Self, Expected> {
        bool::read(input)?.then(|| T::read(input)).transpose()
    }
}

impl Field for String {
    fn write(&self, out: &mut impl FnMut(&[u8])) {
        write_len(self.len(), out);
        out(self.as_bytes());
    }

    fn read(input: &mut &[u8]) -> Result<String, Expected> {
        let len = u32::read(input)? as usize;
        let (text, rest) = input.split_at_checked(len).ok_or("a text of the stated length")?;
        *input = rest;
        std::str::from_utf8(text).map(str::to_owned).map_err(|_| "UTF-8")
    }
}

impl Field for Vec<UserId> {
    fn write(&self, out: &mut impl FnMut(&[u8])) {
        write_len(self.len(), out);
        self.iter().for_each(|user| user.write(out));
    }

    fn read(input: &mut &[u8]) -> Result<Self, Expected> {
        let count = u32::read(input)? as usize;
        if count > input.len() / size_of::<UserId>() {
            return Err("a count that fits the remaining bytes");
        }
        (0..count).map(|_| UserId::read(input)).collect()
    }
}

fn write_len(len: usize, out: &mut impl FnMut(&[u8])) {
    u32::try_from(len).expect("the lists in a command are limited to far fewer than 2^32 items").write(out);
}
