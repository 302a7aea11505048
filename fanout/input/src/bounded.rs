//! A reader with a size limit. Unlike [`Read::take`], it fails at the limit instead of ending early.

use std::io::{self, ErrorKind, Read};

pub(crate) struct SizeLimitedReader<R> {
    input: R,
    bytes_left: u64,
    /// The size limit to state in the error message when the input is too large.
    bytes_max: u64,
}

impl<R> SizeLimitedReader<R> {
    pub fn new(input: R, bytes_max: u64) -> SizeLimitedReader<R> {
        SizeLimitedReader { input, bytes_left: bytes_max, bytes_max }
    }

    /// Limits the size of a text before it is decoded. The encoded form may be larger than the text: UTF-32 uses four
    /// bytes per ASCII character, and gzip has headers. Without this limit, an endless series of empty gzip members
    /// would never be refused.
    pub fn encoded(input: R, text_bytes_max: u64) -> SizeLimitedReader<R> {
        let bytes_left = text_bytes_max.saturating_mul(4).saturating_add(64 << 10);
        SizeLimitedReader { input, bytes_left, bytes_max: text_bytes_max }
    }
}

impl<R: Read> Read for SizeLimitedReader<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let wanted = self.bytes_left.max(1).min(buffer.len() as u64) as usize;
        let read = self.input.read(&mut buffer[..wanted])?;
        self.bytes_left = self.bytes_left.checked_sub(read as u64).ok_or_else(|| too_large_error(self.bytes_max))?;
        Ok(read)
    }
}

pub(crate) fn too_large_error(bytes_max: u64) -> io::Error {
    io::Error::new(ErrorKind::FileTooLarge, format!("is larger than {bytes_max} bytes"))
}
