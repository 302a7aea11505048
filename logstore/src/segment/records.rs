//! The encoding of records within a block. The consecutive records of one conversation form a run. Record headers are
//! delta-encoded, and message ids are stored separately.
//!
//! ```text
//! plain:  10 bytes a record: the low 80 bits of its client_msg_id, big-endian (a UUIDv7's version, variant and randomness)
//!
//! raw:    +-----------+------------+-----+-----+-----+
//!         | base time | base index | run | run | ... |        "v" is a varint, "d" a varint distance from something
//!         | v         | v          |     |     |     |
//!         +-----------+------------+-----+-----+-----+
//!
//! run:    +--------------+--------------+-----------+------------------+------+------+-----+---+
//!         | conversation | first record | first seq | countable before | item | item | ... | 0 |
//!         | 16 B, BE     | v            | v         | d from seq       |      |      |     |   |
//!         +--------------+--------------+-----------+------------------+------+------+-----+---+
//!
//! item:   +-------+------+-----------------+----------------+-------------+-------------+-----------+------------+------------+
//!         | flags | kind | sender          | time           | index       | id time     | server ms | server low | hash, body |
//!         | u8    | u8   | 8 B, v, nothing | d from the last| d from last | d from time | d, or no  | v          |            |
//!         +-------+------+-----------------+----------------+-------------+-------------+-----------+------------+------------+
//!
//! flags:  7  6  5  4  3  2  1  0
//!         1  0  |  |  |  |  +--+-- 0 body, its hash is derived; 1 hash (8 B) and body; 2 hash, no body; 3 trimmed range
//!               |  |  |  +-------- 1: the kind is text and not stated
//!               |  |  +----------- 1: the server id's time is the record's and not stated
//!               +--+-------------- sender: 0 stated; 1 the last one's; 2 the one before that; 3 its place in the run's list (v)
//! ```
//!
//! In the layout above, `v` marks a varint. A body is its length (a varint) followed by its bytes. A range of trimmed
//! records is stored as `flags, time, index, seqs v, countable v` and has no message id. The "first record" field is
//! the number of message ids in the block that belong to earlier conversations.
//!
//! A sender is encoded as a reference to a recent sender where possible. At the start of a run (one conversation's
//! records in a block), the two most recent senders are initialized from the two halves of the conversation id (62 bits
//! each), which in a 1:1 conversation are its users. A sender whose id is written in full is added to the run's list of
//! up to 64 senders. The first item of a run is delta-encoded against the base values at the start of the block.
//!
//! Invariants: decoding can start at the first byte of any run (one conversation's records in a block). It needs only
//! the base values for delta encoding, which are at the start of the block. The first run directly follows those
//! values.

use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::block::Block;
use super::record::{BODY_BYTES_MAX, Item, SealedBody, SealedRecord, TrimmedRange};
use super::varint::{self, Cursor};
use crate::id::{
    BodyHash, ClientMsgId, ConversationId, LogIndex, Ordinal, SeqId, ServerMsgId, ShardId, TimeMs, UserId,
};
use crate::record::RecordKind;

/// The number of bytes of each `client_msg_id` that a record block stores uncompressed.
pub(super) const UNCOMPRESSED_ID_BYTES: usize = 10;
const FLAG_ITEM: u8 = 0x80;
const END_OF_RUN_MARKER: u8 = 0;
const FLAG_RESERVED: u8 = 0x40;
const BODY_CODE_MASK: u8 = 0b11;
const BODY_WITH_DERIVED_HASH: u8 = 0;
const BODY_WITH_STORED_HASH: u8 = 1;
const BODY_REMOVED: u8 = 2;
const TRIMMED_RANGE_CODE: u8 = 3;
const FLAG_IS_TEXT: u8 = 1 << 2;
const FLAG_SERVER_ID_TIME_MATCHES: u8 = 1 << 3;
const SENDER_CODE_BIT_SHIFT: u32 = 4;
const SENDER_FULL_ID: u8 = 0;
const SENDER_SAME_AS_PREVIOUS: u8 = 1;
const SENDER_CODE_SECOND_LAST: u8 = 2;
const SENDER_LIST_INDEX: u8 = 3;
/// The maximum length of the list of senders kept while one conversation in a block is encoded. A listed sender is
/// written as an index instead of a user id. Searching a longer list would take more time than writing the ids.
const SENDERS_MAX: usize = 64;
const SERVER_ID_NON_TIME_BITS: u32 = 22;

/// Computes the default body hash from the record's kind and body. A record's hash is stored only if it differs from
/// this value.
fn default_body_hash(kind: RecordKind, body: &[u8]) -> BodyHash {
    BodyHash(xxh3_64_with_seed(body, u64::from(kind.0)))
}

/// The values that the next item is delta-encoded against.
#[derive(Clone)]
struct DeltaEncodingBase {
    next: SeqId,
    ordinal: Ordinal,
    time: TimeMs,
    index: LogIndex,
    senders: RecentSenders,
}

/// The senders seen so far in one conversation's records in a block. Most records come from an earlier sender, who can
/// be encoded as a short reference.
#[derive(Clone)]
struct RecentSenders {
    last: UserId,
    before: UserId,
    list: Vec<UserId>,
}

impl RecentSenders {
    fn new(conversation: ConversationId) -> RecentSenders {
        let half = |bits: u128| UserId(bits as u64 & (ConversationId::ID_LIMIT - 1));
        let (low, high) = (half(conversation.0), half(conversation.0 >> 64));
        RecentSenders { last: low, before: high, list: Vec::new() }
    }

    fn encoding_for_sender(&self, sender: UserId) -> (u8, usize) {
        if sender == self.last {
            return (SENDER_SAME_AS_PREVIOUS, 0);
        }
        if sender == self.before {
            return (SENDER_CODE_SECOND_LAST, 0);
        }
        let place = self.list.iter().position(|listed| *listed == sender);
        place.map_or((SENDER_FULL_ID, 0), |place| (SENDER_LIST_INDEX, place))
    }

    fn remember_sender(&mut self, code: u8, sender: UserId) {
        if code == SENDER_SAME_AS_PREVIOUS {
            return;
        }
        if code == SENDER_FULL_ID && self.list.len() < SENDERS_MAX {
            self.list.push(sender);
        }
        self.before = std::mem::replace(&mut self.last, sender);
    }
}

/// Encodes records into a sequence of segment blocks.
pub(super) struct RecordBlockWriter {
    shard: ShardId,
    pub(super) ids: Vec<u8>,
    pub(super) raw: Vec<u8>,
    base: (TimeMs, LogIndex),
    run: Option<DeltaEncodingBase>,
}

impl RecordBlockWriter {
    pub(super) fn new(shard: ShardId) -> RecordBlockWriter {
        RecordBlockWriter { shard, ids: Vec::new(), raw: Vec::new(), base: Default::default(), run: None }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.raw.is_empty()
    }

    /// The size of the block so far in bytes, before compression.
    pub(super) fn len(&self) -> usize {
        self.ids.len() + self.raw.len()
    }

    /// An upper bound on the block's length in bytes if `item` were added.
    pub(super) fn estimated_len_with_item(&self, item: &Item) -> usize {
        const ITEM_OVERHEAD_BYTES_MAX: usize = 150;
        let body = if let Item::Record(record) = item { record.body.len() } else { 0 };
        self.len() + ITEM_OVERHEAD_BYTES_MAX + body
    }

    /// Starts the records of a new conversation in this block, and returns their offset. `first` is the conversation's
    /// first item in the block.
    pub(super) fn begin_run(&mut self, first: &Item) -> usize {
        debug_assert!(self.run.is_none());
        if self.raw.is_empty() {
            self.base = (first.time(), first.index());
            varint::put_varint(&mut self.raw, self.base.0.0);
            varint::put_varint(&mut self.raw, self.base.1.0);
        }
        let at = self.raw.len();
        self.raw.extend_from_slice(&first.conversation().to_bytes());
        varint::put_varint(&mut self.raw, (self.ids.len() / UNCOMPRESSED_ID_BYTES) as u64);
        varint::put_varint(&mut self.raw, first.first().0);
        varint::put_signed_difference(&mut self.raw, first.first().0, first.ordinal_before().0);
        self.run = Some(DeltaEncodingBase {
            next: first.first(),
            ordinal: first.ordinal_before(),
            time: self.base.0,
            index: self.base.1,
            senders: RecentSenders::new(first.conversation()),
        });
        at
    }

    /// Appends the next item of the current conversation to the block.
    pub(super) fn push(&mut self, item: &Item) {
        let Some(mut last) = self.run.take() else { unreachable!("begin_run must be called before push") };
        match item {
            Item::Record(record) => self.push_record(record, &mut last),
            Item::Trimmed(range) => self.push_trimmed(range, &last),
        }
        last.next = item.last().next();
        (last.ordinal, last.time, last.index) = (item.ordinal(), item.time(), item.index());
        self.run = Some(last);
    }

    /// Writes the end marker after the current conversation's records, if a conversation was started.
    pub(super) fn end_conversation_run(&mut self) {
        if self.run.take().is_some() {
            self.raw.push(END_OF_RUN_MARKER);
        }
    }

    /// Resets the writer for the next block.
    pub(super) fn clear(&mut self) {
        debug_assert!(self.run.is_none());
        self.ids.clear();
        self.raw.clear();
    }

    fn push_record(&mut self, record: &SealedRecord, last: &mut DeltaEncodingBase) {
        let hash = record.body.kept().map(|body| default_body_hash(record.kind, body));
        let body = match hash {
            None => BODY_REMOVED,
            Some(hash) if hash == record.body_hash => BODY_WITH_DERIVED_HASH,
            Some(_) => BODY_WITH_STORED_HASH,
        };
        let (sender, listed) = last.senders.encoding_for_sender(record.sender);
        let (server_time, server_low) = split_server_id(record.server_msg_id);
        let (is_text, is_same) = (record.kind == RecordKind::TEXT, server_time == server_time_of(record.time));
        let flags = if is_text { FLAG_IS_TEXT } else { 0 } | if is_same { FLAG_SERVER_ID_TIME_MATCHES } else { 0 };
        let out = &mut self.raw;
        out.push(FLAG_ITEM | body | flags | sender << SENDER_CODE_BIT_SHIFT);
        if !is_text {
            out.push(record.kind.0);
        }
        match sender {
            SENDER_FULL_ID => out.extend_from_slice(&record.sender.0.to_le_bytes()),
            SENDER_LIST_INDEX => varint::put_varint(out, listed as u64),
            _ => {}
        }
        last.senders.remember_sender(sender, record.sender);
        varint::put_signed_difference(out, last.time.0, record.time.0);
        varint::put_signed_difference(out, last.index.0, record.index.0);
        let id = record.client_msg_id.0.to_be_bytes();
        varint::put_signed_difference(out, record.time.0, record.client_msg_id.timestamp().0);
        self.ids.extend_from_slice(&id[16 - UNCOMPRESSED_ID_BYTES..]);
        if !is_same {
            varint::put_signed_difference(out, server_time_of(record.time), server_time);
        }
        varint::put_varint(out, server_low ^ u64::from(self.shard.0) << 10);
        if body != BODY_WITH_DERIVED_HASH {
            out.extend_from_slice(&record.body_hash.0.to_le_bytes());
        }
        if let SealedBody::Kept(bytes) = &record.body {
            varint::put_varint(out, bytes.len() as u64);
            out.extend_from_slice(bytes);
        }
    }

    fn push_trimmed(&mut self, range: &TrimmedRange, last: &DeltaEncodingBase) {
        let out = &mut self.raw;
        out.push(FLAG_ITEM | TRIMMED_RANGE_CODE);
        varint::put_signed_difference(out, last.time.0, range.time.0);
        varint::put_signed_difference(out, last.index.0, range.index.0);
        varint::put_varint(out, range.last.0 - range.first.0);
        varint::put_varint(out, range.ordinal.0 - range.ordinal_before.0);
    }
}

/// Splits a snowflake id into its milliseconds since the epoch and the remaining bits.
fn split_server_id(id: ServerMsgId) -> (u64, u64) {
    (id.0 >> SERVER_ID_NON_TIME_BITS, id.0 & ((1 << SERVER_ID_NON_TIME_BITS) - 1))
}

/// The millisecond part of a snowflake id generated at `time`.
fn server_time_of(time: TimeMs) -> u64 {
    time.0.wrapping_sub(ServerMsgId::EPOCH_MS)
}

/// A record block, ready to be read.
pub(super) struct RecordBlock {
    block: Block,
    shard: ShardId,
    base: (TimeMs, LogIndex),
    first_run: usize,
}

impl RecordBlock {
    /// Wraps a verified block. Returns `None` if it does not begin like a record block.
    pub(super) fn new(block: Block, shard: ShardId) -> Option<RecordBlock> {
        let mut cursor = Cursor::new(&block.bytes[block.plain..], 0);
        let base = (TimeMs(cursor.varint()?), LogIndex(cursor.varint()?));
        let first_run = cursor.at();
        Some(RecordBlock { block, shard, base, first_run })
    }

    /// The offset in the block at which the first conversation's records begin.
    pub(super) fn first_run_offset(&self) -> usize {
        self.first_run
    }

    fn decompressed_bytes(&self) -> &[u8] {
        &self.block.bytes[self.block.plain..]
    }

    fn message_id_bytes(&self) -> &[u8] {
        &self.block.bytes[..self.block.plain]
    }

    /// Returns a reader for the conversation whose records begin at offset `at`, or `None` if no conversation begins
    /// there. The bodies of records with a seq_id below `from` are skipped and reported as removed.
    pub(super) fn run(&self, at: usize, from: SeqId) -> Option<ConversationRunReader<'_>> {
        let mut cursor = Cursor::new(self.decompressed_bytes(), at);
        let conversation = ConversationId::from_bytes(cursor.array()?);
        let record = cursor.read_length()?;
        let next = SeqId(cursor.varint()?);
        let ordinal = Ordinal(cursor.read_delta_from(next.0)?);
        let senders = RecentSenders::new(conversation);
        let last = DeltaEncodingBase { next, ordinal, time: self.base.0, index: self.base.1, senders };
        Some(ConversationRunReader { block: self, cursor, conversation, record, last, from })
    }
}

/// Decodes a run: the consecutive items of one conversation in a block.
pub(super) struct ConversationRunReader<'a> {
    block: &'a RecordBlock,
    cursor: Cursor<'a>,
    conversation: ConversationId,
    /// The position of the next record's message id in the block's array of message ids.
    record: usize,
    last: DeltaEncodingBase,
    from: SeqId,
}

/// The error for a block that passes its checksum but cannot be decoded.
#[derive(Debug)]
pub(super) struct MalformedData;

impl ConversationRunReader<'_> {
    pub(super) fn conversation(&self) -> ConversationId {
        self.conversation
    }

    /// Decodes the next item; `None` after the conversation's last item in this block.
    pub(super) fn next(&mut self) -> Result<Option<Item>, MalformedData> {
        let flags = self.cursor.byte().ok_or(MalformedData)?;
        if flags == END_OF_RUN_MARKER {
            return Ok(None);
        }
        self.decode_item(flags).map(Some).ok_or(MalformedData)
    }

    /// The offset of the next conversation in the block, if any. Call this after reading all items of the current
    /// conversation.
    pub(super) fn next_conversation_offset(&self) -> Option<usize> {
        (!self.cursor.is_at_end()).then_some(self.cursor.at())
    }

    fn decode_item(&mut self, flags: u8) -> Option<Item> {
        if flags & (FLAG_ITEM | FLAG_RESERVED) != FLAG_ITEM {
            return None;
        }
        let item = match flags & BODY_CODE_MASK {
            TRIMMED_RANGE_CODE if flags == FLAG_ITEM | TRIMMED_RANGE_CODE => {
                Item::Trimmed(self.decode_trimmed_range()?)
            }
            TRIMMED_RANGE_CODE => return None,
            _ => Item::Record(self.decode_record(flags)?),
        };
        self.last.next = SeqId(item.last().0.checked_add(1)?);
        (self.last.ordinal, self.last.time, self.last.index) = (item.ordinal(), item.time(), item.index());
        Some(item)
    }

    fn decode_trimmed_range(&mut self) -> Option<TrimmedRange> {
        let time = TimeMs(self.cursor.read_delta_from(self.last.time.0)?);
        let index = LogIndex(self.cursor.read_delta_from(self.last.index.0)?);
        let first = self.last.next;
        let last = SeqId(first.0.checked_add(self.cursor.varint()?)?);
        let ordinal_before = self.last.ordinal;
        let ordinal = Ordinal(ordinal_before.0.checked_add(self.cursor.varint()?)?);
        Some(TrimmedRange { conversation: self.conversation, first, last, ordinal_before, ordinal, time, index })
    }

    fn decode_record(&mut self, flags: u8) -> Option<SealedRecord> {
        let kind = if flags & FLAG_IS_TEXT != 0 { RecordKind::TEXT } else { RecordKind(self.cursor.byte()?) };
        let sender = self.decode_sender(flags >> SENDER_CODE_BIT_SHIFT & 0b11)?;
        let time = TimeMs(self.cursor.read_delta_from(self.last.time.0)?);
        let index = LogIndex(self.cursor.read_delta_from(self.last.index.0)?);
        let client_msg_id = self.decode_client_msg_id(time)?;
        let server_msg_id = self.decode_server_msg_id(flags, time)?;
        let (body_hash, body) = self.decode_body(flags & BODY_CODE_MASK, kind)?;
        Some(SealedRecord {
            conversation: self.conversation,
            seq: self.last.next,
            ordinal: Ordinal(self.last.ordinal.0.wrapping_add(u64::from(kind.is_countable()))),
            kind,
            sender,
            server_msg_id,
            client_msg_id,
            body_hash,
            time,
            index,
            body,
        })
    }

    fn decode_sender(&mut self, code: u8) -> Option<UserId> {
        let senders = &self.last.senders;
        let sender = match code {
            SENDER_SAME_AS_PREVIOUS => senders.last,
            SENDER_CODE_SECOND_LAST => senders.before,
            SENDER_LIST_INDEX => *senders.list.get(self.cursor.read_length()?)?,
            _ => UserId(u64::from_le_bytes(self.cursor.array()?)),
        };
        self.last.senders.remember_sender(code, sender);
        Some(sender)
    }

    fn decode_client_msg_id(&mut self, time: TimeMs) -> Option<ClientMsgId> {
        let high = self.cursor.read_delta_from(time.0)?;
        let mut bytes = [0; 16];
        let (ids, _) = self.block.message_id_bytes().as_chunks::<UNCOMPRESSED_ID_BYTES>();
        let low = ids.get(self.record)?;
        bytes[16 - UNCOMPRESSED_ID_BYTES..].copy_from_slice(low);
        self.record += 1;
        (high < 1 << 48).then(|| ClientMsgId(u128::from_be_bytes(bytes) | u128::from(high) << 80))
    }

    fn decode_server_msg_id(&mut self, flags: u8, time: TimeMs) -> Option<ServerMsgId> {
        let same = server_time_of(time);
        let high = if flags & FLAG_SERVER_ID_TIME_MATCHES != 0 { same } else { self.cursor.read_delta_from(same)? };
        let low = self.cursor.varint()? ^ u64::from(self.block.shard.0) << 10;
        let fits = high < 1 << (64 - SERVER_ID_NON_TIME_BITS) && low < 1 << SERVER_ID_NON_TIME_BITS;
        fits.then_some(ServerMsgId(high << SERVER_ID_NON_TIME_BITS | low))
    }

    fn decode_body(&mut self, code: u8, kind: RecordKind) -> Option<(BodyHash, SealedBody)> {
        let stated = match code {
            BODY_WITH_DERIVED_HASH => None,
            _ => Some(BodyHash(u64::from_le_bytes(self.cursor.array()?))),
        };
        if code == BODY_REMOVED {
            return Some((stated?, SealedBody::Removed));
        }
        let (start, len) = self.read_body_offset_and_len()?;
        if self.last.next < self.from {
            return Some((stated.unwrap_or_default(), SealedBody::Removed));
        }
        let bytes = self.block.block.bytes.slice(start..start + len);
        let hash = stated.unwrap_or_else(|| default_body_hash(kind, &bytes));
        Some((hash, SealedBody::Kept(bytes)))
    }

    /// The offset and length of a body in the block.
    fn read_body_offset_and_len(&mut self) -> Option<(usize, usize)> {
        let len = self.cursor.read_length().filter(|len| *len <= BODY_BYTES_MAX)?;
        let start = self.block.block.plain + self.cursor.at();
        self.cursor.take(len)?;
        Some((start, len))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_run_whose_first_record_is_beyond_the_message_ids_is_malformed() {
        let is_readable = |first_record: u64| {
            let mut bytes = vec![0; UNCOMPRESSED_ID_BYTES];
            varint::put_varint(&mut bytes, 1_800_000_000_000);
            // The base index and the conversation.
            bytes.extend([0; 1 + 16]);
            varint::put_varint(&mut bytes, first_record);
            let sender = SENDER_SAME_AS_PREVIOUS << SENDER_CODE_BIT_SHIFT;
            bytes.extend([1, 0, FLAG_ITEM | FLAG_IS_TEXT | FLAG_SERVER_ID_TIME_MATCHES | sender, 0, 0, 0, 0, 0]);
            let block = Block { bytes: bytes.into(), plain: UNCOMPRESSED_ID_BYTES };
            let block = RecordBlock::new(block, ShardId(0)).unwrap();
            block.run(block.first_run_offset(), SeqId(0)).is_some_and(|mut run| run.next().is_ok())
        };
        assert_eq!([0, 1, u64::MAX / 2].map(is_readable), [true, false, false]);
    }
}
