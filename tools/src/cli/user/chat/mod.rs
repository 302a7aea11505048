//! `skein chat`: the terminal client. Without a target it is the full-screen mode ([`screen`]), and with one it is the
//! line mode ([`line`](mod@line)).
//!
//! Both modes read the [`terminal`], edit with the [`editor`], and display users' text through [`text`].

use std::io::IsTerminal;

use clap::Args as ClapArgs;

use super::identity::Identity;
use super::target::Target;
use crate::common::exit::Failure;
use crate::common::output::{GlobalOptions, Printer};

mod editor;
mod keys;
mod line;
mod screen;
mod terminal;
mod text;

/// Arguments of `skein chat`.
#[derive(ClapArgs, Debug)]
#[group(multiple = false)]
#[command(after_help = "\
Examples:
  skein chat
  skein chat --with bob
  skein chat --group welcome

Without --with or --group, a full-screen client opens. It keeps your messages in a local store and also works offline.
F1 lists its keys.

With one of them, each line you type is sent as a message. /help lists the keys, and /quit or Ctrl-D exits. To send a
line that starts with /, type //.")]
pub struct Args {
    /// Use the line mode, in the 1:1 with this user
    #[arg(long, value_name = "NAME")]
    with: Option<String>,
    /// Use the line mode, in the group with this id or name
    #[arg(long, value_name = "ID")]
    group: Option<String>,
}

/// Runs `skein chat`.
pub async fn run(Args { with, group }: Args, globals: &GlobalOptions, printer: &mut Printer) -> Result<(), Failure> {
    if with.is_some() || group.is_some() {
        return line::run(Target { with, group }, globals, printer).await;
    }
    if !terminal::supports_escape_sequences() || !std::io::stdout().is_terminal() {
        return Err(Failure::Usage(
            "the full-screen chat needs a terminal; for the line mode, specify --with NAME or --group ID".into(),
        ));
    }
    screen::run(&Identity::of(globals)?).await
}
