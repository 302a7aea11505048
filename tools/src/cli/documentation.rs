//! `skein completions` and `skein man`: shell completions and manual pages, generated from the command definitions.

use std::path::{Path, PathBuf};

use anyhow::Context;
use clap::{Args as ClapArgs, Command};
use clap_complete::Shell;
use clap_mangen::Man;

use super::help::visible_subcommands;
use crate::common::exit::Outcome;
use crate::common::output::{GlobalOptions, Printer};

/// Arguments of `skein completions`.
#[derive(ClapArgs)]
#[command(after_help = "\
Examples:
  source <(skein completions bash)
  skein completions fish > ~/.config/fish/completions/skein.fish")]
pub struct CompletionsArgs {
    /// The shell that reads the script
    #[arg(value_name = "SHELL")]
    shell: Shell,
}

/// Arguments of `skein man`.
#[derive(ClapArgs)]
#[command(after_help = "Examples:\n  skein man --out ~/.local/share/man/man1")]
pub struct ManArgs {
    /// Directory for the pages, one per command
    #[arg(long, value_name = "DIR")]
    out: PathBuf,
}

/// Runs `skein completions`.
pub fn print_completions(args: &CompletionsArgs, mut root: Command, globals: &GlobalOptions) -> Outcome {
    let mut script = Vec::new();
    clap_complete::generate(args.shell, &mut root, "skein", &mut script);
    let mut printer = Printer::new(globals);
    printer.line(String::from_utf8_lossy(&script).trim_end())?;
    printer.flush()
}

/// Runs `skein man`.
pub fn write_man_pages(args: &ManArgs, root: Command) -> Outcome {
    std::fs::create_dir_all(&args.out).with_context(|| format!("cannot create {}", args.out.display()))?;
    let mut root = root.disable_help_subcommand(true);
    root.build();
    Ok(write_pages(&root, &args.out)?)
}

/// Writes the manual pages of a command and all its subcommands.
fn write_pages(command: &Command, dir: &Path) -> anyhow::Result<()> {
    let man = Man::new(command.clone()).source(concat!("skein ", env!("CARGO_PKG_VERSION"))).manual("Skein manual");
    let mut page = Vec::new();
    man.render(&mut page)?;
    // Turn off line filling (`.nf`) for the text after the options. It consists mostly of examples, whose lines must
    // not be joined.
    let page = String::from_utf8(page)?.replace("\n.SH EXTRA\n", "\n.SH NOTES\n.nf\n");
    let path = dir.join(man.get_filename());
    std::fs::write(&path, page).with_context(|| format!("cannot write {}", path.display()))?;
    visible_subcommands(command).try_for_each(|subcommand| write_pages(subcommand, dir))
}
