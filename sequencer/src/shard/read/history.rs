//! Reads a conversation's message history. Older (sealed) records come from segment files. Recent (unsealed) records
//! are found through the in-memory index and read from the journal.
//!
//! Invariants:
//!
//! - All record locations come from one snapshot of the shard's state, so a record is found either in a segment file or
//!   in the journal, never both.
//! - Each entry is read once, however many of the conversation's records it holds.
//! - Memory use is bounded by the requested records and bytes, plus one batch of journal entries. Bodies are therefore
//!   copied: a slice would keep its whole entry or block in memory, most of which belongs to other conversations.
//! - Nothing blocks an async worker.

use std::sync::Arc;

use bytes::Bytes;
use logstore::id::{BodyHash, ClientMsgId, ConversationId, ConversationName, LogIndex, SeqId, ShardId, TimeMs, UserId};
use logstore::segment::{PageEnd, PageRequest, SealedBody, SealedRecord};
use logstore::{BodyPlace, Journal, RecordHead, RecordKind, Records, SegmentSet, Slot};

use crate::codec::Malformed;
use crate::command::batch::{self, CommandView};
use crate::shard::Record;
use crate::shard::core::ShardCore;
use crate::shard::read::expired;
use crate::shard::read::removed::RemovalFilter;
use crate::shard::repair::ReadRetry;
use crate::state::{self, RecallBody, RecordHeaderFields, SignalBody};
use crate::{Edit, Error, ImportedRecord, PlainContent, Result, runtime};

/// The number of journal entries read per batch. At the default entry size, a batch is at most 1 MiB.
const ENTRIES_PER_BATCH: usize = 16;

/// A history request.
#[derive(Clone, Copy, Debug)]
pub(crate) struct HistoryRequest {
    pub(crate) conversation: ConversationId,
    pub(crate) from: SeqId,
    pub(crate) to: SeqId,
    pub(crate) records_max: usize,
    pub(crate) bytes_max: usize,
    /// Messages that have expired by this time are hidden.
    pub(crate) now: TimeMs,
}

/// The location in the journal of a record that is not yet in a segment file.
struct RecordLocation {
    seq: SeqId,
    slot: Slot,
    made_body: Option<Bytes>,
}

/// The locations of the requested records, taken from one snapshot of the shard's state.
struct RequestedLocations {
    /// The locations of the records that are not yet in segment files, in ascending order.
    places: Vec<RecordLocation>,
    /// The segment files, which hold all records older than those that are still only in the journal.
    sealed: Arc<SegmentSet>,
    sealed_upto: SeqId,
    removed: RemovalFilter,
}

/// Maximum attempts for a read whose entries were moved to a segment file and purged from the journal while it ran. The
/// journal keeps such entries until the next segment is written, so even one retry is rare.
const READ_ATTEMPTS_MAX: usize = 3;

/// Reads the requested records that exist, in ascending order.
pub(crate) async fn read(core: &Arc<ShardCore>, journal: &Journal, wanted: HistoryRequest) -> Result<Vec<Record>> {
    let records = read_with_expired_edits_and_reactions(core, journal, &wanted).await?;
    expired::hide_changes_to_expired_messages(core, journal, records, wanted.now).await
}

/// Like `read`, but does not hide the edits and reactions of expired messages.
pub(in crate::shard) async fn read_with_expired_edits_and_reactions(
    core: &Arc<ShardCore>,
    journal: &Journal,
    wanted: &HistoryRequest,
) -> Result<Vec<Record>> {
    let (mut attempts, mut retry) = (1, ReadRetry::default());
    loop {
        match try_read_history(core, journal, wanted).await {
            Err(Error::Log(logstore::Error::NoSuchEntry { .. })) if attempts < READ_ATTEMPTS_MAX => attempts += 1,
            Err(error @ Error::Log(_)) => retry.wait(core, error).await?,
            done => return done,
        }
    }
}

async fn try_read_history(core: &Arc<ShardCore>, journal: &Journal, wanted: &HistoryRequest) -> Result<Vec<Record>> {
    let look = core.look(|state, held| locate_records(state, held, wanted)).await?;
    let mut records = read_located_records(core, journal, &look, wanted).await?;
    look.removed.hide_paged_recalls(core, &mut records).await?;
    Ok(records)
}

async fn read_located_records(
    core: &ShardCore,
    journal: &Journal,
    look: &RequestedLocations,
    wanted: &HistoryRequest,
) -> Result<Vec<Record>> {
    let (mut records, complete_upto) = read_sealed_records(core, look, wanted).await?;
    let mut bytes: usize = records.iter().map(|record| record.body.len()).sum();
    let is_cut = complete_upto < look.sealed_upto.min(wanted.to);
    let room = if is_cut { 0 } else { wanted.records_max.saturating_sub(records.len()) };
    let mut rest = &look.places[..look.places.len().min(room)];
    while !rest.is_empty() {
        let (round, later) = rest.split_at(records_in_next_batch(rest));
        let entries = read_journal_entries(core, journal, round).await?;
        for place in round {
            let record = look.removed.hide_body_if_removed(record_from_entries(core.shard(), wanted, place, &entries)?);
            bytes += record.body.len();
            if bytes > wanted.bytes_max && !records.is_empty() {
                return Ok(records);
            }
            records.push(record);
        }
        rest = later;
    }
    Ok(records)
}

fn locate_records(state: &state::StateView<'_>, held: &Records, wanted: &HistoryRequest) -> RequestedLocations {
    let (sealed, removed) =
        (held.sealed().clone(), RemovalFilter::for_conversation(state, wanted.conversation, wanted.now));
    let Some((first, last)) = held.bounds(wanted.conversation) else {
        return RequestedLocations { places: Vec::new(), sealed, sealed_upto: SeqId(u64::MAX), removed };
    };
    let (from, to) = (wanted.from.max(first), wanted.to.min(last));
    let place = |(seq, slot): (SeqId, &Slot)| {
        let made_body = held.made_body(wanted.conversation, seq);
        RecordLocation { seq, slot: *slot, made_body }
    };
    let slots = held.slots(wanted.conversation, from, to);
    let places = (from.0..=to.0).map(SeqId).zip(slots).take(wanted.records_max).map(place).collect();
    RequestedLocations { places, sealed, sealed_upto: SeqId(first.0 - 1), removed }
}

/// Reads the requested records that are in segment files, on a blocking thread. Also returns the seq_id up to which the
/// result is complete.
async fn read_sealed_records(
    core: &ShardCore,
    look: &RequestedLocations,
    wanted: &HistoryRequest,
) -> Result<(Vec<Record>, SeqId)> {
    const SEQ_ID_MAX: SeqId = SeqId(u64::MAX);
    let last = wanted.to.min(look.sealed_upto);
    if wanted.from > last || look.sealed.segments().is_empty() {
        return Ok((Vec::new(), SEQ_ID_MAX));
    }
    let request = PageRequest {
        conversation: wanted.conversation,
        first: wanted.from,
        last,
        from: PageEnd::Oldest,
        records_max: wanted.records_max as u64,
        bytes_max: wanted.bytes_max,
    };
    let (shard, segments) = (core.shard(), look.sealed.clone());
    let page = core.read_threads.run(move || segments.page(&request)).await;
    let page = page.map_err(|cause| runtime::unfinished_work_error(shard, &cause))??;
    Ok((
        page.records.into_iter().map(|record| look.removed.hide_body_if_removed(from_sealed(record))).collect(),
        page.complete.map_or(SEQ_ID_MAX, |(_, last)| last),
    ))
}

/// Converts a record from a segment file to a `Record`. A removed record gets an empty body.
fn from_sealed(record: SealedRecord) -> Record {
    let head = sealed_record_header(&record);
    match record.body {
        SealedBody::Kept(body) => Record { head, body: Bytes::copy_from_slice(&body) },
        SealedBody::Removed => Record { head: RecordHead { body: BodyPlace::Removed, ..head }, body: Bytes::new() },
    }
}

/// Builds the record header of a record from a segment file.
fn sealed_record_header(record: &SealedRecord) -> RecordHead {
    RecordHead {
        conversation: record.conversation,
        seq: record.seq,
        ordinal: record.ordinal,
        kind: record.kind,
        sender: record.sender,
        server_msg_id: record.server_msg_id,
        client_msg_id: record.client_msg_id,
        body_hash: record.body_hash,
        time: record.time,
        index: record.index,
        body: BodyPlace::Sealed,
        expires: TimeMs(0),
    }
}

/// Returns how many records at the start of `places` can be read with one batch of journal entries. Records of the same
/// entry are adjacent in `places`, because a conversation's records have ascending log indexes.
fn records_in_next_batch(places: &[RecordLocation]) -> usize {
    let mut entries = 0;
    let mut last = None;
    for (at, place) in places.iter().enumerate() {
        if last != Some(place.slot.index) {
            if entries == ENTRIES_PER_BATCH {
                return at;
            }
            entries += 1;
            last = Some(place.slot.index);
        }
    }
    places.len()
}

/// Reads the journal entries that hold these records, in index order: from memory if cached, otherwise from disk on a
/// blocking thread.
async fn read_journal_entries(
    core: &ShardCore,
    journal: &Journal,
    places: &[RecordLocation],
) -> Result<Vec<(LogIndex, Bytes)>> {
    let mut indexes: Vec<LogIndex> = places.iter().map(|place| place.slot.index).collect();
    indexes.dedup();
    let cached = journal.read_cached_at(core.shard(), &indexes);
    let others = indexes.split_off(cached.len());
    let mut read: Vec<_> = cached.into_iter().map(|entry| (entry.id.index, entry.payload)).collect();
    if !others.is_empty() {
        read.extend(read_entries_from_disk(core, journal.clone(), others).await?);
    }
    Ok(read)
}

async fn read_entries_from_disk(
    core: &ShardCore,
    journal: Journal,
    indexes: Vec<LogIndex>,
) -> Result<Vec<(LogIndex, Bytes)>> {
    let shard = core.shard();
    let read = core.read_threads.run(move || {
        let one = |index: LogIndex| {
            let entries = journal.read(shard, index..index.next(), usize::MAX)?;
            Ok(entries.into_iter().map(|entry| (entry.id.index, entry.payload)))
        };
        let entries = indexes.into_iter().map(one).collect::<Result<Vec<_>>>()?;
        Ok(entries.into_iter().flatten().collect())
    });
    read.await.map_err(|cause| runtime::unfinished_work_error(shard, &cause))?
}

fn record_from_entries(
    shard: ShardId,
    wanted: &HistoryRequest,
    place: &RecordLocation,
    entries: &[(LogIndex, Bytes)],
) -> Result<Record> {
    let index = place.slot.index;
    let found = entries.binary_search_by_key(&index, |(index, _)| *index);
    let payload = &entries[found.map_err(|_| logstore::Error::NoSuchEntry { shard, index })?].1;
    let record = rebuild_record(wanted.conversation, place.seq, &place.slot, place.made_body.clone(), payload);
    let Record { head, body } = record.map_err(|malformed| malformed.at(shard, index))?;
    Ok(Record { head, body: Bytes::copy_from_slice(&body) })
}

/// Rebuilds a record that is not yet in a segment file from its in-memory index entry (`slot`) and the payload of its
/// log entry.
pub(crate) fn rebuild_record(
    conversation: ConversationId,
    seq: SeqId,
    slot: &Slot,
    made_body: Option<Bytes>,
    payload: &Bytes,
) -> std::result::Result<Record, Malformed> {
    let source = match made_body {
        Some(body) if is_system_notification(conversation, &body) => system_notification_fields(body),
        Some(body) => server_generated_record_fields(payload, slot.command_offset, body),
        None => decode_command_fields_at(payload, slot.command_offset),
    }?;
    let head = RecordHead {
        conversation,
        seq,
        ordinal: slot.ordinal,
        kind: source.kind,
        sender: source.sender,
        server_msg_id: slot.server_msg_id,
        client_msg_id: source.client_msg_id,
        body_hash: source.body_hash,
        time: slot.time,
        index: slot.index,
        body: source.body,
        expires: TimeMs(0),
    };
    Ok(Record { head, body: source.bytes })
}

/// The fields of a record that come from its command.
struct CommandFields {
    kind: RecordKind,
    sender: UserId,
    client_msg_id: ClientMsgId,
    body_hash: BodyHash,
    body: BodyPlace,
    bytes: Bytes,
}

fn decode_command_fields_at(payload: &Bytes, command_offset: u32) -> std::result::Result<CommandFields, Malformed> {
    if let Some(record) = batch::decode_imported_record_at(payload, command_offset)? {
        return Ok(imported_record_fields(record, command_offset));
    }
    if let Some((edit, body)) = batch::decode_edit_at(payload, command_offset)? {
        return Ok(edit_fields(&edit, body, command_offset));
    }
    let send = match batch::send_at(payload, command_offset) {
        Ok(send) => send,
        Err(not_a_send) => return plain_record_fields(payload, command_offset, None)?.ok_or(not_a_send),
    };
    let offset = command_offset + batch::SEND_HEADER_LEN as u32;
    Ok(CommandFields {
        kind: send.kind,
        sender: send.sender,
        client_msg_id: send.client_msg_id,
        body_hash: send.body_hash,
        body: BodyPlace::InEntry { offset, len: send.body.len() as u32 },
        bytes: send.body,
    })
}

fn edit_fields(edit: &Edit, bytes: Bytes, command_offset: u32) -> CommandFields {
    let offset = command_offset + batch::EDIT_HEADER_LEN as u32;
    CommandFields {
        kind: RecordKind::EDIT,
        sender: edit.actor,
        client_msg_id: edit.request,
        body_hash: edit.hash(),
        body: BodyPlace::InEntry { offset, len: bytes.len() as u32 },
        bytes,
    }
}

fn imported_record_fields(record: ImportedRecord, command_offset: u32) -> CommandFields {
    let ImportedRecord { kind, sender, client_msg_id, body_hash, .. } = record;
    let offset = command_offset + batch::IMPORTED_RECORD_HEADER_LEN as u32;
    let place = |body: &Bytes| BodyPlace::InEntry { offset, len: body.len() as u32 };
    let body = record.body.as_ref().map_or(BodyPlace::Removed, place);
    CommandFields { kind, sender, client_msg_id, body_hash, body, bytes: record.body.unwrap_or_default() }
}

/// Returns `None` if the command is not the record of a plain import.
#[cold]
fn plain_record_fields(
    payload: &Bytes,
    command_offset: u32,
    made_body: Option<&Bytes>,
) -> std::result::Result<Option<CommandFields>, Malformed> {
    let Some(record) = batch::decode_plain_record_at(payload, command_offset)? else { return Ok(None) };
    let (kind, offset) = (record.content.kind(), command_offset + batch::PLAIN_MESSAGE_HEADER_LEN as u32);
    let (body, bytes) = match (record.content, made_body) {
        (PlainContent::Message { body, .. }, _) => (BodyPlace::InEntry { offset, len: body.len() as u32 }, body),
        (_, Some(made)) => (BodyPlace::Made, made.clone()),
        (_, None) => return Ok(None),
    };
    let body_hash = crate::Send::hash_of(kind, &bytes);
    Ok(Some(CommandFields { kind, sender: record.sender, client_msg_id: record.id, body_hash, body, bytes }))
}

/// Whether a generated body is a notification. The only other record in a system log is a moderator's recall of one,
/// whose body is shorter than any notification's.
fn is_system_notification(conversation: ConversationId, body: &[u8]) -> bool {
    matches!(conversation.name(), Some(ConversationName::System(_))) && RecallBody::decode(body).is_none()
}

/// Decodes the fields of a notification in a user's system log. Such a record stores all of them in its body.
fn system_notification_fields(bytes: Bytes) -> std::result::Result<CommandFields, Malformed> {
    let not_one = Malformed { offset: 0, what: "the body of a system log notification" };
    let (kind, sender, client_msg_id, body_hash) = SignalBody::decode(&bytes).ok_or(not_one)?.header_fields(&bytes);
    Ok(CommandFields { kind, sender, client_msg_id, body_hash, body: BodyPlace::Made, bytes })
}

fn server_generated_record_fields(
    payload: &Bytes,
    command_offset: u32,
    bytes: Bytes,
) -> std::result::Result<CommandFields, Malformed> {
    if let Some(fields) = plain_record_fields(payload, command_offset, Some(&bytes))? {
        return Ok(fields);
    }
    let not_one = Malformed { offset: command_offset as usize, what: "a command that creates a record" };
    let command = batch::check(payload)?.find_map(|(offset, view)| match view {
        CommandView::Other(command) if offset == command_offset => Some(command),
        _ => None,
    });
    let RecordHeaderFields { kind, sender, request, hash } =
        command.as_ref().and_then(state::head_fields_of).ok_or(not_one)?;
    Ok(CommandFields { kind, sender, client_msg_id: request, body_hash: hash, body: BodyPlace::Made, bytes })
}
