//! Signals: sending an application's own, and reading the system log.

use bytes::Bytes;
use skein_ids::{ClientMsgId, SeqId, UserId};
use skein_protocol::operation::Operation;
use skein_protocol::proto;

use crate::convert::{request_id_to_wire, try_convert_all};
use crate::{Connection, Error, Record, Signal};

/// A page of the user's system log.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct SignalPage {
    /// The signals, oldest first.
    pub signals: Vec<Signal>,
    /// The seq_id at which the next page starts, or `None` if this is the last page.
    pub next_from: Option<SeqId>,
    /// Number of unanswered friend requests.
    pub open_requests: u32,
    /// Number of unanswered group invitations.
    pub open_invitations: u32,
    /// Number of unanswered requests to join the groups that the user owns or administers.
    pub open_join_requests: u32,
}

impl Connection {
    /// Sends an application-defined signal to a user. Returns its seq_id in their system log. Retrying with the same
    /// `request` id is idempotent.
    pub async fn send_signal(
        &self,
        user: UserId,
        name: &str,
        content: Bytes,
        request: ClientMsgId,
    ) -> Result<SeqId, Error> {
        let body =
            proto::SendSignal { user: user.0, request_id: request_id_to_wire(request), name: name.into(), content };
        Ok(SeqId(self.call::<proto::SignalReply>(Operation::SendSignal, &body).await?.seq_id))
    }

    /// Reads a page of the user's system log, starting at `from`, or else at the first unread signal. A `limit` of 0
    /// selects the server's default.
    pub async fn signals(&self, from: Option<SeqId>, limit: u32) -> Result<SignalPage, Error> {
        let body = proto::ListSignals { from_seq: from.map_or(0, |seq| seq.0), limit, all: from.is_some() };
        let list: proto::SignalList = self.call(Operation::ListSignals, &body).await?;
        let records: Vec<Record> = try_convert_all(list.records)?;
        Ok(SignalPage {
            signals: records.iter().filter_map(Record::signal).collect(),
            next_from: (list.next_from_seq != 0).then_some(SeqId(list.next_from_seq)),
            open_requests: list.open_requests,
            open_invitations: list.open_invitations,
            open_join_requests: list.open_join_requests,
        })
    }
}
