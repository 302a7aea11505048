//! A deterministic executor that simulates several machines on one thread.
//!
//! Invariants: one task runs at a time. The choice of the next task and all durations are drawn from the seed. The
//! clock advances only when no task can run, and then to the next timer. A machine that loses power loses all its tasks
//! at once, in the order in which they were started.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::fmt;
use std::future::Future;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll, Wake, Waker};
use std::time::Duration;

use parking_lot::Mutex;
use rand::rngs::SmallRng;
use rand::{Rng, RngExt, SeedableRng};
use tokio::sync::oneshot;

use super::task::Task;
use super::time::Instant;

/// The longest time that a piece of blocking work can take on the simulation's virtual clock.
const WORK_DURATION_MAX: Duration = Duration::from_millis(2);

/// A simulated machine. A new task runs on the same machine as the task that spawned it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Machine(pub u64);

impl Machine {
    /// The machine that runs the test code which observes the simulation. It never loses power.
    pub const OUTSIDE: Machine = Machine(0);
}

/// An executor with a virtual clock and a seeded random number generator.
pub struct Simulation(Rc<SimulationState>);

struct SimulationState {
    ready: Arc<RunQueue>,
    tasks: RefCell<BTreeMap<TaskId, SimulatedTask>>,
    /// Pending timers, ordered by deadline and then by registration order.
    timers: RefCell<BTreeMap<(Instant, u64), Waker>>,
    now: Cell<Instant>,
    chance: RefCell<SmallRng>,
    /// The simulated machine on which the current task runs.
    machine: Cell<Machine>,
    numbers: Cell<u64>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct TaskId(u64);

struct SimulatedTask {
    machine: Machine,
    /// The task's future. `None` while the task is being polled.
    future: Option<Pin<Box<dyn Future<Output = ()> + Send>>>,
    waker: Waker,
}

/// The runnable tasks, without duplicates.
#[derive(Default)]
struct RunQueue(Mutex<Vec<TaskId>>);

struct TaskWaker {
    id: TaskId,
    ready: Arc<RunQueue>,
}

/// The task that [`Simulation::run`] was given.
const MAIN_TASK_ID: TaskId = TaskId(0);

thread_local! {
    static CURRENT_WORLD: RefCell<Option<Rc<SimulationState>>> = const { RefCell::new(None) };
}

impl Wake for TaskWaker {
    fn wake(self: Arc<Self>) {
        let mut ready = self.ready.0.lock();
        if !ready.contains(&self.id) {
            ready.push(self.id);
        }
    }
}

impl Simulation {
    /// Creates a simulation. The same seed gives the same run.
    pub fn new(seed: u64) -> Simulation {
        Simulation(Rc::new(SimulationState {
            ready: Arc::default(),
            tasks: RefCell::default(),
            timers: RefCell::default(),
            now: Cell::new(Instant::from_duration_since_start(Duration::from_secs(1))),
            chance: RefCell::new(SmallRng::seed_from_u64(seed)),
            machine: Cell::new(Machine::OUTSIDE),
            numbers: Cell::new(0),
        }))
    }

    /// Runs until `future` completes. Tasks that it spawned continue in the next run.
    ///
    /// # Panics
    /// Panics on a deadlock before `future` completes, if a task panics, or if called inside another simulation.
    pub fn run<F: Future>(&self, future: F) -> F::Output {
        let _inside = EnterGuard::enter(&self.0);
        self.0.run(future)
    }

    /// Cuts a machine's power, dropping all its tasks at once.
    pub fn cut_power(machine: Machine) {
        current_simulation().drop_tasks(|task| task.machine == machine);
    }

    /// Starts a task on a machine.
    pub fn spawn_on<F>(machine: Machine, future: F)
    where
        F: Future<Output = ()> + Send + 'static,
    {
        current_simulation().start_task(machine, Box::pin(future));
    }

    /// Sleeps in virtual time.
    pub async fn sleep(duration: Duration) {
        SimulatedSleep::until(now() + duration).await;
    }

    /// The virtual time since the simulation began.
    pub fn elapsed() -> Duration {
        now().since_start()
    }

    /// Returns the next random number from the simulation's seeded generator.
    pub fn draw() -> u64 {
        draw()
    }

    /// The simulated machine on which the calling task runs.
    pub fn machine() -> Machine {
        current_simulation().machine.get()
    }
}

impl Drop for Simulation {
    /// Drops the tasks inside the simulation, because their destructors may read the time or spawn tasks.
    fn drop(&mut self) {
        if !in_simulation() {
            let _inside = EnterGuard::enter(&self.0);
            self.0.drop_tasks(|_| true);
        }
    }
}

impl fmt::Debug for Simulation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Simulation({} tasks at {:?})", self.0.tasks.borrow().len(), self.0.now.get())
    }
}

impl SimulationState {
    fn run<F: Future>(&self, future: F) -> F::Output {
        let mut main = std::pin::pin!(future);
        let main_waker = self.waker(MAIN_TASK_ID);
        main_waker.wake_by_ref();
        loop {
            match self.pick_runnable_task() {
                Some(MAIN_TASK_ID) => {
                    if let Poll::Ready(done) = main.as_mut().poll(&mut Context::from_waker(&main_waker)) {
                        return done;
                    }
                }
                Some(id) => self.poll_task(id),
                None => {
                    assert!(self.advance_to_next_timer(), "deadlock: every task is waiting and no timer is pending")
                }
            }
        }
    }

    /// Picks a runnable task at random.
    fn pick_runnable_task(&self) -> Option<TaskId> {
        let mut ready = self.ready.0.lock();
        if ready.is_empty() {
            return None;
        }
        let place = self.chance.borrow_mut().random_range(0..ready.len());
        Some(ready.remove(place))
    }

    fn poll_task(&self, id: TaskId) {
        let Some((mut future, waker, machine)) = self.take_future(id) else { return };
        self.machine.set(machine);
        let polled = future.as_mut().poll(&mut Context::from_waker(&waker));
        self.machine.set(Machine::OUTSIDE);
        if polled.is_pending()
            && let Some(task) = self.tasks.borrow_mut().get_mut(&id)
        {
            task.future = Some(future);
            return;
        }
        // Remove the task: either it finished, or its simulated machine lost power while it ran.
        let gone = self.tasks.borrow_mut().remove(&id);
        drop((gone, future));
    }

    #[allow(clippy::type_complexity)]
    fn take_future(&self, id: TaskId) -> Option<(Pin<Box<dyn Future<Output = ()> + Send>>, Waker, Machine)> {
        let mut tasks = self.tasks.borrow_mut();
        let task = tasks.get_mut(&id)?;
        Some((task.future.take()?, task.waker.clone(), task.machine))
    }

    /// Advances the clock to the next timer and fires it. Returns false if there is none.
    fn advance_to_next_timer(&self) -> bool {
        let mut timers = self.timers.borrow_mut();
        let Some(((due, _), waker)) = timers.pop_first() else { return false };
        drop(timers);
        self.now.set(self.now.get().max(due));
        waker.wake();
        true
    }

    fn start_task(&self, machine: Machine, future: Pin<Box<dyn Future<Output = ()> + Send>>) {
        let id = TaskId(self.next_unique_id());
        let waker = self.waker(id);
        waker.wake_by_ref();
        self.tasks.borrow_mut().insert(id, SimulatedTask { machine, future: Some(future), waker });
    }

    fn waker(&self, id: TaskId) -> Waker {
        Waker::from(Arc::new(TaskWaker { id, ready: self.ready.clone() }))
    }

    /// Drops the simulated tasks for which `is_hit` returns true, in the order in which they were started.
    fn drop_tasks(&self, is_hit: impl Fn(&SimulatedTask) -> bool) {
        let hit: Vec<TaskId> = self.tasks.borrow().iter().filter(|(_, task)| is_hit(task)).map(|(id, _)| *id).collect();
        for id in hit {
            // Drop the task only after `tasks` is no longer borrowed, because its destructors may spawn or wake other
            // tasks.
            let lost = self.tasks.borrow_mut().remove(&id);
            drop(lost);
        }
    }

    /// Returns a unique number, starting at 1 so that it never collides with [`MAIN_TASK_ID`].
    fn next_unique_id(&self) -> u64 {
        self.numbers.set(self.numbers.get() + 1);
        self.numbers.get()
    }
}

/// A guard that marks this thread as running a simulation until it is dropped.
struct EnterGuard;

impl EnterGuard {
    fn enter(world: &Rc<SimulationState>) -> EnterGuard {
        CURRENT_WORLD.with_borrow_mut(|here| {
            assert!(here.is_none(), "simulations cannot be nested");
            *here = Some(world.clone());
        });
        EnterGuard
    }
}

impl Drop for EnterGuard {
    fn drop(&mut self) {
        CURRENT_WORLD.take();
    }
}

/// Whether this thread is inside a simulation.
pub(super) fn in_simulation() -> bool {
    CURRENT_WORLD.with_borrow(Option::is_some)
}

fn current_simulation() -> Rc<SimulationState> {
    CURRENT_WORLD.with_borrow(Clone::clone).expect("this function must be called inside a simulation")
}

pub(super) fn now() -> Instant {
    current_simulation().now.get()
}

pub(super) fn draw() -> u64 {
    current_simulation().chance.borrow_mut().next_u64()
}

/// Draws a random duration for one piece of blocking work.
pub(super) fn random_work_duration() -> Duration {
    let nanos = current_simulation().chance.borrow_mut().random_range(0..WORK_DURATION_MAX.as_nanos() as u64);
    Duration::from_nanos(nanos)
}

pub(super) fn spawn<F>(future: F) -> Task<F::Output>
where
    F: Future + Send + 'static,
    F::Output: Send + 'static,
{
    let world = current_simulation();
    let (done, result) = oneshot::channel();
    let task = async move {
        let _ = done.send(future.await);
    };
    world.start_task(world.machine.get(), Box::pin(task));
    Task::simulated(result)
}

/// Waits until an instant of the simulation.
pub(super) struct SimulatedSleep {
    due: Instant,
    timer: Option<(Instant, u64)>,
}

impl SimulatedSleep {
    pub(super) fn until(due: Instant) -> SimulatedSleep {
        SimulatedSleep { due, timer: None }
    }
}

impl Future for SimulatedSleep {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        let world = current_simulation();
        if world.now.get() >= self.due {
            return Poll::Ready(());
        }
        let due = self.due;
        let timer = *self.timer.get_or_insert_with(|| (due, world.next_unique_id()));
        world.timers.borrow_mut().insert(timer, context.waker().clone());
        Poll::Pending
    }
}

impl Drop for SimulatedSleep {
    fn drop(&mut self) {
        if let Some(timer) = self.timer
            && in_simulation()
        {
            let waiting = current_simulation().timers.borrow_mut().remove(&timer);
            drop(waiting);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::{blocking, within};
    use super::*;

    /// Ten tasks on three machines that sleep, work and log events. One machine loses power midway.
    fn simulate_events(seed: u64) -> Vec<(Duration, u64, u64)> {
        let told = Arc::new(Mutex::new(Vec::new()));
        let simulation = Simulation::new(seed);
        simulation.run({
            let told = told.clone();
            async move {
                for n in 0..10 {
                    let told = told.clone();
                    Simulation::spawn_on(Machine(1 + n % 3), log_events(n, told));
                }
                Simulation::sleep(Duration::from_millis(500)).await;
                Simulation::cut_power(Machine(2));
                Simulation::sleep(Duration::from_secs(1)).await;
            }
        });
        std::mem::take(&mut told.lock())
    }

    async fn log_events(n: u64, told: Arc<Mutex<Vec<(Duration, u64, u64)>>>) {
        loop {
            Simulation::sleep(Duration::from_millis(1 + Simulation::draw() % 100)).await;
            let worked = blocking(Simulation::draw).await.unwrap();
            told.lock().push((Simulation::elapsed(), n, worked));
        }
    }

    #[test]
    fn the_same_seed_gives_the_same_events_and_a_different_seed_does_not() {
        assert_eq!(simulate_events(7), simulate_events(7));
        assert_ne!(simulate_events(7), simulate_events(8));
    }

    #[test]
    fn a_powered_off_machine_stops_and_the_others_continue() {
        let cut = Duration::from_millis(1_500);
        let late: Vec<u64> = simulate_events(1).into_iter().filter(|(at, ..)| *at > cut).map(|(_, n, _)| n).collect();
        assert!(!late.is_empty() && late.iter().all(|n| 1 + n % 3 != 2), "{late:?}");
    }

    #[test]
    fn simulated_hours_pass_instantly_and_timeouts_fire() {
        let done = Simulation::new(1).run(async {
            let hour = Duration::from_secs(3600);
            let late = within(hour, Simulation::sleep(2 * hour)).await;
            let in_time = within(2 * hour, Simulation::sleep(hour)).await;
            (late, in_time, Simulation::elapsed())
        });
        assert_eq!(done, (None, Some(()), Duration::from_secs(7201)));
    }

    #[test]
    #[should_panic(expected = "deadlock: every task is waiting")]
    fn a_deadlock_is_reported() {
        Simulation::new(1).run(std::future::pending::<()>());
    }
}
