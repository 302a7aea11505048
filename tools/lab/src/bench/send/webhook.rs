//! A webhook receiver that accepts every request at once, and counts the requests and their events.

use std::net::Ipv4Addr;
use std::sync::Arc;

use axum::Router;
use axum::extract::{DefaultBodyLimit, Json};
use axum::routing::post;
use parking_lot::Mutex;
use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};
use tokio::net::TcpListener;
use tokio::runtime::{Builder, Runtime};

use crate::bench::target::Target;
use crate::common::admin::connect;
use crate::common::exit::Failure;

/// Well above the size of a batch of events.
const BODY_BYTES_MAX: usize = 64 << 20;

/// The webhook's traffic during the measured time.
#[derive(Clone, Debug, Serialize)]
pub struct WebhookReport {
    /// Requests per second.
    pub requests_per_s: f64,
    /// Events per second. If they are fewer than the messages, the webhook is falling behind.
    pub events_per_s: f64,
}

#[derive(Clone, Copy, Default)]
pub(super) struct WebhookCounts {
    requests: usize,
    events: usize,
}

#[derive(Deserialize)]
struct Body {
    events: Vec<IgnoredAny>,
}

/// Serves on a thread of its own until it is dropped.
pub(super) struct WebhookReceiver {
    counts: Arc<Mutex<WebhookCounts>>,
    _runtime: Runtime,
}

impl WebhookReceiver {
    /// Listens on a loopback port, and subscribes it to the messages of `target`.
    pub(super) fn subscribe(target: &Target) -> Result<WebhookReceiver, Failure> {
        let runtime = Builder::new_multi_thread().worker_threads(1).thread_name("webhook").enable_all().build()?;
        let listener = runtime.block_on(TcpListener::bind((Ipv4Addr::LOCALHOST, 0)))?;
        let (url, counts) = (format!("http://{}/", listener.local_addr()?), Arc::<Mutex<WebhookCounts>>::default());
        runtime.spawn(axum::serve(listener, counting_router(counts.clone())).into_future());
        let (connection, _) = runtime.block_on(connect(&target.admin, &target.globals))?;
        runtime.block_on(connection.set_webhook(
            "bench",
            &url,
            &fanout::hook::new_secret(),
            Some([true, false, false, false]),
        ))?;
        Ok(WebhookReceiver { counts, _runtime: runtime })
    }

    pub(super) fn counts(&self) -> WebhookCounts {
        *self.counts.lock()
    }
}

impl WebhookCounts {
    pub(super) fn rates_since(self, before: WebhookCounts, seconds: f64) -> WebhookReport {
        WebhookReport {
            requests_per_s: (self.requests - before.requests) as f64 / seconds,
            events_per_s: (self.events - before.events) as f64 / seconds,
        }
    }
}

fn counting_router(counts: Arc<Mutex<WebhookCounts>>) -> Router {
    let count = move |Json(body): Json<Body>| {
        let mut counts = counts.lock();
        counts.requests += 1;
        counts.events += body.events.len();
        std::future::ready(())
    };
    Router::new().route("/", post(count)).layer(DefaultBodyLimit::max(BODY_BYTES_MAX))
}
