//! The client library, re-exported from [`skein_client`]. New programs should depend on that crate, which builds
//! without the server.
//!
//! This module adds the server's [`LogFormat`], which live import and export need.

use bytes::Bytes;
use logstore::id::{LogId, Term};
use logstore::{Entry, EntryKind};
use sequencer::{Command, Import};
use skein_protocol::proto;

pub use skein_client::*;

/// Selects this server's [`LogFormat`].
///
/// This must remain the only implementation of that trait in the workspace. Callers of [`Connection::import`] and
/// [`Connection::read_entries`] do not name the format, so the compiler must be able to infer it.
pub enum ServerLogFormat {}

impl LogFormat<ServerLogFormat> for Connection {
    type ImportStep = Import;
    type Entry = Entry;

    fn encode_steps(steps: Vec<Import>) -> Bytes {
        let commands = steps.into_iter().map(|step| Command::Import(Box::new(step))).collect();
        sequencer::Batch { time: TimeMs(0), commands }.encode()
    }

    fn decode_entry(index: LogIndex, read: proto::LogEntry) -> Result<Entry, Error> {
        let kind = match read.kind {
            0 => EntryKind::Blank,
            1 => EntryKind::Normal,
            2 => EntryKind::Membership,
            other => return Err(Error::Protocol(format!("unknown entry kind {other}"))),
        };
        // The log does not record which node was the leader, so use a placeholder for the node id. That loses nothing,
        // because a Raft term has at most one leader.
        let id = LogId { term: Term(read.term), leader: NodeId(0), index };
        Ok(Entry { id, kind, payload: read.payload })
    }
}

#[cfg(test)]
mod tests;
