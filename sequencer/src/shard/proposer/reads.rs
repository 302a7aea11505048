//! The file reads for which a proposer's commands wait.
//!
//! Invariants: each key has at most one read in progress, whose end releases every connection that has waited for it. Each
//! read belongs to a queued command, so the limit on the queue also bounds them.

use std::hash::Hash;

use hashbrown::HashMap;
use logstore::id::ConnectionId;

use crate::ProposalError;

/// The reason why a lookup has no result yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum PendingLookupReason {
    /// A file is being read. Retry after the event that announces its result.
    Wait,
    /// The command is refused with this error, but may succeed on a later retry.
    Refused(ProposalError),
}

/// The reads in progress, and the results that have not been collected.
pub(super) struct PendingReads<K, T>(HashMap<K, Read<T>>);

enum Read<T> {
    /// The connections that wait for it.
    Running(Vec<ConnectionId>),
    Done(Result<T, ProposalError>),
}

impl<K: Eq + Hash, T> PendingReads<K, T> {
    pub(super) fn new() -> Self {
        PendingReads(HashMap::new())
    }

    /// Collects the result of a read, or has the connection wait for it. Returns `None` if no read was started.
    pub(super) fn poll(&mut self, key: &K, connection: ConnectionId) -> Option<Result<T, PendingLookupReason>> {
        if let Read::Running(waiting) = self.0.get_mut(key)? {
            if !waiting.contains(&connection) {
                waiting.push(connection);
            }
            return Some(Err(PendingLookupReason::Wait));
        }
        let Read::Done(result) = self.0.remove(key)? else { return None };
        Some(result.map_err(PendingLookupReason::Refused))
    }

    /// Notes that the caller has started a read, for which the connection waits.
    pub(super) fn start(&mut self, key: K, connection: ConnectionId) -> PendingLookupReason {
        self.0.insert(key, Read::Running(vec![connection]));
        PendingLookupReason::Wait
    }

    /// Stores a read's result for a waiting command to collect, and returns the connections that wait.
    pub(super) fn finish(&mut self, key: &K, result: Result<T, ProposalError>) -> Vec<ConnectionId> {
        match self.0.get_mut(key).map(|read| std::mem::replace(read, Read::Done(result))) {
            Some(Read::Running(waiting)) => waiting,
            _ => Vec::new(),
        }
    }

    /// Discards all reads, because no command waits for them any more.
    pub(super) fn clear(&mut self) {
        self.0.clear();
    }
}
