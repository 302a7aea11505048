//! Level-triggered epoll, which lets one thread read thousands of sockets.
//!
//! The standard library has no such interface, so this module calls the C library. It has the program's only `unsafe`.

use std::ffi::c_int;
use std::io;
use std::os::fd::{AsFd, AsRawFd, FromRawFd, OwnedFd};

const EPOLL_CTL_ADD: c_int = 1;
const EPOLLIN: u32 = 1;
const EVENTS_MAX: usize = 256;

/// `struct epoll_event`, which Linux packs on x86-64 only.
#[derive(Clone, Copy, Default)]
#[repr(C)]
#[cfg_attr(target_arch = "x86_64", repr(packed))]
struct Event {
    events: u32,
    index: u64,
}

unsafe extern "C" {
    safe fn epoll_create1(flags: c_int) -> c_int;
    fn epoll_ctl(epoll: c_int, operation: c_int, fd: c_int, event: *mut Event) -> c_int;
    fn epoll_wait(epoll: c_int, events: *mut Event, events_max: c_int, timeout_ms: c_int) -> c_int;
}

pub struct Epoll {
    fd: OwnedFd,
    watched: u64,
    ready: [Event; EVENTS_MAX],
}

impl Epoll {
    /// Watches `sockets` for input.
    pub fn watch<'a, S: AsFd + 'a>(sockets: impl IntoIterator<Item = &'a S>) -> io::Result<Epoll> {
        // SAFETY: the descriptor was just opened, and nothing else owns it.
        let fd = unsafe { OwnedFd::from_raw_fd(check(epoll_create1(0))?) };
        let mut epoll = Epoll { fd, watched: 0, ready: [Event::default(); EVENTS_MAX] };
        sockets.into_iter().try_for_each(|socket| epoll.add(socket))?;
        Ok(epoll)
    }

    /// Watches one more socket, which gets the next index, until it is closed.
    pub fn add(&mut self, socket: impl AsFd) -> io::Result<()> {
        let mut event = Event { events: EPOLLIN, index: self.watched };
        // SAFETY: `event` is valid during the call, and the kernel does not keep the pointer.
        check(unsafe { epoll_ctl(self.fd.as_raw_fd(), EPOLL_CTL_ADD, socket.as_fd().as_raw_fd(), &mut event) })?;
        self.watched += 1;
        Ok(())
    }

    /// Waits for input, and returns the indexes of the sockets that have some.
    pub fn wait(&mut self, timeout_ms: c_int) -> io::Result<impl Iterator<Item = usize>> {
        // SAFETY: `ready` has room for the `EVENTS_MAX` events that the kernel may write.
        let status = unsafe { epoll_wait(self.fd.as_raw_fd(), self.ready.as_mut_ptr(), EVENTS_MAX as _, timeout_ms) };
        let count = match check(status) {
            Err(error) if error.kind() == io::ErrorKind::Interrupted => 0,
            count => count? as usize,
        };
        Ok(self.ready[..count].iter().map(|event| event.index as usize))
    }
}

fn check(status: c_int) -> io::Result<c_int> {
    if status < 0 { Err(io::Error::last_os_error()) } else { Ok(status) }
}
