//! Runs the commands of the operations manual, section by section, in a temporary directory.
//!
//! The commands run as written, except that `127.0.0.1` becomes a loopback address that only this test uses. The
//! manual's ports are therefore free.

use std::collections::BTreeMap;
use std::fs::File;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Stdio};
use std::sync::atomic::{AtomicU8, Ordering};

use rustix::process::{Pid, Signal, WaitId, WaitIdOptions, kill_process, kill_process_group, waitid};
use serde_json::Value;
use skein_test_support::wait_for_blocking;

use crate::support::binary::skein_binary;
use crate::support::process::wait_for_command;
use crate::support::test_node::unconfigured;

/// An operator's working directory and shell. Dropping it kills everything that its commands started.
pub struct Operator {
    home: tempfile::TempDir,
    host: String,
    variables: BTreeMap<String, String>,
    /// One shell per step, each in its own process group, which also holds the step's background jobs.
    shells: Vec<Child>,
}

impl Operator {
    pub fn new() -> Operator {
        static OPERATORS: AtomicU8 = AtomicU8::new(1);
        let (pid, number) = (std::process::id(), OPERATORS.fetch_add(1, Ordering::Relaxed));
        let host = format!("127.{}.{}.{number}", 1 + pid / 256 % 250, pid % 256);
        Operator { home: tempfile::tempdir().unwrap(), host, variables: BTreeMap::new(), shells: Vec::new() }
    }

    /// Replaces `127.0.0.1` with this operator's loopback address.
    pub fn localize(&self, text: &str) -> String {
        text.replace("127.0.0.1", &self.host)
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.home.path().join(name)
    }

    /// Sets an environment variable for all later commands.
    pub fn export(&mut self, name: &str, value: &str) {
        self.variables.insert(name.into(), value.into());
    }

    /// Runs the `sh` blocks of one section of a page, and returns their output. See [`commands_of`].
    pub fn follow(&mut self, page: &str, headings: &[&str]) -> String {
        self.run(&commands_of(page, headings))
    }

    /// Runs shell commands, which must all succeed, and returns what they printed.
    pub fn run(&mut self, commands: &str) -> String {
        let (has_succeeded, output) = self.try_run(commands);
        assert!(has_succeeded, "this fails:\n{commands}\n{output}");
        output
    }

    /// Runs a `skein` command with JSON output, and returns its rows.
    pub fn json(&mut self, command: &str) -> Vec<Value> {
        let output = self.run(&format!("{command} -o json"));
        output.lines().filter(|line| line.starts_with('{')).map(|line| serde_json::from_str(line).unwrap()).collect()
    }

    /// Runs shell commands. Returns whether they all succeeded, and what they printed.
    pub fn try_run(&mut self, commands: &str) -> (bool, String) {
        let log = self.path(&format!(".step-{}.out", self.shells.len()));
        let output = File::create(&log).unwrap();
        let binaries = Path::new(skein_binary()).parent().unwrap();
        let mut bash = unconfigured("bash");
        bash.args(["-euo", "pipefail", "-c", &self.localize(commands)]).current_dir(self.home.path()).process_group(0);
        bash.env("PATH", format!("{}:{}", binaries.display(), std::env::var("PATH").unwrap()));
        bash.env("HOME", self.home.path()).env_remove("XDG_CONFIG_HOME").env("no_proxy", &self.host);
        bash.envs(&self.variables).stdin(Stdio::null()).stdout(output.try_clone().unwrap()).stderr(output);
        self.shells.push(bash.spawn().unwrap());
        let shell = Pid::from_child(self.shells.last().unwrap());
        // The shell is not reaped yet, or another test's process could get its id and be killed on drop.
        let options = WaitIdOptions::EXITED | WaitIdOptions::NOHANG | WaitIdOptions::NOWAIT;
        let status = wait_for_blocking(format!("these commands to end:\n{commands}"), || {
            waitid(WaitId::Pid(shell), options).unwrap()
        });
        (status.exit_status() == Some(0), std::fs::read_to_string(log).unwrap())
    }

    /// Repeats shell commands until they succeed, and returns what they then printed.
    pub fn retry(&mut self, commands: &str) -> String {
        wait_for_command(format!("these commands to succeed:\n{commands}"), || match self.try_run(commands) {
            (true, output) => Ok(output),
            (false, output) => Err(output),
        })
    }

    /// Kills the node that runs in a data directory with SIGKILL, and waits until the directory is unlocked.
    pub fn kill_node(&self, data_dir: &str) {
        let path = self.path(data_dir).join("skein.lock");
        let owner = std::fs::read_to_string(&path).unwrap();
        let pid = owner.lines().find_map(|line| line.strip_prefix("pid = ")).unwrap();
        let lock = File::open(path).unwrap();
        assert!(lock.try_lock_shared().is_err(), "no node runs in {data_dir}");
        kill_process(Pid::from_raw(pid.parse().unwrap()).unwrap(), Signal::KILL).unwrap();
        wait_for_blocking("the killed node to exit", || lock.try_lock_shared().is_ok());
    }
}

impl Drop for Operator {
    fn drop(&mut self) {
        for (step, shell) in self.shells.iter_mut().enumerate() {
            let log = std::fs::read_to_string(self.home.path().join(format!(".step-{step}.out"))).unwrap_or_default();
            let _ = kill_process_group(Pid::from_child(shell), Signal::KILL);
            if !log.is_empty() && std::thread::panicking() {
                eprintln!("--- output of step {step} and its background jobs:\n{log}");
            }
            let _ = shell.wait();
        }
    }
}

/// Returns the `sh` blocks between a heading and the next one. Each of `headings` is searched after the one before it.
pub fn commands_of(page: &str, headings: &[&str]) -> String {
    let mut rest = page;
    for heading in headings {
        rest = rest.split_once(&format!("# {heading}\n")).unwrap_or_else(|| panic!("no heading {heading:?}")).1;
    }
    let section = rest.split("\n##").next().unwrap();
    let commands: String = section.split("```").filter_map(|block| block.strip_prefix("sh\n")).collect();
    assert!(!commands.is_empty(), "the section {headings:?} has no commands");
    commands
}
