//! A helper process that runs part of a benchmark. It reads a plan and commands from stdin and replies on stdout, one
//! JSON value per line.
//!
//! Invariant: a helper process exits when its parent does.

use std::io::{BufRead, BufReader, Write};
use std::process::{Child, ChildStdin, Command, Stdio};
use std::sync::mpsc::{Receiver, channel};
use std::time::Duration;

use anyhow::Context;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::priority;

/// Handle to a helper process that replies with messages of type `S`.
pub struct HelperProcess<S> {
    child: Child,
    orders: ChildStdin,
    replies: Receiver<S>,
}

impl<S: DeserializeOwned + Send + 'static> HelperProcess<S> {
    /// Starts `skein bench COMMAND` as a child process, and writes `plan` (its instructions) to its standard input.
    pub fn start(command: &str, plan: &impl Serialize) -> anyhow::Result<HelperProcess<S>> {
        let mut child = Command::new(std::env::current_exe()?)
            .arg("bench")
            .args(priority::helper_flag())
            .arg(command)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .context("cannot start the helper process")?;
        let orders = child.stdin.take().context("the helper process has no stdin")?;
        let stdout = child.stdout.take().context("the helper process has no stdout")?;
        let mut helper = HelperProcess { child, orders, replies: lines(BufReader::new(stdout)) };
        helper.send(plan)?;
        Ok(helper)
    }

    /// Returns the helper's process id.
    pub fn pid(&self) -> u32 {
        self.child.id()
    }

    /// Sends the command `what` to the benchmark's helper process.
    pub fn send(&mut self, what: &impl Serialize) -> anyhow::Result<()> {
        writeln!(self.orders, "{}", serde_json::to_string(what)?)
            .context("cannot send a command: the helper process has exited")
    }

    /// Waits for the helper's next message.
    pub fn receive(&self, timeout: Duration) -> anyhow::Result<S> {
        self.replies.recv_timeout(timeout).context("the helper process has exited or is not responding")
    }

    /// Returns the next message from the helper process if one has already arrived. Does not wait.
    pub fn try_receive(&self) -> Option<S> {
        self.replies.try_recv().ok()
    }
}

impl<S> Drop for HelperProcess<S> {
    fn drop(&mut self) {
        // Ignore errors: the helper has either exited or is no longer needed.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Called in the helper process: reads the plan from stdin, and returns it with a channel of the commands that follow.
pub fn listen<P: DeserializeOwned, O: DeserializeOwned + Send + 'static>() -> anyhow::Result<(P, Receiver<O>)> {
    let mut plan = String::new();
    std::io::stdin().read_line(&mut plan)?;
    let plan = serde_json::from_str(&plan).context("the helper process did not receive a valid plan on stdin")?;
    Ok((plan, lines(BufReader::new(std::io::stdin()))))
}

/// Sends a message from the helper process to its parent process.
pub fn reply(replies: &impl Serialize) -> anyhow::Result<()> {
    println!("{}", serde_json::to_string(replies)?);
    Ok(())
}

/// Parses JSON lines on a new thread and sends the values to the returned channel. An invalid line closes the channel,
/// as if the writing process had exited.
fn lines<T: DeserializeOwned + Send + 'static>(from: impl BufRead + Send + 'static) -> Receiver<T> {
    let (sender, values) = channel();
    std::thread::spawn(move || {
        for line in from.lines().map_while(Result::ok) {
            let Ok(value) = serde_json::from_str(&line) else { return };
            if sender.send(value).is_err() {
                return;
            }
        }
    });
    values
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_read_line_by_line_until_one_is_invalid() {
        let values = lines::<u32>(&b"1\n2\nx\n3\n"[..]);
        assert_eq!(values.iter().collect::<Vec<_>>(), [1, 2]);
    }
}
