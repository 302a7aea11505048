//! The runtime for Raft and the sequencer's tasks: tokio, or a single-threaded simulation with a virtual clock.
//!
//! | file | provides |
//! |---|---|
//! | `task` | task handles and their results |
//! | `blocking_work` | work off the async workers |
//! | `time` | instants, sleeps and timeouts |
//! | `delay` | a delay that doubles between attempts |
//! | `batching` | when to wait for a fuller batch |
//! | `rng` | random numbers |
//! | `watch` | a watch channel with a deterministic wakeup order |
//! | `cpu` | CPU time per stage |
//! | `read_threads` | a bounded pool for reads from disk |
//! | `simulation` | an executor that is deterministic for a given seed |
//!
//! Invariant: Raft and the sequencer get tasks, time and randomness only from this module, so a whole cluster can run
//! on one thread, deterministically from a seed. The runtime is chosen whenever a task, sleep or random number
//! generator is created: inside [`Simulation::run`] it is the simulation, elsewhere tokio.

mod batching;
mod blocking_work;
mod cpu;
mod delay;
mod read_threads;
mod rng;
mod simulation;
mod task;
mod time;
mod watch;

use std::future::Future;
use std::io;
use std::task::Poll;
use std::time::Duration;

use futures::FutureExt;
use openraft::impls::TokioRuntime;
use openraft::{AsyncRuntime, OptionalSend};

pub(crate) use batching::{Gatherer, Speculation};
pub(crate) use blocking_work::{
    blocking, blocking_unboxed, drop_in_background, node_stopping_error, run_blocking, unfinished_work_error,
};
pub(crate) use cpu::CpuTimeCounter;
pub use delay::DoublingDelay;
pub(crate) use read_threads::ReadThreads;
pub use simulation::{Machine, Simulation};
pub(crate) use task::Task;
pub use time::Instant;

/// The runtime, as openraft's `AsyncRuntime`.
#[derive(Debug)]
pub struct Runtime(RuntimeKind);

#[derive(Debug)]
enum RuntimeKind {
    Threads(TokioRuntime),
    Simulated(Simulation),
}

impl AsyncRuntime for Runtime {
    type JoinError = task::TaskError;
    type JoinHandle<T: OptionalSend + 'static> = Task<T>;
    type Sleep = time::Sleep;
    type Instant = Instant;
    type TimeoutError = time::Elapsed;
    type Timeout<R, F: Future<Output = R> + OptionalSend> = time::Timeout<F>;
    type ThreadLocalRng = rng::RuntimeRng;
    type Mpsc = <TokioRuntime as AsyncRuntime>::Mpsc;
    type Watch = watch::OrderedWatch;
    type Oneshot = <TokioRuntime as AsyncRuntime>::Oneshot;
    type Mutex<T: OptionalSend + 'static> = <TokioRuntime as AsyncRuntime>::Mutex<T>;

    fn spawn<F>(future: F) -> Task<F::Output>
    where
        F: Future + OptionalSend + 'static,
        F::Output: OptionalSend + 'static,
    {
        spawn(future)
    }

    fn sleep(duration: Duration) -> time::Sleep {
        time::Sleep::until(Instant::runtime_now() + duration)
    }

    fn sleep_until(deadline: Instant) -> time::Sleep {
        time::Sleep::until(deadline)
    }

    fn timeout<R, F: Future<Output = R> + OptionalSend>(duration: Duration, future: F) -> time::Timeout<F> {
        time::Timeout::new(Instant::runtime_now() + duration, future)
    }

    fn timeout_at<R, F: Future<Output = R> + OptionalSend>(deadline: Instant, future: F) -> time::Timeout<F> {
        time::Timeout::new(deadline, future)
    }

    fn is_panic(ended: &task::TaskError) -> bool {
        ended.is_panic()
    }

    fn thread_rng() -> rng::RuntimeRng {
        rng::RuntimeRng::for_current_runtime()
    }

    fn new(threads: usize) -> Runtime {
        Runtime(RuntimeKind::Threads(TokioRuntime::new(threads)))
    }

    fn block_on<F, T>(&mut self, future: F) -> T
    where
        F: Future<Output = T>,
    {
        match &mut self.0 {
            RuntimeKind::Threads(tokio) => tokio.block_on(future),
            RuntimeKind::Simulated(simulation) => simulation.run(future),
        }
    }

    fn spawn_blocking<F, T>(work: F) -> impl Future<Output = Result<T, io::Error>> + Send
    where
        F: FnOnce() -> T + Send + 'static,
        T: Send + 'static,
    {
        blocking(work)
    }
}

impl From<Simulation> for Runtime {
    fn from(simulation: Simulation) -> Runtime {
        Runtime(RuntimeKind::Simulated(simulation))
    }
}

/// Whether the caller runs inside a simulation.
pub(crate) fn is_simulated() -> bool {
    simulation::in_simulation()
}

/// Whether the caller can start a task. A destructor may run after the runtime, or a simulated machine, has stopped.
pub(crate) fn can_spawn() -> bool {
    !simulation::in_simulation() && tokio::runtime::Handle::try_current().is_ok()
}

/// Starts a task. The future is boxed, so that tokio's task code is compiled once for each output type.
pub(crate) fn spawn<F>(task: F) -> Task<F::Output>
where
    F: Future + Send + 'static,
    F::Output: Send + 'static,
{
    spawn_unboxed(task.boxed())
}

/// Like [`spawn`] without its allocation, for a task that a message may need.
pub(crate) fn spawn_unboxed<F>(task: F) -> Task<F::Output>
where
    F: Future + Send + 'static,
    F::Output: Send + 'static,
{
    if simulation::in_simulation() { simulation::spawn(task) } else { Task::from(tokio::spawn(task)) }
}

/// Yields, so that all other runnable tasks run first.
pub(crate) async fn yield_now() {
    if !simulation::in_simulation() {
        // Use tokio's yield. Calling this task's waker directly would also wake another worker thread, which would find
        // no work or steal the task before any other task has run.
        return tokio::task::yield_now().await;
    }
    let mut has_yielded = false;
    std::future::poll_fn(|context| {
        if std::mem::replace(&mut has_yielded, true) {
            return Poll::Ready(());
        }
        context.waker().wake_by_ref();
        Poll::Pending
    })
    .await;
}

/// Sleeps for `duration`, in real or simulated time.
pub(crate) async fn sleep(duration: Duration) {
    time::Sleep::until(Instant::runtime_now() + duration).await;
}

/// Time until the next whole multiple of `every` since startup. Periodic tasks use this to wake at the same moment,
/// because waking a thread costs more than the work of any one task.
pub(crate) fn time_until_next_tick(every: Duration) -> Duration {
    let passed = Instant::runtime_now().since_start().as_nanos() % every.as_nanos();
    every - Duration::from_nanos(passed as u64)
}

/// Runs `future` for at most `limit`; `None` if it was not done by then.
pub(crate) async fn within<F: Future>(limit: Duration, future: F) -> Option<F::Output> {
    time::Timeout::new(Instant::runtime_now() + limit, future).await.ok()
}

#[cfg(test)]
mod tests {
    use openraft::testing::runtime::Suite;

    use super::*;

    #[test]
    fn the_tokio_runtime_passes_the_openraft_test_suite() {
        Suite::<Runtime>::test_all();
    }

    #[test]
    fn periodic_tasks_wake_together() {
        Simulation::new(1).run(async {
            let every = Duration::from_secs(1);
            for begins_after in [0, 1, 999] {
                sleep(Duration::from_millis(begins_after)).await;
                let left = time_until_next_tick(every);
                assert!(!left.is_zero() && left <= every);
                sleep(left).await;
                assert_eq!(Instant::runtime_now().since_start().subsec_nanos(), 0);
            }
        });
    }

    #[test]
    fn a_simulation_passes_openrafts_suite() {
        for seed in 0..20 {
            Suite::<Runtime>::test_all_on(&mut Runtime::from(Simulation::new(seed)));
        }
    }
}
