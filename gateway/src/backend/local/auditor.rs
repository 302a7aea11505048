//! Records the actions of administrators and service keys in the audit log, and in this process's own log.
//!
//! Invariants:
//!
//! - Every request except a send reaches its handler through `handlers::answer`, whatever its transport, and is
//!   recorded there.
//! - An action that has begun is recorded once, even if its request is cancelled.
//! - A request that a service key makes as a user is recorded under the key's name, within a quota (`act_as_quota`).
//! - Each entry is written to the process's log first. If the entry then cannot be replicated, that log is its only
//!   record.

use std::sync::Weak;
use std::time::{Duration, Instant};

use bytes::BytesMut;
use fanout::RequestError;
use fanout::service::Outgoing;
use futures::future::{join, join_all};
use hashbrown::HashMap;
use logstore::id::{ClientMsgId, TimeMs};
use parking_lot::Mutex;
use prost::Message;
use sequencer::state::ServiceKey;
use skein_protocol::audit::{AuditDetails, AuditPolicy, further_users};

use super::LocalCore;
use super::act_as_quota::{Acting, Admission, SUMMARY_INTERVAL, Summary};
use crate::auth::Role;
use crate::backend::{Caller, SessionCheckBody, is_presence_request};
use crate::wire::operation::Operation;
use crate::wire::{convert, proto};

/// Some operations are requested thousands of times as part of a single task. Such an operation is recorded in the
/// audit log at most once in this interval.
const SAMPLE_INTERVAL: Duration = Duration::from_secs(600);
/// The name under which the audit log records actions by the admin key and by the tokens that it signs.
const ADMIN_ACTOR: &str = "admin";
/// The outcome of an action whose result this node did not see, and of a summary.
const UNKNOWN_OUTCOME: &str = "unknown";

/// For each operation that the audit log records only periodically, the time when it was last recorded.
#[derive(Default)]
pub(crate) struct LastAuditTimeByOperation(Mutex<HashMap<Operation, Instant>>);

impl LastAuditTimeByOperation {
    fn is_due(&self, operation: Operation, now: Instant) -> bool {
        let mut recorded = self.0.lock();
        let is_due = recorded.get(&operation).is_none_or(|last| now.duration_since(*last) >= SAMPLE_INTERVAL);
        if is_due {
            recorded.insert(operation, now);
        }
        is_due
    }
}

/// An administrative action in progress. If it is dropped unfinished, it is recorded with the outcome `unknown`.
pub(crate) struct AuditedAction<'a> {
    core: &'a LocalCore,
    operation: Operation,
    actor: String,
    /// Set if the actor is a service key that acts as a user.
    acting: Option<Acting>,
    began: TimeMs,
    /// The details to write to the audit log. `None` once the action has been recorded.
    details: Option<AuditDetails>,
}

impl<'a> AuditedAction<'a> {
    /// Begins to audit a request. Returns `None` if the request is not an administrative action.
    pub(crate) fn begin(core: &'a LocalCore, caller: Caller, operation: Operation, body: &[u8]) -> Option<Self> {
        let acting = acting_in(caller, operation, body);
        if acting.is_none() && !is_audited_admin_request(core, caller, operation) {
            return None;
        }
        let details = Some(AuditDetails::of_request(operation, body)?);
        Some(AuditedAction { core, operation, actor: actor_name(core, caller), acting, began: core.now(), details })
    }

    /// Writes the audited action and its result to the audit log, and waits briefly for that entry to be durable.
    pub(crate) async fn finish(mut self, answer: &Result<BytesMut, RequestError>) {
        let Some(mut details) = self.details.take() else { return };
        if let Ok(response) = answer {
            details.add_response(self.operation, response);
        }
        let outcome = answer.as_ref().map_or_else(|fault| fault.code.name(), |_| "ok");
        let further = answer.as_ref().map(|response| further_users(self.operation, response)).unwrap_or_default();
        let entry = |users| new_entry(self.core, self.actor.clone(), self.operation, self.began, vec![users], outcome);
        let first = self.record(details, outcome);
        join(first, join_all(further.into_iter().map(|users| log_and_store(self.core, &entry(users))))).await;
    }

    fn record(&self, details: AuditDetails, outcome: &str) -> impl Future<Output = ()> + use<> {
        let AuditedAction { core, operation, acting, began, .. } = *self;
        let details = acting.map(Acting::detail).into_iter().chain(details.into_proto()).collect();
        let entry = new_entry(core, self.actor.clone(), operation, began, details, outcome);
        let admit = |acting| core.act_as_quotas.admit(acting, operation, &self.actor, began);
        let storing = match acting.map_or(Admission::OwnEntry, admit) {
            Admission::OwnEntry => Some(log_and_store(core, &entry)),
            Admission::Counted { due } => {
                log_summarized(&entry);
                due.map(|summary| log_and_store(core, &summary_entry(core, summary)))
            }
        };
        async move {
            if let Some(storing) = storing {
                storing.await;
            }
        }
    }
}

impl Drop for AuditedAction<'_> {
    fn drop(&mut self) {
        // Check that a runtime exists. A request is also dropped when the runtime shuts down, and no task can store its
        // audit entry then.
        if let Some(details) = self.details.take().filter(|_| tokio::runtime::Handle::try_current().is_ok()) {
            drop(self.record(details, UNKNOWN_OUTCOME));
        }
    }
}

/// Returns the key and the user if a service key makes this request as a user. Omits the gateway's own session check,
/// and presence requests, which affect only the request's connection.
pub(in crate::backend) fn acting_in(caller: Caller, operation: Operation, body: &[u8]) -> Option<Acting> {
    let Role::ActAs(key) = caller.role else { return None };
    let is_session_check = operation == Operation::ListSessions && SessionCheckBody::is_in(body);
    (!is_session_check && !is_presence_request(operation)).then_some(Acting { key, user: caller.user })
}

fn is_audited_admin_request(core: &LocalCore, caller: Caller, operation: Operation) -> bool {
    matches!(caller.role, Role::Admin | Role::Service(_))
        && match operation.auditing() {
            AuditPolicy::Never => false,
            AuditPolicy::Sampled => core.audit_samples.is_due(operation, Instant::now()),
            _ => true,
        }
}

/// Records in the audit log that an administrator is sending messages as the system user, or a service key as a user.
/// Sends do not pass through a request handler, so they are recorded here, without waiting for their outcome.
pub(crate) fn audit_send(core: &LocalCore, caller: Caller, messages: &[Outgoing]) {
    let destination = |message: &Outgoing| proto::Outgoing {
        conversation: convert::id_bytes(message.conversation.0),
        ..Default::default()
    };
    let request = proto::Send { messages: messages.iter().map(destination).collect(), ..Default::default() };
    drop(AuditedAction::begin(core, caller, Operation::Send, &request.encode_to_vec()));
}

/// Calls [`store_summaries`] once in each interval, until the node has stopped.
pub(crate) async fn store_summaries_periodically(core: Weak<LocalCore>) {
    while core.strong_count() > 0 {
        tokio::time::sleep(SUMMARY_INTERVAL).await;
        store_summaries(&core).await;
    }
}

/// Stores the summaries of the requests that got no entry of their own, and waits briefly for them to be durable.
pub(crate) async fn store_summaries(core: &Weak<LocalCore>) {
    let Some(core) = core.upgrade() else { return };
    let keys: Vec<u64> = core.sequencer().facts().service_keys().map(|key| service_key_id(&key)).collect();
    let store = |summary| log_and_store(&core, &summary_entry(&core, summary));
    let storing: Vec<_> = core.act_as_quotas.take_summaries(&keys).into_iter().map(store).collect();
    join_all(storing).await;
}

fn summary_entry(core: &LocalCore, summary: Summary) -> proto::AuditEntry {
    let details = summary.details();
    new_entry(core, summary.actor, summary.operation, summary.began, details, UNKNOWN_OUTCOME)
}

fn new_entry(
    core: &LocalCore,
    actor: String,
    operation: Operation,
    began: TimeMs,
    details: Vec<proto::AuditDetail>,
    outcome: &str,
) -> proto::AuditEntry {
    let (operation, node) = (operation.name().into(), core.about().node().0);
    proto::AuditEntry { number: 0, time_ms: began.0, actor, operation, details, outcome: outcome.into(), node }
}

fn log_and_store(core: &LocalCore, entry: &proto::AuditEntry) -> impl Future<Output = ()> + use<> {
    let (actor, operation, details, outcome) = log_fields(entry);
    tracing::info!(target: "audit", actor, operation, details, outcome, "administrative action");
    core.services().audit.append(ClientMsgId(uuid::Uuid::now_v7().as_u128()), entry.encode_to_vec().into())
}

/// Logs an entry that the audit log only counts. These can be many, so they have a target of their own.
fn log_summarized(entry: &proto::AuditEntry) {
    let (actor, operation, details, outcome) = log_fields(entry);
    tracing::info!(target: "audit::summarized", actor, operation, details, outcome, "administrative action");
}

/// The entry's actor, operation, details and outcome.
fn log_fields(entry: &proto::AuditEntry) -> (&str, &str, String, &str) {
    let details: Vec<_> = entry.details.iter().map(|detail| format!("{}={}", detail.name, detail.value)).collect();
    (&entry.actor, &entry.operation, details.join(" "), &entry.outcome)
}

/// Returns the number that identifies a service key. When the key is exchanged for a token, this number is stored in
/// the token's `session` claim.
pub(crate) fn service_key_id(key: &ServiceKey) -> u64 {
    key.hash as u64
}

fn actor_name(core: &LocalCore, caller: Caller) -> String {
    let number = match caller.role {
        Role::Admin => return ADMIN_ACTOR.into(),
        Role::ActAs(key) => key,
        _ => caller.session,
    };
    // The service key is not found if it was revoked after the request arrived.
    let key = core.sequencer().facts().service_keys().find(|key| service_key_id(key) == number);
    format!("key:{}", key.as_ref().map_or("(unknown)", |key| key.name.as_str()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sampled_operation_is_recorded_at_first_and_then_once_per_interval() {
        let (samples, start) = (LastAuditTimeByOperation::default(), Instant::now());
        let times = [start, start + SAMPLE_INTERVAL / 2, start + SAMPLE_INTERVAL];
        assert_eq!(times.map(|now| samples.is_due(Operation::ReadEntries, now)), [true, false, true]);
        assert!(samples.is_due(Operation::ImportSteps, start));
    }
}
