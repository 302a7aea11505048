//! The source of messages in the chat's line mode: an editable prompt if standard input is a terminal, and plain lines
//! otherwise.
//!
//! Invariant: `/help` is a command only on a terminal. In piped input, every line except `/quit` is sent as a message,
//! including `/help`.

use std::io::{self, IsTerminal};

use super::super::terminal;
use super::prompt::Prompt;
use crate::common::exit::Failure;
use crate::common::stdin::TypedLines;

const COMMANDS_HELP: &str = "\
Enter            Send the line
/help            Show this list
/quit, Ctrl-D    Exit
//TEXT           Send a line that starts with /";

const EDITING_HELP: &str = "\
Alt-Enter        Start a new line in the same message
Up, Down         Recall what you have sent
Ctrl-A, Ctrl-E   Go to the start or end of the line
Alt-B, Alt-F     Go back or forward one word
Ctrl-W, Alt-D    Cut the previous or next word
Ctrl-U, Ctrl-K   Cut to the start or end of the line
Ctrl-Y           Insert what was cut";

/// Standard input.
pub enum Input {
    Prompt(Box<Prompt>),
    Lines(TypedLines),
}

impl Input {
    /// Starts reading standard input.
    pub fn open() -> io::Result<Input> {
        if terminal::supports_escape_sequences() && (io::stdout().is_terminal() || io::stderr().is_terminal()) {
            return Ok(Input::Prompt(Box::new(Prompt::open()?)));
        }
        Ok(Input::Lines(TypedLines::of(io::stdin())))
    }

    /// Returns the next text to send, or `None` at the end of input. Cancel safe.
    pub async fn next_message(&mut self) -> Result<Option<String>, Failure> {
        loop {
            let line = match self {
                Input::Prompt(prompt) => prompt.next_line().await?,
                Input::Lines(lines) => lines.next_text().await?,
            };
            let Some(line) = line else { return Ok(None) };
            match line.trim_end() {
                "/quit" => return Ok(None),
                "/help" if io::stdin().is_terminal() => self.print_help(),
                _ if line.starts_with("//") => return Ok(Some(line[1..].to_owned())),
                _ => return Ok(Some(line)),
            }
        }
    }

    /// Erases the prompt, if there is one, so that other output can be printed. The prompt is shown again at the next
    /// read.
    pub fn hide(&mut self) -> io::Result<()> {
        match self {
            Input::Prompt(prompt) => prompt.hide(),
            Input::Lines(_) => Ok(()),
        }
    }

    fn print_help(&self) {
        eprintln!("{COMMANDS_HELP}");
        if matches!(self, Input::Prompt(_)) {
            eprintln!("{EDITING_HELP}");
        }
    }
}
