//! Runs `skein` in a pseudo-terminal, which `script` from util-linux provides, and emulates the terminal's screen.

use std::io::{Read, Write};
use std::num::NonZeroU16;
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{self, Receiver, TryRecvError};

use rustix::process::Signal;
use skein_test_support::wait_for_blocking;

use crate::support::binary::skein_binary;
use crate::support::process::send_signal;
use crate::support::test_node::{TestNode, unconfigured};

/// A terminal of 80 columns and 24 rows in which `skein` runs.
pub struct TestTerminal {
    script: Child,
    /// The file to which the process id of `skein` is written.
    pid_file: tempfile::NamedTempFile,
    reads: Receiver<Vec<u8>>,
    emulator: vt100::Parser,
    /// Everything that has been written to the terminal.
    output: Vec<u8>,
}

impl TestTerminal {
    /// Runs `skein` with these arguments, which a shell splits. Afterwards, the terminal shows the exit code and
    /// whether the terminal's settings were restored.
    pub fn run(node: &TestNode, arguments: &str) -> TestTerminal {
        let pid_file = tempfile::NamedTempFile::new().unwrap();
        let shell_script = format!(
            r#"trap : INT; stty cols 80 rows 24; before=$(stty -g)
            sh -c 'echo $$ > "$PID_FILE"; exec "$BINARY" {arguments}'; code=$?
            [ "$(stty -g)" = "$before" ] && settings=restored || settings=changed
            echo "exit $code, settings $settings""#
        );
        let mut command = unconfigured("script");
        command.args(["--quiet", "--command", &shell_script, "/dev/null"]);
        command.env("BINARY", skein_binary()).env("PID_FILE", pid_file.path());
        command.env("XDG_CONFIG_HOME", node.path("config")).env("SKEIN_SERVER", &node.listen);
        command.env("SHELL", "/bin/sh").env("TERM", "xterm-256color");
        let mut script = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        let mut stdout = script.stdout.take().unwrap();
        let (sender, reads) = mpsc::channel();
        std::thread::spawn(move || {
            let mut bytes = [0; 8192];
            while let Ok(length @ 1..) = stdout.read(&mut bytes)
                && sender.send(bytes[..length].to_vec()).is_ok()
            {}
        });
        let emulator = vt100::Parser::new(NonZeroU16::new(24).unwrap(), NonZeroU16::new(80).unwrap(), 0);
        TestTerminal { script, pid_file, reads, emulator, output: Vec::new() }
    }

    /// Sends the bytes of some keys.
    pub fn press(&mut self, keys: &str) {
        self.script.stdin.as_mut().unwrap().write_all(keys.as_bytes()).unwrap();
    }

    /// Waits until the screen shows all of `texts`.
    #[track_caller]
    pub fn wait_for(&mut self, texts: &[&str]) {
        self.wait_until(&format!("{texts:?}"), |screen| texts.iter().all(|text| screen.contains(*text)));
    }

    /// Waits until the screen no longer shows `text`.
    #[track_caller]
    pub fn wait_until_gone(&mut self, text: &str) {
        self.wait_until(&format!("{text:?} to vanish"), |screen| !screen.contains(text));
    }

    /// Waits until the screen's text meets a condition.
    #[track_caller]
    pub fn wait_until(&mut self, description: &str, is_met: impl Fn(&str) -> bool) {
        wait_for_blocking(description, || {
            while !is_met(&self.screen()) {
                match self.read_output() {
                    Ok(()) => {}
                    Err(TryRecvError::Empty) => return Err(self.screen()),
                    Err(TryRecvError::Disconnected) => panic!("exited before {description}:\n{}", self.screen()),
                }
            }
            Ok(())
        });
    }

    /// Waits until `skein` has exited with code 0, and checks that it has left the terminal as it found it.
    #[track_caller]
    pub fn wait_for_clean_exit(&mut self) {
        self.wait_for(&["exit 0, settings restored"]);
        let screen = self.emulator.screen();
        assert!(!screen.alternate_screen() && !screen.hide_cursor() && !screen.bracketed_paste());
        assert_eq!(screen.mouse_protocol_mode(), vt100::MouseProtocolMode::None);
    }

    /// Returns the screen's text.
    pub fn screen(&self) -> String {
        self.emulator.screen().contents()
    }

    /// Whether these bytes were ever written to the terminal.
    pub fn has_received(&self, text: &str) -> bool {
        String::from_utf8_lossy(&self.output).contains(text)
    }

    /// Changes the terminal's size.
    pub fn resize(&mut self, columns: u16, rows: u16) {
        self.emulator.set_size(NonZeroU16::new(rows).unwrap(), NonZeroU16::new(columns).unwrap());
        let device = format!("/proc/{}/fd/0", self.pid());
        let size = ["cols".to_owned(), columns.to_string(), "rows".to_owned(), rows.to_string()];
        assert!(Command::new("stty").args(["-F", &device]).args(size).status().unwrap().success());
    }

    /// Sends a signal, such as `KILL`, to `skein`.
    pub fn signal(&self, signal: Signal) {
        send_signal(self.pid().parse().unwrap(), signal);
    }

    fn pid(&self) -> String {
        std::fs::read_to_string(self.pid_file.path()).unwrap().trim().to_owned()
    }

    fn read_output(&mut self) -> Result<(), TryRecvError> {
        let bytes = self.reads.try_recv()?;
        self.emulator.process(&bytes);
        self.output.extend(bytes);
        Ok(())
    }
}

impl Drop for TestTerminal {
    /// Closes the terminal, which ends `skein` with SIGHUP.
    fn drop(&mut self) {
        let _ = self.script.kill();
        let _ = self.script.wait();
    }
}
