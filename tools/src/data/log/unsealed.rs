//! Reads the messages that are in the journal and not yet in a segment.
//!
//! Each log entry is visited once, even if it was copied to newer journal files. A sent message's seq_id is unknown
//! here, because it is assigned when the entry is applied; an imported record already has its seq_id. Messages that
//! were never committed, or were refused when applied, are included.

use bytes::Bytes;
use hashbrown::{HashMap, HashSet};
use logstore::RecordKind;
use logstore::id::{ClientMsgId, ConversationId, LogId, LogIndex, ServerMsgId, ShardId, TimeMs, UserId};
use logstore::{EntryKind, SegmentSet};
use sequencer::{Batch, Command, Edit, Import, ImportedRecord, PlainContent, PlainRecord, PlainStep, Send};

use super::item::ItemRow;
use super::offline::OfflineDataDir;
use crate::common::exit::Failure;
use crate::common::ids::{format_as_uuid, kind_name};
use crate::common::time::log_time;

/// A message in the journal.
pub struct UnsealedMessage<'a> {
    pub file: &'a str,
    pub shard: ShardId,
    pub index: LogIndex,
    pub time: TimeMs,
    pub message: Message<'a>,
}

/// The kind of command that carries a message.
#[derive(Clone, Copy)]
pub enum Message<'a> {
    Sent(&'a Send),
    Imported(&'a ImportedRecord),
    /// A message of a plain import, and its body.
    Plain(&'a PlainRecord, &'a Bytes),
    Edited(&'a Edit),
}

impl<'a> Message<'a> {
    /// Extracts the message from a command, if it has one.
    pub fn of(command: &'a Command) -> Option<Message<'a>> {
        match command {
            Command::Send(send) => Some(Message::Sent(send)),
            Command::Import(step) => match step.as_ref() {
                Import::Record(record) => Some(Message::Imported(record)),
                Import::Plain(PlainStep::Record(
                    record @ PlainRecord { content: PlainContent::Message { body, .. }, .. },
                )) => Some(Message::Plain(record, body)),
                _ => None,
            },
            Command::Edit(edit) => Some(Message::Edited(edit)),
            _ => None,
        }
    }

    pub fn conversation(self) -> ConversationId {
        match self {
            Message::Sent(send) => send.conversation,
            Message::Imported(record) => record.conversation,
            Message::Plain(record, _) => record.conversation,
            Message::Edited(edit) => edit.conversation,
        }
    }

    pub fn sender(self) -> UserId {
        match self {
            Message::Sent(send) => send.sender,
            Message::Imported(record) => record.sender,
            Message::Plain(record, _) => record.sender,
            Message::Edited(edit) => edit.actor,
        }
    }

    pub fn client_msg_id(self) -> ClientMsgId {
        match self {
            Message::Sent(send) => send.client_msg_id,
            Message::Imported(record) => record.client_msg_id,
            Message::Plain(record, _) => record.id,
            Message::Edited(edit) => edit.request,
        }
    }

    /// Returns the server-assigned message id. In the journal, only imported records have one; other messages get
    /// theirs when applied.
    pub fn server_msg_id(self) -> Option<ServerMsgId> {
        match self {
            Message::Sent(_) | Message::Plain(..) | Message::Edited(_) => None,
            Message::Imported(record) => Some(record.server_msg_id),
        }
    }

    /// Returns the record kind of the message's body. For an edit, this is the kind of the edited message.
    fn kind(self) -> RecordKind {
        match self {
            Message::Sent(send) => send.kind,
            Message::Imported(record) => record.kind,
            Message::Plain(record, _) => record.content.kind(),
            Message::Edited(edit) => edit.kind,
        }
    }

    /// Returns the message body, or `None` for a record that was imported without a body.
    fn body(self) -> Option<&'a Bytes> {
        match self {
            Message::Sent(send) => Some(&send.body),
            Message::Imported(record) => record.body.as_ref(),
            Message::Plain(_, body) => Some(body),
            Message::Edited(edit) => Some(&edit.content),
        }
    }

    /// Adds the message's fields to `fact`, which is one row of the command's output.
    pub fn add_fields(self, fact: ItemRow, hex: bool) -> ItemRow {
        let (place, edits) = match self {
            Message::Sent(_) | Message::Plain(..) => (None, None),
            Message::Imported(record) => (Some(record), None),
            Message::Edited(edit) => (None, Some(edit.seq.0)),
        };
        let fact = fact
            .with("conversation", self.conversation().to_string())
            .with_optional_attribute("seq_id", place.map(|record| record.seq.0))
            .with("kind", kind_name(self.kind()))
            .with_optional_attribute("edits", edits)
            .with("sender", self.sender().to_string())
            .with_optional_attribute("server_msg_id", self.server_msg_id().map(|id| id.to_string()))
            .with("client_msg_id", format_as_uuid(self.client_msg_id()))
            .with_optional_attribute("sent_at", place.map(|record| log_time(record.time)));
        match self.body() {
            None => fact.with("removed", true),
            Some(body) => fact.with_body(self.kind(), body, hex),
        }
    }
}

/// Calls `show` for every message that is in the journal but not yet in the segments `sealed`, file by file.
pub fn visit(
    offline: &OfflineDataDir,
    sealed: &[SegmentSet],
    mut show: impl FnMut(UnsealedMessage<'_>) -> Result<(), Failure>,
) -> Result<(), Failure> {
    // All messages of a split shard are in the segments of its children.
    let retired = sealed.iter().flat_map(super::offline::ancestors).map(|shard| (shard, LogIndex(u64::MAX)));
    let upto: HashMap<ShardId, LogIndex> = retired.chain(sealed.iter().filter_map(last_entry_in_segments)).collect();
    let mut shown = HashSet::new();
    let journal = offline.journal()?;
    for file in journal.files() {
        let (Some(number), mut result) = (file.number, Ok(())) else { continue };
        journal.walk(number, &mut |block| {
            for frame in block.frames().filter(|frame| frame.entry == Some(EntryKind::Normal)) {
                let LogId { index, term, .. } = frame.id.unwrap_or_default();
                let is_sealed = upto.get(&frame.shard).is_some_and(|upto| index <= *upto);
                if result.is_err() || is_sealed || !shown.insert((frame.shard, index, term)) {
                    continue;
                }
                result = for_each_message(frame.payload, |time, message| {
                    show(UnsealedMessage { file: &file.path, shard: frame.shard, index, time, message })
                });
            }
        })?;
        result?;
    }
    Ok(())
}

/// Returns the shard id and the index of the shard's last log entry that is in a segment.
fn last_entry_in_segments(set: &SegmentSet) -> Option<(ShardId, LogIndex)> {
    let checkpoint = set.manifest().checkpoint()?;
    Some((set.manifest().shard(), checkpoint.seal.index))
}

fn for_each_message(
    payload: &[u8],
    mut show: impl FnMut(TimeMs, Message<'_>) -> Result<(), Failure>,
) -> Result<(), Failure> {
    // Skip an entry that cannot be decoded: the node ignored it too when applying the log.
    let Ok(batch) = Batch::decode(&Bytes::copy_from_slice(payload)) else { return Ok(()) };
    batch.commands.iter().filter_map(Message::of).try_for_each(|message| show(batch.time, message))
}

impl UnsealedMessage<'_> {
    /// Builds the output row for this journal message.
    pub fn fact(&self, hex: bool) -> ItemRow {
        let fact = ItemRow::new("unsealed", self.file).with("shard", self.shard.0);
        self.message.add_fields(fact, hex).with("proposed_at", log_time(self.time)).with("index", self.index.0)
    }
}
