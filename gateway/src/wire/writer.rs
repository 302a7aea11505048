//! Writes the small protobuf fields of acks, deliveries and receipts.
//!
//! A `BytesMut` checks its capacity for every byte of a varint. Here the fields are collected on the stack, which also
//! yields their length, and are then appended at once.

use bytes::{BufMut, BytesMut};
use prost::encoding::encode_varint;

/// The most bytes that are written in one step.
const STEP_BYTES_MAX: usize = 16;
const BYTES_MAX: usize = u8::MAX as usize;

/// Up to 255 bytes of fields; more is a bug, and panics. Like prost, the methods for whole fields omit the value 0.
pub(super) struct Writer {
    /// Has room for a step at any `u8`, so the compiler needs no bounds checks.
    bytes: [u8; BYTES_MAX + STEP_BYTES_MAX],
    /// Only `flush` checks the limit. Until then, a step beyond it wraps around.
    len: usize,
}

impl Writer {
    #[inline(always)]
    pub(super) fn new() -> Writer {
        Writer { bytes: [0; _], len: 0 }
    }

    #[inline(always)]
    pub(super) fn bytes<const N: usize>(&mut self, bytes: [u8; N]) {
        let at = self.advance(N);
        self.bytes[at..at + N].copy_from_slice(&bytes);
    }

    /// Counts a step, and returns where to write it.
    #[inline(always)]
    fn advance(&mut self, bytes: usize) -> usize {
        let at = usize::from(self.len as u8);
        self.len = self.len.wrapping_add(bytes);
        at
    }

    #[inline(always)]
    pub(super) fn varint(&mut self, value: u64) {
        match value {
            ..0x80 => self.varint_of_length::<1>(value),
            0x80..0x4000 => self.varint_of_length::<2>(value),
            // This range holds every time in milliseconds from 1971 to 2109.
            0x8_0000_0000..0x400_0000_0000 => self.varint_of_length::<6>(value),
            _ => self.varint_of_any_length(value),
        }
    }

    #[inline(always)]
    fn varint_of_length<const N: usize>(&mut self, value: u64) {
        let at = self.advance(N);
        for byte in 0..N {
            self.bytes[at + byte] = (value >> (7 * byte)) as u8 | if byte + 1 < N { 0x80 } else { 0 };
        }
    }

    #[inline(always)]
    fn varint_of_any_length(&mut self, mut value: u64) {
        while value >= 0x80 {
            self.bytes([value as u8 | 0x80]);
            value >>= 7;
        }
        self.bytes([value as u8]);
    }

    /// Writes a varint field, or the key and length with which a field of bytes begins.
    #[inline(always)]
    pub(super) fn varint_field(&mut self, key: u8, value: u64) {
        if value != 0 {
            self.bytes([key]);
            self.varint(value);
        }
    }

    #[inline(always)]
    pub(super) fn fixed64_field(&mut self, key: u8, value: u64) {
        if value != 0 {
            self.bytes([key]);
            self.bytes(value.to_le_bytes());
        }
    }

    #[inline(always)]
    pub(super) fn id_field(&mut self, key: u8, id: u128) {
        self.bytes([key, 16]);
        self.bytes(id.to_be_bytes());
    }

    /// Moves the fields to `out`.
    #[inline(always)]
    pub(super) fn flush(&mut self, out: &mut BytesMut) {
        assert!(self.len <= BYTES_MAX, "too many fields between two flushes");
        out.extend_from_slice(&self.bytes[..std::mem::take(&mut self.len)]);
    }

    /// Makes room for at least two more numbers with their keys.
    #[inline(always)]
    pub(super) fn flush_if_full(&mut self, out: &mut BytesMut) {
        if self.len > BYTES_MAX - 2 * STEP_BYTES_MAX {
            self.flush(out);
        }
    }

    /// Moves the fields to `out` as the start of a nested message, to which the caller adds `more_bytes`.
    #[inline(always)]
    pub(super) fn flush_nested(&mut self, out: &mut BytesMut, key: u8, more_bytes: usize) {
        match self.len + more_bytes {
            length @ ..0x80 => out.extend_from_slice(&[key, length as u8]),
            length @ 0x80..0x4000 => out.extend_from_slice(&[key, length as u8 | 0x80, (length >> 7) as u8]),
            length => {
                out.put_u8(key);
                encode_varint(length as u64, out);
            }
        }
        self.flush(out);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[should_panic(expected = "too many fields")]
    fn fields_beyond_the_limit_are_never_flushed() {
        let mut writer = Writer::new();
        (0..16).for_each(|_| writer.bytes([1; 16]));
        writer.flush(&mut BytesMut::new());
    }

    #[test]
    fn varints_of_every_length_match_prost() {
        for value in (0..64).flat_map(|bit| [1 << bit, u64::MAX >> bit, 0x5a3c_96e1_78d2_b40f >> bit]) {
            let (mut writer, mut written, mut expected) = (Writer::new(), BytesMut::new(), BytesMut::new());
            writer.varint(value);
            writer.flush(&mut written);
            encode_varint(value, &mut expected);
            assert_eq!(written, expected, "{value:#x}");
        }
    }
}
