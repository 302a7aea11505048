//! The timeline of a run: the warm-up, then the measurement window. Times are nanoseconds since the start.

use std::time::Instant;

use crate::options::Options;

const NS_PER_S: u64 = 1_000_000_000;

#[derive(Clone, Copy)]
pub struct Schedule {
    start: Instant,
    window_start_ns: u64,
    pub end_ns: u64,
    /// `None` in a closed loop.
    pub pace: Option<Pace>,
}

impl Schedule {
    pub fn starting_now(options: &Options) -> Schedule {
        let to_ns = |seconds: f64| (seconds * NS_PER_S as f64) as u64;
        Schedule {
            start: Instant::now(),
            window_start_ns: to_ns(options.warmup),
            end_ns: to_ns(options.warmup + options.seconds),
            pace: options.rate.map(|rate| Pace { rate }),
        }
    }

    pub fn now_ns(&self) -> u64 {
        self.start.elapsed().as_nanos() as u64
    }

    pub fn is_in_window(&self, time_ns: u64) -> bool {
        (self.window_start_ns..self.end_ns).contains(&time_ns)
    }
}

/// The due times of an open loop. They are evenly spaced, however fast the server answers.
#[derive(Clone, Copy)]
pub struct Pace {
    rate: u64,
}

impl Pace {
    /// The due time of a message, which is numbered among the messages of all senders.
    pub fn due_ns(self, message: u64) -> u64 {
        message * NS_PER_S / self.rate
    }
}
