//! Writes log lines without blocking when the reader of the log is slow.
//!
//! A line is written at once if the stream has room, so that a crash loses nothing. Otherwise it joins a backlog, which
//! a thread writes. The stream cannot simply be made non-blocking, because other processes share that flag.
//!
//! Invariants: lines keep their order. The backlog is bounded, and a line that does not fit is dropped whole and counted.

use std::collections::VecDeque;
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Condvar, Mutex, MutexGuard};
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::io::Errno;

/// Size limit of the buffered log lines. It holds several thousand lines, enough to outlast the restart of a log
/// collector.
const BACKLOG_BYTES_MAX: usize = 1 << 20;
/// Maximum size of one write. It equals `PIPE_BUF`, which a pipe that polls as writable accepts without blocking.
const WRITE_BYTES_MAX: usize = if cfg!(target_os = "linux") { 4096 } else { 512 };
const ZERO_TIMEOUT: Timespec = Timespec { tv_sec: 0, tv_nsec: 0 };

/// Writes log lines to a stream, and buffers them while the stream is full.
pub struct LogWriter(Arc<SharedWriterState>);

struct SharedWriterState {
    stream: OwnedFd,
    backlog: Mutex<Backlog>,
    changed: Condvar,
}

#[derive(Default)]
struct Backlog {
    lines: VecDeque<Vec<u8>>,
    /// Total size of `lines` plus the line that the writer thread is currently writing.
    bytes: usize,
    /// The number of log lines dropped since the queue of unwritten lines was last empty.
    dropped: u64,
}

impl LogWriter {
    /// Starts the background writer thread, which runs until the process ends.
    pub fn start(stream: impl AsFd) -> io::Result<LogWriter> {
        let stream = stream.as_fd().try_clone_to_owned()?;
        let shared = Arc::new(SharedWriterState { stream, backlog: Mutex::default(), changed: Condvar::new() });
        let writing = shared.clone();
        std::thread::Builder::new().name("log".into()).spawn(move || writing.write_backlog())?;
        Ok(LogWriter(shared))
    }

    /// Writes a log line without blocking. The line is buffered if the stream is full, and dropped if the buffer is
    /// full too.
    pub fn write(&self, mut line: &[u8]) {
        let mut backlog = self.0.backlog.lock();
        if backlog.bytes == 0 {
            line = self.0.write_while_writable(line, Some(&ZERO_TIMEOUT));
        } else if backlog.bytes + line.len() > BACKLOG_BYTES_MAX {
            backlog.dropped += 1;
            return count_dropped_line();
        }
        if !line.is_empty() {
            backlog.bytes += line.len();
            backlog.lines.push_back(line.to_vec());
            self.0.changed.notify_all();
        }
    }

    /// Waits until the backlog is written, for at most `timeout`.
    pub fn flush(&self, timeout: Duration) {
        self.0.changed.wait_while_for(&mut self.0.backlog.lock(), |backlog| backlog.bytes > 0, timeout);
    }
}

impl SharedWriterState {
    fn write_backlog(&self) {
        let mut backlog = self.backlog.lock();
        loop {
            if let Some(line) = backlog.lines.pop_front() {
                MutexGuard::unlocked(&mut backlog, || self.write_while_writable(&line, None));
                backlog.bytes -= line.len();
            } else if backlog.dropped > 0 {
                let lines = std::mem::take(&mut backlog.dropped);
                MutexGuard::unlocked(&mut backlog, || {
                    tracing::warn!(lines, "log lines were dropped because stderr was not read");
                });
            } else {
                self.changed.notify_all();
                self.changed.wait(&mut backlog);
            }
        }
    }

    /// Writes as much of `line` as possible, waiting at most `timeout` for the stream to become writable. Returns the
    /// unwritten bytes. A write error drops the line.
    fn write_while_writable<'a>(&self, mut line: &'a [u8], timeout: Option<&Timespec>) -> &'a [u8] {
        while !line.is_empty() {
            let written = match poll(&mut [PollFd::new(&self.stream, PollFlags::OUT)], timeout) {
                Ok(0) => break,
                Ok(_) => rustix::io::write(&self.stream, &line[..line.len().min(WRITE_BYTES_MAX)]),
                Err(error) => Err(error),
            };
            match written {
                Ok(bytes @ 1..) => line = &line[bytes..],
                Err(Errno::AGAIN) if timeout.is_some() => break,
                Err(Errno::AGAIN | Errno::INTR) => {}
                _ => {
                    count_dropped_line();
                    return &[];
                }
            }
        }
        line
    }
}

fn count_dropped_line() {
    metrics::counter!("skein_log_lines_dropped_total").increment(1);
}

#[cfg(test)]
mod tests {
    use std::io::{BufRead, BufReader};

    use super::*;

    #[test]
    fn a_full_backlog_drops_new_lines_and_keeps_earlier_lines_whole_and_in_order() {
        let (reader, writer) = io::pipe().unwrap();
        let log = LogWriter::start(writer).unwrap();
        let line = |number: u64| format!("{number:05000}");
        let written = 1000;
        (0..written).for_each(|number| log.write(format!("{}\n", line(number)).as_bytes()));
        let (bytes, dropped) = {
            let backlog = log.0.backlog.lock();
            (backlog.bytes, backlog.dropped)
        };
        assert!(bytes <= BACKLOG_BYTES_MAX && dropped > 0, "{bytes} bytes, {dropped} dropped");
        let mut lines = BufReader::new(reader).lines().map(Result::unwrap);
        (0..written - dropped).for_each(|number| assert_eq!(lines.next(), Some(line(number))));
        log.write(b"again\n");
        assert_eq!(lines.next().as_deref(), Some("again"));
    }

    #[test]
    fn lines_for_a_closed_stream_are_not_buffered() {
        let (reader, writer) = io::pipe().unwrap();
        drop(reader);
        let log = LogWriter::start(writer).unwrap();
        log.write(b"lost\n");
        assert_eq!(log.0.backlog.lock().bytes, 0);
    }
}
