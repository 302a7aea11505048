//! The poller for Linux: epoll, with a timerfd for short waits.
//!
//! Polling is level-triggered, so one read per wakeup is enough: unread data causes another wakeup.

use std::io;
use std::mem::MaybeUninit;
use std::os::fd::{AsFd, OwnedFd};
use std::time::Duration;

use rustix::event::epoll::{self, CreateFlags, Event, EventData, EventFlags};
use rustix::time::{
    Itimerspec, TimerfdClockId, TimerfdFlags, TimerfdTimerFlags, Timespec, timerfd_create, timerfd_settime,
};

/// The epoll token reserved for the timerfd. All other tokens are available to the caller.
const TIMER_TOKEN: u64 = u64::MAX;
/// Maximum events per wait.
const EVENTS_PER_WAIT_MAX: usize = 1024;
/// The threshold for choosing a timer. A wait of this length or longer uses epoll's own millisecond timeout. A shorter
/// wait uses the more precise timerfd.
const PRECISE_TIMER_THRESHOLD: Duration = Duration::from_millis(20);

/// Waits for sockets to become ready, using epoll.
pub struct Poller {
    epoll: OwnedFd,
    timer: OwnedFd,
    armed: bool,
}

impl Poller {
    /// Creates a poller with no sockets registered.
    pub fn new() -> io::Result<Poller> {
        let epoll = epoll::create(CreateFlags::CLOEXEC)?;
        let timer = timerfd_create(TimerfdClockId::Monotonic, TimerfdFlags::CLOEXEC | TimerfdFlags::NONBLOCK)?;
        epoll::add(&epoll, &timer, EventData::new_u64(TIMER_TOKEN), EventFlags::IN)?;
        Ok(Poller { epoll, timer, armed: false })
    }

    /// Watches a socket for readability until the socket is closed.
    pub fn add(&self, socket: impl AsFd, token: usize) -> io::Result<()> {
        Ok(epoll::add(&self.epoll, socket, EventData::new_u64(token as u64), EventFlags::IN)?)
    }

    /// Turns polling for writability on or off.
    pub fn watch_writing(&self, socket: impl AsFd, token: usize, on: bool) -> io::Result<()> {
        let flags = if on { EventFlags::IN | EventFlags::OUT } else { EventFlags::IN };
        Ok(epoll::modify(&self.epoll, socket, EventData::new_u64(token as u64), flags)?)
    }

    /// Waits at most `timeout`, then calls `each` with the token of every socket that is ready.
    pub fn wait(&mut self, timeout: Duration, mut each: impl FnMut(usize)) -> io::Result<()> {
        let limit = self.arm_timer(timeout)?;
        let mut room = [const { MaybeUninit::<Event>::uninit() }; EVENTS_PER_WAIT_MAX];
        let events = match epoll::wait(&self.epoll, &mut room, Some(&limit)) {
            Ok((events, _)) => events,
            Err(rustix::io::Errno::INTR) => return Ok(()),
            Err(error) => return Err(error.into()),
        };
        for event in events {
            let data = event.data;
            if data.u64() != TIMER_TOKEN {
                each(data.u64() as usize);
            }
        }
        Ok(())
    }

    /// Arms the timer for a short wait, or disarms it. Returns the timeout for epoll itself.
    fn arm_timer(&mut self, timeout: Duration) -> io::Result<Timespec> {
        let fine = !timeout.is_zero() && timeout < PRECISE_TIMER_THRESHOLD;
        if fine || self.armed {
            let it_value = if fine { timespec(timeout) } else { timespec(Duration::ZERO) };
            let spec = Itimerspec { it_interval: timespec(Duration::ZERO), it_value };
            timerfd_settime(&self.timer, TimerfdTimerFlags::empty(), &spec)?;
            self.armed = fine;
        }
        Ok(timespec(if fine { PRECISE_TIMER_THRESHOLD } else { Duration::from_millis(timeout.as_millis() as u64) }))
    }
}

fn timespec(duration: Duration) -> Timespec {
    Timespec { tv_sec: duration.as_secs() as i64, tv_nsec: i64::from(duration.subsec_nanos()) }
}

#[cfg(test)]
mod tests {
    use std::io::Write;
    use std::net::{TcpListener, TcpStream};

    use skein_test_support::{TIMEOUT, wait_for_blocking};

    use super::*;

    #[test]
    fn a_short_wait_uses_the_timer_and_a_readable_socket_ends_it_early() {
        let mut poller = Poller::new().unwrap();
        // epoll alone would round this wait down to nothing.
        assert_eq!(poller.arm_timer(Duration::from_micros(300)).unwrap(), timespec(PRECISE_TIMER_THRESHOLD));
        poller.wait(Duration::from_micros(300), |_| panic!("nothing is watched")).unwrap();

        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let mut near = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        let (far, _) = listener.accept().unwrap();
        poller.add(&far, 7).unwrap();
        near.write_all(b"x").unwrap();
        let mut ready = Vec::new();
        wait_for_blocking("the socket to be readable", || {
            poller.wait(TIMEOUT, |token| ready.push(token)).unwrap();
            !ready.is_empty()
        });
        assert_eq!(ready, [7]);
    }
}
