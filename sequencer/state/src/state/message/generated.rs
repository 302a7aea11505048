//! Records whose bodies the state machine generates. This module appends them, and derives their header fields from
//! their commands.

use bytes::Bytes;
use logstore::id::{BodyHash, ClientMsgId, ConnectionId, UserId};
use logstore::{BodyPlace, RecordKind};
use skein_model::CallInfo;

use super::removal::hash_of_recall;
use super::send::UNSEALED_RECORD_OVERHEAD_BYTES;
use crate::row::MessageKey;
use crate::state::ShardState;
use crate::state::engine::apply::{ValidatedRecord, append};
use crate::state::group::membership::{hash_of_creation, hash_of_membership_change, initial_members};
use crate::{Applied, Command, Outcome, Refusal, Stored};

/// The record header fields that come from a command.
#[doc(hidden)]
pub struct RecordHeaderFields {
    /// The record's kind.
    pub kind: RecordKind,
    /// The record's sender.
    pub sender: UserId,
    /// The record's idempotency key.
    pub request: ClientMsgId,
    /// The hash of the request's content, which distinguishes a retry from a different request with the same id.
    pub hash: BodyHash,
}

/// The header fields of the record that a command appends. `None` if it appends no record.
#[doc(hidden)]
pub fn head_fields_of(command: &Command) -> Option<RecordHeaderFields> {
    let membership = |sender, request, hash| RecordHeaderFields { kind: RecordKind::MEMBERSHIP, sender, request, hash };
    match command {
        Command::GroupCreate { creator, request, name, members, .. } => {
            Some(membership(*creator, *request, hash_of_creation(name, "", &initial_members(*creator, members))))
        }
        Command::GroupCreateWithExtra { creator, request, name, members, extra, .. } => {
            Some(membership(*creator, *request, hash_of_creation(name, extra, &initial_members(*creator, members))))
        }
        Command::GroupChange(change) => {
            Some(membership(change.actor, change.request, hash_of_membership_change(&change.add, &change.remove)))
        }
        Command::GroupBan(ban) => Some(membership(ban.actor, ban.request, ban.hash())),
        Command::Recall(recall) => Some(RecordHeaderFields {
            kind: RecordKind::RECALL,
            sender: recall.actor,
            request: recall.request,
            hash: hash_of_recall(recall),
        }),
        Command::GroupEdit(edit) => Some(RecordHeaderFields {
            kind: RecordKind::GROUP_EDITED,
            sender: edit.actor,
            request: edit.request,
            hash: edit.hash(),
        }),
        Command::RoomEdit(edit) => Some(RecordHeaderFields {
            kind: RecordKind::GROUP_EDITED,
            sender: edit.actor,
            request: edit.request,
            hash: edit.hash(),
        }),
        Command::Edit(edit) => Some(RecordHeaderFields {
            kind: RecordKind::EDIT,
            sender: edit.actor,
            request: edit.request,
            hash: edit.hash(),
        }),
        Command::React(react) => Some(RecordHeaderFields {
            kind: RecordKind::REACTED,
            sender: react.actor,
            request: react.request,
            hash: react.hash(),
        }),
        Command::CountReactions(count) => Some(RecordHeaderFields {
            kind: RecordKind::REACTED,
            sender: count.actor,
            request: count.request,
            hash: count.hash(),
        }),
        Command::StartCall(start) => Some(RecordHeaderFields {
            kind: CallInfo::KIND,
            sender: start.caller,
            request: start.request,
            hash: start.hash(),
        }),
        Command::ChangeCall(change) => Some(RecordHeaderFields {
            kind: RecordKind::EDIT,
            sender: change.caller,
            request: change.request,
            hash: change.hash(),
        }),
        Command::ChangeKeys(change) => Some(RecordHeaderFields {
            kind: RecordKind::KEYS,
            sender: change.author,
            request: change.request,
            hash: change.hash()?,
        }),
        _ => None,
    }
}

/// Returns the result for a command whose id was already accepted. The command is a duplicate if the hash of the
/// earlier request (`before`) equals the hash of this request (`asked`). Otherwise it is an idempotency conflict.
#[doc(hidden)]
pub fn duplicate_or_conflict(stored: Stored, before: BodyHash, asked: BodyHash) -> Result<Outcome, Refusal> {
    if before == asked {
        Ok(Outcome::Sent(Stored { duplicate: true, ..stored }))
    } else {
        Err(Refusal::IdempotencyConflict)
    }
}

impl ShardState {
    /// Appends a record with a generated body. `asked` is the request's hash, which a retry must match. The
    /// conversation must exist.
    pub(in crate::state) fn append_generated_record(
        &mut self,
        key: &MessageKey,
        kind: RecordKind,
        asked: BodyHash,
        body: Bytes,
        offset: u32,
        out: &mut Applied,
    ) -> Stored {
        let row = self
            .tables
            .conversations
            .get_mut(&key.conversation)
            .expect("the caller has checked that the conversation exists");
        self.unsealed_bytes += UNSEALED_RECORD_OVERHEAD_BYTES + body.len() as u64;
        let accept = ValidatedRecord {
            conversation: key.conversation,
            kind,
            sender: key.sender,
            client_msg_id: key.id,
            body_hash: asked,
            body: BodyPlace::Made,
            origin: ConnectionId(0),
            command_offset: offset,
            made_body: Some(body),
        };
        let stored = append(&mut self.own, row, accept, out);
        self.dedup.remember(kind, key, &stored, asked);
        stored
    }
}
