//! Splits a text into lines of bounded length.
//!
//! Invariants: a line is returned without its line ending and without a byte order mark. When files are concatenated,
//! such a mark can appear at the start of any line. The last line needs no line ending. Nothing is read beyond the line
//! that is returned.

use std::io::{self, BufRead, ErrorKind};

use crate::text::{trim_start, without_bom};

/// Maximum total size of consecutive blank lines in a data file. Without this limit, rejecting a file of only blank
/// lines would take a long time.
const BLANK_BYTES_MAX: u64 = 1 << 20;

/// A line-by-line reader of a text. Its errors do not contain the line number: see [`Lines::number`].
pub struct Lines<R> {
    input: R,
    line_bytes_max: usize,
    is_data: bool,
    carriage_return: CarriageReturn,
    line: Vec<u8>,
    number: u64,
    offset: u64,
    consumed: u64,
    /// Whether the previous line ended with CR. If so, an LF that follows belongs to the same line ending.
    is_after_cr: bool,
    is_terminated: bool,
}

/// The meaning of a CR.
#[derive(Clone, Copy, PartialEq, Eq)]
enum CarriageReturn {
    EndsLine,
    MayPrecedeLf,
    IsText,
}

impl<R: BufRead> Lines<R> {
    /// Reads lines as they were typed, including empty ones. A line ends with LF or CRLF.
    pub fn keeping_empty_lines(input: R, line_bytes_max: usize) -> Lines<R> {
        Lines {
            input,
            line_bytes_max,
            is_data: false,
            carriage_return: CarriageReturn::MayPrecedeLf,
            line: Vec::new(),
            number: 0,
            offset: 0,
            consumed: 0,
            is_after_cr: false,
            is_terminated: false,
        }
    }

    /// Reads the lines of a data file. Blank lines are skipped, and a line may also end with CR alone.
    pub fn data(input: R, line_bytes_max: usize) -> Lines<R> {
        Lines {
            is_data: true,
            carriage_return: CarriageReturn::EndsLine,
            ..Lines::keeping_empty_lines(input, line_bytes_max)
        }
    }

    /// Moves to the next line. Returns `false` at the end of the input.
    pub fn advance(&mut self) -> io::Result<bool> {
        let start = self.consumed;
        while self.read_line()? {
            if !(self.is_data && trim_start(self.line()).is_empty()) {
                return Ok(true);
            }
            if self.consumed - start > BLANK_BYTES_MAX {
                let problem = format!("more than {BLANK_BYTES_MAX} bytes of blank lines in a row");
                return Err(io::Error::new(ErrorKind::FileTooLarge, problem));
            }
        }
        Ok(false)
    }

    /// Moves to the next line even if it is blank, as within a quoted cell. Returns `false` at the end of the input.
    #[doc(hidden)]
    pub fn advance_keeping_blank(&mut self) -> io::Result<bool> {
        self.read_line()
    }

    /// From now on, only the ending that the current line has ends a line. Any other CR is text.
    pub(crate) fn keep_line_ending(&mut self) -> io::Result<()> {
        if !self.is_after_cr {
            self.carriage_return = CarriageReturn::IsText;
        } else if self.input.fill_buf()?.first() == Some(&b'\n') {
            self.carriage_return = CarriageReturn::MayPrecedeLf;
        }
        Ok(())
    }

    /// The current line.
    pub fn line(&self) -> &[u8] {
        without_bom(&self.line)
    }

    /// Returns the current line as text. Fails if it is not valid UTF-8.
    pub fn text(&self) -> io::Result<&str> {
        let not_utf8 = |_| io::Error::new(ErrorKind::InvalidData, "not UTF-8; save the text as UTF-8");
        std::str::from_utf8(self.line()).map_err(not_utf8)
    }

    /// The number of the current line, or of the line that could not be read. Lines are numbered from 1.
    pub fn number(&self) -> u64 {
        self.number
    }

    /// The number of input bytes before the current line.
    pub fn offset(&self) -> u64 {
        self.offset
    }

    /// Whether the current line had a line ending.
    pub fn is_terminated(&self) -> bool {
        self.is_terminated
    }

    fn read_line(&mut self) -> io::Result<bool> {
        self.line.clear();
        self.number += 1;
        if std::mem::take(&mut self.is_after_cr) && self.input.fill_buf()?.first() == Some(&b'\n') {
            self.consume(1);
        }
        self.offset = self.consumed;
        self.is_terminated = false;
        while !self.is_terminated && self.append_buffered_bytes()? {}
        if self.line.last() == Some(&b'\r') && self.carriage_return != CarriageReturn::IsText {
            self.line.pop();
        }
        if self.line.len() > self.line_bytes_max {
            return Err(line_too_long_error(self.line_bytes_max));
        }
        Ok(self.consumed > self.offset)
    }

    /// Appends the bytes of the current line that are in the read buffer. Returns `false` at the end of the input.
    fn append_buffered_bytes(&mut self) -> io::Result<bool> {
        let buffer = match self.input.fill_buf() {
            Err(error) if error.kind() == ErrorKind::Interrupted => return Ok(true),
            buffer => buffer?,
        };
        let end = match self.carriage_return {
            CarriageReturn::EndsLine => memchr::memchr2(b'\n', b'\r', buffer),
            _ => memchr::memchr(b'\n', buffer),
        };
        let part = &buffer[..end.unwrap_or(buffer.len())];
        // Allow one byte over the line length limit, for the CR of a CRLF.
        if self.line.len() + part.len() > self.line_bytes_max.saturating_add(1) {
            return Err(line_too_long_error(self.line_bytes_max));
        }
        self.line.extend_from_slice(part);
        self.is_terminated = end.is_some();
        self.is_after_cr = end.is_some_and(|end| buffer[end] == b'\r');
        let taken = part.len() + usize::from(self.is_terminated);
        self.consume(taken);
        Ok(taken > 0)
    }

    fn consume(&mut self, bytes: usize) {
        self.input.consume(bytes);
        self.consumed += bytes as u64;
    }
}

fn line_too_long_error(line_bytes_max: usize) -> io::Error {
    io::Error::new(ErrorKind::FileTooLarge, format!("longer than {line_bytes_max} bytes"))
}

#[cfg(test)]
mod tests {
    use std::io::BufReader;

    use super::*;

    /// Formats each line as "number@offset text".
    fn describe_lines(mut lines: Lines<impl BufRead>) -> Vec<String> {
        let mut listed = Vec::new();
        while lines.advance().unwrap() {
            listed.push(format!("{}@{} {}", lines.number(), lines.offset(), lines.text().unwrap()));
        }
        listed
    }

    #[test]
    fn interactive_lines_are_returned_unchanged_except_for_the_line_ending() {
        for buffer_bytes in [1, 100] {
            let input = BufReader::with_capacity(buffer_bytes, "one\r\n\n a\rb \n\u{feff}last".as_bytes());
            assert_eq!(
                describe_lines(Lines::keeping_empty_lines(input, 10)),
                ["1@0 one", "2@5 ", "3@6  a\rb ", "4@12 last"]
            );
        }
    }

    #[test]
    fn blank_lines_of_a_data_file_are_skipped_but_counted() {
        for buffer_bytes in [1, 100] {
            let input = BufReader::with_capacity(buffer_bytes, "a\r\n\r\n \t\nb\rc\n\n".as_bytes());
            assert_eq!(describe_lines(Lines::data(input, 10)), ["1@0 a", "4@8 b", "5@10 c"]);
        }
    }

    #[test]
    fn a_line_of_unicode_spaces_is_blank() {
        assert_eq!(describe_lines(Lines::data("\u{a0}\n \u{3000}\na".as_bytes(), 10)), ["3@8 a"]);
    }

    #[test]
    fn the_line_limit_does_not_count_the_line_ending() {
        let mut lines = Lines::keeping_empty_lines("abc\r\nabcd\n".as_bytes(), 3);
        assert!(lines.advance().unwrap());
        assert_eq!(lines.advance().unwrap_err().to_string(), "longer than 3 bytes");
        assert_eq!(lines.number(), 2);
    }

    #[test]
    fn an_endless_line_and_endless_blank_lines_are_refused() {
        for byte in *b"x\n" {
            let mut lines = Lines::data(BufReader::new(io::repeat(byte)), 1000);
            assert_eq!(lines.advance().unwrap_err().kind(), ErrorKind::FileTooLarge);
        }
    }
}
