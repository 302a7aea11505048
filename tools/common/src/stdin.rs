//! Reads standard input with size limits: all at once, or line by line while other work goes on.
//!
//! Invariants: a line is available as soon as it has been typed. Reading ahead is bounded. Every line before an error
//! is returned first.

use std::io::{self, Read};

use anyhow::Context;
use skein_input::{Lines, Text};
use tokio::sync::mpsc;

/// Maximum length of an input line. Longer lines are rejected before they are buffered. The server's text limit is far
/// lower.
const LINE_BYTES_MAX: usize = 1 << 20;
/// Maximum number of lines that are read ahead.
const READ_AHEAD_LINES_MAX: usize = 256;

/// Reads all of standard input as text.
pub fn read_stdin_text(bytes_max: u64) -> anyhow::Result<String> {
    skein_input::read_text(io::stdin().lock(), bytes_max).context("standard input")
}

/// Reads lines from an input of unlimited length, such as a terminal. All methods are cancel safe.
pub struct TypedLines {
    lines: mpsc::Receiver<anyhow::Result<Vec<u8>>>,
    /// A read error that is held back until the lines before it have been returned.
    error: Option<anyhow::Error>,
    returned: u64,
}

impl TypedLines {
    /// Starts reading `input` on a dedicated thread. A blocked read cannot be cancelled, so the thread is never joined.
    pub fn of(input: impl Read + Send + 'static) -> TypedLines {
        let (sender, lines) = mpsc::channel(READ_AHEAD_LINES_MAX);
        std::thread::spawn(move || {
            if let Err(error) = forward_lines(input, &sender) {
                // Ignore a failed send, which only means that the receiver was dropped.
                let _ = sender.blocking_send(Err(error.context("standard input")));
            }
        });
        TypedLines { lines, error: None, returned: 0 }
    }

    /// Waits for one line, and returns it together with any further lines that are already available. Returns no lines
    /// at the end of input.
    pub async fn next_batch(&mut self, lines_max: usize) -> anyhow::Result<Vec<Vec<u8>>> {
        let mut arrived = Vec::new();
        if self.error.is_none() {
            self.lines.recv_many(&mut arrived, lines_max).await;
        }
        let lines: Vec<_> =
            arrived.into_iter().filter_map(|line| line.map_err(|error| self.error = Some(error)).ok()).collect();
        self.returned += lines.len() as u64;
        self.error.take_if(|_| lines.is_empty()).map_or(Ok(lines), Err)
    }

    /// Waits for one line, which must be UTF-8. Returns `None` at the end of input.
    pub async fn next_text(&mut self) -> anyhow::Result<Option<String>> {
        let line = self.next_batch(1).await?.pop().map(String::from_utf8).transpose();
        line.with_context(|| format!("standard input: line {} is not UTF-8", self.returned))
    }
}

/// Sends each line of `input` to the channel, until the input ends or the receiver is dropped.
fn forward_lines(input: impl Read, sender: &mpsc::Sender<anyhow::Result<Vec<u8>>>) -> anyhow::Result<()> {
    let mut lines = Lines::keeping_empty_lines(Text::new(input, u64::MAX)?, LINE_BYTES_MAX);
    while lines.advance().with_context(|| format!("line {}", lines.number()))? {
        // Stop after a line without a newline: it means that the input has ended, which a terminal reports only once.
        if sender.blocking_send(Ok(lines.line().to_vec())).is_err() || !lines.is_terminated() {
            break;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn lines_are_read_as_typed_including_an_unterminated_last_one() {
        let mut input = TypedLines::of(&b"\xef\xbb\xbfone\n\n\xff tw\to \r\nthree"[..]);
        let mut lines = Vec::new();
        loop {
            let some = input.next_batch(3).await.unwrap();
            if some.is_empty() {
                break;
            }
            lines.extend(some);
        }
        assert_eq!(lines, [&b"one"[..], b"", b"\xff tw\to ", b"three"]);
    }

    #[tokio::test]
    async fn an_endless_line_is_refused_before_it_fills_memory() {
        let mut input = TypedLines::of(b"one\n".chain(io::repeat(b'x')));
        assert_eq!(input.next_batch(10).await.unwrap(), [b"one"]);
        let error = format!("{:#}", input.next_batch(10).await.unwrap_err());
        assert_eq!(error, "standard input: line 2: longer than 1048576 bytes");
    }
}
