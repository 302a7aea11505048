//! Parsers for the values of command-line flags. They print any warnings to stderr.

use std::any::TypeId;
use std::path::PathBuf;
use std::time::{Duration, SystemTime};

use clap::builder::{PathBufValueParser, TypedValueParser};
use clap::{Arg, Command};

/// Parses a duration.
pub fn duration(text: &str) -> Result<Duration, String> {
    skein_input::parse_duration(text)
}

/// Parses a point in time. Prints a warning if the text has no time zone and UTC is assumed.
pub fn time(text: &str) -> Result<SystemTime, String> {
    skein_input::parse_time(text).map(|time| warn_if_without_zone(text, time))
}

/// Like [`time`], but also accepts a date, and a duration that counts back from now.
#[doc(hidden)]
pub fn past_time(text: &str) -> Result<SystemTime, String> {
    match duration(text) {
        Ok(age) => Ok(SystemTime::now().checked_sub(age).unwrap_or(SystemTime::UNIX_EPOCH)),
        Err(_) => skein_input::parse_date_or_time(text).map(|time| warn_if_without_zone(text, time)),
    }
}

fn warn_if_without_zone(text: &str, time: skein_input::Time) -> SystemTime {
    // A date alone cannot have a zone.
    if !time.has_zone && text.contains(':') {
        eprintln!(
            "skein: {text:?} has no time zone, so UTC is assumed; for another zone, add an offset such as +01:00"
        );
    }
    time.at
}

/// Makes every path argument of a command and its subcommands expand a leading `~`. A shell does not do that after
/// `--flag=`, inside quotes or in an environment file.
pub fn with_home_expansion(command: Command) -> Command {
    let expanding = |arg: Arg| match arg.get_value_parser().type_id() == TypeId::of::<PathBuf>() {
        true => arg.value_parser(PathBufValueParser::new().try_map(expand_home)),
        false => arg,
    };
    command.mut_args(expanding).mut_subcommands(with_home_expansion)
}

fn expand_home(path: PathBuf) -> Result<PathBuf, String> {
    let expanded = skein_input::expand_home(&path, std::env::home_dir().as_deref())?;
    if let Some(warning) = expanded.warning {
        eprintln!("skein: warning: {warning}");
    }
    Ok(expanded.path)
}
