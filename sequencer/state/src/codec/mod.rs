//! Encoding primitives for stored and replicated data. This module does not depend on any command or row type.
//!
//! [`Sink`] writes little-endian fields and [`Fields`] reads them. The [`Field`] trait defines a type's default
//! encoding, and a [`Format`] overrides that encoding for one field. From one list of a type's fields, the macros
//! `layout!` and `layouts!` generate its encoder, its decoder and the format level (version of the stored formats) that
//! it requires.

pub mod field;
mod foreign;
mod format;
mod macros;
mod value;

use logstore::id::{LogIndex, ShardId};

pub use field::{ByteCounter, Fields, Sink};
pub use format::{
    AlwaysSome, DefaultEncoding, Format, ImpliedValue, IncrementableSeqId, NonDefaultFormat, RemainingBytes, SizedBytes,
};
pub use macros::{TagSet, Tagged, format_of, layout, layouts};
pub(crate) use value::newtypes;
pub use value::{Field, ListItem};

use crate::Error;

/// A decoding error: what was expected, and at which offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Malformed {
    /// The byte offset in the payload at which decoding failed.
    pub offset: usize,
    /// A description of the input that the decoder expected at the offset where decoding failed.
    pub what: &'static str,
}

impl Malformed {
    /// Converts this into an error that names the entry's shard and index.
    pub fn at(self, shard: ShardId, index: LogIndex) -> Error {
        Error::Malformed { shard, index, offset: self.offset, what: self.what }
    }
}
