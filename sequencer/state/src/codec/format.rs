//! Alternative field encodings, which a `layout!` can select for one field instead of the default encoding of its type.
//!
//! Most of these encodings exist for backward compatibility: a command that gained a field is still written in its old
//! byte layout whenever that layout can represent the value.

use bytes::Bytes;
use logstore::id::SeqId;

use super::{Field, Fields, Malformed, Sink};
use crate::Level;

/// An encoding for a field of type `T`.
pub trait Format<T>: Sized {
    /// Writes the value.
    fn write(self, value: &T, out: &mut impl Sink);

    /// Decodes a value that was encoded by `write`.
    fn read(self, f: &mut Fields<'_>) -> Result<T, Malformed>;

    /// See [`Field::min_level`].
    fn min_level(self, _value: &T) -> Level {
        Level::FIRST
    }
}

/// Selects the default encoding of the field's type.
pub struct DefaultEncoding;

impl<T: Field> Format<T> for DefaultEncoding {
    fn write(self, value: &T, out: &mut impl Sink) {
        value.write_to(out);
    }

    fn read(self, f: &mut Fields<'_>) -> Result<T, Malformed> {
        T::read_from(f)
    }

    fn min_level(self, value: &T) -> Level {
        value.min_level()
    }
}

/// An encoding for a field that is not stored: it writes nothing, and decodes to the given value. The layout that uses
/// it must have an `if` guard which ensures that the field has this value.
pub struct ImpliedValue<T>(pub T);

impl<T> Format<T> for ImpliedValue<T> {
    fn write(self, _value: &T, _out: &mut impl Sink) {}

    fn read(self, _f: &mut Fields<'_>) -> Result<T, Malformed> {
        Ok(self.0)
    }
}

/// Encodes an `Option` that is always `Some`, so the byte that distinguishes `Some` from `None` is omitted.
pub struct AlwaysSome;

impl<T: Field> Format<Option<T>> for AlwaysSome {
    fn write(self, value: &Option<T>, out: &mut impl Sink) {
        value
            .as_ref()
            .expect("this layout requires `Some`; a `None` value must be written with an earlier layout")
            .write_to(out);
    }

    fn read(self, f: &mut Fields<'_>) -> Result<Option<T>, Malformed> {
        T::read_from(f).map(Some)
    }

    fn min_level(self, value: &Option<T>) -> Level {
        value.min_level()
    }
}

/// Encodes a field in the default way, but rejects an empty or zero value when decoding. Such values must be written
/// with an earlier version of the layout. The string describes the expected input in the decoding error.
pub struct NonDefaultFormat(pub &'static str);

impl<T: Field + Default + PartialEq> Format<T> for NonDefaultFormat {
    fn write(self, value: &T, out: &mut impl Sink) {
        value.write_to(out);
    }

    fn read(self, f: &mut Fields<'_>) -> Result<T, Malformed> {
        let value = T::read_from(f)?;
        if value == T::default() { f.expected(self.0) } else { Ok(value) }
    }

    fn min_level(self, value: &T) -> Level {
        value.min_level()
    }
}

/// The encoding of a seq_id that must not be `u64::MAX`, so that it can be incremented. See [`Fields::counter`].
pub struct IncrementableSeqId;

impl Format<SeqId> for IncrementableSeqId {
    fn write(self, value: &SeqId, out: &mut impl Sink) {
        value.write_to(out);
    }

    fn read(self, f: &mut Fields<'_>) -> Result<SeqId, Malformed> {
        f.counter().map(SeqId)
    }
}

/// An encoding that uses all remaining bytes of the input, with no length prefix, so it is valid only for the last
/// field. An optional value is preceded by a presence byte.
pub struct RemainingBytes;

impl Format<Bytes> for RemainingBytes {
    fn write(self, value: &Bytes, out: &mut impl Sink) {
        out.put(value);
    }

    fn read(self, f: &mut Fields<'_>) -> Result<Bytes, Malformed> {
        Ok(Bytes::copy_from_slice(f.rest()))
    }
}

impl Format<Option<Bytes>> for RemainingBytes {
    fn write(self, value: &Option<Bytes>, out: &mut impl Sink) {
        out.option(value.as_ref(), |out, bytes| out.put(bytes));
    }

    fn read(self, f: &mut Fields<'_>) -> Result<Option<Bytes>, Malformed> {
        f.option(|f| Ok(Bytes::copy_from_slice(f.rest())))
    }
}

/// An encoding for bytes that are prefixed by their length.
pub struct SizedBytes;

impl Format<Bytes> for SizedBytes {
    fn write(self, value: &Bytes, out: &mut impl Sink) {
        out.sized_bytes(value);
    }

    fn read(self, f: &mut Fields<'_>) -> Result<Bytes, Malformed> {
        f.sized_bytes().map(Bytes::copy_from_slice)
    }
}
