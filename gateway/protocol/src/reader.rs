//! A zero-copy protobuf field reader, used for the two message bodies on the hot path and for converting responses to
//! JSON.
//!
//! Invariants: the reader never reads beyond its slice, never panics and never allocates.

/// A protobuf field: its number, and its value or the byte range of its value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Field {
    /// Wire type 0.
    Varint {
        /// The field number.
        number: u32,
        /// The decoded varint.
        value: u64,
    },
    /// A length-delimited field (protobuf wire type 2). Its value is the bytes `start..end` of the slice being read.
    Bytes {
        /// The field number.
        number: u32,
        /// The offset of the field value's first byte in the encoded message.
        start: usize,
        /// The offset just past the value's last byte.
        end: usize,
    },
    /// Wire type 1.
    Fixed64 {
        /// The field number.
        number: u32,
        /// The decoded 64-bit value.
        value: u64,
    },
    /// Protobuf wire types 3 and 5. The protocol does not use them, so such fields are skipped.
    Unused,
}

/// The error for bytes that are not a valid protobuf message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Malformed;

/// Iterates over the protobuf fields in a range of a byte slice.
pub struct Reader<'a> {
    /// The bytes that have not been read.
    rest: &'a [u8],
    /// The offset at which `rest` ends.
    end: usize,
}

impl<'a> Reader<'a> {
    /// Reads `bytes[start..end]`. Offsets in the results refer to the whole slice.
    #[inline]
    pub fn new(bytes: &'a [u8], start: usize, end: usize) -> Reader<'a> {
        Reader { rest: &bytes[start..end], end }
    }

    /// Reads the next protobuf field. Returns `None` at the end of the message.
    // Inlining merges the match on the wire type with the caller's match on the field, which halves the cost.
    #[inline(always)]
    #[allow(clippy::should_implement_trait, reason = "callers stop at the first error with `?`")]
    pub fn next(&mut self) -> Result<Option<Field>, Malformed> {
        if self.rest.is_empty() {
            return Ok(None);
        }
        let key = self.read_varint()?;
        let number = u32::try_from(key >> 3).map_err(|_| Malformed)?;
        if number == 0 {
            return Err(Malformed);
        }
        let field = match key & 7 {
            0 => Field::Varint { number, value: self.read_varint()? },
            1 => Field::Fixed64 { number, value: self.read_fixed64()? },
            2 => {
                let length = self.read_varint()?;
                let start = self.end - self.rest.len();
                let end = self.skip_bytes(length)?;
                Field::Bytes { number, start, end }
            }
            3 => {
                self.rest = Reader { ..*self }.skip_group()?;
                Field::Unused
            }
            5 => {
                self.skip_bytes(4)?;
                Field::Unused
            }
            _ => return Err(Malformed),
        };
        Ok(Some(field))
    }

    /// Skips a group, including nested ones. Groups were dropped after proto2, but prost accepts them as unknown
    /// fields, so stored data may contain some. End tags are not matched to start tags, since the contents are ignored.
    /// Returns the bytes after the group.
    #[cold]
    fn skip_group(mut self) -> Result<&'a [u8], Malformed> {
        let mut open = 1usize;
        while open > 0 {
            match self.read_varint()? & 7 {
                0 => _ = self.read_varint()?,
                1 => _ = self.skip_bytes(8)?,
                2 => {
                    let length = self.read_varint()?;
                    self.skip_bytes(length)?;
                }
                3 => open += 1,
                4 => open -= 1,
                5 => _ = self.skip_bytes(4)?,
                _ => return Err(Malformed),
            }
        }
        Ok(self.rest)
    }

    /// Reads the remaining bytes as a sequence of varints.
    #[inline]
    pub fn each_varint(&mut self, mut take: impl FnMut(u64)) -> Result<(), Malformed> {
        while !self.rest.is_empty() {
            take(self.read_varint()?);
        }
        Ok(())
    }

    #[inline(always)]
    fn read_fixed64(&mut self) -> Result<u64, Malformed> {
        let (value, rest) = self.rest.split_first_chunk().ok_or(Malformed)?;
        self.rest = rest;
        Ok(u64::from_le_bytes(*value))
    }

    /// Returns the offset after the skipped bytes.
    #[inline(always)]
    fn skip_bytes(&mut self, length: u64) -> Result<usize, Malformed> {
        self.rest = self.rest.get(usize::try_from(length).map_err(|_| Malformed)?..).ok_or(Malformed)?;
        Ok(self.end - self.rest.len())
    }

    /// Nearly all keys and lengths have one or two bytes.
    #[inline(always)]
    fn read_varint(&mut self) -> Result<u64, Malformed> {
        let (value, rest) = match *self.rest {
            [only @ ..0x80, ref rest @ ..] => (u64::from(only), rest),
            [low, high @ ..0x80, ref rest @ ..] => (u64::from(low & 0x7f) | u64::from(high) << 7, rest),
            _ => split_long_varint(self.rest)?,
        };
        self.rest = rest;
        Ok(value)
    }
}

fn split_long_varint(bytes: &[u8]) -> Result<(u64, &[u8]), Malformed> {
    let mut value = 0u64;
    for (i, &byte) in bytes.iter().take(10).enumerate() {
        // The first nine bytes of a varint hold 63 bits, so in a `u64` the tenth byte may be only 0 or 1.
        if i == 9 && byte > 1 {
            return Err(Malformed);
        }
        value |= u64::from(byte & 0x7f) << (7 * i);
        if byte < 0x80 {
            return Ok((value, &bytes[i + 1..]));
        }
    }
    Err(Malformed)
}
