//! Converts UTF-16 and UTF-32 to UTF-8 while reading.
//!
//! Invariants: an invalid byte sequence is an error, never a replacement character. The valid text before the error is
//! returned first, so that the caller can report the line number. A read blocks only until one character is complete.

use std::io::{self, ErrorKind, Read};

/// An encoding whose code units are wider than a byte.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum WideEncoding {
    Utf16Le,
    Utf16Be,
    Utf32Le,
    Utf32Be,
}

impl WideEncoding {
    /// Detects UTF-16 or UTF-32 from the byte order mark or, if there is none, from the zero bytes of two leading ASCII
    /// characters.
    pub fn detect(head: &[u8]) -> Option<WideEncoding> {
        match head {
            [0xff, 0xfe, 0, 0] => Some(WideEncoding::Utf32Le),
            [0, 0, 0xfe, 0xff] => Some(WideEncoding::Utf32Be),
            [0xff, 0xfe, ..] | [1..=0x7f, 0, 1..=0x7f, 0] => Some(WideEncoding::Utf16Le),
            [0xfe, 0xff, ..] | [0, 1..=0x7f, 0, 1..=0x7f] => Some(WideEncoding::Utf16Be),
            _ => None,
        }
    }

    /// Decodes the first character of `bytes`, and returns it with its length in bytes. Returns `None` if `bytes` does
    /// not hold a complete character.
    fn first_char(self, bytes: &[u8]) -> io::Result<Option<(char, usize)>> {
        let (first, length) = match self {
            WideEncoding::Utf16Le | WideEncoding::Utf16Be => {
                let unit = if self == WideEncoding::Utf16Le { u16::from_le_bytes } else { u16::from_be_bytes };
                let units = bytes.as_chunks::<2>().0.iter().map(|pair| unit(*pair));
                let is_pair = units.clone().next().is_some_and(|unit| (0xd800..0xdc00).contains(&unit));
                (char::decode_utf16(units).next().and_then(Result::ok), if is_pair { 4 } else { 2 })
            }
            WideEncoding::Utf32Le | WideEncoding::Utf32Be => {
                let unit = if self == WideEncoding::Utf32Le { u32::from_le_bytes } else { u32::from_be_bytes };
                (bytes.first_chunk::<4>().and_then(|four| char::from_u32(unit(*four))), 4)
            }
        };
        match first {
            Some(first) => Ok(Some((first, length))),
            None if bytes.len() < length => Ok(None),
            None => Err(self.invalid_text_error("contains an invalid character")),
        }
    }

    fn invalid_text_error(self, problem: &str) -> io::Error {
        let name = if matches!(self, WideEncoding::Utf16Le | WideEncoding::Utf16Be) { "UTF-16" } else { "UTF-32" };
        io::Error::new(ErrorKind::InvalidData, format!("the {name} text {problem}; save it again as UTF-8"))
    }
}

pub(crate) struct WideReader<R> {
    input: R,
    encoding: WideEncoding,
    /// Input bytes that have not been converted to UTF-8 yet.
    encoded: Vec<u8>,
    decoded: String,
    /// How many bytes of `decoded` have been returned.
    returned: usize,
}

impl<R: Read> WideReader<R> {
    pub fn new(input: R, encoding: WideEncoding) -> WideReader<R> {
        WideReader { input, encoding, encoded: Vec::new(), decoded: String::new(), returned: 0 }
    }

    /// Replaces `decoded` with the next characters. Leaves it empty at the end of the input.
    fn decode_next_chars(&mut self) -> io::Result<()> {
        self.decoded.clear();
        self.returned = 0;
        let mut chunk = [0; 8 << 10];
        while self.encoding.first_char(&self.encoded)?.is_none() {
            match self.input.read(&mut chunk)? {
                0 if self.encoded.is_empty() => return Ok(()),
                0 => return Err(self.encoding.invalid_text_error("ends in the middle of a character")),
                read => self.encoded.extend_from_slice(&chunk[..read]),
            }
        }
        let mut used = 0;
        while let Ok(Some((next, length))) = self.encoding.first_char(&self.encoded[used..]) {
            self.decoded.push(next);
            used += length;
        }
        self.encoded.drain(..used);
        Ok(())
    }
}

impl<R: Read> Read for WideReader<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.returned == self.decoded.len() {
            self.decode_next_chars()?;
        }
        let read = (&self.decoded.as_bytes()[self.returned..]).read(buffer)?;
        self.returned += read;
        Ok(read)
    }
}
