//! Long work that cannot give way by itself is done with the time that nobody else wants.
//!
//! A low priority is not enough: the system pays out a thread's share in slices of milliseconds, and with a tenth of the time a tenth of all
//! messages wait for one. The idle class has three thousandths, which on full cores is never: so it is waited for only so long.
//!
//! Even that class is given a core now and then while others want it, and keeps it until the system next looks, which may be in 4 ms. So who waits
//! for it does so on the same core and wakes often: each time the system chooses anew.
//!
//! What always holds: work is done after the patience and its own time at the latest, and at most twice.

use std::io;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender, sync_channel};
use std::time::{Duration, Instant};

use thread_priority::{
    NormalThreadSchedulePolicy, ThreadPriority, ThreadSchedulePolicy, set_thread_priority_and_policy, thread_native_id,
};

/// So long somebody may have to wait behind the work; each look costs it some microseconds.
const LOOK_EVERY: Duration = Duration::from_micros(150);

/// From now on this thread runs when no other wants to. Where the system refuses that it is logged, and the thread goes on as it was.
pub fn run_when_idle() {
    #[cfg(target_os = "linux")]
    let class = NormalThreadSchedulePolicy::Idle;
    #[cfg(not(target_os = "linux"))]
    let class = NormalThreadSchedulePolicy::Other;
    let policy = ThreadSchedulePolicy::Normal(class);
    if let Err(error) = set_thread_priority_and_policy(thread_native_id(), ThreadPriority::Min, policy) {
        tracing::warn!(%error, "a thread's priority could not be lowered: its work may delay messages");
    }
}

/// A thread of the idle class, for one other thread. It ends with this.
pub(crate) struct Spare {
    work: SyncSender<Box<dyn FnOnce() + Send>>,
    /// Work that it has not done yet holds a copy.
    busy: Arc<()>,
    core: usize,
    patience: Duration,
}

impl Spare {
    /// One that is waited for so long. `core` counts round those that the process may use.
    pub(crate) fn start(name: &str, core: usize, patience: Duration) -> io::Result<Spare> {
        let (work, queue) = sync_channel::<Box<dyn FnOnce() + Send>>(1);
        std::thread::Builder::new().name(name.into()).spawn(move || {
            run_when_idle();
            on_core(core, || queue.iter().for_each(|work| work()));
        })?;
        Ok(Spare { work, busy: Arc::default(), core, patience })
    }

    /// What comes of the work. The caller does it himself if there was no time to spare for it, or is none yet for the one before.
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
        on_core(self.core, || self.wait(&told))
    }

    fn wait<T>(&self, told: &Receiver<T>) -> Option<T> {
        let began = Instant::now();
        loop {
            match told.recv_timeout(LOOK_EVERY) {
                Err(RecvTimeoutError::Timeout) if began.elapsed() < self.patience => {}
                done => return done.ok(),
            }
        }
    }
}

/// Keeps this thread on one core meanwhile. Where that cannot be had, others only wait longer.
#[cfg(target_os = "linux")]
fn on_core<T>(core: usize, act: impl FnOnce() -> T) -> T {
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
fn on_core<T>(_: usize, act: impl FnOnce() -> T) -> T {
    act()
}

#[cfg(test)]
mod tests {
    use std::sync::Barrier;

    use super::*;

    fn is_spare() -> bool {
        std::thread::current().name() == Some("spare")
    }

    #[test]
    #[cfg(target_os = "linux")]
    fn work_is_done_in_the_idle_class_on_one_core_and_who_waited_has_all_again() {
        let cores = || rustix::thread::sched_getaffinity(None).unwrap().count();
        let all = cores();
        let spare = Spare::start("spare", 0, Duration::MAX).unwrap();
        for _ in 0..3 {
            let policy = spare.run(|| thread_priority::thread_schedule_policy().unwrap());
            assert_eq!(policy, ThreadSchedulePolicy::Normal(NormalThreadSchedulePolicy::Idle));
            assert_eq!((spare.run(cores), cores()), (1, all));
        }
    }

    #[test]
    fn without_time_to_spare_the_caller_does_the_work_and_does_not_wait_for_the_next() {
        let mut spare = Spare::start("spare", 0, Duration::from_millis(1)).unwrap();
        let core = Arc::new(Barrier::new(2));
        let waited_for = Arc::clone(&core);
        assert!(spare.run(move || is_spare().then(|| waited_for.wait())).is_none());
        spare.patience = Duration::MAX;
        assert!(!spare.run(is_spare));
        core.wait();
    }
}
