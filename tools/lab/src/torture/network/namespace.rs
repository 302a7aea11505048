//! One network namespace.
//!
//! A namespace exists as long as a handle, process or socket refers to it. Its name is removed right after creation, so
//! even a run that crashes leaves no namespace behind.

use std::fs::File;
use std::io::Write;
use std::os::fd::AsRawFd;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context, anyhow, bail, ensure};

/// The directory in which `ip` stores named network namespaces.
const NAMED_NAMESPACES_DIR: &str = "/run/netns";

/// A handle that keeps the namespace alive.
pub struct Namespace(File);

impl Namespace {
    /// Creates an empty network namespace. `number` must be unique among the namespaces that this process creates.
    pub fn create(number: u16) -> anyhow::Result<Namespace> {
        ensure!(cfg!(target_os = "linux"), "network namespaces need Linux");
        let name = format!("skein-torture-{}-{number}", std::process::id());
        run_tool("ip", &["netns", "add", &name], "")?;
        let held = File::open(Path::new(NAMED_NAMESPACES_DIR).join(&name));
        run_tool("ip", &["netns", "delete", &name], "")?;
        Ok(Namespace(held.with_context(|| format!("cannot open network namespace {name}"))?))
    }

    /// Returns a path by which other processes can open the namespace.
    pub fn path(&self) -> PathBuf {
        PathBuf::from(format!("/proc/{}/fd/{}", std::process::id(), self.0.as_raw_fd()))
    }

    /// Runs `act` on a new thread inside the namespace. Sockets and processes created there stay in it.
    pub fn inside<T: Send>(&self, act: impl FnOnce() -> anyhow::Result<T> + Send) -> anyhow::Result<T> {
        let acts = || enter_namespace(&self.0).context("cannot enter a network namespace").and_then(|()| act());
        let acted = std::thread::scope(|scope| scope.spawn(acts).join());
        acted.map_err(|_| anyhow!("a thread in a network namespace panicked"))?
    }

    /// Runs `ip` commands in the namespace.
    pub fn ip(&self, lines: &str) -> anyhow::Result<()> {
        self.inside(|| run_tool("ip", &["-batch", "-"], lines))
    }

    /// Applies `nft` commands atomically in the namespace.
    pub fn nft(&self, lines: &str) -> anyhow::Result<()> {
        self.inside(|| run_tool("nft", &["-f", "-"], lines))
    }
}

/// Moves the calling thread into a namespace.
#[cfg(target_os = "linux")]
fn enter_namespace(namespace: &File) -> std::io::Result<()> {
    use std::os::fd::AsFd;

    use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};

    Ok(move_into_link_name_space(namespace.as_fd(), Some(LinkNameSpaceType::Network))?)
}

#[cfg(not(target_os = "linux"))]
fn enter_namespace(_namespace: &File) -> std::io::Result<()> {
    Err(std::io::ErrorKind::Unsupported.into())
}

/// Runs a tool with `lines` on its stdin.
fn run_tool(tool: &str, arguments: &[&str], lines: &str) -> anyhow::Result<()> {
    let mut command = Command::new(tool);
    command.args(arguments).stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::piped());
    let mut child = command.spawn().with_context(|| format!("cannot run {tool}"))?;
    // Ignore write errors: a tool that exits without reading reports its own error.
    let _ = child.stdin.take().map(|mut stdin| stdin.write_all(lines.as_bytes()));
    let output = child.wait_with_output()?;
    if !output.status.success() {
        bail!("{tool} exited with {}: {}", output.status, String::from_utf8_lossy(&output.stderr).trim());
    }
    Ok(())
}
