//! Measures the CPU time of each stage of the message path, across threads. It measures per batch of entries or per
//! segment, never per message.
//!
//! Invariant: the measured times are used only for metrics, so they cannot change the course of a deterministic
//! simulation.

use std::future::{Future, poll_fn};
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use rustix::time::{ClockId, clock_gettime};

/// Sampling interval: one task in this many is measured, because reading a thread's CPU time is a system call and a
/// task may handle just one message. It is prime, so that periodic work cannot evade the sample.
const SAMPLE_INTERVAL: u64 = 17;

/// Counts the CPU time spent in one stage of message processing, such as applying entries or writing segments.
#[derive(Clone)]
pub(crate) struct CpuTimeCounter {
    nanoseconds: metrics::Counter,
    tasks: Arc<AtomicU64>,
}

impl CpuTimeCounter {
    /// Creates the CPU time counter for a stage. Counters with the same name add to the same metric.
    pub(crate) fn new(name: &'static str) -> CpuTimeCounter {
        CpuTimeCounter::with_metric(metrics::counter!("skein_stage_cpu_nanoseconds_total", "stage" => name))
    }

    fn with_metric(nanoseconds: metrics::Counter) -> CpuTimeCounter {
        CpuTimeCounter { nanoseconds, tasks: Arc::default() }
    }

    /// Runs `work` and counts its CPU time.
    pub(crate) fn measure<T>(&self, work: impl FnOnce() -> T) -> T {
        self.measure_cpu_time_with_multiplier(1, work)
    }

    /// Estimates the CPU time of a frequent async task by sampling.
    pub(crate) async fn measure_task<F: Future>(&self, task: F) -> F::Output {
        // Never choose the first task for CPU time measurement, because it may be the replay of a whole log.
        let is_measured = self.tasks.fetch_add(1, Ordering::Relaxed) % SAMPLE_INTERVAL == SAMPLE_INTERVAL - 1;
        let mut task = pin!(task);
        poll_fn(|context| match is_measured {
            true => self.measure_cpu_time_with_multiplier(SAMPLE_INTERVAL, || task.as_mut().poll(context)),
            false => task.as_mut().poll(context),
        })
        .await
    }

    /// Runs `work`, and adds its CPU time to the counter, multiplied by the factor `times`.
    fn measure_cpu_time_with_multiplier<T>(&self, times: u64, work: impl FnOnce() -> T) -> T {
        let before = thread_cpu_time_ns();
        let done = work();
        self.nanoseconds.increment(times * thread_cpu_time_ns().saturating_sub(before));
        done
    }
}

fn thread_cpu_time_ns() -> u64 {
    let time = clock_gettime(ClockId::ThreadCPUTime);
    time.tv_sec as u64 * 1_000_000_000 + time.tv_nsec as u64
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::runtime::yield_now;

    fn burn_cpu() {
        let begun = thread_cpu_time_ns();
        while thread_cpu_time_ns() < begun + 1_000_000 {}
    }

    #[tokio::test]
    async fn cpu_time_is_counted_and_sampled_across_waits() {
        let counted = Arc::new(AtomicU64::new(0));
        let stage = CpuTimeCounter::with_metric(metrics::Counter::from_arc(counted.clone()));
        stage.measure(burn_cpu);
        let work = counted.load(Ordering::Relaxed);
        assert!(work >= 1_000_000);
        for _ in 1..SAMPLE_INTERVAL {
            stage.measure_task(async {}).await;
        }
        assert_eq!(counted.load(Ordering::Relaxed), work);
        let in_two_parts = async {
            burn_cpu();
            yield_now().await;
            burn_cpu();
        };
        stage.measure_task(in_two_parts).await;
        assert!(counted.load(Ordering::Relaxed) >= work + SAMPLE_INTERVAL * 2_000_000);
    }
}
