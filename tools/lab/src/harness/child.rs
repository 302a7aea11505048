//! Runs a node as a child process. Used by the demo, by benchmarks, and by tests that need to kill a node.

use std::io::{Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::mpsc;
use std::time::{Duration, Instant};

use anyhow::{Context, bail};
use parking_lot::Mutex;
use rustix::process::{Pid, Signal, WaitId, WaitIdOptions, kill_process, waitid};
use tokio::net::TcpSocket;

use super::interrupt::is_interrupted;

/// Timeout for a node to become ready. On an empty directory that takes well under a second; replaying a large journal
/// takes longer.
pub const START_TIMEOUT: Duration = Duration::from_secs(60);
/// Timeout for a node to exit after it is asked to shut down gracefully.
const STOP_TIMEOUT: Duration = Duration::from_secs(30);
/// Interval between polls while waiting for a node to start or exit.
pub const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// A configuration key and its value.
pub type Setting = (&'static str, &'static str);

/// A dev node in its own process group, so that Ctrl-C reaches only the parent. Dropping it kills it.
pub struct ChildNode {
    child: Child,
    _parent_thread: mpsc::Sender<()>,
    /// The node's client address.
    pub listen: SocketAddr,
    /// The node's HTTP address.
    pub http: SocketAddr,
    /// The node's data directory. The node's output goes to a `.log` file next to it.
    pub data_dir: PathBuf,
}

impl ChildNode {
    /// Starts `skein server --dev` with these settings and arguments, without waiting for it to become ready.
    /// Runs this process's own binary unless another is given. On Linux, a node of its own binary ends with this
    /// process, even after `kill -9`. Another binary may be too old for that.
    pub fn spawn_binary(
        binary: Option<&Path>,
        data_dir: &Path,
        listen: SocketAddr,
        http: SocketAddr,
        settings: &[Setting],
        arguments: &[String],
    ) -> anyhow::Result<ChildNode> {
        logstore::io::private::create_dir_all(data_dir)
            .with_context(|| format!("cannot create {}", data_dir.display()))?;
        let exit_with_parent = binary.is_none().then(|| format!("--exit-with-parent={}", std::process::id()));
        let binary = binary.map_or_else(std::env::current_exe, |path| Ok(path.to_owned()))?;
        let mut command = command_without_settings(&binary);
        command
            .args(["server", "--dev", "--data-dir"])
            .arg(data_dir)
            .args(["--listen", &listen.to_string(), "--http", &http.to_string()])
            .args(settings.iter().flat_map(|(key, value)| ["--set".to_owned(), format!("{key}={value}")]))
            .args(exit_with_parent)
            .args(arguments)
            .stdin(Stdio::null())
            .stdout(open_log_file(data_dir)?)
            .stderr(open_log_file(data_dir)?)
            .process_group(0);
        let (child, _parent_thread) =
            spawn_on_own_thread(command).with_context(|| format!("cannot start the server {}", binary.display()))?;
        Ok(ChildNode { child, _parent_thread, listen, http, data_dir: data_dir.to_owned() })
    }

    /// Returns the node's process id.
    pub fn pid(&self) -> u32 {
        self.child.id()
    }

    /// Returns the node's exit status, if it has exited.
    pub fn ended(&mut self) -> std::io::Result<Option<ExitStatus>> {
        self.child.try_wait()
    }

    /// Sends a signal to the node.
    pub fn signal(&self, signal: Signal) -> std::io::Result<()> {
        Ok(kill_process(Pid::from_child(&self.child), signal)?)
    }

    /// Pauses the node with SIGSTOP, and waits until all its threads have stopped. On a busy machine, threads keep
    /// running for milliseconds after the signal.
    pub fn pause(&self) -> std::io::Result<()> {
        self.signal(Signal::STOP)?;
        let changes = WaitIdOptions::STOPPED | WaitIdOptions::EXITED | WaitIdOptions::NOWAIT;
        waitid(WaitId::Pid(Pid::from_child(&self.child)), changes)?;
        Ok(())
    }

    /// Fails if the node has exited.
    pub fn ensure_running(&mut self) -> anyhow::Result<()> {
        match self.ended()? {
            Some(status) => bail!("the process exited unexpectedly with {status}{}", last_log_line(&self.data_dir)),
            None => Ok(()),
        }
    }

    /// Shuts the node down gracefully and waits for it to exit.
    pub fn drain(mut self) -> anyhow::Result<()> {
        self.signal(Signal::TERM)?;
        let deadline = Instant::now() + STOP_TIMEOUT;
        while Instant::now() < deadline {
            if let Some(status) = self.child.try_wait()? {
                if status.success() {
                    return Ok(());
                }
                bail!("the server exited with {status}{}", last_log_line(&self.data_dir));
            }
            std::thread::sleep(POLL_INTERVAL);
        }
        bail!("the server did not exit within {} s of being asked to stop", STOP_TIMEOUT.as_secs())
    }

    /// Waits until the node accepts clients. Fails if it exits first, or if this process is interrupted.
    pub fn wait_until_ready(&mut self) -> anyhow::Result<()> {
        self.wait_until_ready_within(START_TIMEOUT)
    }

    /// Like `wait_until_ready`, with another timeout.
    pub(crate) fn wait_until_ready_within(&mut self, timeout: Duration) -> anyhow::Result<()> {
        let deadline = Instant::now() + timeout;
        while Instant::now() < deadline {
            if is_interrupted() {
                bail!("stopped before the server was ready{}", last_log_line(&self.data_dir));
            }
            if let Some(status) = self.child.try_wait()? {
                bail!("the server exited with {status}{}", last_log_line(&self.data_dir));
            }
            // Also accept a drained node. It has finished starting, but reports "not ready" until an operator returns
            // it to service.
            if get(self.http, "/readyz").is_ok_and(|answer| answer.status == 200 || answer.is_drained()) {
                return Ok(());
            }
            std::thread::sleep(POLL_INTERVAL);
        }
        bail!("the server was not ready within {} s{}", timeout.as_secs(), last_log_line(&self.data_dir))
    }
}

impl Drop for ChildNode {
    fn drop(&mut self) {
        // Ignore errors: the process may have exited already. Reap it either way.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Spawns a process from a thread that lives until the returned sender is dropped. For `--exit-with-parent`, Linux takes
/// the spawning thread to be the parent. A new thread inherits the caller's network namespace.
fn spawn_on_own_thread(mut command: Command) -> anyhow::Result<(Child, mpsc::Sender<()>)> {
    let (report, spawned) = mpsc::channel();
    let (keep_alive, released) = mpsc::channel::<()>();
    std::thread::Builder::new().spawn(move || {
        let _ = report.send(command.spawn());
        // An open log file would keep its disk from being unmounted.
        drop(command);
        let _ = released.recv();
    })?;
    Ok((spawned.recv()??, keep_alive))
}

/// Returns a command that inherits no `SKEIN_*` variable. Those are meant for another node or for client commands.
pub fn command_without_settings(program: &Path) -> Command {
    let mut command = Command::new(program);
    for (name, _) in std::env::vars_os().filter(|(name, _)| is_skein_variable(name)) {
        command.env_remove(name);
    }
    command
}

fn is_skein_variable(name: &std::ffi::OsStr) -> bool {
    name.as_encoded_bytes().starts_with(b"SKEIN_")
}

fn open_log_file(data_dir: &Path) -> anyhow::Result<std::fs::File> {
    let path = data_dir.with_extension("log");
    let file = logstore::io::private::open(std::fs::OpenOptions::new().create(true).append(true), &path);
    file.with_context(|| format!("cannot write {}", path.display()))
}

/// Returns the last line of a node's log with `: ` in front, for appending to an error message. Empty if the log has no
/// lines.
pub fn last_log_line(data_dir: &Path) -> String {
    let log = std::fs::read_to_string(data_dir.with_extension("log")).unwrap_or_default();
    log.lines().last().map_or(String::new(), |line| format!(": {line}"))
}

/// Reserves a loopback port for a node: `wanted` if it is free, otherwise any other.
///
/// The port stays bound, without listening, for the life of this process. The OS therefore never assigns it as an
/// ephemeral port, even before the node starts or while it is down, but the node can still bind it by number.
pub fn free_port(wanted: Option<u16>) -> std::io::Result<SocketAddr> {
    static RESERVED_PORT_SOCKETS: Mutex<Vec<TcpSocket>> = Mutex::new(Vec::new());
    let socket = TcpSocket::new_v4()?;
    socket.set_reuseaddr(true)?;
    let bind = |port| socket.bind((Ipv4Addr::LOCALHOST, port).into());
    bind(wanted.unwrap_or(0)).or_else(|_| bind(0))?;
    let address = socket.local_addr()?;
    RESERVED_PORT_SOCKETS.lock().push(socket);
    Ok(address)
}

/// An HTTP response.
pub struct HttpResponse {
    /// The status code.
    pub status: u16,
    /// The body.
    pub body: String,
}

/// Maximum response size.
const HTTP_RESPONSE_BYTES_MAX: u64 = 4 << 20;

/// Sends a GET request to a node's HTTP port.
pub fn get(http: SocketAddr, path: &str) -> anyhow::Result<HttpResponse> {
    exchange(http, &format!("GET {path} HTTP/1.1\r\nHost: {http}\r\nConnection: close\r\n\r\n"))
}

/// Sends a PUT request with a plain text to a node's HTTP port.
pub fn put(http: SocketAddr, path: &str, text: &str) -> anyhow::Result<HttpResponse> {
    let headers = format!("Connection: close\r\nContent-Type: text/plain\r\nContent-Length: {}", text.len());
    exchange(http, &format!("PUT {path} HTTP/1.1\r\nHost: {http}\r\n{headers}\r\n\r\n{text}"))
}

fn exchange(http: SocketAddr, request: &str) -> anyhow::Result<HttpResponse> {
    let mut stream = TcpStream::connect_timeout(&http, Duration::from_secs(2))?;
    stream.set_read_timeout(Some(Duration::from_secs(5)))?;
    stream.set_write_timeout(Some(Duration::from_secs(5)))?;
    stream.write_all(request.as_bytes())?;
    let mut answer = String::new();
    stream.take(HTTP_RESPONSE_BYTES_MAX).read_to_string(&mut answer)?;
    let (head, body) = answer.split_once("\r\n\r\n").context("the node's reply is not a complete HTTP response")?;
    let status = head
        .split(' ')
        .nth(1)
        .and_then(|status| status.parse().ok())
        .context("the node's HTTP response has no valid status code")?;
    Ok(HttpResponse { status, body: body.to_owned() })
}

impl HttpResponse {
    /// Whether this `/readyz` response says that the node is drained, meaning that it leads no shards and serves no
    /// clients.
    pub fn is_drained(&self) -> bool {
        serde_json::from_str::<serde_json::Value>(&self.body).is_ok_and(|report| report["state"] == "drained")
    }
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;
    use std::net::TcpListener;

    use super::*;

    #[test]
    fn free_port_never_returns_the_same_port_twice() {
        let ports: HashSet<SocketAddr> = (0..400).map(|_| free_port(None).unwrap()).collect();
        assert_eq!(ports.len(), 400);
    }

    #[test]
    fn a_reserved_port_can_be_bound_and_is_then_not_offered_again() {
        let address = free_port(None).unwrap();
        assert!(TcpStream::connect(address).is_err(), "nobody is there yet");
        let _node = TcpListener::bind(address).unwrap();
        assert_ne!(free_port(Some(address.port())).unwrap(), address);
    }
}
