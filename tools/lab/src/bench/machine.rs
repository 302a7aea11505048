//! Microbenchmarks of the machine: system calls, page faults and memory loads.
//!
//! These costs differ tenfold between machines, or from hour to hour on a virtual machine, and every timing result
//! varies with them.

use std::hint::black_box;
use std::time::{Duration, Instant};

use serde::Serialize;

/// Length of the pointer-chasing array; larger than any cache.
const POINTER_CHAIN_LENGTH: usize = 1 << 24;
/// How many times each memory read or system call is repeated when its cost is measured.
const ITERATIONS: u32 = 100_000;
/// Array elements per page.
const ELEMENTS_PER_PAGE: usize = 4096 / size_of::<u32>();

/// The measured cost of basic operations on this machine, each run in isolation, in nanoseconds.
#[derive(Clone, Copy, Debug, Serialize)]
pub struct Machine {
    /// The duration of a trivial system call.
    pub system_call_ns: f64,
    /// The time in nanoseconds that the first access to a newly allocated 4 KiB memory page takes.
    pub fresh_page_ns: f64,
    /// The duration of a memory load whose result is the address of the next load (pointer chasing).
    pub memory_load_ns: f64,
}

impl Machine {
    /// Measures this machine's speed at basic operations. Takes a few tenths of a second.
    pub fn measure() -> Machine {
        let calls = measure_duration(|| {
            (0..ITERATIONS).for_each(|_| {
                black_box(rustix::process::getppid());
            })
        });
        let mut slots = vec![0; POINTER_CHAIN_LENGTH];
        let touches = measure_duration(|| slots.iter_mut().step_by(ELEMENTS_PER_PAGE).for_each(|slot| *slot = 1));
        link_into_cycle(&mut slots);
        let looks = measure_duration(|| {
            black_box((0..ITERATIONS).fold(0, |at, _| slots[at as usize]));
        });
        Machine {
            system_call_ns: nanoseconds_per_operation(calls, ITERATIONS as usize),
            fresh_page_ns: nanoseconds_per_operation(touches, POINTER_CHAIN_LENGTH / ELEMENTS_PER_PAGE),
            memory_load_ns: nanoseconds_per_operation(looks, ITERATIONS as usize),
        }
    }

    /// Formats the results as text.
    pub fn to_text(self) -> String {
        let Machine { system_call_ns: call, fresh_page_ns: page, memory_load_ns: load } = self;
        format!("system call {call:.0} ns, page fault {page:.0} ns, memory load {load:.0} ns")
    }
}

/// Links all elements into a single cycle. A linear congruential generator modulo a power of two has full period if its
/// increment is odd and its multiplier is one more than a multiple of four (Hull and Dobell, 1962).
fn link_into_cycle(slots: &mut [u32]) {
    for (slot, at) in slots.iter_mut().zip(0u32..) {
        *slot = at.wrapping_mul(1_664_525).wrapping_add(1_013_904_223) % POINTER_CHAIN_LENGTH as u32;
    }
}

fn measure_duration(work: impl FnOnce()) -> Duration {
    let begun = Instant::now();
    work();
    begun.elapsed()
}

fn nanoseconds_per_operation(all: Duration, count: usize) -> f64 {
    all.as_nanos() as f64 / count as f64
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_pointer_chain_visits_every_array_element() {
        let mut slots = vec![0; POINTER_CHAIN_LENGTH];
        link_into_cycle(&mut slots);
        let (mut at, mut seen) = (0, 0);
        while seen == 0 || at != 0 {
            (at, seen) = (slots[at as usize], seen + 1);
        }
        assert_eq!(seen, POINTER_CHAIN_LENGTH);
    }
}
