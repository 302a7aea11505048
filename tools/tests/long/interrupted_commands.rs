//! A command that runs nodes takes them with it, however and whenever it ends.

use std::process::Stdio;

use rustix::process::{Pid, Signal, kill_process};
use skein_test_support::wait_for_blocking;

use crate::support::binary::skein_binary;
use crate::support::process::{KillOnDrop, send_signal, wait_for_exit_code};
use crate::support::test_node::unconfigured;

const TORTURE: &[&str] = &["torture", "--nodes=3", "--shards=1"];
const BENCH: &[&str] = &["bench", "send", "--nodes=3", "--shards=1"];

#[test]
fn an_interrupt_while_nodes_start_leaves_no_process_and_no_file() {
    for (args, signal) in [(TORTURE, Signal::TERM), (BENCH, Signal::INT)] {
        let mut run = Run::with_a_stuck_node(args);
        assert_eq!(run.end_with(signal), Some(130), "{args:?}");
        assert_eq!(run.nodes(), [], "{args:?}");
        assert_eq!(run.dir.path().read_dir().unwrap().count(), 0, "{args:?}");
    }
}

#[test]
fn nodes_end_with_a_command_that_is_killed() {
    for args in [TORTURE, BENCH] {
        let mut run = Run::start(args);
        assert_eq!(run.end_with(Signal::KILL), None, "{args:?}");
        wait_for_blocking(format!("the nodes of {args:?} to end"), || run.nodes().is_empty());
    }
}

/// A command with a temporary directory of its own.
struct Run {
    command: KillOnDrop,
    dir: tempfile::TempDir,
}

impl Run {
    /// Returns once the command has spawned its three nodes.
    fn start(args: &[&str]) -> Run {
        let dir = tempfile::tempdir().unwrap();
        let command = unconfigured(skein_binary()).args(args).env("TMPDIR", dir.path()).stdout(Stdio::null()).spawn();
        let run = Run { command: KillOnDrop(command.unwrap()), dir };
        wait_for_blocking(format!("the nodes of {args:?} to be spawned"), || run.nodes().len() == 3);
        run
    }

    fn with_a_stuck_node(args: &[&str]) -> Run {
        let run = Run::start(args);
        kill_process(run.nodes()[2], Signal::STOP).unwrap();
        run
    }

    fn end_with(&mut self, signal: Signal) -> Option<i32> {
        send_signal(self.command.0.id(), signal);
        wait_for_exit_code(&mut self.command.0)
    }

    /// The live processes whose arguments name the directory.
    fn nodes(&self) -> Vec<Pid> {
        let node = |entry: std::fs::DirEntry| {
            let pid = Pid::from_raw(entry.file_name().to_str()?.parse().ok()?)?;
            let arguments = std::fs::read_to_string(entry.path().join("cmdline")).ok()?;
            arguments.contains(self.dir.path().to_str()?).then_some(pid)
        };
        std::fs::read_dir("/proc").unwrap().flatten().filter_map(node).collect()
    }
}

impl Drop for Run {
    fn drop(&mut self) {
        for node in self.nodes() {
            let _ = kill_process(node, Signal::KILL);
        }
    }
}
