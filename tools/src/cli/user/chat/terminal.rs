//! The terminal in raw mode: its input events, its size, and suspension with Ctrl-Z.
//!
//! Invariants: the terminal's settings are restored on exit, on a panic and while the process is suspended. Ctrl-C
//! still sends SIGINT, so it works regardless of what the chat is waiting for.

use std::collections::VecDeque;
use std::io::{self, IsTerminal, Read, Write};

use rustix::process::{Signal as ProcessSignal, kill_current_process_group};
use rustix::termios::{self, InputModes, LocalModes, OptionalActions, SpecialCodeIndex, Termios};
use terminput::{CTRL, Event, KeyCode};
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::mpsc;

use super::keys::KeyDecoder;

/// Maximum number of terminal reads whose input events may be waiting to be handled.
const QUEUED_READS_MAX: usize = 16;
/// The value that disables a special character: `_POSIX_VDISABLE`.
const DISABLED_CHARACTER: u8 = if cfg!(target_os = "linux") { 0 } else { 0xff };

/// The escape sequences that turn terminal features on and off.
#[derive(Clone, Copy)]
pub struct TerminalFeatures {
    enable: &'static str,
    disable: &'static str,
}

impl TerminalFeatures {
    /// Bracketed paste.
    pub const LINE: TerminalFeatures = TerminalFeatures { enable: "\x1b[?2004h", disable: "\x1b[?2004l" };
    /// The terminal features for full-screen mode: the alternate screen, bracketed paste, focus events and mouse
    /// events. Automatic line wrapping is off.
    pub const FULL_SCREEN: TerminalFeatures = TerminalFeatures {
        enable: "\x1b[?1049h\x1b[?2004h\x1b[?1004h\x1b[?1000h\x1b[?1006h\x1b[?7l",
        disable: "\x1b[?7h\x1b[?1006l\x1b[?1000l\x1b[?1004l\x1b[?2004l\x1b[?1049l\x1b[?25h",
    };
}

/// The terminal on standard input, in raw mode.
pub struct RawTerminal {
    original: Termios,
    features: TerminalFeatures,
    reads: mpsc::Receiver<Vec<Event>>,
    queued: VecDeque<Event>,
    resizes: Signal,
}

/// Whether standard input is a terminal that understands escape sequences.
pub fn supports_escape_sequences() -> bool {
    io::stdin().is_terminal() && std::env::var_os("TERM").is_none_or(|name| name != "dumb")
}

/// Returns the terminal's columns and rows. A terminal that reports no size is assumed to be 80 by 24.
pub fn size() -> (u16, u16) {
    let size = termios::tcgetwinsize(io::stdin()).ok().map(|size| (size.ws_col, size.ws_row));
    size.filter(|&(columns, rows)| columns > 0 && rows > 0).unwrap_or((80, 24))
}

/// Writes to the terminal: through standard output or, if that is redirected, through standard error.
pub fn write(text: &str) -> io::Result<()> {
    if io::stdout().is_terminal() {
        io::stdout().write_all(text.as_bytes())?;
        io::stdout().flush()
    } else {
        io::stderr().write_all(text.as_bytes())
    }
}

impl RawTerminal {
    /// Enters raw mode and starts reading input.
    pub fn open(features: TerminalFeatures) -> io::Result<RawTerminal> {
        let original = termios::tcgetattr(io::stdin())?;
        let resizes = signal(SignalKind::window_change())?;
        let (sender, reads) = mpsc::channel(QUEUED_READS_MAX);
        let terminal = RawTerminal { original, features, reads, queued: VecDeque::new(), resizes };
        terminal.enter_raw_mode()?;
        // A blocked read cannot be cancelled, so the thread is never joined.
        std::thread::spawn(move || forward_terminal_events(&sender));
        let report_panic = std::panic::take_hook();
        std::panic::set_hook(Box::new(move |panic| {
            // Leave the terminal's alternate screen before the message is printed, or the message would vanish along
            // with that screen.
            let _ = write(features.disable);
            report_panic(panic);
        }));
        Ok(terminal)
    }

    /// Waits for the next event. Returns `None` if the terminal was closed. Cancel safe.
    pub async fn next_event(&mut self) -> Option<Event> {
        while self.queued.is_empty() {
            tokio::select! {
                events = self.reads.recv() => self.queued.extend(events?),
                _ = self.resizes.recv() => {
                    let (columns, rows) = size();
                    return Some(Event::Resize { rows: rows.into(), cols: columns.into() });
                }
            }
        }
        self.queued.pop_front()
    }

    /// Whether another event has already arrived, so that drawing can wait.
    pub fn has_queued_event(&self) -> bool {
        !self.queued.is_empty()
    }

    /// Stops the process as Ctrl-Z does, and returns when the shell resumes it. The caller must then redraw.
    pub fn suspend(&self) -> io::Result<()> {
        self.restore()?;
        kill_current_process_group(ProcessSignal::TSTP)?;
        self.enter_raw_mode()
    }

    fn enter_raw_mode(&self) -> io::Result<()> {
        let mut raw = self.original.clone();
        raw.local_modes.remove(LocalModes::ICANON | LocalModes::ECHO | LocalModes::IEXTEN);
        raw.input_modes.remove(InputModes::ICRNL | InputModes::IXON);
        raw.special_codes[SpecialCodeIndex::VMIN] = 1;
        raw.special_codes[SpecialCodeIndex::VTIME] = 0;
        // Disable the suspend and quit keys, because their signals would stop or end the process with the terminal
        // still in raw mode.
        raw.special_codes[SpecialCodeIndex::VSUSP] = DISABLED_CHARACTER;
        raw.special_codes[SpecialCodeIndex::VQUIT] = DISABLED_CHARACTER;
        termios::tcsetattr(io::stdin(), OptionalActions::Now, &raw)?;
        write(self.features.enable)
    }

    fn restore(&self) -> io::Result<()> {
        termios::tcsetattr(io::stdin(), OptionalActions::Now, &self.original)?;
        write(self.features.disable)
    }
}

impl Drop for RawTerminal {
    fn drop(&mut self) {
        // Ignore the error: it means that the terminal is gone.
        let _ = self.restore();
    }
}

/// Whether `event` is a press of Ctrl together with the key `letter`.
pub fn is_control_key(event: &Event, letter: char) -> bool {
    event.as_key().is_some_and(|key| (key.modifiers, key.code) == (CTRL, KeyCode::Char(letter)))
}

/// Sends the events of each read to the channel, until the terminal is closed or the receiver is dropped.
fn forward_terminal_events(sender: &mpsc::Sender<Vec<Event>>) {
    let mut decoder = KeyDecoder::default();
    let mut bytes = [0; 8192];
    loop {
        let events = match io::stdin().read(&mut bytes) {
            Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
            Ok(0) | Err(_) => return,
            Ok(length) => decoder.decode(&bytes[..length]),
        };
        if sender.blocking_send(events).is_err() {
            return;
        }
    }
}
