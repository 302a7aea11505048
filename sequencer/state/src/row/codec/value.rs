//! The encoding versions of the row values stored in segments. All tables use the same version numbers.
//!
//! Invariants: a value starts with its version and holds the whole row, never a diff. Decoding never panics on any
//! input, checks each length before allocating, and accepts only what the encoder could have written.

use bytes::{Bytes, BytesMut};

use crate::Level;
use crate::codec::{Fields, Malformed, Sink};

/// The encoding version that most rows are written with.
pub(crate) const VERSION: u8 = 1;
/// The encoding version of a row that has extra fields after those of version 1.
const VERSION_EXTRA_FIELDS: u8 = 2;
/// The encoding version of a conversation row that has the fields of version 2, followed by the progress of its import.
pub(crate) const VERSION_WITH_IMPORT_PROGRESS: u8 = 3;
/// The encoding version of a row that has additional parts after the fields of version 1. It is used for:
///
/// - a conversation row with data that version 3 cannot hold (each extra part begins with a tag);
/// - a member row that has a draft, or that records how far the member has been sent push notifications;
/// - a user row that stores when its sessions were refreshed or used, or how often the user was signed out of all
///   devices;
/// - a shard's metadata row that lists unfinished operations;
/// - a cluster map that lists splits.
pub(crate) const ROW_VERSION_WITH_OPTIONAL_PARTS: u8 = 4;
/// The encoding version of a shard's metadata row once the shard is upgraded beyond format level 1. This encoding is
/// the format level, followed by the row's complete level 1 encoding, and from format level 6 on by the stage of the
/// place index.
pub(crate) const ROW_VERSION_WITH_FORMAT_LEVEL: u8 = 5;
/// The encoding version of a shard's metadata row once the shard has an encrypted conversation. This encoding is the
/// filter of those conversations, followed by the row's complete encoding without it.
pub(crate) const ROW_VERSION_WITH_FILTER: u8 = 6;
/// Initial buffer capacity, enough for most rows.
const INITIAL_BUFFER_BYTES: usize = 128;

/// A state row that is stored in a segment as one value.
pub(crate) trait StateRow: Sized {
    /// Writes the row's fields, which follow its version byte.
    fn put(&self, out: &mut BytesMut);

    /// Decodes the fields after the version, as encoded by `put`.
    fn read(f: &mut Fields<'_>) -> Result<Self, Malformed>;

    /// Whether the row has fields that version 1 cannot represent.
    fn has_version_2_fields(&self) -> bool {
        false
    }

    /// Writes the fields that version 2 of the row's encoding added.
    fn put_version_2_fields(&self, _out: &mut BytesMut) {}

    /// Decodes the fields that were added in version 2 of the encoding. The inverse of `put_version_2_fields`.
    fn read_version_2_fields(&mut self, f: &mut Fields<'_>) -> Result<(), Malformed> {
        f.expected("row version 1, the only version of this kind of row")
    }

    /// Whether this row stores the progress of an import. The default implementation returns false.
    fn has_import(&self) -> bool {
        false
    }

    /// Writes the progress of the row's import. The default implementation writes nothing.
    fn put_import(&self, _out: &mut BytesMut) {}

    /// Decodes the import-related fields that `put_import` encodes.
    fn read_import(&mut self, f: &mut Fields<'_>) -> Result<(), Malformed> {
        f.expected("a known row version")
    }

    /// Whether the row needs encoding version 4, because it has data that versions 1 to 3 cannot represent.
    fn has_parts(&self) -> bool {
        false
    }

    /// Writes the parts of the row that do not fit the version 1 encoding, using the version 4 layout
    /// (`ROW_VERSION_WITH_OPTIONAL_PARTS`).
    fn put_parts(&self, _out: &mut BytesMut) {}

    /// Decodes the optional parts of a row, as encoded by `put_parts`.
    fn read_parts(&mut self, f: &mut Fields<'_>) -> Result<(), Malformed> {
        f.expected("a known row version")
    }

    /// The format level recorded in the row. Only a shard's metadata row (`Key::Shard`) records a level.
    fn stated_level(&self) -> Level {
        Level::FIRST
    }

    /// Writes the fields that follow the level 1 encoding in a row that records a format level.
    fn put_trailer(&self, _out: &mut BytesMut) {}

    /// The value's bytes.
    fn encode(&self) -> Bytes {
        self.encode_with_format_level()
    }

    /// Encodes the row with the level prefix, if it states a level above the first.
    fn encode_with_format_level(&self) -> Bytes {
        match self.stated_level() {
            Level::FIRST => self.encode_without_format_level(),
            level => value(ROW_VERSION_WITH_FORMAT_LEVEL, |out| {
                out.u16(level.0);
                out.put(&self.encode_without_format_level());
                self.put_trailer(out);
            }),
        }
    }

    /// Encodes the row as it is written at format level 1, without the level prefix.
    fn encode_without_format_level(&self) -> Bytes {
        if self.has_parts() {
            value(ROW_VERSION_WITH_OPTIONAL_PARTS, |out| {
                self.put(out);
                self.put_parts(out);
            })
        } else if self.has_import() {
            value(VERSION_WITH_IMPORT_PROGRESS, |out| {
                self.put(out);
                self.put_version_2_fields(out);
                self.put_import(out);
            })
        } else if self.has_version_2_fields() {
            value(VERSION_EXTRA_FIELDS, |out| {
                self.put(out);
                self.put_version_2_fields(out);
            })
        } else {
            value(VERSION, |out| self.put(out))
        }
    }

    /// Decodes a row from the fields that follow its version byte.
    fn decode(version: u8, f: &mut Fields<'_>) -> Result<Self, Malformed> {
        let mut row = Self::read(f)?;
        if version == VERSION_EXTRA_FIELDS || version == VERSION_WITH_IMPORT_PROGRESS {
            row.read_version_2_fields(f)?;
            if !row.has_version_2_fields() {
                return f.expected("a non-default value in at least one field that row version 1 lacks");
            }
        }
        if version == VERSION_WITH_IMPORT_PROGRESS {
            row.read_import(f)?;
        }
        if version == ROW_VERSION_WITH_OPTIONAL_PARTS {
            row.read_parts(f)?;
            if !row.has_parts() {
                return f.expected("a non-default value in at least one field that older row versions lack");
            }
        }
        Ok(row)
    }

    /// Decodes a row from its complete stored bytes, which begin with the version byte.
    fn read_value(bytes: &[u8]) -> Result<Self, Malformed> {
        let mut f = Fields::new(bytes, 0);
        let version = read_version(&mut f)?;
        let row = Self::decode(version, &mut f)?;
        f.finish()?;
        Ok(row)
    }
}

pub(crate) fn read_version(f: &mut Fields<'_>) -> Result<u8, Malformed> {
    match f.u8()? {
        version @ (VERSION | VERSION_EXTRA_FIELDS | VERSION_WITH_IMPORT_PROGRESS | ROW_VERSION_WITH_OPTIONAL_PARTS) => {
            Ok(version)
        }
        _ => Err(Malformed { offset: 0, what: "a known row version" }),
    }
}

pub(crate) fn value(version: u8, put: impl FnOnce(&mut BytesMut)) -> Bytes {
    let mut out = BytesMut::with_capacity(INITIAL_BUFFER_BYTES);
    out.u8(version);
    put(&mut out);
    out.freeze()
}
