//! The top-level help, which lists the commands in groups.
//!
//! clap has no headings for subcommands, so the list is rendered here, from clap's own commands. A command that belongs
//! to no group is still listed, under "Other".

use clap::Command;

/// The heading of each group and its commands, in display order.
const COMMAND_GROUPS: [(&str, &str); 5] = [
    ("Run", "server config check debug demo dev completions man"),
    (
        "Chat",
        "register login logout whoami session profiles send tail chat history search conversations message media \
         avatar group friend keep expire report device bot call",
    ),
    ("Administer", "health cluster shard user token service-key conversation webhook push audit explain moderation"),
    ("Data", "backup export import log"),
    ("Test", "replay bench plan torture"),
];

/// The help text that is printed below the list of options.
const FOOTER: &str = "\
Examples:
  skein demo                          # start a node, replay a sample chat and verify it
  skein server --dev                  # run a development node
  echo alice-demo | skein login alice --password-stdin
  skein send --to bob 'hello'
  skein history --with bob -o json
  skein health --data-dir ./skein-data

Run `skein help COMMAND` for a command's options and examples.

Results go to stdout and messages to stderr. Credentials come from the first of: --profile, a token in
SKEIN_TOKEN, SKEIN_PROFILE, the profile that signed in last.

Exit codes:
  0    success
  1    a local failure: this machine, the configuration or the data
  2    invalid command line
  3    refused by the server
  4    server unreachable
  5    a verification found a mismatch or corruption
  70   a node stopped because a write or fsync failed
  130  a second signal stopped a draining node";

/// Commands that are listed under one heading.
pub struct Group<'a> {
    /// The heading, without a colon.
    pub heading: &'static str,
    /// The commands, in display order.
    pub commands: Vec<&'a Command>,
}

/// Sets the help of the top-level command to a list of its subcommands under group headings.
pub fn with_grouped_help(root: Command) -> Command {
    let (header, literal) = (*root.get_styles().get_header(), *root.get_styles().get_literal());
    let width = root.get_subcommands().map(|command| command.get_name().len()).max().unwrap_or(0);
    let mut template = String::from("{about-with-newline}\n{usage-heading} {usage}\n");
    for Group { heading, commands } in groups(&root) {
        template += &format!("\n{header}{heading}:{header:#}\n");
        for command in commands {
            let (name, about) = (command.get_name(), command.get_about().map(ToString::to_string).unwrap_or_default());
            template += &format!("  {literal}{name:<width$}{literal:#}  {about}\n");
        }
    }
    template += &format!("\n{header}Options:{header:#}\n{{options}}{{after-help}}");
    root.help_template(template).after_help(FOOTER)
}

/// Sorts the visible commands of `root` into the groups shown in the help text. Each command is in exactly one group,
/// and no group is empty.
pub fn groups(root: &Command) -> Vec<Group<'_>> {
    let mut rest: Vec<&Command> = visible_subcommands(root).collect();
    let mut groups = Vec::new();
    for (heading, names) in COMMAND_GROUPS {
        let take = |name: &str| rest.iter().position(|command| command.get_name() == name).map(|at| rest.remove(at));
        groups.push(Group { heading, commands: names.split(' ').filter_map(take).collect() });
    }
    groups.push(Group { heading: "Other", commands: rest });
    groups.retain(|group| !group.commands.is_empty());
    groups
}

/// Returns the subcommands that are not hidden, without the `help` command that clap adds.
pub fn visible_subcommands(command: &Command) -> impl Iterator<Item = &Command> {
    command.get_subcommands().filter(|command| !command.is_hide_set() && command.get_name() != "help")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_command_is_in_exactly_one_group() {
        let root = crate::command();
        let mut commands: Vec<&str> = visible_subcommands(&root).map(Command::get_name).collect();
        let mut grouped: Vec<&str> = COMMAND_GROUPS.iter().flat_map(|(_, names)| names.split(' ')).collect();
        commands.sort_unstable();
        grouped.sort_unstable();
        assert_eq!(grouped, commands);
    }

    #[test]
    fn the_help_lists_each_command_under_its_heading() {
        let help = crate::command().render_help().to_string();
        for (heading, names) in COMMAND_GROUPS {
            let (_, below) = help.split_once(&format!("\n{heading}:\n")).unwrap();
            let listed: Vec<&str> = below.lines().map_while(|line| line.split_whitespace().next()).collect();
            assert_eq!(listed.join(" "), names);
        }
        assert!(help.contains("Usage: skein") && help.contains("--server <ADDR>"), "{help}");
        assert!(help.contains(FOOTER), "{help}");
    }

    #[test]
    fn a_command_without_a_group_is_still_listed() {
        let root = Command::new("skein").subcommand(Command::new("brand-new").about("Does something"));
        let help = with_grouped_help(root).render_help().to_string();
        assert!(help.contains("\nOther:\n  brand-new  Does something\n"), "{help}");
    }
}
