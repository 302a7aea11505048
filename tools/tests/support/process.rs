//! Signals child processes, waits for them, and keeps them from outliving their test.

use std::fmt::Display;
use std::process::Child;
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};
use skein_test_support::{Observation, wait_for_blocking};

/// A command costs tens of milliseconds of CPU time, so at the usual interval one wait would take half a core.
const COMMAND_INTERVAL: Duration = Duration::from_millis(250);

/// A child process that is killed on drop.
pub struct KillOnDrop(pub Child);

impl Drop for KillOnDrop {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Sends a signal to a process that has not been reaped.
#[track_caller]
pub fn send_signal(pid: u32, signal: Signal) {
    kill_process(Pid::from_raw(pid as i32).unwrap(), signal).unwrap();
}

/// Waits until a process exits, and returns its exit code.
#[track_caller]
pub fn wait_for_exit_code(child: &mut Child) -> Option<i32> {
    wait_for_blocking("the process to exit", || child.try_wait().unwrap()).code()
}

/// Like `wait_for_blocking`, for a probe that runs a command. It polls less often, so the awaited state must last.
#[track_caller]
pub fn wait_for_command<O: Observation>(what: impl Display, mut probe: impl FnMut() -> O) -> O::Value {
    let mut pause = Duration::ZERO;
    wait_for_blocking(what, || {
        std::thread::sleep(std::mem::replace(&mut pause, COMMAND_INTERVAL));
        probe()
    })
}
