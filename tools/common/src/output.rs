//! Options and output shared by all commands: server address, profile and output format.
//!
//! Results go to stdout and messages to stderr. JSON output has one value per line. Every format escapes control
//! characters, so that a message cannot control the terminal.

use std::fmt::Write as _;
use std::io::{self, BufWriter, IsTerminal, Stdout, Write};
use std::path::PathBuf;

use clap::{Args, ValueEnum};
use fanout::text::{escape_output, escape_value};
use serde::Serialize;

use crate::exit::Failure;
use crate::optimization;

/// Output format on stdout.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub enum Format {
    /// Human-readable table
    #[default]
    Table,
    /// One JSON value per line
    Json,
    /// Tab-separated values
    Plain,
}

/// Options that every command accepts.
#[derive(Args, Clone, Debug, Default)]
pub struct GlobalOptions {
    /// Output format
    #[arg(short = 'o', long = "output", global = true, value_enum, default_value = "table")]
    pub output: Format,
    /// Address of the server's client port, or URL of its HTTP port to ask for a gateway [default: the profile's, else 127.0.0.1:7400]
    #[arg(long, global = true, env = "SKEIN_SERVER", value_name = "ADDR")]
    pub server: Option<String>,
    /// Saved profile to use [default: the last one signed in]
    #[arg(long, global = true, env = "SKEIN_PROFILE", value_name = "NAME")]
    pub profile: Option<String>,
    /// Connect with TLS, trusting the system's root certificates
    #[arg(long, global = true, env = "SKEIN_TLS", value_parser = clap::builder::BoolishValueParser::new())]
    pub tls: bool,
    /// Connect with TLS, trusting the certificates in this PEM file
    #[arg(long, global = true, env = "SKEIN_CA", value_name = "FILE")]
    pub ca: Option<PathBuf>,
}

impl GlobalOptions {
    /// Returns a copy of the options that connects, without TLS, to a server that this process started.
    pub fn with_local_server(&self, server: std::net::SocketAddr) -> GlobalOptions {
        GlobalOptions { server: Some(server.to_string()), tls: false, ca: None, ..self.clone() }
    }
}

/// A value that can be printed as a table row, a JSON object or a plain line.
pub trait Row: Serialize {
    /// Column headings.
    const COLUMNS: &'static [&'static str];
    /// Whether the row says how fast Skein was. An unoptimized binary then adds its warning.
    const HAS_SPEEDS: bool = false;
    /// Returns this item as a table row, with one text cell per column.
    fn cells(&self) -> Vec<String>;
}

/// Prints results to stdout.
pub struct Printer {
    format: Format,
    out: BufWriter<Stdout>,
}

impl Printer {
    /// Creates a printer for the selected format.
    pub fn new(globals: &GlobalOptions) -> Printer {
        Printer { format: globals.output, out: BufWriter::new(io::stdout()) }
    }

    /// Returns the selected format.
    pub fn format(&self) -> Format {
        self.format
    }

    /// Prints a list.
    pub fn list<R: Row>(&mut self, rows: &[R]) -> Result<(), Failure> {
        match self.format {
            Format::Table => self.print_table(R::COLUMNS, rows.iter().map(R::cells).collect())?,
            _ => rows.iter().try_for_each(|row| self.print_row(row))?,
        }
        self.finish::<R>()
    }

    /// Prints a single result. In table format, each column gets its own line.
    pub fn one<R: Row>(&mut self, row: &R) -> Result<(), Failure> {
        match self.format {
            Format::Table => {
                let width = R::COLUMNS.iter().map(|column| column.len()).max().unwrap_or(0);
                for (column, cell) in R::COLUMNS.iter().zip(row.cells()) {
                    self.line(&format!("{column:<width$}  {}", escape_controls(&cell)))?;
                }
            }
            _ => self.print_row(row)?,
        }
        self.finish::<R>()
    }

    /// Prints one row of streamed output. In table format, all cells of the row go on one line.
    pub fn row<R: Row>(&mut self, row: &R) -> Result<(), Failure> {
        match self.format {
            Format::Table => {
                let cells: Vec<_> = row.cells().iter().map(|cell| escape_controls(cell)).collect();
                self.line(cells.join("  ").trim_end())
            }
            _ => self.print_row(row),
        }
    }

    /// Prints a line of text or JSON. Control characters other than newlines and tabs are escaped.
    pub fn line(&mut self, line: &str) -> Result<(), Failure> {
        handle_stdout_error(writeln!(self.out, "{}", escape_output(line)))
    }

    /// Prints texts as one line, with their control characters escaped. A terminal shows the texts that are paired with
    /// `true` in reverse video.
    pub fn highlighted_line(&mut self, parts: &[(&str, bool)]) -> Result<(), Failure> {
        let has_styles = self.out.get_ref().is_terminal() && std::env::var_os("TERM").is_none_or(|name| name != "dumb");
        for &(text, is_highlighted) in parts {
            let (on, off) = if has_styles && is_highlighted { ("\x1b[7m", "\x1b[27m") } else { ("", "") };
            handle_stdout_error(write!(self.out, "{on}{}{off}", escape_value(text)))?;
        }
        self.line("")
    }

    /// Flushes stdout.
    pub fn flush(&mut self) -> Result<(), Failure> {
        handle_stdout_error(self.out.flush())
    }

    fn finish<R: Row>(&mut self) -> Result<(), Failure> {
        self.flush()?;
        if R::HAS_SPEEDS && self.format != Format::Json {
            optimization::warn();
        }
        Ok(())
    }

    fn print_row<R: Row>(&mut self, row: &R) -> Result<(), Failure> {
        let line = match self.format {
            Format::Json if R::HAS_SPEEDS => optimization::to_json(row)?,
            Format::Json => serde_json::to_string(row)?,
            _ => row.cells().iter().map(|cell| escape_controls(cell)).collect::<Vec<_>>().join("\t"),
        };
        self.line(&line)
    }

    fn print_table(&mut self, columns: &[&str], rows: Vec<Vec<String>>) -> Result<(), Failure> {
        let cells: Vec<Vec<String>> =
            rows.iter().map(|row| row.iter().map(|cell| escape_controls(cell)).collect()).collect();
        let head: Vec<String> = columns.iter().map(|column| column.to_string()).collect();
        let widths: Vec<usize> = (0..head.len())
            .map(|at| cells.iter().chain([&head]).map(|row| row[at].chars().count()).max().unwrap_or(0))
            .collect();
        for row in [&head].into_iter().chain(&cells) {
            let mut line = String::new();
            for (cell, width) in row.iter().zip(&widths) {
                let _ = write!(line, "{cell:<width$}  ");
            }
            self.line(line.trim_end())?;
        }
        Ok(())
    }
}

/// Prints a report with rates or latencies, as JSON or as its labelled `rows`. An unoptimized binary adds its warning.
pub fn print_speeds(report: &impl Serialize, rows: &[(&str, String)], format: Format) -> Result<(), Failure> {
    match format {
        Format::Json => println!("{}", optimization::to_json(report)?),
        Format::Table => rows.iter().for_each(|(label, text)| println!("{label:<16} {text}")),
        Format::Plain => rows.iter().for_each(|(label, text)| println!("{label}\t{text}")),
    }
    if format != Format::Json {
        optimization::warn();
    }
    Ok(())
}

/// Escapes control characters, including newlines and tabs, and bidirectional overrides.
pub fn escape_controls(text: &str) -> String {
    escape_value(text).into_owned()
}

/// Exits quietly on a broken pipe, since the reader of stdout may stop early.
fn handle_stdout_error(result: io::Result<()>) -> Result<(), Failure> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => std::process::exit(0),
        other => other.map_err(|error| Failure::Failed(anyhow::anyhow!("cannot write to stdout: {error}"))),
    }
}

/// Warns on standard error if other users can access a directory that receives messages and password hashes.
pub fn warn_if_exposed(dir: &std::path::Path) {
    if let Some(exposed) = logstore::io::private::find_exposed(dir) {
        eprintln!("skein: warning: {exposed}");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn terminal_control_characters_are_escaped() {
        assert_eq!(escape_controls("grüße 你好 🦆"), "grüße 你好 🦆");
        assert_eq!(escape_controls("a\tb\nc\u{1b}[2J"), "a\\tb\\nc\\u{1b}[2J");
        assert_eq!(escape_controls("abc\u{202e}def"), "abc\\u{202e}def");
    }
}
