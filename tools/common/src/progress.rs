//! Progress bar for long operations, shown on stderr if that is a terminal.

use std::io::IsTerminal;

use indicatif::{ProgressBar, ProgressStyle};

/// A progress bar that is cleared when dropped.
pub struct Progress {
    bar: ProgressBar,
}

impl Progress {
    /// Starts a bar of `steps` units, such as bytes, records or files.
    pub fn begin(what: &'static str, steps: u64) -> Progress {
        Progress::with_template(what, steps, "{msg:>10} {wide_bar} {percent:>3} % {eta}")
    }

    /// Starts a count of bytes whose total is unknown, as in a pipe.
    pub fn count_bytes(what: &'static str) -> Progress {
        Progress::with_template(what, 0, "{msg:>10} {bytes}")
    }

    fn with_template(what: &'static str, steps: u64, template: &str) -> Progress {
        if !std::io::stderr().is_terminal() {
            return Progress { bar: ProgressBar::hidden() };
        }
        let style = ProgressStyle::with_template(template);
        let bar = ProgressBar::new(steps).with_message(what);
        bar.set_style(style.unwrap_or_else(|_| ProgressStyle::default_bar()));
        Progress { bar }
    }

    /// Advances the bar.
    pub fn add(&self, steps: u64) {
        self.bar.inc(steps);
    }

    /// Sets the progress bar's position to `steps` completed steps.
    pub fn set(&self, steps: u64) {
        self.bar.set_position(steps);
    }

    /// Shows the stage that the operation has reached: beside the progress bar, or as a line on stderr if there is no
    /// bar.
    pub fn announce(&self, stage: String) {
        if self.bar.is_hidden() { eprintln!("skein: {stage}") } else { self.bar.set_message(stage) }
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        self.bar.finish_and_clear();
    }
}
