//! Per-thread CPU time of processes, read from /proc.

use std::collections::BTreeMap;
use std::path::Path;

/// The CPU time of each running thread, by thread id.
#[derive(Clone, Debug, Default)]
pub struct CpuSecondsByThread(BTreeMap<u32, ThreadCpu>);

#[derive(Clone, Debug)]
struct ThreadCpu {
    /// The thread's name without its number.
    kind: String,
    seconds: f64,
}

impl CpuSecondsByThread {
    /// Reads the CPU time of each thread of a process. The result is empty if the system does not provide the data.
    pub fn of(pid: u32) -> CpuSecondsByThread {
        let Ok(tasks) = std::fs::read_dir(format!("/proc/{pid}/task")) else { return CpuSecondsByThread::default() };
        CpuSecondsByThread(tasks.flatten().filter_map(|task| read_thread(&task.path())).collect())
    }

    /// Reads the CPU time of each thread of several processes.
    pub fn of_all(pids: &[u32]) -> CpuSecondsByThread {
        CpuSecondsByThread(pids.iter().flat_map(|pid| CpuSecondsByThread::of(*pid).0).collect())
    }

    /// Returns the CPU time used since the earlier sample `before`. Threads that have exited since then are left out.
    pub fn since(&self, before: &CpuSecondsByThread) -> CpuSecondsByThread {
        let mut used = self.clone();
        for (id, thread) in &mut used.0 {
            thread.seconds = (thread.seconds - before.0.get(id).map_or(0.0, |before| before.seconds)).max(0.0);
        }
        used
    }

    /// Returns the CPU seconds of all threads together.
    pub fn seconds(&self) -> f64 {
        self.0.values().map(|thread| thread.seconds).sum()
    }

    /// Returns the CPU time per message, in microseconds, for each kind of thread. `count` is the number of messages.
    pub fn micros_per_message(&self, count: u64) -> BTreeMap<String, f64> {
        let each = |seconds: f64| if count == 0 { 0.0 } else { seconds * 1e6 / count as f64 };
        let mut by_kind = BTreeMap::new();
        for thread in self.0.values().filter(|thread| thread.seconds > 0.0) {
            *by_kind.entry(thread.kind.clone()).or_insert(0.0) += each(thread.seconds);
        }
        by_kind
    }
}

/// Reads a thread's id and CPU time from its directory in /proc. `None` if the thread has just exited.
fn read_thread(dir: &Path) -> Option<(u32, ThreadCpu)> {
    let read = |file: &str| std::fs::read_to_string(dir.join(file)).ok();
    // The first number in `schedstat` is the time spent running on a CPU, in nanoseconds.
    let on_cpu = read("schedstat").and_then(|text| text.split(' ').next()?.parse::<f64>().ok());
    let seconds = on_cpu.map(|ns| ns / 1e9).or_else(|| read("stat").map(|stat| parse_cpu_seconds(&stat)))?;
    let id = dir.file_name()?.to_str()?.parse().ok()?;
    Some((id, ThreadCpu { kind: thread_name_prefix(read("comm")?.trim()), seconds }))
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
        let busy = std::thread::Builder::new()
            .name("busy-7".into())
            .spawn(move || while stopped.try_recv() == Err(std::sync::mpsc::TryRecvError::Empty) {});
        let used = skein_test_support::wait_for_blocking("CPU time of the busy thread", || {
            let used = CpuSecondsByThread::of(std::process::id()).since(&before);
            (used.micros_per_message(1).get("busy") > Some(&0.0)).then_some(used)
        });
        stop.send(()).unwrap();
        busy.unwrap().join().unwrap();
        let busy_micros = used.micros_per_message(1)["busy"];
        assert!(used.seconds() * 1e6 >= busy_micros);
    }

    #[test]
    fn a_thread_that_exits_between_samples_does_not_cancel_the_time_of_others() {
        let sample = |threads: &[(u32, f64)]| {
            let thread = |&(id, seconds): &(u32, f64)| (id, ThreadCpu { kind: "worker".into(), seconds });
            CpuSecondsByThread(threads.iter().map(thread).collect())
        };
        let used = sample(&[(1, 1.5), (3, 0.25)]).since(&sample(&[(1, 1.0), (2, 9.0)]));
        assert_eq!(used.seconds(), 0.75);
        assert_eq!(used.micros_per_message(1000), BTreeMap::from([("worker".to_owned(), 750.0)]));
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
