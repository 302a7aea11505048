//! Logs what a process is waiting for once it has been unready for ten seconds, and then once a minute.

use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use super::ready::Readiness;

/// How long the process must be unready before the first warning is logged. Elections and normal startups finish
/// sooner.
const FIRST_WARNING_DELAY: Duration = Duration::from_secs(10);
const WARNING_INTERVAL: Duration = Duration::from_secs(60);
const READINESS_POLL_INTERVAL: Duration = Duration::from_millis(500);

static OBSERVER: OnceLock<fn(Option<&str>)> = OnceLock::new();

/// Has `observer` called whenever the process waits for something else, or for nothing any more. Only the first call
/// has an effect. It is global, because a node that is still starting has no handle.
#[doc(hidden)]
pub fn observe_waiting(observer: fn(Option<&str>)) {
    let _ = OBSERVER.set(observer);
}

/// Logs periodic warnings while the process is not ready. Runs until its task is aborted.
pub(crate) async fn log_while_unready(readiness: Arc<Readiness>) {
    let (mut outage, mut reported) = (None, None);
    loop {
        let now = Instant::now();
        let waiting_for = readiness.waiting_for().await;
        if let Some(observer) = OBSERVER.get().filter(|_| reported.as_ref() != Some(&waiting_for)) {
            observer(reported.insert(waiting_for.clone()).as_deref());
        }
        match waiting_for {
            Some(what) => {
                if let Some(lasted) =
                    outage.get_or_insert_with(|| UnreadyPeriod::begin(now)).unready_duration_if_warning_due(now)
                {
                    tracing::warn!("not ready for {} s, waiting for {what}", lasted.as_secs());
                }
            }
            None => {
                if outage.take().is_some_and(|outage| outage.is_logged) {
                    tracing::info!("this node is no longer waiting to become ready");
                }
            }
        }
        tokio::time::sleep(READINESS_POLL_INTERVAL).await;
    }
}

/// A continuous period during which the process is not ready.
struct UnreadyPeriod {
    began: Instant,
    next_log: Instant,
    is_logged: bool,
}

impl UnreadyPeriod {
    fn begin(now: Instant) -> UnreadyPeriod {
        UnreadyPeriod { began: now, next_log: now + FIRST_WARNING_DELAY, is_logged: false }
    }

    /// Returns how long the process has been unready, if it is time to log another warning.
    fn unready_duration_if_warning_due(&mut self, now: Instant) -> Option<Duration> {
        if now < self.next_log {
            return None;
        }
        (self.next_log, self.is_logged) = (now + WARNING_INTERVAL, true);
        Some(now - self.began)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_outage_is_logged_after_ten_seconds_and_then_once_a_minute() {
        let began = Instant::now();
        let mut outage = UnreadyPeriod::begin(began);
        let logged =
            (0..140).filter_map(|second| outage.unready_duration_if_warning_due(began + Duration::from_secs(second)));
        assert_eq!(logged.map(|lasted| lasted.as_secs()).collect::<Vec<_>>(), [10, 70, 130]);
    }
}
