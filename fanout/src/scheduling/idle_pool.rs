//! An idle-priority thread for long-running work that cannot yield.
//!
//! A low thread priority is not enough. The OS scheduler runs a thread for several milliseconds at a time, so if the
//! thread gets 10% of the CPU, 10% of all messages wait that long. A thread in the idle scheduling class gets only
//! 0.3%. On saturated CPUs it makes almost no progress, so the caller waits for it only for a limited time.
//!
//! Even an idle-priority thread is occasionally given a CPU core that other threads need, and keeps it until the next
//! scheduler tick, up to 4 ms later. To shorten that delay, the caller waits on the same core and wakes up often. Each
//! wakeup makes the OS scheduler choose again which thread runs there.
//!
//! Invariant: a job finishes within the `patience` timeout plus its own running time, and is run at most twice.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender, sync_channel};
use std::time::{Duration, Instant};

use thread_priority::{
    NormalThreadSchedulePolicy, ThreadPriority, ThreadSchedulePolicy, set_thread_priority_and_policy, thread_native_id,
};

/// How often the caller wakes up while it waits for the idle-priority thread. This bounds how long other threads can be
/// stuck behind that thread. Each wakeup delays the job by a few microseconds.
const POLL_INTERVAL: Duration = Duration::from_micros(150);

static KEEPS_NORMAL_PRIORITY: AtomicBool = AtomicBool::new(false);

/// Makes the nodes that this process starts from now on hash passwords at normal priority. It is for test programs, in
/// which many nodes saturate the CPUs and would starve each other's logins.
#[doc(hidden)]
pub fn hash_passwords_at_normal_priority() {
    KEEPS_NORMAL_PRIORITY.store(true, Ordering::Relaxed);
}

pub(crate) fn keeps_normal_priority() -> bool {
    KEEPS_NORMAL_PRIORITY.load(Ordering::Relaxed)
}

/// Moves the current thread to the idle scheduling class. If the OS refuses, this logs a warning and the thread keeps
/// its priority.
pub fn run_when_idle() {
    #[cfg(target_os = "linux")]
    let class = NormalThreadSchedulePolicy::Idle;
    #[cfg(not(target_os = "linux"))]
    let class = NormalThreadSchedulePolicy::Other;
    let policy = ThreadSchedulePolicy::Normal(class);
    if let Err(error) = set_thread_priority_and_policy(thread_native_id(), ThreadPriority::Min, policy) {
        tracing::warn!(%error, "cannot lower a background thread's priority; its work may delay messages");
    }
}

/// An idle-priority thread that runs jobs for one calling thread. It exits when this handle is dropped.
pub(crate) struct IdlePriorityThread {
    work: SyncSender<Box<dyn FnOnce() + Send>>,
    /// Tracks whether the pool is busy: each unfinished job holds a clone of this `Arc`, so its reference count shows
    /// whether any remain.
    busy: Arc<()>,
    core: usize,
    patience: Duration,
}

impl IdlePriorityThread {
    /// Starts the thread. Callers wait up to `patience` for it. `core` is an index into the cores the process may use,
    /// and wraps around.
    pub(crate) fn start(name: &str, core: usize, patience: Duration) -> io::Result<IdlePriorityThread> {
        let (work, queue) = sync_channel::<Box<dyn FnOnce() + Send>>(1);
        std::thread::Builder::new().name(name.into()).spawn(move || {
            if keeps_normal_priority() {
                // With the queue closed, callers run their jobs themselves.
                return;
            }
            run_when_idle();
            run_pinned_to_core(core, || queue.iter().for_each(|work| work()));
        })?;
        Ok(IdlePriorityThread { work, busy: Arc::default(), core, patience })
    }

    /// Runs `work` and returns its result. The calling thread runs it itself if the idle thread does not finish in time
    /// or is still busy with earlier work.
    pub(crate) fn run<T: Send + 'static>(&self, work: impl Fn() -> T + Clone + Send + 'static) -> T {
        self.try_run(work.clone()).unwrap_or_else(work)
    }

    fn try_run<T: Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> Option<T> {
        let busy = (Arc::strong_count(&self.busy) == 1).then(|| Arc::clone(&self.busy))?;
        let (tell, told) = sync_channel(1);
        let work = move || {
            let done = work();
            drop(busy);
            let _ = tell.send(done);
        };
        self.work.try_send(Box::new(work)).ok()?;
        run_pinned_to_core(self.core, || self.wait_for_result(&told))
    }

    fn wait_for_result<T>(&self, told: &Receiver<T>) -> Option<T> {
        let began = Instant::now();
        loop {
            match told.recv_timeout(POLL_INTERVAL) {
                Err(RecvTimeoutError::Timeout) if began.elapsed() < self.patience => {}
                done => return done.ok(),
            }
        }
    }
}

/// Runs `act` with the current thread pinned to one core. If pinning fails, the only effect is that other threads may
/// wait longer.
#[cfg(target_os = "linux")]
fn run_pinned_to_core<T>(core: usize, act: impl FnOnce() -> T) -> T {
    use rustix::thread::{CpuSet, sched_getaffinity, sched_setaffinity};

    let Ok(all) = sched_getaffinity(None) else { return act() };
    let mut one = CpuSet::new();
    if let Some(cpu) = (0..CpuSet::MAX_CPU).filter(|&cpu| all.is_set(cpu)).cycle().nth(core) {
        one.set(cpu);
        let _ = sched_setaffinity(None, &one);
    }
    let done = act();
    let _ = sched_setaffinity(None, &all);
    done
}

#[cfg(not(target_os = "linux"))]
fn run_pinned_to_core<T>(_: usize, act: impl FnOnce() -> T) -> T {
    act()
}

#[cfg(test)]
mod tests {
    use std::sync::Barrier;

    use super::*;

    fn is_idle_thread() -> bool {
        std::thread::current().name() == Some("spare")
    }

    #[test]
    #[cfg(target_os = "linux")]
    fn work_runs_in_the_idle_class_on_one_core_and_the_caller_keeps_all_cores() {
        let cores = || rustix::thread::sched_getaffinity(None).unwrap().count();
        let all = cores();
        let idle_thread = IdlePriorityThread::start("spare", 0, Duration::MAX).unwrap();
        for _ in 0..3 {
            let policy = idle_thread.run(|| thread_priority::thread_schedule_policy().unwrap());
            assert_eq!(policy, ThreadSchedulePolicy::Normal(NormalThreadSchedulePolicy::Idle));
            assert_eq!((idle_thread.run(cores), cores()), (1, all));
        }
    }

    #[test]
    fn without_idle_cpu_the_caller_does_the_work_and_does_not_wait_next_time() {
        let mut idle_thread = IdlePriorityThread::start("spare", 0, Duration::from_millis(1)).unwrap();
        let core = Arc::new(Barrier::new(2));
        let waited_for = Arc::clone(&core);
        assert!(idle_thread.run(move || is_idle_thread().then(|| waited_for.wait())).is_none());
        idle_thread.patience = Duration::MAX;
        assert!(!idle_thread.run(is_idle_thread));
        core.wait();
    }
}
