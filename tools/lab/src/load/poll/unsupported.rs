//! A placeholder with the poller's interface, for systems without epoll. Creating a poller always fails there.

use std::io;
use std::os::fd::AsFd;
use std::time::Duration;

/// A stand-in for the poller on unsupported platforms. The type has no values, so its methods can never be called.
pub enum Poller {}

impl Poller {
    /// Always fails.
    pub fn new() -> io::Result<Poller> {
        Err(io::Error::new(io::ErrorKind::Unsupported, "the load generator needs Linux (epoll)"))
    }

    pub fn add(&self, _socket: impl AsFd, _token: usize) -> io::Result<()> {
        match *self {}
    }

    pub fn watch_writing(&self, _socket: impl AsFd, _token: usize, _on: bool) -> io::Result<()> {
        match *self {}
    }

    pub fn wait(&mut self, _timeout: Duration, _each: impl FnMut(usize)) -> io::Result<()> {
        match *self {}
    }
}
