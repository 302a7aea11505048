//! A standalone gateway under test. It has no state, so the only faults that apply are kill and pause.

use std::net::SocketAddr;
use std::path::PathBuf;

use anyhow::Context;
use rustix::process::Signal;

use super::network::Location;
use crate::harness::child::ChildNode;
use crate::harness::nodes::GatewayChild;

/// A standalone gateway under test. Dropping it kills its process.
pub struct Gateway {
    of: GatewayChild,
    location: Location,
    /// The binary for the gateway's next start, or `None` for the current executable.
    pub binary: Option<PathBuf>,
    /// Extra command-line arguments for the gateway.
    arguments: Vec<String>,
    /// The gateway's process, or `None` while it is down.
    child: Option<ChildNode>,
}

impl Gateway {
    /// Creates the gateway without starting it.
    pub fn new((of, location): (GatewayChild, Location), binary: Option<PathBuf>, arguments: &[String]) -> Gateway {
        Gateway { of, location, binary, arguments: arguments.to_vec(), child: None }
    }

    /// Returns the gateway's client address.
    pub fn listen(&self) -> SocketAddr {
        self.location.listen
    }

    /// Starts the gateway, and waits until it has connected to a node.
    pub fn start(&mut self) -> anyhow::Result<()> {
        self.spawn()?;
        let Some(child) = &mut self.child else { return Ok(()) };
        self.location.inside(|| child.wait_until_ready())
    }

    /// Starts the gateway without waiting for it.
    pub fn spawn(&mut self) -> anyhow::Result<()> {
        let Gateway { of, location, binary, arguments, .. } = &*self;
        self.child = Some(location.inside(|| of.spawn_binary(binary.as_deref(), arguments))?);
        Ok(())
    }

    /// Returns the gateway's network location and HTTP address.
    pub fn http(&self) -> (Location, SocketAddr) {
        (self.location.clone(), self.of.http)
    }

    /// Pauses the gateway with SIGSTOP, and waits until it has stopped.
    pub fn pause(&self) -> anyhow::Result<()> {
        Ok(self.process()?.pause()?)
    }

    /// Resumes the paused gateway with SIGCONT.
    pub fn resume(&self) -> anyhow::Result<()> {
        Ok(self.process()?.signal(Signal::CONT)?)
    }

    fn process(&self) -> anyhow::Result<&ChildNode> {
        self.child.as_ref().context("the gateway is not running")
    }

    /// Stops the gateway with SIGTERM, and waits for it to exit.
    pub fn drain(&mut self) -> anyhow::Result<()> {
        self.child.take().map_or(Ok(()), ChildNode::drain)
    }

    /// Kills the gateway with SIGKILL.
    pub fn kill(&mut self) {
        self.child = None;
    }

    /// Fails if the gateway exited without being killed.
    pub fn ensure_running(&mut self) -> anyhow::Result<()> {
        self.child.as_mut().map_or(Ok(()), ChildNode::ensure_running)
    }
}
