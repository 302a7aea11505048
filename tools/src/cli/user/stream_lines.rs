//! Turns growing messages into lines, for the commands that follow a conversation and cannot change what they printed.
//!
//! Invariants: each part of a text is printed once, unless the final text is a different one. Every line begins with
//! its message's heading, so streams can interleave and a text cannot imitate another sender.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use skein_client::{ConversationId, Record, SeqId, StreamSnapshot, StreamState};
use tokio::time::{Instant, sleep_until};

use super::record::stream_label;
use crate::common::exit::Failure;
use crate::common::output::{Format, Printer, escape_controls};

/// The longest time for which an incomplete line waits for its rest.
const LINE_DELAY: Duration = Duration::from_secs(1);
/// Maximum number of open streams, and of ended ones whose last record may still arrive.
const STREAMS_MAX: usize = 256;

type StreamId = (ConversationId, SeqId);

/// The streams whose messages a command has printed. Only the table format shows them as they grow.
#[derive(Default)]
pub struct StreamLines {
    open: BTreeMap<StreamId, OpenStream>,
    ended: VecDeque<StreamId>,
}

#[derive(Default)]
struct OpenStream {
    heading: String,
    text: String,
    /// The number of bytes of `text` that have been printed.
    printed: usize,
    /// The time at which the rest is printed, if there is any.
    due: Option<Instant>,
}

impl StreamLines {
    /// Handles a record before it is printed. Returns true if it must be left out, because it only repeats a stream's
    /// text. `heading` returns the beginning of the record's line.
    pub fn absorb(
        &mut self,
        printer: &mut Printer,
        record: &Record,
        heading: impl FnOnce() -> String,
    ) -> Result<bool, Failure> {
        let Some(state) = record.stream_state().filter(|_| printer.format() == Format::Table) else { return Ok(false) };
        if let Some(change) = &record.change {
            let id = (record.conversation, change.seq_id());
            self.advance(printer, id, state, record.text().unwrap_or_default())?;
            return Ok(self.ended.contains(&id));
        }
        let id = (record.conversation, record.seq_id);
        if state != StreamState::Open {
            self.note_end(id);
        } else if self.open.len() < STREAMS_MAX {
            self.open.insert(id, OpenStream { heading: heading(), ..OpenStream::default() });
        }
        Ok(false)
    }

    /// Prints a stream's new complete lines, or its end.
    pub fn print(&mut self, printer: &mut Printer, snapshot: &StreamSnapshot) -> Result<(), Failure> {
        self.advance(printer, (snapshot.conversation, snapshot.seq_id), snapshot.state, &snapshot.text)
    }

    /// Waits until [`StreamLines::print_overdue`] has something to print.
    pub async fn wait_until_overdue(&self) {
        match self.open.values().filter_map(|stream| stream.due).min() {
            Some(due) => sleep_until(due).await,
            None => std::future::pending().await,
        }
    }

    /// Prints the incomplete lines that have waited long enough. The last word of each waits once more, because it may
    /// be incomplete too.
    pub fn print_overdue(&mut self, printer: &mut Printer) -> Result<(), Failure> {
        for stream in self.open.values_mut().filter(|stream| stream.due.is_some_and(|due| due <= Instant::now())) {
            stream.print_up_to(printer, stream.end_of_last(' ').unwrap_or(stream.text.len()))?;
        }
        printer.flush()
    }

    fn advance(&mut self, printer: &mut Printer, id: StreamId, state: StreamState, text: &str) -> Result<(), Failure> {
        let Some(stream) = self.open.get_mut(&id) else { return Ok(()) };
        stream.set_text(printer, text)?;
        if state == StreamState::Open {
            return stream.end_of_last('\n').map_or(Ok(()), |end| stream.print_up_to(printer, end));
        }
        stream.print_up_to(printer, text.len())?;
        printer.line(&format!("{}{}", stream.heading, stream_label(state).unwrap_or("(finished)")))?;
        self.note_end(id);
        Ok(())
    }

    fn note_end(&mut self, id: StreamId) {
        self.open.remove(&id);
        self.ended.push_front(id);
        self.ended.truncate(STREAMS_MAX);
    }
}

impl OpenStream {
    fn set_text(&mut self, printer: &mut Printer, text: &str) -> Result<(), Failure> {
        if !text.starts_with(&self.text[..self.printed]) {
            self.printed = 0;
            if !text.is_empty() {
                printer.line(&format!("{}(replaced by)", self.heading))?;
            }
        }
        text.clone_into(&mut self.text);
        self.due.get_or_insert_with(|| Instant::now() + LINE_DELAY);
        Ok(())
    }

    /// Returns the position after the last `separator` that has not been printed.
    fn end_of_last(&self, separator: char) -> Option<usize> {
        self.text[self.printed..].rfind(separator).map(|at| self.printed + at + separator.len_utf8())
    }

    fn print_up_to(&mut self, printer: &mut Printer, end: usize) -> Result<(), Failure> {
        let (old, new) = self.text[..end].split_at(self.printed);
        // A line that was printed before its newline arrived does not end twice.
        let is_ended = !old.is_empty() && !old.ends_with('\n') && new.lines().next() == Some("");
        for line in new.lines().skip(usize::from(is_ended)) {
            printer.line(&format!("{}│ {}", self.heading, escape_controls(line)))?;
        }
        (self.printed, self.due) = (end, (end < self.text.len()).then(|| Instant::now() + LINE_DELAY));
        Ok(())
    }
}
