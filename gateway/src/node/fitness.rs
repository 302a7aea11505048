//! Acts when this process runs but is a bad place for clients, because it is cut off or its replicas are behind. It then
//! fails `/readyz`, tells standalone gateways, and sends its devices elsewhere.
//!
//! Invariants:
//!
//! - A pause of this process proves nothing: an ailment must last for several checks as well as for some time.
//! - Nobody is refused. A node that is cut off cannot tell whether any other is alive, and what it has can be read.
//! - A device that keeps coming back has no better place, as when a majority is down. It is sent away ever more rarely.

use std::collections::HashMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures::FutureExt;
use futures::future::{self, BoxFuture};
use logstore::id::UserId;
use skein_protocol::limits::ANSWER_WITHIN;
use tokio::time::Instant;

use super::http_server::HttpServer;
use crate::backend::combined::CombinedCore;
use crate::backend::local::LocalCore;
use crate::backend::remote::RemoteCore;
use crate::edge::http::Readiness;
use crate::edge::session::Gateway;

const CHECK_INTERVAL: Duration = Duration::from_millis(200);
const FIRST_PROBE_INTERVAL: Duration = Duration::from_secs(1);
const FAILED_CHECKS_MIN: u32 = 3;
/// How long a node's ailment must last. Its checks begin to fail after a second without a leader.
const NODE_GRACE: Duration = Duration::from_millis(1100);
/// How long a standalone gateway's ailment must last. It looks for another core node meanwhile.
const GATEWAY_GRACE: Duration = Duration::from_secs(4);
/// How long the devices that were here when the ailment began wait for their requests in flight.
const FIRST_DRAIN_TIMEOUT: Duration = Duration::from_millis(100);
/// Interval at which the devices that have come since are sent away. They may have found no better place, so their
/// requests are answered first.
const DRAIN_INTERVAL: Duration = Duration::from_secs(3);
/// How often a device is sent away without backoff. A balancer that picks at random may bring it back a few times.
const PROMPT_DEPARTURES: u32 = 4;
const DEPARTURE_BACKOFF_MAX: Duration = Duration::from_secs(60);
/// Any further devices are sent away without backoff.
const REMEMBERED_DEVICES_MAX: usize = 1 << 18;

/// Watches a node of a cluster. `own_gateway` is `None` if it takes no clients.
pub(super) fn watch_node(
    http: &HttpServer,
    core: Arc<LocalCore>,
    gateway: &Arc<Gateway>,
    own_gateway: Option<Arc<CombinedCore<Gateway>>>,
) {
    let (core, own_gateway) = (Arc::downgrade(&core), own_gateway.as_ref().map(Arc::downgrade).unwrap_or_default());
    let examined = core.clone();
    let check = move || {
        let (core, own_gateway) = (examined.upgrade(), own_gateway.clone());
        async move { core?.sequencer().ailment().await.or_else(|| own_gateway.upgrade()?.ailment()) }.boxed()
    };
    http.spawn_until_closed(Watcher::new(http, gateway, core, NODE_GRACE).run(check));
}

/// Watches a standalone gateway.
pub(super) fn watch_gateway(http: &HttpServer, cores: &Arc<RemoteCore<Gateway>>, gateway: &Arc<Gateway>) {
    let cores = Arc::downgrade(cores);
    let ailment = move || cores.upgrade().filter(|cores| cores.is_cluster())?.ailment();
    let watcher = Watcher::new(http, gateway, Weak::new(), GATEWAY_GRACE);
    http.spawn_until_closed(watcher.run(move || future::ready(ailment()).boxed()));
}

/// Only a process that has been ready is excused for other nodes' faults, and nobody else may ask before the first one.
async fn probe_until_ready(readiness: Arc<Readiness>) {
    loop {
        tokio::time::sleep(FIRST_PROBE_INTERVAL).await;
        if readiness.report().await.ready {
            return;
        }
    }
}

struct Watcher {
    readiness: Arc<Readiness>,
    gateway: Weak<Gateway>,
    core: Weak<LocalCore>,
    failures: FailedChecks,
    /// When devices were last sent away. `None` while the process is well.
    drained_at: Option<Instant>,
    departures: Departures,
}

impl Watcher {
    fn new(http: &HttpServer, gateway: &Arc<Gateway>, core: Weak<LocalCore>, grace: Duration) -> Watcher {
        http.spawn_until_closed(probe_until_ready(http.readiness.clone()));
        let (readiness, gateway) = (http.readiness.clone(), Arc::downgrade(gateway));
        Watcher {
            readiness,
            gateway,
            core,
            failures: FailedChecks { grace, run: None },
            drained_at: None,
            departures: Departures::default(),
        }
    }

    async fn run(mut self, check: impl Fn() -> BoxFuture<'static, Option<String>>) {
        while self.gateway.upgrade().is_some_and(|gateway| !gateway.is_stopping()) {
            let next_check = Instant::now() + CHECK_INTERVAL;
            let ailment = check().await;
            metrics::counter!("skein_self_checks_failed_total").increment(ailment.is_some().into());
            let is_confirmed = self.failures.record(ailment.is_some(), Instant::now());
            self.act_on(ailment.filter(|_| is_confirmed));
            tokio::time::sleep_until(next_check).await;
        }
    }

    fn act_on(&mut self, ailment: Option<String>) {
        self.readiness.set_ailment(ailment.clone());
        if let Some(core) = self.core.upgrade() {
            core.ailment.lock().clone_from(&ailment);
        }
        match (ailment, self.drained_at) {
            (Some(waiting_for), None) => {
                tracing::warn!(
                    waiting_for,
                    "this process cannot serve its devices: asking them to reconnect elsewhere"
                );
                self.send_devices_away(FIRST_DRAIN_TIMEOUT);
            }
            (Some(_), Some(at)) if at.elapsed() >= DRAIN_INTERVAL => self.send_devices_away(ANSWER_WITHIN),
            (None, Some(_)) => {
                tracing::info!("this process can serve devices again");
                (self.drained_at, self.departures) = (None, Departures::default());
            }
            _ => {}
        }
    }

    fn send_devices_away(&mut self, limit: Duration) {
        let now = *self.drained_at.insert(Instant::now());
        if let Some(gateway) = self.gateway.upgrade() {
            let mut devices = gateway.receiving_connections();
            devices.retain(|device| {
                device
                    .identity()
                    .is_none_or(|who| self.departures.record_if_due((who.user, device.caller().session), now))
            });
            tokio::spawn(Gateway::send_devices_away(devices, limit));
        }
    }
}

/// For each user and sign-in session, how often and when last it was sent away during this ailment.
#[derive(Default)]
struct Departures(HashMap<(UserId, u64), (u32, Instant)>);

impl Departures {
    fn record_if_due(&mut self, device: (UserId, u64), now: Instant) -> bool {
        let Some((count, last)) = self.0.get_mut(&device) else {
            if self.0.len() < REMEMBERED_DEVICES_MAX {
                self.0.insert(device, (1, now));
            }
            return true;
        };
        let backoff = DRAIN_INTERVAL * 2u32.saturating_pow((*count + 1).saturating_sub(PROMPT_DEPARTURES));
        if now - *last >= backoff.min(DEPARTURE_BACKOFF_MAX) {
            (*count, *last) = (*count + 1, now);
        }
        // Several connections may share a session, and leave together.
        *last == now
    }
}

/// Decides when failed checks prove an ailment.
struct FailedChecks {
    grace: Duration,
    /// When the current run of failures began, and its length.
    run: Option<(Instant, u32)>,
}

impl FailedChecks {
    fn record(&mut self, has_failed: bool, now: Instant) -> bool {
        let (since, count) = self.run.unwrap_or((now, 0));
        self.run = has_failed.then_some((since, count.saturating_add(1)));
        self.run.is_some_and(|(since, count)| count >= FAILED_CHECKS_MIN && now - since >= self.grace)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn verdicts<const N: usize>(checks: [(u64, bool); N]) -> [bool; N] {
        let (mut failures, start) = (FailedChecks { grace: Duration::from_secs(1), run: None }, Instant::now());
        checks.map(|(ms, has_failed)| failures.record(has_failed, start + Duration::from_millis(ms)))
    }

    #[test]
    fn an_ailment_needs_both_time_and_several_failed_checks_in_a_row() {
        let lasting = [(0, true), (200, true), (400, true), (1000, true), (1200, false), (1400, true)];
        assert_eq!(verdicts(lasting), [false, false, false, true, false, false]);
        assert_eq!(verdicts([(0, true), (60_000, true), (60_200, false)]), [false; 3], "the process was paused");
    }

    #[test]
    fn a_device_that_keeps_returning_is_sent_away_ever_more_rarely_and_a_new_one_at_once() {
        let (mut departures, start) = (Departures::default(), Instant::now());
        let mut is_sent =
            |user, second| departures.record_if_due((UserId(user), 1), start + Duration::from_secs(second));
        let sent_at: Vec<u64> = (0..240).step_by(3).filter(|second| is_sent(1, *second)).collect();
        assert_eq!(sent_at, [0, 3, 6, 9, 15, 27, 51, 99, 159, 219]);
        assert_eq!([1, 2, 2].map(|user| is_sent(user, 240)), [false, true, true]);
    }
}
