//! Limits the audit entries for requests that a service key makes as a user.
//!
//! A backend may make all of its users' requests. An entry for each would soon push every other entry out of the audit
//! log, so the requests beyond a quota are counted, and stored as one [`Summary`] per interval.
//!
//! Invariants:
//!
//! - Each key has a quota for each operation, so its frequent operations cannot hide its rare ones.
//! - Every request either gets an entry of its own or is counted in exactly one summary.
//! - Memory is bounded by the number of keys times the number of operations, however many users a key acts as.

use std::num::NonZeroU32;
use std::time::Duration;

use governor::{DefaultDirectRateLimiter, Quota, RateLimiter};
use hashbrown::HashMap;
use logstore::id::{TimeMs, UserId};
use parking_lot::Mutex;
use sequencer::state::AuditLog;

use crate::wire::operation::Operation;
use crate::wire::proto;

/// In this interval, a quota regains one entry and causes at most one summary.
pub(super) const SUMMARY_INTERVAL: Duration = Duration::from_secs(3600);
/// The number of entries in a full quota.
const BURST_ENTRIES: NonZeroU32 = NonZeroU32::new(100).expect("100 is not 0");
/// Maximum number of users that a summary names.
const SUMMARY_USERS_MAX: usize = 100;

// An operation that is always over its quota takes at most 2 % of the audit log.
const _: () = {
    let intervals = AuditLog::DAYS_KEPT * 24 * 3600 / SUMMARY_INTERVAL.as_secs();
    assert!(BURST_ENTRIES.get() as u64 + 2 * intervals <= AuditLog::ENTRIES_KEPT / 50);
};
// A user id takes up to 20 digits and a comma. The other fields of an entry take far less than 1 KiB.
const _: () = assert!(SUMMARY_USERS_MAX * 21 + 1024 <= AuditLog::ENTRY_BYTES_MAX);

/// A service key, identified by its number, and the user that it acts as.
#[derive(Clone, Copy)]
pub(in crate::backend) struct Acting {
    pub key: u64,
    pub user: UserId,
}

impl Acting {
    /// The detail that names the user in an audit entry.
    pub(super) fn detail(self) -> proto::AuditDetail {
        users_detail(self.user.to_string())
    }
}

/// One node's quotas, by key number and operation.
#[derive(Default)]
pub(crate) struct ActAsQuotas(Mutex<HashMap<(u64, Operation), OperationQuota>>);

struct OperationQuota {
    entries: DefaultDirectRateLimiter,
    summary: Option<Summary>,
}

impl ActAsQuotas {
    /// Whether a request gets an entry of its own. If not, it is counted in a summary.
    pub(super) fn admit(&self, acting: Acting, operation: Operation, actor: &str, began: TimeMs) -> bool {
        let mut quotas = self.0.lock();
        let quota = quotas.entry((acting.key, operation)).or_insert_with(OperationQuota::full);
        if quota.entries.check().is_ok() {
            return true;
        }
        let empty = || Summary { actor: actor.into(), operation, began, requests: 0, users: Vec::new() };
        quota.summary.get_or_insert_with(empty).add(acting.user);
        false
    }

    /// Takes the summaries, and drops the quotas of keys that are not in `current_keys`.
    pub(super) fn take_summaries(&self, current_keys: &[u64]) -> Vec<Summary> {
        let mut quotas = self.0.lock();
        let summaries = quotas.values_mut().filter_map(|quota| quota.summary.take()).collect();
        quotas.retain(|(key, _), _| current_keys.contains(key));
        summaries
    }
}

impl OperationQuota {
    fn full() -> OperationQuota {
        let quota = Quota::with_period(SUMMARY_INTERVAL).expect("the interval is not 0").allow_burst(BURST_ENTRIES);
        OperationQuota { entries: RateLimiter::direct(quota), summary: None }
    }
}

/// The requests of one key for one operation that got no entry of their own.
pub(super) struct Summary {
    pub actor: String,
    pub operation: Operation,
    /// When the first of the requests began.
    pub began: TimeMs,
    requests: u64,
    /// The first users acted as. One user beyond the limit is kept, to show that the list was cut short.
    users: Vec<UserId>,
}

impl Summary {
    /// The details of the summary's audit entry.
    pub(super) fn details(&self) -> Vec<proto::AuditDetail> {
        let mut users: Vec<String> = self.users.iter().map(UserId::to_string).collect();
        if let Some(beyond_limit) = users.get_mut(SUMMARY_USERS_MAX) {
            *beyond_limit = "...".into();
        }
        let requests = proto::AuditDetail { name: "requests".into(), value: self.requests.to_string() };
        vec![users_detail(users.join(",")), requests]
    }

    fn add(&mut self, user: UserId) {
        self.requests += 1;
        if self.users.len() <= SUMMARY_USERS_MAX && !self.users.contains(&user) {
            self.users.push(user);
        }
    }
}

fn users_detail(value: String) -> proto::AuditDetail {
    proto::AuditDetail { name: "act_as".into(), value }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Makes one request as each of the users 1 to `users`, and returns how many got an entry of their own.
    fn count_admitted(quotas: &ActAsQuotas, key: u64, operation: Operation, users: u64) -> usize {
        let admit =
            |user: &u64| quotas.admit(Acting { key, user: UserId(*user) }, operation, "key:shop", TimeMs(*user));
        (1..=users).filter(admit).count()
    }

    #[test]
    fn requests_beyond_the_quota_are_counted_in_one_summary_of_bounded_size() {
        let quotas = ActAsQuotas::default();
        assert_eq!(count_admitted(&quotas, 1, Operation::Send, 5000), 100);
        let summaries = quotas.take_summaries(&[1]);
        assert_eq!((summaries.len(), summaries[0].began), (1, TimeMs(101)));
        let details = summaries[0].details();
        assert!(details[0].value.starts_with("101,102,") && details[0].value.ends_with(",199,200,..."), "{details:?}");
        assert_eq!(details[1].value, "4900");
        assert!(quotas.take_summaries(&[1]).is_empty());
        assert_eq!(count_admitted(&quotas, 1, Operation::Send, 1), 0, "a summary does not refill the quota");
    }

    #[test]
    fn each_key_and_operation_has_its_own_quota_until_the_key_is_revoked() {
        let quotas = ActAsQuotas::default();
        for (key, operation) in [(1, Operation::Send), (1, Operation::DissolveGroup), (2, Operation::Send)] {
            assert_eq!(count_admitted(&quotas, key, operation, 101), 100);
        }
        assert_eq!(quotas.take_summaries(&[2]).len(), 3);
        assert_eq!(quotas.0.lock().len(), 1);
    }
}
