//! Variable-length integers, and a cursor over untrusted bytes.
//!
//! The encoding is LEB128: seven bits per byte, lowest first, with the top bit set on all but the last byte.
//!
//! Invariant: reading never goes out of bounds, and fails only by returning `None`.

/// Appends `value` as a varint.
pub(super) fn put_varint(out: &mut Vec<u8>, mut value: u64) {
    while value >= 0x80 {
        out.push(value as u8 | 0x80);
        value >>= 7;
    }
    out.push(value as u8);
}

/// Appends the signed difference `to - from`, zigzag-encoded so that small distances are short. Works for any two
/// numbers.
pub(super) fn put_signed_difference(out: &mut Vec<u8>, from: u64, to: u64) {
    let distance = to.wrapping_sub(from) as i64;
    put_varint(out, (distance << 1 ^ distance >> 63) as u64);
}

/// A cursor that decodes values from the front of a byte slice.
#[derive(Clone)]
pub(super) struct Cursor<'a> {
    bytes: &'a [u8],
    at: usize,
}

impl<'a> Cursor<'a> {
    /// Creates a cursor at offset `at` of `bytes`. If that offset is beyond the end, nothing can be read.
    pub(super) fn new(bytes: &'a [u8], at: usize) -> Cursor<'a> {
        Cursor { bytes, at }
    }

    /// The offset of the next byte to read.
    pub(super) fn at(&self) -> usize {
        self.at
    }

    pub(super) fn is_at_end(&self) -> bool {
        self.at >= self.bytes.len()
    }

    pub(super) fn byte(&mut self) -> Option<u8> {
        let byte = *self.bytes.get(self.at)?;
        self.at += 1;
        Some(byte)
    }

    pub(super) fn take(&mut self, len: usize) -> Option<&'a [u8]> {
        let end = self.at.checked_add(len)?;
        let taken = self.bytes.get(self.at..end)?;
        self.at = end;
        Some(taken)
    }

    pub(super) fn array<const N: usize>(&mut self) -> Option<[u8; N]> {
        self.take(N)?.try_into().ok()
    }

    pub(super) fn varint(&mut self) -> Option<u64> {
        let mut value = 0_u64;
        for shift in (0..64).step_by(7) {
            let byte = self.byte()?;
            // The tenth byte of a varint holds only the highest bit of a `u64`.
            if shift == 63 && byte > 1 {
                return None;
            }
            value |= u64::from(byte & 0x7F) << shift;
            if byte < 0x80 {
                return Some(value);
            }
        }
        None
    }

    /// Reads a varint that is a length or count, as a `usize`.
    pub(super) fn read_length(&mut self) -> Option<usize> {
        usize::try_from(self.varint()?).ok()
    }

    /// Reads a difference written by [`put_signed_difference`], and returns `from` plus that difference.
    pub(super) fn read_delta_from(&mut self, from: u64) -> Option<u64> {
        let value = self.varint()?;
        Some(from.wrapping_add((value >> 1) ^ (value & 1).wrapping_neg()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn numbers_and_distances_round_trip(values: Vec<u64>, pairs: Vec<(u64, u64)>) {
            let mut out = Vec::new();
            values.iter().for_each(|value| put_varint(&mut out, *value));
            pairs.iter().for_each(|(from, to)| put_signed_difference(&mut out, *from, *to));
            let mut cursor = Cursor::new(&out, 0);
            for value in values {
                prop_assert_eq!(cursor.varint(), Some(value));
            }
            for (from, to) in pairs {
                prop_assert_eq!(cursor.read_delta_from(from), Some(to));
            }
            prop_assert!(cursor.is_at_end());
        }

        #[test]
        fn reading_arbitrary_bytes_never_panics(bytes: Vec<u8>) {
            let mut cursor = Cursor::new(&bytes, 0);
            while cursor.varint().is_some() {}
            prop_assert!(cursor.at() <= bytes.len());
        }
    }

    #[test]
    fn small_distances_take_one_byte_either_way() {
        let mut out = Vec::new();
        put_signed_difference(&mut out, 100, 163);
        put_signed_difference(&mut out, 100, 36);
        assert_eq!(out.len(), 2);
        assert_eq!(Cursor::new(&[0xFF; 10], 0).varint(), None, "beyond 64 bits");
    }
}
