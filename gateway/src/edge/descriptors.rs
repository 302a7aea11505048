//! Keeps file descriptors for storage and peers, however many clients connect.
//!
//! The kernel gives a new socket the lowest free descriptor, so its number says that all lower ones are in use. Sockets
//! are admitted by that number, and nothing has to be counted:
//!
//! ```text
//!   0                                                                                         limit on open files
//!   | client connections, and everything else | HTTP | HTTP, evicting another | storage and peers only |
//!                                             |<------------------------ reserve --------------------->|
//! ```
//!
//! Invariant: a client's socket in the upper half of the reserve is closed at once.

use std::os::fd::AsRawFd;
use std::sync::Once;

use rustix::process::{Resource, getrlimit};

/// The smallest reserve, unless it would be more than half of the limit.
const RESERVE_MIN: u64 = 128;

/// How near the process was to its limit on open files when it accepted a socket.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum DescriptorPressure {
    None,
    /// Client connections are refused. HTTP requests are served, so that health checks and metrics work.
    HttpOnly,
    /// A new HTTP connection takes the place of an older one.
    Evicting,
    /// Every socket is refused.
    Exhausted,
}

impl DescriptorPressure {
    /// Reads the limit each time, so that an operator can raise it while the process runs.
    pub(crate) fn of(socket: &impl AsRawFd) -> DescriptorPressure {
        static WARNING: Once = Once::new();
        let limit = open_files_max();
        let pressure = DescriptorPressure::at(socket.as_raw_fd().unsigned_abs().into(), limit);
        if pressure > DescriptorPressure::None {
            WARNING.call_once(|| {
                tracing::warn!(limit, "few file descriptors are left: refusing clients; raise the limit on open files")
            });
        }
        pressure
    }

    fn at(descriptor: u64, limit: u64) -> DescriptorPressure {
        let reserve = reserved_descriptors(limit);
        match limit.saturating_sub(descriptor) {
            left if left > reserve => DescriptorPressure::None,
            left if left > reserve / 4 * 3 => DescriptorPressure::HttpOnly,
            left if left > reserve / 2 => DescriptorPressure::Evicting,
            _ => DescriptorPressure::Exhausted,
        }
    }
}

/// How many descriptors client connections cannot take, under this limit on open files.
pub fn reserved_descriptors(limit: u64) -> u64 {
    (limit / 16).max(RESERVE_MIN).min(limit / 2)
}

/// How many descriptors clients can take at present.
pub(crate) fn descriptors_for_clients() -> u64 {
    let limit = open_files_max();
    limit - reserved_descriptors(limit)
}

fn open_files_max() -> u64 {
    getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::DescriptorPressure::{Evicting, Exhausted, HttpOnly, None};
    use super::*;

    #[test]
    fn clients_are_refused_before_http_requests() {
        let pressures = [895, 896, 927, 928, 959, 960, 2000].map(|descriptor| DescriptorPressure::at(descriptor, 1024));
        assert_eq!(pressures, [None, HttpOnly, HttpOnly, Evicting, Evicting, Exhausted, Exhausted]);
    }

    #[test]
    fn the_reserve_grows_with_the_limit_and_leaves_half_of_a_small_one() {
        assert_eq!([100, 1024, 1 << 20].map(reserved_descriptors), [50, 128, 65_536]);
    }
}
