//! The row that recognizes retries of requests that appended no record, and whose ids the log therefore lacks.
//!
//! Invariants: the row is bounded, and forgets its oldest request first. It is stored only from format level 11 on.

use logstore::id::{BodyHash, ClientMsgId};

/// One user's latest requests in a conversation that were accepted without a record.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
#[doc(hidden)]
pub struct RequestsRow {
    /// The shortened id and the hash of each request, oldest first.
    pub(crate) requests: Vec<(u64, BodyHash)>,
}

impl RequestsRow {
    /// The number of requests in a full row, which takes 1 KiB.
    pub const REQUESTS_MAX: usize = 64;

    /// The hash of the request with this id.
    pub(crate) fn find(&self, id: ClientMsgId) -> Option<BodyHash> {
        let id = shorten_request_id(id);
        self.requests.iter().find(|(known, _)| *known == id).map(|(_, asked)| *asked)
    }

    pub(crate) fn push(&mut self, id: ClientMsgId, asked: BodyHash) {
        if self.requests.len() == Self::REQUESTS_MAX {
            self.requests.remove(0);
        }
        self.requests.push((shorten_request_id(id), asked));
    }
}

/// Shortens a request id to 64 bits. That is enough to tell a user's latest requests apart.
pub(super) fn shorten_request_id(id: ClientMsgId) -> u64 {
    ((id.0 >> 64) ^ id.0) as u64
}
