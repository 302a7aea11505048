//! Runs a scenario. Each line is one step, and its arguments are shell syntax.
//!
//! | Step | Does |
//! |---|---|
//! | `pin ARGS` | runs `skein -o json ARGS`, and records its fields; with a final `&`, those of its first lines |
//! | `measure ARGS` | the same, for [`Output::Measured`] |
//! | `eventually ARGS` | like `measure`, but repeats the command until it succeeds |
//! | `no-json ARGS` | runs `skein -o json ARGS`, which must print no JSON |
//! | `take NAME POINTER` | sets a variable to a value from the first row of the last command above |
//! | `set NAME WORD` | sets a variable |
//! | `run COMMANDS` | runs shell commands |
//! | `retry COMMANDS` | repeats shell commands until they succeed |
//! | `kill DIR` | kills the node of a data directory |
//! | `ports COUNT` | reserves consecutive ports, and sets `BASE_PORT` to the first |
//! | `maps NAME...` | declares objects whose keys are data |
//! | `ignore COMMAND PATH` | leaves out a field whose presence depends on timing or the machine |

use std::fs::{read_link, read_to_string};
use std::sync::LazyLock;

use serde_json::Value;
use skein_test_support::{reserve_port_range, wait_for_blocking};

use super::fields::{Fields, Output};
use crate::support::manual::Operator;

/// Every command without subcommands. Another test keeps `interface.txt` complete.
pub static COMMANDS: LazyLock<Vec<String>> = LazyLock::new(|| {
    let interface = read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/interface.txt")).unwrap();
    let all = interface.lines().filter_map(|line| line.strip_prefix("command skein "));
    all.filter(|command| !interface.contains(&format!("command skein {command} "))).map(str::to_owned).collect()
});

/// Runs all steps, and returns the fields that they printed.
pub fn run(scenario: &str) -> Fields {
    let mut runner = Runner { operator: Operator::new(), fields: Fields::default(), rows: Vec::new() };
    steps(scenario).for_each(|(verb, arguments)| runner.step(verb, arguments));
    std::mem::take(&mut runner.fields)
}

/// The commands whose output a scenario checks.
pub fn checked_commands(scenario: &str) -> impl Iterator<Item = &str> {
    let checks = steps(scenario).filter(|(verb, _)| ["pin", "measure", "eventually", "no-json"].contains(verb));
    checks.map(|(_, arguments)| command_of(arguments))
}

/// Runs shell commands, once or until they succeed.
type Shell = fn(&mut Operator, &str) -> String;

struct Runner {
    operator: Operator,
    fields: Fields,
    /// The output of the last recorded command.
    rows: Vec<Value>,
}

impl Runner {
    fn step(&mut self, verb: &str, arguments: &str) {
        eprintln!("{verb} {arguments}");
        match (verb, arguments.split_once(' ')) {
            ("pin", _) => self.record(arguments, Operator::run, Output::Repeatable),
            ("measure", _) => self.record(arguments, Operator::run, Output::Measured),
            ("eventually", _) => self.record(arguments, Operator::retry, Output::Measured),
            ("no-json", _) => {
                let stdout = self.stdout_of(arguments, Operator::run);
                assert!(!stdout.starts_with(['{', '[']), "`{arguments}` prints JSON: pin it");
            }
            ("take", Some((name, pointer))) => self.take(name, pointer),
            ("set", Some((name, word))) => {
                let value = self.operator.run(&format!("printf %s {word}"));
                self.operator.export(name, &value);
            }
            ("run", _) => drop(self.operator.run(arguments)),
            ("retry", _) => drop(self.operator.retry(arguments)),
            ("kill", _) => self.operator.kill_node(arguments),
            ("ports", _) => {
                self.operator.export("BASE_PORT", &reserve_port_range(arguments.parse().unwrap()).to_string());
            }
            ("maps", _) => self.fields.maps.extend(arguments.split(' ').map(str::to_owned)),
            ("ignore", _) => drop(self.fields.ignored.insert(arguments.into())),
            _ => panic!("invalid step: {verb} {arguments}"),
        }
    }

    fn record(&mut self, arguments: &str, shell: Shell, output: Output) {
        let parse = |line| serde_json::from_str(line).unwrap_or_else(|_| panic!("`{arguments}` prints text: {line}"));
        let stdout = self.stdout_of(arguments, shell);
        self.rows = stdout.lines().map(parse).collect();
        assert!(!self.rows.is_empty(), "`{arguments}` prints nothing");
        let root = format!("{} $", command_of(arguments));
        self.rows.iter().for_each(|row| self.fields.add(&root, row, output));
    }

    fn take(&mut self, name: &str, pointer: &str) {
        let value = self.rows[0].pointer(pointer).unwrap_or_else(|| panic!("no {pointer} in {}", self.rows[0]));
        self.operator.export(name, &value.as_str().map_or_else(|| value.to_string(), str::to_owned));
    }

    fn stdout_of(&mut self, arguments: &str, shell: Shell) -> String {
        // A background command may still write to the previous file, so this creates a new one.
        let redirect = "rm -f stdout; exec >stdout; trap 'cat stdout >&2' ERR";
        shell(&mut self.operator, &format!("{redirect}; skein -o json {arguments}\njobs -p >>background"));
        wait_for_blocking(format!("the output of `{arguments}`"), || {
            let stdout = read_to_string(self.operator.path("stdout")).unwrap();
            (!arguments.ends_with('&') || stdout.ends_with('\n')).then_some(stdout)
        })
    }
}

impl Drop for Runner {
    /// Stops background commands gracefully. The operator would kill them, and not wait for their nodes to end.
    fn drop(&mut self) {
        for pid in read_to_string(self.operator.path("background")).unwrap_or_default().lines() {
            self.operator.try_run(&format!("kill {pid}"));
            wait_for_blocking("a background command to exit", || read_link(format!("/proc/{pid}/exe")).is_err());
        }
    }
}

fn steps(scenario: &str) -> impl Iterator<Item = (&str, &str)> {
    let lines = scenario.lines().filter(|line| !line.is_empty() && !line.starts_with('#'));
    lines.map(|line| line.split_once(' ').unwrap_or((line, "")))
}

fn command_of(arguments: &str) -> &'static str {
    let words: String = arguments.split(' ').filter(|it| !it.starts_with("--")).flat_map(|it| [it, " "]).collect();
    let command = COMMANDS.iter().find(|command| words.starts_with(&format!("{command} ")));
    command.unwrap_or_else(|| panic!("`{arguments}` does not begin with a command"))
}
