//! The control port of a running dev cluster: one JSON request and one JSON response for each connection.
//!
//! The port is on loopback. Its address and a random secret are in `DIR/control.json`, which only its owner can read,
//! and a request without that secret is dropped. A Unix socket is not used, because it would limit the length of the
//! directory's path.

use std::io::{Read, Write};
use std::net::{Ipv4Addr, Shutdown, SocketAddr, TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, anyhow};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::table::Row;
use crate::common::exit::Failure;

const CONTROL_FILE_NAME: &str = "control.json";
const MESSAGE_BYTES_MAX: u64 = 1 << 20;
/// Timeout for reading a request. It is short, because the supervisor does nothing else meanwhile.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);
/// Timeout for a process to become ready. All nodes share one machine, on which a thousand shards can take minutes.
pub(super) const READY_TIMEOUT: Duration = Duration::from_secs(300);
/// Timeout for a response; longer than the supervisor waits for a process to start or stop.
const RESPONSE_TIMEOUT: Duration = READY_TIMEOUT.saturating_mul(2);

/// A request to the dev cluster's supervisor. Every variant except `List` names a process.
#[derive(Serialize, Deserialize)]
pub enum Request {
    List,
    Stop(String),
    Kill(String),
    Start(String),
}

type Response = Result<Vec<Row>, String>;

/// The content of the control file.
#[derive(Serialize, Deserialize)]
struct ControlFile {
    address: SocketAddr,
    secret: String,
}

/// The supervisor's end of the control port. Dropping it removes the control file.
pub struct ControlPort {
    listener: TcpListener,
    secret: String,
    file: PathBuf,
}

impl ControlPort {
    /// Starts listening on the development cluster's control port, and writes the control file into the cluster's
    /// directory.
    pub fn open(dir: &Path) -> anyhow::Result<ControlPort> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
        listener.set_nonblocking(true)?;
        let contact =
            ControlFile { address: listener.local_addr()?, secret: format!("{:032x}", rand::random::<u128>()) };
        let file = dir.join(CONTROL_FILE_NAME);
        // The temporary file is private to its owner, because `tempfile` creates it with mode 0600.
        let mut temporary = tempfile::NamedTempFile::new_in(dir)?;
        temporary.write_all(&serde_json::to_vec(&contact)?)?;
        temporary.persist(&file).with_context(|| format!("cannot write {}", file.display()))?;
        Ok(ControlPort { listener, secret: contact.secret, file })
    }

    /// If a request is waiting on the dev cluster's control port, answers it with the result of `handle`.
    pub fn answer_pending_request(&self, handle: impl FnOnce(Request) -> anyhow::Result<Vec<Row>>) {
        let Ok((stream, _)) = self.listener.accept() else { return };
        let Ok((secret, request)) = receive::<(String, Request)>(&stream, REQUEST_TIMEOUT) else { return };
        if secret == self.secret {
            let response: Response = handle(request).map_err(|error| format!("{error:#}"));
            // Ignore a failure to send the response: the client may have been interrupted, and the request has taken
            // effect anyway.
            let _ = send(&stream, &response);
        }
    }
}

impl Drop for ControlPort {
    fn drop(&mut self) {
        // Ignore errors: a leftover control file points to a closed port, which clients report as a cluster that is not
        // running.
        let _ = std::fs::remove_file(&self.file);
    }
}

/// Sends a request to the dev cluster that runs in `dir`.
pub fn send_request(dir: &Path, request: Request) -> Result<Vec<Row>, Failure> {
    let (stream, secret) = connect(dir).map_err(|error| {
        Failure::Unreachable(anyhow!("`skein dev cluster` is not running in {} ({error:#})", dir.display()))
    })?;
    send(&stream, &(secret, request))?;
    let response: Response = receive(&stream, RESPONSE_TIMEOUT).context("`skein dev cluster` did not answer")?;
    Ok(response.map_err(|message| anyhow!(message))?)
}

fn connect(dir: &Path) -> anyhow::Result<(TcpStream, String)> {
    let contact: ControlFile =
        serde_json::from_slice(&std::fs::read(dir.join(CONTROL_FILE_NAME)).context(CONTROL_FILE_NAME)?)?;
    Ok((TcpStream::connect_timeout(&contact.address, REQUEST_TIMEOUT)?, contact.secret))
}

fn send(mut stream: &TcpStream, message: &impl Serialize) -> anyhow::Result<()> {
    stream.write_all(&serde_json::to_vec(message)?)?;
    Ok(stream.shutdown(Shutdown::Write)?)
}

fn receive<T: DeserializeOwned>(stream: &TcpStream, timeout: Duration) -> anyhow::Result<T> {
    // On some systems an accepted socket inherits the listener's non-blocking mode.
    stream.set_nonblocking(false)?;
    stream.set_read_timeout(Some(timeout))?;
    let mut message = Vec::new();
    stream.take(MESSAGE_BYTES_MAX).read_to_end(&mut message)?;
    Ok(serde_json::from_slice(&message)?)
}
