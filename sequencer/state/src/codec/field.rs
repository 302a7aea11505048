//! Readers and writers for the little-endian fields that make up commands.
//!
//! Invariants: a reader never panics, and never allocates for more items than the remaining bytes could hold.

use bytes::BytesMut;
use logstore::id::UserId;

use super::{Field, Malformed};

/// A destination for encoded fields.
pub trait Sink: Sized {
    /// Appends bytes.
    fn put(&mut self, bytes: &[u8]);

    /// Writes a value in the default encoding of its type.
    fn field<T: Field>(&mut self, value: &T) {
        value.write_to(self);
    }
    fn u8(&mut self, value: u8) {
        self.put(&[value]);
    }
    fn u16(&mut self, value: u16) {
        self.put(&value.to_le_bytes());
    }
    fn u32(&mut self, value: u32) {
        self.put(&value.to_le_bytes());
    }
    fn u64(&mut self, value: u64) {
        self.put(&value.to_le_bytes());
    }
    fn u128(&mut self, value: u128) {
        self.put(&value.to_le_bytes());
    }
    fn bool(&mut self, value: bool) {
        self.u8(u8::from(value));
    }
    /// Writes a list's length as a `u32`. That is always enough, because a longer list could not fit in a 64 KiB log
    /// entry.
    fn count(&mut self, len: usize) {
        self.u32(u32::try_from(len).expect("a list in a command has far fewer than 2^32 items"));
    }
    fn text(&mut self, text: &str) {
        self.count(text.len());
        self.put(text.as_bytes());
    }
    /// Writes bytes, prefixed by their length.
    fn sized_bytes(&mut self, bytes: &[u8]) {
        self.count(bytes.len());
        self.put(bytes);
    }
    fn option<T>(&mut self, value: Option<&T>, put: impl FnOnce(&mut Self, &T)) {
        self.bool(value.is_some());
        if let Some(value) = value {
            put(self, value);
        }
    }
    fn list<T>(&mut self, items: &[T], mut put: impl FnMut(&mut Self, &T)) {
        self.count(items.len());
        for item in items {
            put(self, item);
        }
    }
}

impl Sink for BytesMut {
    fn put(&mut self, bytes: &[u8]) {
        self.extend_from_slice(bytes);
    }
}

/// A sink that only counts bytes.
#[derive(Default)]
pub struct ByteCounter(pub usize);

impl Sink for ByteCounter {
    fn put(&mut self, bytes: &[u8]) {
        self.0 += bytes.len();
    }
}

/// Reads fields in sequence. `bytes[at..]` is the unread part.
pub struct Fields<'a> {
    bytes: &'a [u8],
    at: usize,
}

impl<'a> Fields<'a> {
    /// Creates a reader of `bytes` that starts at offset `at`.
    pub fn new(bytes: &'a [u8], at: usize) -> Fields<'a> {
        Fields { bytes, at }
    }

    /// Checks that `bytes` start with version number 1 and a reserved zero, and returns a reader positioned after them.
    pub fn of_version_1(bytes: &'a [u8]) -> Result<Fields<'a>, Malformed> {
        let mut fields = Fields::new(bytes, 0);
        match fields.array("a version")? {
            [1, 0] => Ok(fields),
            _ => Err(Malformed { offset: 0, what: "version 1" }),
        }
    }

    /// The current offset.
    pub fn at(&self) -> usize {
        self.at
    }

    /// Consumes and returns the next `len` bytes. `what` describes them in the error if too few bytes are left.
    pub fn take(&mut self, len: usize, what: &'static str) -> Result<&'a [u8], Malformed> {
        let end = self.at.checked_add(len).filter(|&end| end <= self.bytes.len());
        let Some(end) = end else { return self.expected(what) };
        let taken = &self.bytes[self.at..end];
        self.at = end;
        Ok(taken)
    }

    /// The next `N` bytes.
    pub fn array<const N: usize>(&mut self, what: &'static str) -> Result<[u8; N], Malformed> {
        let taken = self.take(N, what)?;
        Ok(taken.try_into().expect("`take` returns exactly the requested length"))
    }

    /// Consumes all remaining bytes.
    pub fn rest(&mut self) -> &'a [u8] {
        let rest = &self.bytes[self.at..];
        self.at = self.bytes.len();
        rest
    }

    /// Reads a value in the default encoding of its type.
    pub fn field<T: Field>(&mut self) -> Result<T, Malformed> {
        T::read_from(self)
    }
    pub fn u8(&mut self) -> Result<u8, Malformed> {
        self.array("1 byte").map(u8::from_le_bytes)
    }
    pub fn u16(&mut self) -> Result<u16, Malformed> {
        self.array("2 bytes").map(u16::from_le_bytes)
    }
    pub fn u32(&mut self) -> Result<u32, Malformed> {
        self.array("4 bytes").map(u32::from_le_bytes)
    }
    pub fn u64(&mut self) -> Result<u64, Malformed> {
        self.array("8 bytes").map(u64::from_le_bytes)
    }
    pub fn u128(&mut self) -> Result<u128, Malformed> {
        self.array("16 bytes").map(u128::from_le_bytes)
    }
    pub fn bool(&mut self) -> Result<bool, Malformed> {
        match self.u8()? {
            0 => Ok(false),
            1 => Ok(true),
            _ => self.expected("0 or 1"),
        }
    }
    /// Reads a counter. Rejects `u64::MAX`, which could not be incremented.
    pub fn counter(&mut self) -> Result<u64, Malformed> {
        match self.u64()? {
            u64::MAX => self.expected("a counter value below u64::MAX"),
            number => Ok(number),
        }
    }
    /// Reads a presence byte, then the value if it is present.
    pub fn option<T>(&mut self, value: impl FnOnce(&mut Self) -> Result<T, Malformed>) -> Result<Option<T>, Malformed> {
        if self.bool()? { value(self).map(Some) } else { Ok(None) }
    }
    /// Reads bytes that are prefixed by their length.
    pub fn sized_bytes(&mut self) -> Result<&'a [u8], Malformed> {
        let len = self.u32()? as usize;
        self.take(len, "as many bytes as their length prefix states")
    }
    pub fn text(&mut self) -> Result<String, Malformed> {
        let len = self.u32()? as usize;
        let bytes = self.take(len, "a string as long as its length prefix states")?;
        match std::str::from_utf8(bytes) {
            Ok(text) => Ok(text.to_owned()),
            Err(_) => self.expected("UTF-8"),
        }
    }

    /// Reads a length-prefixed list whose items are each at least `item_len_min` bytes. A count that the remaining
    /// bytes cannot hold is rejected before allocating.
    pub fn list<T>(
        &mut self,
        item_len_min: usize,
        mut item: impl FnMut(&mut Self) -> Result<T, Malformed>,
    ) -> Result<Vec<T>, Malformed> {
        let count = self.u32()? as usize;
        if count > (self.bytes.len() - self.at) / item_len_min {
            return self.expected("a list length that fits in the remaining bytes");
        }
        let mut items = Vec::with_capacity(count);
        for _ in 0..count {
            items.push(item(self)?);
        }
        Ok(items)
    }

    /// Runs a decoding function from the `skein-model` crate. That function must advance the slice past the bytes that
    /// it reads. On failure, it returns a description of the input that it expected.
    pub fn read_with<T>(&mut self, read: impl FnOnce(&mut &[u8]) -> Result<T, &'static str>) -> Result<T, Malformed> {
        let mut rest = &self.bytes[self.at..];
        let value = read(&mut rest);
        self.at = self.bytes.len() - rest.len();
        value.or_else(|what| self.expected(what))
    }

    /// Returns a decoding error which says that `what` was expected at the current offset.
    pub fn expected<T>(&self, what: &'static str) -> Result<T, Malformed> {
        Err(Malformed { offset: self.at, what })
    }

    /// Whether all input bytes have been read.
    pub fn is_at_end(&self) -> bool {
        self.at == self.bytes.len()
    }

    /// Returns an error if any input bytes remain unread.
    pub fn finish(&self) -> Result<(), Malformed> {
        if self.is_at_end() { Ok(()) } else { self.expected("the end of the input") }
    }
}

pub fn put_users<S: Sink>(out: &mut S, users: &[UserId]) {
    out.list(users, |out, user| out.u64(user.0));
}

pub fn read_users(f: &mut Fields<'_>) -> Result<Vec<UserId>, Malformed> {
    f.list(8, |f| f.u64().map(UserId))
}
