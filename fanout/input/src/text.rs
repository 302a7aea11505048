//! Turns saved text into UTF-8: decompresses gzip, converts UTF-16 and UTF-32, and drops the byte order mark.
//!
//! Invariants: the encoding and compression are detected from the first four bytes, never from a file name. Detection
//! does not wait for more than the first line, so it works on a terminal or a slow pipe.

use std::borrow::Cow;
use std::fs::File;
use std::io::{self, BufRead, BufReader, Cursor, ErrorKind, Read};
use std::path::Path;

use flate2::read::MultiGzDecoder;

use crate::bounded::{SizeLimitedReader, too_large_error};
use crate::wide::{WideEncoding, WideReader};

const BOM: &[u8] = "\u{feff}".as_bytes();
const GZIP_MAGIC: &[u8] = &[0x1f, 0x8b];
const FORMAT_DETECTION_BYTES: usize = 4;
const BUFFER_BYTES: usize = 64 << 10;

/// The magic bytes of binary formats that users may mistake for text, each with its error message.
const BINARY_FORMATS: [(&[u8; FORMAT_DETECTION_BYTES], &str); 4] = [
    (b"PK\x03\x04", "is a ZIP archive or a spreadsheet, not text; unpack it, or save it as CSV"),
    (b"\xd0\xcf\x11\xe0", "is an Office document, not text; save it as CSV"),
    (b"\x28\xb5\x2f\xfd", "is compressed with zstd; decompress it, or use gzip"),
    (b"\xfd7zX", "is compressed with xz; decompress it, or use gzip"),
];

type BoxedReader<'a> = Box<dyn Read + 'a>;

/// A stream of text as UTF-8 bytes. Input that is not detected as UTF-16 or UTF-32 passes through without validation.
pub struct Text<'a> {
    input: BufReader<BoxedReader<'a>>,
    is_converted: bool,
    has_utf8_bom: bool,
}

impl<'a> Text<'a> {
    /// Detects the input's encoding and compression. Reading more than `bytes_max` bytes of decoded text fails.
    pub fn new(input: impl Read + 'a, bytes_max: u64) -> io::Result<Text<'a>> {
        let (mut head, mut input) = peek_first_bytes(Box::new(SizeLimitedReader::encoded(input, bytes_max)))?;
        let is_gzip = head.starts_with(GZIP_MAGIC);
        if is_gzip {
            (head, input) = peek_first_bytes(Box::new(GzipReader(MultiGzDecoder::new(input))))?;
        }
        if let Some((_, problem)) = BINARY_FORMATS.iter().find(|(magic, _)| head == magic[..]) {
            return Err(io::Error::new(ErrorKind::InvalidData, *problem));
        }
        let (wide, has_utf8_bom) = (WideEncoding::detect(&head), head.starts_with(BOM));
        if let Some(encoding) = wide {
            (head, input) = peek_first_bytes(Box::new(WideReader::new(input, encoding)))?;
        }
        if head.starts_with(BOM) {
            input.read_exact(&mut [0; BOM.len()])?;
        }
        let input: BoxedReader<'a> = Box::new(SizeLimitedReader::new(input, bytes_max));
        let is_converted = is_gzip || wide.is_some();
        Ok(Text { input: BufReader::with_capacity(BUFFER_BYTES, input), is_converted, has_utf8_bom })
    }

    /// Whether the input is decompressed or converted from another encoding.
    pub fn is_converted(&self) -> bool {
        self.is_converted
    }

    /// Whether the input began with a UTF-8 byte order mark, which was removed.
    pub fn has_utf8_bom(&self) -> bool {
        self.has_utf8_bom
    }
}

impl Read for Text<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.input.read(buffer)
    }
}

impl BufRead for Text<'_> {
    fn fill_buf(&mut self) -> io::Result<&[u8]> {
        self.input.fill_buf()
    }

    fn consume(&mut self, bytes: usize) {
        self.input.consume(bytes);
    }
}

/// Reads a whole file, as [`read_text`] does.
pub fn read_file(path: &Path, bytes_max: u64) -> io::Result<String> {
    read_text(File::open(path)?, bytes_max)
}

/// Reads a text to its end, and converts all line endings to `\n`.
pub fn read_text(input: impl Read, bytes_max: u64) -> io::Result<String> {
    let text = String::from_utf8(read_bytes(input, bytes_max)?).map_err(|error| {
        let before = &error.as_bytes()[..error.utf8_error().valid_up_to()];
        let line = memchr::memchr_iter(b'\n', before).count() + 1;
        io::Error::new(ErrorKind::InvalidData, format!("line {line} is not UTF-8; save the text as UTF-8"))
    })?;
    Ok(if text.contains('\n') { text.replace("\r\n", "\n") } else { text.replace('\r', "\n") })
}

/// Decodes a text that is in memory, such as a JSON body. Plain UTF-8 is not copied.
pub fn decode(bytes: &[u8], bytes_max: u64) -> io::Result<Cow<'_, [u8]>> {
    let head = &bytes[..bytes.len().min(FORMAT_DETECTION_BYTES)];
    if head.starts_with(GZIP_MAGIC) || WideEncoding::detect(head).is_some() {
        return read_bytes(bytes, bytes_max).map(Cow::Owned);
    }
    let text = without_bom(bytes);
    if text.len() as u64 > bytes_max { Err(too_large_error(bytes_max)) } else { Ok(Cow::Borrowed(text)) }
}

/// Drops a leading UTF-8 byte order mark.
pub fn without_bom(bytes: &[u8]) -> &[u8] {
    bytes.strip_prefix(BOM).unwrap_or(bytes)
}

/// Removes one leading character of white space, such as the no-break space in text that was copied from a page.
pub(crate) fn strip_space(text: &[u8]) -> Option<&[u8]> {
    let first = text[..text.len().min(char::MAX.len_utf8())].utf8_chunks().next()?.valid().chars().next()?;
    first.is_whitespace().then(|| &text[first.len_utf8()..])
}

pub(crate) fn trim_start(mut text: &[u8]) -> &[u8] {
    while let Some(rest) = strip_space(text) {
        text = rest;
    }
    text
}

pub(crate) fn read_bytes(input: impl Read, bytes_max: u64) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    Text::new(input, bytes_max)?.read_to_end(&mut bytes)?;
    Ok(bytes)
}

/// Returns the first bytes of the input, and a reader of the whole input that includes those bytes.
fn peek_first_bytes<'a>(mut input: BoxedReader<'a>) -> io::Result<(Vec<u8>, BoxedReader<'a>)> {
    let (mut head, mut length) = ([0; FORMAT_DETECTION_BYTES], 0);
    while length < FORMAT_DETECTION_BYTES && !head[..length].contains(&b'\n') {
        match input.read(&mut head[length..]) {
            // A terminal reports end-of-file only once, so the input must not be read again.
            Ok(0) => return Ok((head[..length].to_vec(), Box::new(Cursor::new(head[..length].to_vec())))),
            Ok(read) => length += read,
            Err(error) if error.kind() == ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    Ok((head[..length].to_vec(), Box::new(Cursor::new(head[..length].to_vec()).chain(input))))
}

/// A gzip decoder whose error messages mention gzip.
struct GzipReader<R>(MultiGzDecoder<R>);

impl<R: Read> Read for GzipReader<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.0.read(buffer).map_err(|error| match error.kind() {
            ErrorKind::InvalidInput | ErrorKind::InvalidData | ErrorKind::UnexpectedEof => {
                io::Error::new(ErrorKind::InvalidData, format!("the gzip data is damaged or cut off: {error}"))
            }
            _ => error,
        })
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use proptest::prelude::*;

    use super::*;

    fn gzip(bytes: &[u8]) -> Vec<u8> {
        let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
        encoder.write_all(bytes).unwrap();
        encoder.finish().unwrap()
    }

    fn utf16le(text: &str) -> Vec<u8> {
        text.encode_utf16().flat_map(u16::to_le_bytes).collect()
    }

    fn in_all_encodings(text: &str) -> Vec<Vec<u8>> {
        let marked = format!("\u{feff}{text}");
        let plain = vec![
            text.as_bytes().to_vec(),
            marked.as_bytes().to_vec(),
            utf16le(text),
            utf16le(&marked),
            text.encode_utf16().flat_map(u16::to_be_bytes).collect(),
            marked.encode_utf16().flat_map(u16::to_be_bytes).collect(),
            marked.chars().flat_map(|c| u32::from(c).to_le_bytes()).collect(),
            marked.chars().flat_map(|c| u32::from(c).to_be_bytes()).collect(),
        ];
        plain.into_iter().flat_map(|bytes| [gzip(&bytes), bytes]).collect()
    }

    /// A pipe that delivers one byte at a time.
    struct OneByteReader<'a>(&'a [u8]);

    impl Read for OneByteReader<'_> {
        fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
            let length = buffer.len().min(1);
            self.0.read(&mut buffer[..length])
        }
    }

    /// A mock terminal on which nothing more has been typed.
    struct IdleTerminal;

    impl Read for IdleTerminal {
        fn read(&mut self, _: &mut [u8]) -> io::Result<usize> {
            Err(ErrorKind::WouldBlock.into())
        }
    }

    #[test]
    fn every_supported_encoding_decodes_to_the_same_text() {
        let clean = "name = \"Zoë 王 🦆\"\n\nlast\n";
        for line_end in ["\n", "\r\n", "\r"] {
            for saved in in_all_encodings(&clean.replace('\n', line_end)) {
                assert_eq!(read_text(&saved[..], 100).unwrap(), clean, "{saved:?}");
                assert_eq!(read_text(OneByteReader(&saved), 100).unwrap(), clean, "{saved:?}");
            }
        }
        for saved in in_all_encodings(clean) {
            assert_eq!(decode(&saved, 100).unwrap(), clean.as_bytes(), "{saved:?}");
        }
        for (saved, text) in [("", ""), ("a", "a"), ("\u{feff}", "")] {
            assert_eq!(read_text(saved.as_bytes(), 100).unwrap(), text);
        }
    }

    #[test]
    fn the_limit_is_exact_and_applies_to_the_decoded_text() {
        for saved in in_all_encodings("0123456789") {
            assert_eq!(read_text(&saved[..], 10).unwrap(), "0123456789");
            assert_eq!(read_text(&saved[..], 9).unwrap_err().to_string(), "is larger than 9 bytes");
            assert_eq!(decode(&saved, 9).unwrap_err().kind(), ErrorKind::FileTooLarge);
        }
    }

    #[test]
    fn endless_input_is_refused() {
        assert_eq!(read_text(io::repeat(b'x'), 1000).unwrap_err().kind(), ErrorKind::FileTooLarge);
        let empty_members = gzip(b"").repeat(4000);
        assert_eq!(read_text(&empty_members[..], 10).unwrap_err().kind(), ErrorKind::FileTooLarge);
    }

    #[test]
    fn a_short_first_line_is_returned_without_waiting_for_more() {
        for typed in ["\n", "a\n", "ab\n", "abc\n"] {
            let mut line = String::new();
            Text::new(typed.as_bytes().chain(IdleTerminal), 100).unwrap().read_line(&mut line).unwrap();
            assert_eq!(line, typed);
        }
    }

    #[test]
    fn errors_name_the_cause() {
        let zipped = gzip(b"some text that is long enough");
        let cases: [(&[u8], &str); 5] = [
            (b"one\nZo\xeb\n", "line 2 is not UTF-8"),
            (&zipped[..zipped.len() - 5], "gzip data is damaged or cut off"),
            (b"\xff\xfea\0b", "UTF-16 text ends in the middle"),
            (b"\xff\xfea\0\0\xd8b\0", "UTF-16 text contains an invalid character"),
            (b"PK\x03\x04rest", "spreadsheet"),
        ];
        for (saved, cause) in cases {
            let error = read_text(saved, 100).unwrap_err().to_string();
            assert!(error.contains(cause), "{cause}: {error}");
        }
    }

    proptest! {
        #[test]
        fn any_text_round_trips_through_utf16(text in "\\PC{0,6000}") {
            prop_assert_eq!(read_text(&utf16le(&format!("\u{feff}{text}"))[..], 1 << 20).unwrap(), text);
        }
    }
}
