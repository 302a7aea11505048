//! The HTTP client of the pre-send hook. It calls the configured server with the same signed requests that webhooks
//! use.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use arc_swap::ArcSwap;
use bytes::Bytes;
use fanout::before_send::{
    BeforeSend, BeforeSendOptions, Decision, Judge, Question, REQUESTS_MAX, Submission, Verdict,
};
use fanout::push::webhook::{Secrets, Webhook};
use fanout::push::{Bounds, Caller, Http, Pushed, read_secret};
use futures::FutureExt;
use futures::future::BoxFuture;
use logstore::RecordKind;
use sequencer::Clock;

use super::credentials::Credentials;
use super::error::StartError;
use crate::config::{BeforeSendConfig, Config};
use crate::wire::before_send;

/// Extra time that a hook request may run beyond the message's deadline, so that a slow first request can still
/// establish a connection for later requests to reuse.
const CONNECT_GRACE: Duration = Duration::from_secs(1);

/// The HTTP client that calls the pre-send hook's server.
struct HookClient {
    webhook: Arc<ArcSwap<Webhook>>,
    /// Whether the pre-send hook's last response was missing or invalid. Used to log a failure once, not for every
    /// message.
    is_lost: AtomicBool,
}

/// Sets up the hook from the configuration, without contacting it. Returns `None` if no hook is configured.
pub(super) fn open(
    config: &Config,
    clock: Arc<dyn Clock>,
    credentials: &Credentials,
) -> Result<Option<BeforeSend>, StartError> {
    let asked = &config.before_send;
    if asked.url.is_empty() {
        return Ok(None);
    }
    let (files, settings) = (vec![asked.secret_file.clone(), asked.ca_file.clone()], asked.clone());
    let plain_hosts = config.webhook.plain_http_hosts.clone();
    let webhook = credentials
        .open("the pre-send hook".into(), files, move || open_webhook(&settings, &plain_hosts, clock.clone()))?;
    let options = BeforeSendOptions {
        deadline: asked.deadline.0,
        on_failure: asked.on_failure,
        conversations: asked.conversations,
        kinds: asked.kinds.iter().copied().map(RecordKind).collect(),
    };
    let client = Arc::new(HookClient { webhook, is_lost: AtomicBool::new(false) });
    Ok(Some(BeforeSend::new(client, options).with_all_texts(asked.all_texts)))
}

fn open_webhook(
    asked: &BeforeSendConfig,
    plain_hosts: &[String],
    clock: Arc<dyn Clock>,
) -> Result<Webhook, StartError> {
    let wrong = |key, why| StartError::new(format!("key \"before_send.{key}\": {why}"), "correct the configuration");
    let secrets = read_secret(&asked.secret_file).map_err(|why| wrong("secret_file", why))?;
    Secrets::read(secrets.reveal()).map_err(|why| wrong("secret_file", why))?;
    let bounds = Bounds {
        requests: REQUESTS_MAX,
        within: asked.deadline.0 + CONNECT_GRACE,
        // The request needs no size limit of its own, because the size limits of the messages already bound it.
        request_bytes: usize::MAX,
        answer_bytes: before_send::RESPONSE_BYTES_MAX,
    };
    let caller = Caller::open("before_send", &asked.ca_file, Http::Any, bounds, clock);
    let webhook =
        Webhook::of_operator(&asked.url, plain_hosts, secrets.reveal(), caller.map_err(|why| wrong("ca_file", why))?);
    webhook.map_err(|why| wrong("url", why))
}

impl Judge for HookClient {
    fn judge<'a>(&'a self, questions: &'a [Question]) -> BoxFuture<'a, Option<Vec<Verdict>>> {
        let submissions: Vec<Submission> = questions.iter().cloned().map(Submission::from).collect();
        async move { self.decide(&submissions).await.into_iter().map(Decision::into_verdict).collect() }.boxed()
    }

    fn decide<'a>(&'a self, submissions: &'a [Submission]) -> BoxFuture<'a, Vec<Decision>> {
        self.ask(before_send::request(submissions), submissions.len()).boxed()
    }
}

impl HookClient {
    /// Sends a request with this many messages, and returns one decision for each.
    async fn ask(&self, request: Bytes, messages: usize) -> Vec<Decision> {
        let webhook = self.webhook.load_full();
        let decisions = webhook.ask(request).await.map(|answer| before_send::decisions(&answer, messages));
        self.log_availability(match &decisions {
            Ok(decisions) if decisions.iter().all(|decision| matches!(decision, Decision::Made(_))) => Ok(()),
            Ok(_) => Err("the response does not contain one valid verdict per message"),
            Err(Pushed::Refused { reason }) => Err(reason.as_str()),
            Err(_) => Err("the before_send hook is unreachable or temporarily unavailable"),
        });
        decisions.unwrap_or_else(|_| vec![Decision::Missing; messages])
    }

    fn log_availability(&self, result: Result<(), &str>) {
        match result {
            Ok(_) if self.is_lost.swap(false, Ordering::Relaxed) => {
                tracing::info!("the pre-send hook is working again")
            }
            Err(why) if !self.is_lost.swap(true, Ordering::Relaxed) => {
                tracing::warn!(
                    why,
                    "the pre-send hook is failing; messages are handled according to before_send.on_failure"
                );
            }
            _ => {}
        }
    }
}
