//! Per-thread CPU time of processes, read from /proc.

use std::collections::BTreeMap;

/// CPU seconds a process has used, by thread name.
#[derive(Clone, Debug, Default)]
pub struct CpuSecondsByThread(BTreeMap<String, f64>);

impl CpuSecondsByThread {
    /// Reads the CPU time of each thread of a process. The result is empty if the system does not provide the data.
    pub fn of(pid: u32) -> CpuSecondsByThread {
        let mut seconds = BTreeMap::new();
        let Ok(tasks) = std::fs::read_dir(format!("/proc/{pid}/task")) else { return CpuSecondsByThread::default() };
        for task in tasks.flatten() {
            let read = |file: &str| std::fs::read_to_string(task.path().join(file)).unwrap_or_default();
            // The first number in `schedstat` is the time spent running on a CPU, in nanoseconds.
            let on_cpu = read("schedstat").split(' ').next().and_then(|ns| ns.parse::<f64>().ok());
            let used = on_cpu.map_or_else(|| parse_cpu_seconds(&read("stat")), |ns| ns / 1e9);
            *seconds.entry(thread_name_prefix(read("comm").trim())).or_insert(0.0) += used;
        }
        CpuSecondsByThread(seconds)
    }

    /// Reads the CPU time of several processes, and sums it for each thread name.
    pub fn of_all(pids: &[u32]) -> CpuSecondsByThread {
        let mut all = BTreeMap::new();
        for (name, seconds) in pids.iter().flat_map(|pid| CpuSecondsByThread::of(*pid).0) {
            *all.entry(name).or_insert(0.0) += seconds;
        }
        CpuSecondsByThread(all)
    }

    /// Returns the CPU time used since the earlier sample `before`.
    pub fn since(&self, before: &CpuSecondsByThread) -> CpuSecondsByThread {
        let used = |(name, after): (&String, &f64)| (name.clone(), after - before.0.get(name).copied().unwrap_or(0.0));
        CpuSecondsByThread(self.0.iter().map(used).collect())
    }

    /// Returns the CPU seconds of all threads together.
    pub fn seconds(&self) -> f64 {
        self.0.values().sum()
    }

    /// Returns the CPU time per message, in microseconds, for each kind of thread. `count` is the number of messages.
    pub fn micros_per_message(&self, count: u64) -> BTreeMap<String, f64> {
        let each = |seconds: f64| if count == 0 { 0.0 } else { seconds * 1e6 / count as f64 };
        self.0
            .iter()
            .filter(|(_, seconds)| **seconds > 0.0)
            .map(|(name, &seconds)| (name.clone(), each(seconds)))
            .collect()
    }
}

/// Returns the CPU seconds that a process has used, including its threads that have exited. The resolution is one clock
/// tick, usually 10 ms.
pub fn process_cpu_seconds(pid: u32) -> f64 {
    parse_cpu_seconds(&std::fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default())
}

/// A sample of CPU steal time: the total ticks of all CPUs since boot, and the ticks that the hypervisor withheld.
#[derive(Clone, Copy, Debug)]
pub struct StealTime {
    all: u64,
    stolen: u64,
}

impl StealTime {
    /// Reads the current steal time. The counters are zero if the system does not provide the data.
    pub fn now() -> StealTime {
        StealTime::parse(&std::fs::read_to_string("/proc/stat").unwrap_or_default())
    }

    /// Returns the fraction of CPU time, from 0 to 1, that the hypervisor withheld since `before`. Steal time occurs as
    /// long stalls, so above 0.01 it determines p99 latency.
    pub fn share_since(self, before: StealTime) -> f64 {
        self.stolen.saturating_sub(before.stolen) as f64 / self.all.saturating_sub(before.all).max(1) as f64
    }

    /// Parses `/proc/stat`. Steal time is the eighth number. The numbers after it are ignored, because the first two
    /// already include them (see `proc_stat(5)`).
    fn parse(stat: &str) -> StealTime {
        let ticks: Vec<u64> = stat.split_whitespace().skip(1).take(8).filter_map(|ticks| ticks.parse().ok()).collect();
        StealTime { all: ticks.iter().sum(), stolen: ticks.get(7).copied().unwrap_or(0) }
    }
}

/// Returns the CPU seconds in a `/proc` `stat` line, whose fields 14 and 15 are user and system time in ticks.
fn parse_cpu_seconds(stat: &str) -> f64 {
    // The second field of the `stat` file is the thread's name, which may contain spaces. It ends at the last closing
    // parenthesis.
    let Some((_, rest)) = stat.rsplit_once(')') else { return 0.0 };
    let ticks: f64 = rest.split_whitespace().skip(11).take(2).filter_map(|field| field.parse::<f64>().ok()).sum();
    ticks / rustix::param::clock_ticks_per_second() as f64
}

/// Strips the trailing number from a thread name, to group threads of one kind.
fn thread_name_prefix(name: &str) -> String {
    name.trim_end_matches(|c: char| c.is_ascii_digit()).trim_end_matches(['-', '_', ' ']).to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn steal_time_is_a_share_of_all_time_and_zero_if_unreported() {
        let before = StealTime::parse("cpu  10 0 10 70 0 0 0 10 99 99\ncpu0 1");
        assert_eq!(StealTime::parse("cpu  60 0 30 95 0 0 0 15 500 500\ncpu0 1").share_since(before), 0.05);
        assert_eq!(StealTime::parse("").share_since(StealTime::parse("")), 0.0);
    }

    #[test]
    fn a_busy_thread_is_counted_under_its_name_prefix() {
        let before = CpuSecondsByThread::of(std::process::id());
        let (stop, stopped) = std::sync::mpsc::channel::<()>();
        let busy = std::thread::Builder::new().name("busy-7".into()).spawn(move || {
            let begun = std::time::Instant::now();
            while begun.elapsed() < std::time::Duration::from_millis(60) {}
            stopped.recv()
        });
        std::thread::sleep(std::time::Duration::from_millis(150));
        let used = CpuSecondsByThread::of(std::process::id()).since(&before);
        stop.send(()).unwrap();
        busy.unwrap().join().unwrap().unwrap();
        assert!(used.0["busy"] > 0.0, "{used:?}");
        assert!(used.seconds() >= used.0["busy"]);
    }

    #[test]
    fn thread_names_and_cpu_ticks_are_parsed_in_the_kernel_format() {
        assert_eq!(
            [thread_name_prefix("worker-12"), thread_name_prefix("journal"), thread_name_prefix("7")],
            ["worker", "journal", ""]
        );
        let stat = "7 (a (b) c) S 1 7 7 0 -1 4194304 1 0 0 0 100 50 0 0 20 0";
        let hz = rustix::param::clock_ticks_per_second() as f64;
        assert_eq!(parse_cpu_seconds(stat), 150.0 / hz);
        assert_eq!(parse_cpu_seconds("nonsense"), 0.0);
    }
}
