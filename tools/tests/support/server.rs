//! A server process and its log.
//!
//! Invariant: the log is always drained, so a server never blocks on it. Each wait continues where the last one ended.

use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};
use std::sync::Mutex;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Instant;

use rustix::process::Signal;
use skein_test_support::TIMEOUT;

use crate::support::process::{KillOnDrop, send_signal, wait_for_exit_code};

/// The label of the last item in every startup message.
const END_OF_START_MESSAGE: &str = "  next        ";

/// A server process. Dropping it kills the process.
pub struct Server {
    process: KillOnDrop,
    /// The mutex lets the threads of a test share the server.
    lines: Mutex<mpsc::Receiver<String>>,
}

impl Server {
    /// Starts a server, and waits until it is ready.
    pub fn start(command: Command) -> Server {
        let server = Server::spawn(command);
        server.wait_until_ready();
        server
    }

    /// Starts a server without waiting for it.
    pub fn spawn(mut command: Command) -> Server {
        let mut process = command.env_remove("SKEIN_SERVER").stderr(Stdio::piped()).spawn().unwrap();
        let (log, pid) = (BufReader::new(process.stderr.take().unwrap()), process.id());
        let (sender, lines) = mpsc::channel();
        std::thread::spawn(move || {
            for line in log.lines().map_while(Result::ok) {
                eprintln!("server {pid}: {line}");
                // Ignore the error: the test may have stopped reading the server's log.
                let _ = sender.send(line);
            }
        });
        Server { process: KillOnDrop(process), lines: Mutex::new(lines) }
    }

    /// Waits for the startup message, and returns the log up to its first suggested command.
    pub fn wait_until_ready(&self) -> String {
        self.lines_until(END_OF_START_MESSAGE).join("\n")
    }

    /// Like `wait_until_ready`, but returns the log as an error if the server exits instead.
    pub fn try_wait_until_ready(&self) -> Result<(), String> {
        self.try_lines_until(END_OF_START_MESSAGE).map(drop)
    }

    /// Returns the next line of the log that contains `words`.
    pub fn wait_for_line(&self, words: &str) -> String {
        self.lines_until(words).pop().unwrap()
    }

    /// Returns the next lines of the log, up to and including the first that contains `words`.
    pub fn lines_until(&self, words: &str) -> Vec<String> {
        self.try_lines_until(words).unwrap_or_else(|_| panic!("the server exited without logging {words:?}"))
    }

    pub fn pid(&self) -> u32 {
        self.process.0.id()
    }

    pub fn signal(&self, signal: Signal) {
        send_signal(self.pid(), signal);
    }

    /// Sends SIGTERM, which makes the server drain and exit.
    pub fn terminate(&self) {
        self.signal(Signal::TERM);
    }

    /// Sends SIGHUP.
    pub fn hang_up(&self) {
        self.signal(Signal::HUP);
    }

    pub fn is_running(&mut self) -> bool {
        self.process.0.try_wait().unwrap().is_none()
    }

    /// Waits until the process ends by itself, and returns its exit code.
    pub fn wait_for_exit(mut self) -> Option<i32> {
        wait_for_exit_code(&mut self.process.0)
    }

    /// Sends SIGTERM, and checks that the server exits with 0.
    pub fn stop(self) {
        self.terminate();
        assert_eq!(self.wait_for_exit(), Some(0));
    }

    /// Kills the server, and returns the rest of its log.
    pub fn kill(self) -> Vec<String> {
        drop(self.process);
        self.lines.into_inner().unwrap().into_iter().collect()
    }

    fn try_lines_until(&self, words: &str) -> Result<Vec<String>, String> {
        let (log, deadline) = (self.lines.lock().unwrap(), Instant::now() + TIMEOUT);
        let mut lines: Vec<String> = Vec::new();
        while !lines.last().is_some_and(|line| line.contains(words)) {
            match log.recv_timeout(deadline.saturating_duration_since(Instant::now())) {
                Ok(line) => lines.push(line),
                Err(RecvTimeoutError::Disconnected) => return Err(lines.join("\n")),
                Err(RecvTimeoutError::Timeout) => panic!("timed out waiting for the server to log {words:?}"),
            }
        }
        Ok(lines)
    }
}
