//! Steal time: the CPU time for which the hypervisor stopped this machine.

use std::thread::sleep;
use std::time::Duration;

use crate::Result;

/// Waits for the warm-up and the measured time to pass, and returns the share of the latter that was stolen.
pub fn share_after(warmup: f64, seconds: f64) -> Result<f64> {
    let [before, after] = [ticks_after(warmup)?, ticks_after(seconds)?];
    Ok(after.stolen.saturating_sub(before.stolen) as f64 / after.all.saturating_sub(before.all).max(1) as f64)
}

struct Ticks {
    all: u64,
    stolen: u64,
}

/// Steal time is the eighth number. The first two include those after it.
fn ticks_after(seconds: f64) -> Result<Ticks> {
    sleep(Duration::from_secs_f64(seconds));
    let stat = std::fs::read_to_string("/proc/stat")?;
    let ticks: Vec<u64> = stat.split_whitespace().skip(1).take(8).map_while(|word| word.parse().ok()).collect();
    Ok(Ticks { all: ticks.iter().sum(), stolen: *ticks.get(7).ok_or("/proc/stat has no steal time")? })
}
