//! Records the actions of administrators and service keys in the audit log, and in this process's own log.
//!
//! Invariants:
//!
//! - Every request except a send reaches its handler through `handlers::answer`, whatever its transport, and is
//!   recorded there.
//! - An action that has begun is recorded once, even if its request is cancelled.
//! - Each entry is written to the process's log first. If the entry then cannot be replicated, that log is its only
//!   record.

use std::time::{Duration, Instant};

use bytes::BytesMut;
use fanout::RequestError;
use fanout::service::Outgoing;
use hashbrown::HashMap;
use logstore::id::{ClientMsgId, TimeMs};
use parking_lot::Mutex;
use prost::Message;
use sequencer::state::ServiceKey;
use skein_protocol::audit::{AuditDetails, AuditPolicy};

use super::LocalCore;
use crate::auth::Role;
use crate::backend::Caller;
use crate::wire::operation::Operation;
use crate::wire::{convert, proto};

/// Some operations are requested thousands of times as part of a single task. Such an operation is recorded in the
/// audit log at most once in this interval.
const SAMPLE_INTERVAL: Duration = Duration::from_secs(600);
/// The name under which the audit log records actions by the admin key and by the tokens that it signs.
const ADMIN_ACTOR: &str = "admin";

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
    began: TimeMs,
    /// The details to write to the audit log. `None` once the action has been recorded.
    details: Option<AuditDetails>,
}

impl<'a> AuditedAction<'a> {
    /// Begins to audit a request. Returns `None` if the request is not an administrative action.
    pub(crate) fn begin(core: &'a LocalCore, caller: Caller, operation: Operation, body: &[u8]) -> Option<Self> {
        if !matches!(caller.role, Role::Admin | Role::Service(_)) {
            return None;
        }
        match operation.auditing() {
            AuditPolicy::Never => return None,
            AuditPolicy::Sampled if !core.audit_samples.is_due(operation, Instant::now()) => return None,
            _ => {}
        }
        let details = Some(AuditDetails::of_request(operation, body)?);
        Some(AuditedAction { core, operation, actor: actor_name(core, caller), began: core.now(), details })
    }

    /// Writes the audited action and its result to the audit log, and waits briefly for that entry to be durable.
    pub(crate) async fn finish(mut self, answer: &Result<BytesMut, RequestError>) {
        let Some(mut details) = self.details.take() else { return };
        if let Ok(response) = answer {
            details.add_response(self.operation, response);
        }
        let outcome = answer.as_ref().map_or_else(|fault| fault.code.name(), |_| "ok");
        self.record(details, outcome).await;
    }

    fn record(&self, details: AuditDetails, outcome: &str) -> impl Future<Output = ()> + use<> {
        let entry = proto::AuditEntry {
            number: 0,
            time_ms: self.began.0,
            actor: self.actor.clone(),
            operation: self.operation.name().into(),
            details: details.into_proto(),
            outcome: outcome.into(),
            node: self.core.about().node().0,
        };
        let details: Vec<_> = entry.details.iter().map(|detail| format!("{}={}", detail.name, detail.value)).collect();
        let (actor, operation, details) = (self.actor.as_str(), self.operation.name(), details.join(" "));
        tracing::info!(target: "audit", actor, operation, details, outcome, "administrative action");
        self.core.services().audit.append(ClientMsgId(uuid::Uuid::now_v7().as_u128()), entry.encode_to_vec().into())
    }
}

impl Drop for AuditedAction<'_> {
    fn drop(&mut self) {
        // Check that a runtime exists. A request is also dropped when the runtime shuts down, and no task can store its
        // audit entry then.
        if let Some(details) = self.details.take().filter(|_| tokio::runtime::Handle::try_current().is_ok()) {
            drop(self.record(details, "unknown"));
        }
    }
}

/// Records in the audit log that an administrator is sending messages as the system user. Sends do not pass through a
/// request handler, so they are recorded here, without waiting for their outcome.
pub(crate) fn audit_admin_system_messages(core: &LocalCore, messages: &[Outgoing]) {
    let destination = |message: &Outgoing| proto::Outgoing {
        conversation: convert::id_bytes(message.conversation.0),
        ..Default::default()
    };
    let request = proto::Send { messages: messages.iter().map(destination).collect(), ..Default::default() };
    let admin = Caller { role: Role::Admin, ..Caller::NOBODY };
    drop(AuditedAction::begin(core, admin, Operation::Send, &request.encode_to_vec()));
}

/// Returns the number that identifies a service key. When the key is exchanged for a token, this number is stored in
/// the token's `session` claim.
pub(crate) fn service_key_id(key: &ServiceKey) -> u64 {
    key.hash as u64
}

fn actor_name(core: &LocalCore, caller: Caller) -> String {
    if caller.role == Role::Admin {
        return ADMIN_ACTOR.into();
    }
    // The service key is not found if it was revoked after the request arrived.
    let key = core.sequencer().facts().service_keys().find(|key| service_key_id(key) == caller.session);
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
