//! Runs the commands of `docs/tutorial.md`, `docs/backend-api.md` and `docs/operations/membership.md`, each page in one
//! shell, and checks the output that the page shows.
//!
//! Each `sh` block is a step, and a `text` block after it lists lines that the step must print, in that order. `...`
//! matches any text, and the amount of whitespace is ignored. The commands run as written, with two exceptions: the
//! "Build" section is replaced by the binary under test, and the default ports are replaced by free ones.

use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Child, Stdio};

use rustix::process::{Pid, Signal, kill_process_group, test_kill_process_group};
use skein_test_support::{has_programs, wait_for_blocking};

use crate::support::binary::skein_binary;
use crate::support::ports::reserve_base_port;
use crate::support::test_node::unconfigured;

const TUTORIAL_PAGE: &str = include_str!("../../../docs/tutorial.md");
const BACKEND_API_PAGE: &str = include_str!("../../../docs/backend-api.md");
const STREAMS_PAGE: &str = include_str!("../../../docs/protocol/streams.md");
const CALLS_PAGE: &str = include_str!("../../../docs/protocol/calls.md");
const MEMBERSHIP_PAGE: &str = include_str!("../../../docs/operations/membership.md");

#[test]
fn the_tutorial_runs_as_written() {
    if !has_programs(&["curl", "jq", "flock"]) {
        return;
    }
    run_page(TUTORIAL_PAGE);
}

#[test]
fn the_backend_api_page_runs_as_written() {
    if !has_programs(&["curl", "jq"]) {
        return;
    }
    run_page(BACKEND_API_PAGE);
}

#[test]
fn the_streams_page_runs_as_written() {
    if !has_programs(&["curl", "jq"]) {
        return;
    }
    run_page(STREAMS_PAGE);
}

#[test]
fn the_calls_page_runs_as_written() {
    if !has_programs(&["curl", "jq"]) {
        return;
    }
    run_page(CALLS_PAGE);
}

#[test]
fn the_membership_page_runs_as_written() {
    if !has_programs(&["curl"]) {
        return;
    }
    // The page names every address itself.
    run_page(&format!("```sh\nunset SKEIN_SERVER SKEIN_LISTEN SKEIN_HTTP\n```\n{MEMBERSHIP_PAGE}"));
}

fn run_page(page: &str) {
    let (home, port) = (tempfile::tempdir().unwrap(), reserve_base_port(true));
    let steps = parse_steps(&replace_default_ports(&remove_build_section(page), port));
    assert!(steps.iter().any(|step| !step.expected.is_empty()), "the page shows no output");

    let mut shell = Shell::start(&build_script(&steps), home.path(), port);
    let read = |number: usize| std::fs::read_to_string(home.path().join(format!("{number}.out"))).ok();
    for (number, step) in steps.iter().enumerate() {
        wait_for_blocking(format!("this step to end:\n{}", step.commands), || {
            if shell.has_ended() || read(number + 1).is_some() { Ok(()) } else { Err(read(number)) }
        });
    }
    let outputs: Vec<String> = (0..steps.len()).map_while(read).collect();
    let last = format!("{}\n{}", steps[outputs.len() - 1].commands, outputs[outputs.len() - 1]);
    assert!(shell.child.wait().unwrap().success(), "this step fails:\n{last}");
    assert_eq!(outputs.len(), steps.len(), "this step ends the shell:\n{last}");
    for (step, output) in steps.iter().zip(&outputs) {
        assert_eq!(
            first_missing_line(&step.expected, output),
            None,
            "not in the output of:\n{}\n{output}",
            step.commands
        );
    }
    assert!(shell.all_processes_ended(), "the tutorial leaves a process running");
}

#[test]
fn expected_lines_must_appear_whole_and_in_order() {
    let output = "  1  12:00  alice: one\n  2  12:01  bob: two\n";
    assert_eq!(first_missing_line("1 ... alice: one\n...\n... two", output), None);
    assert_eq!(first_missing_line("... two\n... one", output), Some("... one"));
    assert_eq!(first_missing_line("alice: one", output), Some("alice: one"));
    assert_eq!(first_missing_line("1 ... alice", output), Some("1 ... alice"));
    assert_eq!(first_missing_line("1 ... bob ...", output), Some("1 ... bob ..."));
}

/// A block of commands, and the output that the page shows for it.
struct TutorialStep {
    commands: String,
    expected: String,
}

fn remove_build_section(page: &str) -> String {
    page.split("\n## ").filter(|section| !section.starts_with("Build\n")).collect::<Vec<_>>().join("\n## ")
}

fn replace_default_ports(page: &str, port: u16) -> String {
    page.replace(":7400", &format!(":{port}"))
        .replace(":7401", &format!(":{}", port + 1))
        .replace("127.0.0.1:77", &format!("127.0.0.1:{}", port / 100))
        .replace("skein dev cluster ", &format!("skein dev cluster --base-port {port} "))
}

fn parse_steps(page: &str) -> Vec<TutorialStep> {
    let mut steps: Vec<TutorialStep> = Vec::new();
    for block in page.split("```").skip(1).step_by(2) {
        match block.split_once('\n').unwrap() {
            ("sh", commands) => steps.push(TutorialStep { commands: commands.into(), expected: String::new() }),
            ("text", output) => steps.last_mut().unwrap().expected.push_str(output),
            // `.ci/checks/openapi` runs the backend guide's recipe.
            ("python", _) => {}
            (language, _) => panic!("a code block must be sh, text or python, not {language:?}"),
        }
    }
    steps
}

/// Builds a script that stops at the first failure, and writes the output of step N to `~/N.out`.
fn build_script(steps: &[TutorialStep]) -> String {
    let mut script = String::from("set -euo pipefail\n");
    for (number, step) in steps.iter().enumerate() {
        script += &format!("exec > ~/{number}.out 2>&1\n{}", step.commands);
    }
    script
}

/// Matches the expected lines against the output in order, and returns the first line that is not found.
fn first_missing_line<'a>(expected: &'a str, output: &str) -> Option<&'a str> {
    let squeeze = |line: &str| line.split_whitespace().collect::<Vec<_>>().join(" ");
    let mut lines = output.lines().map(squeeze);
    let mut patterns = expected.lines().filter(|pattern| pattern.trim() != "...");
    patterns.find(|pattern| !lines.any(|line| is_match(&squeeze(pattern), &line)))
}

fn is_match(pattern: &str, line: &str) -> bool {
    let Some((prefix, pattern)) = pattern.split_once("...") else { return pattern == line };
    let Some(rest) = line.strip_prefix(prefix) else { return false };
    (0..=rest.len()).filter_map(|at| rest.get(at..)).any(|rest| is_match(pattern, rest))
}

/// A shell in its own process group. Dropping it stops everything that it started.
struct Shell {
    child: Child,
}

impl Shell {
    fn start(script: &str, home: &Path, port: u16) -> Shell {
        let work = home.join("work");
        std::fs::create_dir(&work).unwrap();
        let binaries = Path::new(skein_binary()).parent().unwrap();
        let path = format!("{}:{}", binaries.display(), std::env::var("PATH").unwrap());
        let [clients, http] = [port, port + 1].map(|port| format!("127.0.0.1:{port}"));
        let mut bash = unconfigured("bash");
        bash.args(["-c", script]).current_dir(work).stdin(Stdio::null()).process_group(0);
        bash.env("HOME", home).env("PATH", path).env("no_proxy", "127.0.0.1");
        bash.env("SKEIN_SERVER", &clients).env("SKEIN_LISTEN", &clients).env("SKEIN_HTTP", http);
        Shell { child: bash.spawn().unwrap() }
    }

    fn has_ended(&mut self) -> bool {
        self.child.try_wait().unwrap().is_some()
    }

    /// Whether the shell and all its background jobs have ended.
    fn all_processes_ended(&mut self) -> bool {
        self.has_ended() && test_kill_process_group(Pid::from_child(&self.child)).is_err()
    }
}

impl Drop for Shell {
    fn drop(&mut self) {
        // SIGTERM comes first, because `skein dev cluster` must stop its nodes, which have process groups of their own.
        for signal in [Signal::TERM, Signal::KILL] {
            if !self.all_processes_ended() {
                let _ = kill_process_group(Pid::from_child(&self.child), signal);
                // A timeout must lead to the next signal, and must not abort a test that is already panicking.
                let wait = || wait_for_blocking("the shell's jobs to end", || self.all_processes_ended());
                let _ = std::panic::catch_unwind(std::panic::AssertUnwindSafe(wait));
            }
        }
    }
}
