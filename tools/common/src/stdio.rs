//! Writes to stdout and stderr, either of which may be closed, full or unread.
//!
//! Invariants:
//!
//! - If a message cannot be written to stderr, it is lost. The command's work and exit code are unaffected.
//! - If a result cannot be written to stdout, the command fails when it ends, unless the cause is a broken pipe.

use std::io::{self, Write};
use std::sync::OnceLock;
use std::time::Duration;

use super::log_writer::LogWriter;

/// How long an exiting server waits for its buffered log lines to be written.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

static LOG_WRITER: OnceLock<LogWriter> = OnceLock::new();
static STDOUT_ERROR: OnceLock<io::Error> = OnceLock::new();

/// stderr as a writer that never fails.
pub struct Stderr;

impl Write for Stderr {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        write_stderr(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Writes a message to stderr, if it can be written.
pub fn write_stderr(bytes: &[u8]) {
    match LOG_WRITER.get() {
        Some(log) => log.write(bytes),
        None => drop(io::stderr().write_all(bytes)),
    }
}

/// Writes a command's output to stdout. After a write error nothing more is written, so the output may end early but
/// never has a gap.
pub fn write_stdout(text: &str) {
    if STDOUT_ERROR.get().is_none()
        && let Err(error) = io::stdout().write_all(text.as_bytes())
    {
        STDOUT_ERROR.get_or_init(|| error);
    }
}

/// Flushes stdout. Returns the write error that truncated the output, if there was one.
pub fn finish_stdout() -> anyhow::Result<()> {
    if let Err(error) = io::stdout().flush() {
        STDOUT_ERROR.get_or_init(|| error);
    }
    match STDOUT_ERROR.get().filter(|error| error.kind() != io::ErrorKind::BrokenPipe) {
        Some(error) => Err(anyhow::anyhow!("cannot write to stdout: {error}")),
        None => Ok(()),
    }
}

/// Makes writes to stderr non-blocking: from now on, messages are buffered or dropped if the reader of stderr falls
/// behind.
pub fn never_wait_for_stderr() -> io::Result<()> {
    let log = LogWriter::start(io::stderr())?;
    LOG_WRITER.get_or_init(|| log);
    Ok(())
}

/// Waits briefly for buffered messages to be written.
pub fn finish_stderr() {
    if let Some(log) = LOG_WRITER.get() {
        log.flush(FLUSH_TIMEOUT);
    }
}
