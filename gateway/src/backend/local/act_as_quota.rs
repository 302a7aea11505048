//! Limits the audit entries for requests that a service key makes as a user.
//!
//! A backend may make all of its users' requests. An entry for each would soon push every other entry out of the audit
//! log, so the requests beyond a quota are counted, and stored as a [`Summary`] of many users.
//!
//! Invariants:
//!
//! - Each key has a quota for each operation, so its frequent operations cannot hide its rare ones.
//! - Every request either gets an entry of its own or is counted in exactly one summary.
//! - Every user of a counted request is named by that summary, or by an earlier one of the same interval.
//! - Memory is bounded, however many users a key acts as.

use std::collections::BTreeSet;
use std::num::NonZeroU32;
use std::time::Duration;

use governor::{DefaultDirectRateLimiter, Quota, RateLimiter};
use hashbrown::{HashMap, HashSet};
use logstore::id::{TimeMs, UserId};
use parking_lot::Mutex;
use sequencer::state::AuditLog;

use crate::wire::operation::Operation;
use crate::wire::proto;

/// In this interval, a quota regains one entry and every summary is stored.
pub(super) const SUMMARY_INTERVAL: Duration = Duration::from_secs(3600);
/// The number of entries in a full quota.
const BURST_ENTRIES: NonZeroU32 = NonZeroU32::new(100).expect("100 is not 0");
/// Maximum number of users that a summary names.
const SUMMARY_USERS_MAX: usize = 100;
/// Maximum number of users that a node remembers having named, which take about 6 MiB. Beyond it, they are named again.
const NAMED_MAX: usize = 200_000;

// An operation that is always over its quota, for up to 100 users, takes at most 2 % of the audit log.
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

/// One node's quotas.
#[derive(Default)]
pub(crate) struct ActAsQuotas(Mutex<Quotas>);

#[derive(Default)]
struct Quotas {
    by_key_and_operation: HashMap<(u64, Operation), OperationQuota>,
    /// The users whom this interval's summaries name, with the key and the operation.
    named: HashSet<(u64, Operation, UserId)>,
}

struct OperationQuota {
    entries: DefaultDirectRateLimiter,
    summary: Option<Summary>,
}

/// How a request is recorded.
pub(super) enum Admission {
    OwnEntry,
    /// The request is counted in a summary. If the previous one had no room for its user, that is due now.
    Counted {
        due: Option<Summary>,
    },
}

impl ActAsQuotas {
    /// Gives a request an entry of its own, or counts it in a summary.
    pub(super) fn admit(&self, acting: Acting, operation: Operation, actor: &str, began: TimeMs) -> Admission {
        let Quotas { by_key_and_operation, named } = &mut *self.0.lock();
        let quota = by_key_and_operation.entry((acting.key, operation)).or_insert_with(OperationQuota::full);
        if quota.entries.check().is_ok() {
            return Admission::OwnEntry;
        }
        if named.len() >= NAMED_MAX {
            named.clear();
        }
        let is_new = named.insert((acting.key, operation, acting.user));
        let due = quota.summary.take_if(|summary| is_new && summary.users.len() >= SUMMARY_USERS_MAX);
        let empty = || Summary { actor: actor.into(), operation, began, requests: 0, users: BTreeSet::new() };
        let summary = quota.summary.get_or_insert_with(empty);
        summary.requests += 1;
        summary.users.extend(is_new.then_some(acting.user));
        Admission::Counted { due }
    }

    /// Ends the interval: takes the summaries, and drops the quotas of keys that are not in `current_keys`.
    pub(super) fn take_summaries(&self, current_keys: &[u64]) -> Vec<Summary> {
        let Quotas { by_key_and_operation, named } = &mut *self.0.lock();
        let summaries = by_key_and_operation.values_mut().filter_map(|quota| quota.summary.take()).collect();
        by_key_and_operation.retain(|(key, _), _| current_keys.contains(key));
        *named = HashSet::new();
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
    /// The users acted as, except those whom an earlier summary of the interval names.
    users: BTreeSet<UserId>,
}

impl Summary {
    /// The details of the summary's audit entry.
    pub(super) fn details(&self) -> Vec<proto::AuditDetail> {
        let users: Vec<String> = self.users.iter().map(UserId::to_string).collect();
        let requests = proto::AuditDetail { name: "requests".into(), value: self.requests.to_string() };
        vec![users_detail(users.join(",")), requests]
    }
}

fn users_detail(value: String) -> proto::AuditDetail {
    proto::AuditDetail { name: "act_as".into(), value }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Makes one request as each of the users 1 to `users`. Returns how many got an entry of their own, and the
    /// summaries that became due.
    fn request(quotas: &ActAsQuotas, key: u64, operation: Operation, users: u64) -> (usize, Vec<Summary>) {
        let (mut entries, mut summaries) = (0, Vec::new());
        for user in 1..=users {
            match quotas.admit(Acting { key, user: UserId(user) }, operation, "key:shop", TimeMs(user)) {
                Admission::OwnEntry => entries += 1,
                Admission::Counted { due } => summaries.extend(due),
            }
        }
        (entries, summaries)
    }

    #[test]
    fn summaries_count_every_request_beyond_the_quota_and_name_each_user_once_in_an_interval() {
        let quotas = ActAsQuotas::default();
        let (entries, mut summaries) = request(&quotas, 1, Operation::Send, 350);
        assert_eq!((entries, summaries.len(), summaries[0].began), (100, 2, TimeMs(101)));
        summaries.extend(request(&quotas, 1, Operation::Send, 350).1);
        summaries.extend(quotas.take_summaries(&[1]));
        let mut named = Vec::from_iter(summaries.iter().flat_map(|summary| &summary.users).map(|user| user.0));
        named.sort_unstable();
        assert_eq!(named, Vec::from_iter(1..=350));
        assert_eq!(summaries.iter().map(|summary| summary.requests).sum::<u64>(), 600);
        assert!(summaries.iter().all(|summary| summary.users.len() <= SUMMARY_USERS_MAX));

        assert!(quotas.take_summaries(&[1]).is_empty());
        assert_eq!(request(&quotas, 1, Operation::Send, 1).0, 0, "a summary does not refill the quota");
        assert_eq!(quotas.take_summaries(&[1])[0].details()[0].value, "1");
    }

    #[test]
    fn more_users_than_a_node_remembers_are_all_named() {
        let (quotas, users) = (ActAsQuotas::default(), NAMED_MAX + 1000);
        let (entries, mut summaries) = request(&quotas, 1, Operation::History, users as u64);
        assert!(quotas.0.lock().named.len() <= NAMED_MAX);
        summaries.extend(quotas.take_summaries(&[1]));
        assert_eq!(entries + summaries.iter().map(|summary| summary.users.len()).sum::<usize>(), users);
    }

    #[test]
    fn each_key_and_operation_has_its_own_quota_until_the_key_is_revoked() {
        let quotas = ActAsQuotas::default();
        for (key, operation) in [(1, Operation::Send), (1, Operation::DissolveGroup), (2, Operation::Send)] {
            assert_eq!(request(&quotas, key, operation, 101).0, 100);
        }
        assert_eq!(quotas.take_summaries(&[2]).len(), 3);
        assert_eq!(quotas.0.lock().by_key_and_operation.len(), 1);
    }
}
