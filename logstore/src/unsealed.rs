//! The in-memory index of a shard's unsealed records, which are in the journal but not yet in a segment. It maps a
//! conversation and a seq_id to a `Slot`, the index entry of one record.
//!
//! Invariants: a conversation's index entries are contiguous in `seq`, starting at its first record that is not in a
//! segment. They are strictly increasing in log index or, within one log entry, in offset.
//!
//! A shard may hold a million conversations with one or two records each. To keep that cheap, a conversation with one
//! record takes only a hash table row, and no separate allocation. The index is split into many small hash tables,
//! because resizing one large table would stall the state machine while all rows are moved.

use bytes::Bytes;
use hashbrown::{HashMap, HashTable};
use smallvec::SmallVec;

use crate::id::{ConversationId, LogIndex, Ordinal, SeqId, ServerMsgId, TimeMs, UserId};
use crate::record::{BodyPlace, RecordHead, RecordKind};

/// The in-memory index entry of a record that is not yet in a segment. It holds those fields of the record's header
/// that cannot be read back from the record's log entry. For most records, it also holds enough information to compute
/// unread counts without reading the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Slot {
    /// The index of the log entry that holds the record.
    pub index: LogIndex,
    /// The byte offset of the record's command in the payload of its log entry.
    pub command_offset: u32,
    /// The id assigned by the server.
    pub server_msg_id: ServerMsgId,
    /// The timestamp of the record's log entry.
    pub time: TimeMs,
    /// The number of messages in the conversation that count toward unread counts, up to and including this record.
    pub ordinal: Ordinal,
    counts: UnreadCountEffect,
}

/// How a record affects unread counts. The value fits into the padding bytes of the `Slot` struct, so it costs no
/// memory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum UnreadCountEffect {
    /// The record does not count as unread and mentions nobody.
    Nothing,
    /// The record is a message that mentions nobody, and adds one to unread counts. The value is a short hash of its
    /// sender.
    Message([u8; 3]),
    /// The record's log entry must be read to find out how it affects unread and mention counts.
    Unknown,
}

const _: () = assert!(size_of::<Slot>() == 40, "a Slot must stay 40 bytes, so that a million records take 40 MB");

impl Slot {
    /// Whether the record can be skipped when correcting the unread count of `reader`. That is the case if it mentions
    /// nobody and is not a message that `reader` sent. Returns false if this cannot be determined without reading the
    /// log entry.
    pub fn is_plain(&self, reader: UserId) -> bool {
        match self.counts {
            UnreadCountEffect::Nothing => true,
            UnreadCountEffect::Message(sender) => sender != short_user_hash(reader),
            UnreadCountEffect::Unknown => false,
        }
    }
}

impl UnreadCountEffect {
    fn from_head(head: &RecordHead) -> UnreadCountEffect {
        match head.kind {
            // How an edit affects the unread counts is unknown until its log entry is read, because the edited message
            // may now mention somebody.
            RecordKind::EDIT => UnreadCountEffect::Unknown,
            kind if !kind.is_countable() => UnreadCountEffect::Nothing,
            kind if kind.has_extras() || head.body == BodyPlace::Removed => UnreadCountEffect::Unknown,
            _ => UnreadCountEffect::Message(short_user_hash(head.sender)),
        }
    }
}

/// A 3-byte hash of a user id, which differs for most pairs of users. If a reader's hash equals that of a record's
/// sender, the log entry must be read to find out whether they are the same user.
fn short_user_hash(user: UserId) -> [u8; 3] {
    let [.., a, b, c] = user.0.wrapping_mul(0x9E37_79B9_7F4A_7C15).to_le_bytes();
    [a, b, c]
}

/// The in-memory index of one shard's records that are in the journal but not yet in a segment.
pub struct Unsealed {
    tables: Box<[HashTable<ConversationRow>]>,
    made_bodies: HashMap<(ConversationId, SeqId), Bytes>,
    records: u64,
    conversations: usize,
}

/// The index entries of one conversation; `slots[i]` describes the record with seq_id `first + i`.
struct ConversationRow {
    conversation: ConversationId,
    first: SeqId,
    slots: SmallVec<[Slot; 1]>,
}

/// The number of hash tables that the conversations are spread over. With a million conversations, each table has 4,096
/// rows, and doubling its size takes about 0.1 ms.
const HASH_TABLE_COUNT: usize = 256;
/// The rows of this many conversations stay in the CPU's cache, so loading them ahead would only cost time.
const CACHED_CONVERSATIONS_MAX: usize = 768;

impl Default for Unsealed {
    fn default() -> Self {
        let tables = (0..HASH_TABLE_COUNT).map(|_| HashTable::new()).collect();
        Unsealed { tables, made_bodies: HashMap::new(), records: 0, conversations: 0 }
    }
}

impl Unsealed {
    /// An empty index.
    pub fn new() -> Unsealed {
        Unsealed::default()
    }

    /// Prefetches the hash table rows of these conversations before their records are added, so that the CPU cache
    /// misses overlap. Loads the tables' control bytes first, then the rows. The return value exists only to keep the
    /// compiler from optimizing the loads away.
    pub fn touch(&self, conversations: impl Iterator<Item = ConversationId> + Clone) -> u64 {
        if self.conversations <= CACHED_CONVERSATIONS_MAX {
            return 0;
        }
        let hashes = conversations.map(hash);
        let mut tags = 0;
        for hash in hashes.clone() {
            self.tables[table_index(hash)].find(hash, |_| {
                tags += 1;
                false
            });
        }
        let rows = hashes.filter_map(|hash| self.tables[table_index(hash)].find(hash, |_| true));
        rows.fold(tags, |seen, row| seen ^ row.slots.last().map_or(0, |slot| slot.index.0))
    }

    /// Adds a record. `command_offset` is the offset of its command in the payload of log entry `head.index`, and
    /// `made_body` is its body if the state machine generated it. Panics if `head.seq` is not the next seq_id of the
    /// conversation.
    pub fn push(&mut self, head: &RecordHead, command_offset: u32, made_body: Option<Bytes>) {
        let row = self.row_or_new(head.conversation, head.seq);
        assert_eq!(row.next_seq(), head.seq, "conversation {}: records must be pushed in seq order", head.conversation);
        row.slots.push(Slot {
            index: head.index,
            command_offset,
            server_msg_id: head.server_msg_id,
            time: head.time,
            ordinal: head.ordinal,
            counts: UnreadCountEffect::from_head(head),
        });
        self.records += 1;
        if let Some(body) = made_body {
            self.made_bodies.insert((head.conversation, head.seq), body);
        }
    }

    /// The first and last seq_id of a conversation in this index.
    pub fn bounds(&self, conversation: ConversationId) -> Option<(SeqId, SeqId)> {
        self.row(conversation).map(|row| (row.first, SeqId(row.next_seq().0 - 1)))
    }

    /// The index entry of the record `seq` of a conversation.
    pub fn get(&self, conversation: ConversationId, seq: SeqId) -> Option<Slot> {
        let row = self.row(conversation)?;
        let place = seq.0.checked_sub(row.first.0)?;
        row.slots.get(usize::try_from(place).ok()?).copied()
    }

    /// The index entries of a conversation's records in `from..=to`, in order. Records that are not in this index are
    /// omitted.
    pub fn slots(&self, conversation: ConversationId, from: SeqId, to: SeqId) -> &[Slot] {
        let Some(row) = self.row(conversation) else { return &[] };
        let place = |seq: u64| seq.saturating_sub(row.first.0).min(row.slots.len() as u64) as usize;
        row.slots.get(place(from.0)..place(to.0.saturating_add(1))).unwrap_or_default()
    }

    /// Iterates over all conversations in arbitrary order, each with its first seq_id and the index entries of its
    /// records.
    pub fn rows(&self) -> impl Iterator<Item = (ConversationId, SeqId, &[Slot])> {
        self.tables.iter().flatten().map(|row| (row.conversation, row.first, row.slots.as_slice()))
    }

    /// The body of a record that the state machine generated, such as a membership change.
    pub fn made_body(&self, conversation: ConversationId, seq: SeqId) -> Option<Bytes> {
        self.made_bodies.get(&(conversation, seq)).cloned()
    }

    /// Returns the seq_id of the conversation's first record that has a log index above `index`.
    pub fn first_above(&self, conversation: ConversationId, index: LogIndex) -> Option<SeqId> {
        let row = self.row(conversation)?;
        let place = row.slots.partition_point(|slot| slot.index <= index);
        (place < row.slots.len()).then(|| SeqId(row.first.0 + place as u64))
    }

    /// The number of records in this index.
    pub fn len(&self) -> u64 {
        self.records
    }

    /// Whether this index has no records.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    fn row(&self, conversation: ConversationId) -> Option<&ConversationRow> {
        let hash = hash(conversation);
        self.tables[table_index(hash)].find(hash, |row| row.conversation == conversation)
    }

    fn row_or_new(&mut self, conversation: ConversationId, first: SeqId) -> &mut ConversationRow {
        let hash_of = hash(conversation);
        self.tables[table_index(hash_of)]
            .entry(hash_of, |row| row.conversation == conversation, |row| hash(row.conversation))
            .or_insert_with(|| {
                self.conversations += 1;
                ConversationRow { conversation, first, slots: SmallVec::new() }
            })
            .into_mut()
    }
}

impl ConversationRow {
    fn next_seq(&self) -> SeqId {
        SeqId(self.first.0 + self.slots.len() as u64)
    }
}

/// Hashes a conversation id. Ids are assigned by the server, often sequentially, so a multiplication spreads them well
/// enough and no keyed hash is needed.
fn hash(conversation: ConversationId) -> u64 {
    const HASH_MULTIPLIER: u128 = 0x9E37_79B9_7F4A_7C15_F39C_C060_5CED_C835;
    let product = conversation.0.wrapping_mul(HASH_MULTIPLIER) ^ (conversation.0 >> 64);
    let folded = (product >> 64) as u64 ^ product as u64;
    folded.wrapping_mul(0xD6E8_FEB8_6659_FD93) ^ (folded >> 32)
}

/// Chooses one of the hash tables by bits 24 to 31 of the hash. Each table uses the lowest and highest bits for its own
/// probing.
fn table_index(hash: u64) -> usize {
    (hash >> 24) as usize % HASH_TABLE_COUNT
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::id::{BodyHash, ClientMsgId, UserId};
    use crate::record::{BodyPlace, RecordKind};

    fn sample_record_header(conversation: ConversationId, seq: u64, index: u64) -> RecordHead {
        RecordHead {
            conversation,
            seq: SeqId(seq),
            ordinal: Ordinal(seq),
            kind: RecordKind::TEXT,
            sender: UserId(1),
            server_msg_id: ServerMsgId(seq * 10),
            client_msg_id: ClientMsgId(u128::from(seq)),
            body_hash: BodyHash(0),
            time: TimeMs(index),
            index: LogIndex(index),
            body: BodyPlace::InEntry { offset: 0, len: 0 },
            expires: TimeMs(0),
        }
    }

    #[test]
    fn a_record_is_found_by_its_seq() {
        let (mut unsealed, group) = (Unsealed::new(), ConversationId::group(7));
        for seq in 5..=8 {
            unsealed.push(&sample_record_header(group, seq, 100 + seq / 2), seq as u32 * 3, None);
        }
        assert_eq!(unsealed.bounds(group), Some((SeqId(5), SeqId(8))));
        assert_eq!(unsealed.get(group, SeqId(6)).unwrap().command_offset, 18);
        assert_eq!(unsealed.get(group, SeqId(4)), None);
        assert_eq!(unsealed.get(group, SeqId(9)), None);
        assert_eq!(unsealed.get(ConversationId::group(8), SeqId(5)), None);
        let offsets = |from, to| -> Vec<u32> {
            unsealed.slots(group, SeqId(from), SeqId(to)).iter().map(|slot| slot.command_offset).collect()
        };
        assert_eq!([offsets(1, 6), offsets(7, u64::MAX)], [vec![15, 18], vec![21, 24]]);
        assert!([offsets(1, 4), offsets(9, 12), offsets(7, 5)].iter().all(Vec::is_empty));
        assert_eq!(unsealed.len(), 4);
    }

    #[test]
    fn the_first_record_above_an_index_is_found_among_records_of_one_entry() {
        let (mut unsealed, group) = (Unsealed::new(), ConversationId::group(7));
        for (seq, index) in [(1, 10), (2, 10), (3, 10), (4, 12), (5, 15)] {
            unsealed.push(&sample_record_header(group, seq, index), 0, None);
        }
        let above = |index| unsealed.first_above(group, LogIndex(index)).map(|seq| seq.0);
        assert_eq!([above(9), above(10), above(11), above(12), above(15)], [Some(1), Some(4), Some(4), Some(5), None]);
    }

    #[test]
    fn bodies_generated_by_the_state_machine_are_kept() {
        let (mut unsealed, group) = (Unsealed::new(), ConversationId::group(7));
        unsealed.push(&sample_record_header(group, 1, 1), 0, Some(Bytes::from_static(b"joined")));
        unsealed.push(&sample_record_header(group, 2, 1), 8, None);
        assert_eq!(unsealed.made_body(group, SeqId(1)).unwrap(), "joined");
        assert_eq!(unsealed.made_body(group, SeqId(2)), None);
    }

    #[test]
    fn unread_counting_reads_the_log_entry_only_for_possible_own_messages_or_mentions() {
        let is_plain = |kind, body, reader| {
            let (mut unsealed, group) = (Unsealed::new(), ConversationId::group(7));
            unsealed.push(&RecordHead { kind, body, ..sample_record_header(group, 1, 1) }, 0, None);
            unsealed.get(group, SeqId(1)).unwrap().is_plain(UserId(reader))
        };
        let there = BodyPlace::InEntry { offset: 0, len: 0 };
        assert!(is_plain(RecordKind::TEXT, there, 2));
        assert!(!is_plain(RecordKind::TEXT, there, 1), "the reader's own");
        assert!(!is_plain(RecordKind::TEXT, BodyPlace::Removed, 2));
        assert!(!is_plain(RecordKind::TEXT.with_extras(), there, 2));
        assert!(!is_plain(RecordKind::EDIT, there, 2));
        assert!(is_plain(RecordKind::MEMBERSHIP, BodyPlace::Made, 1), "it does not count, whoever did it");
    }

    #[test]
    #[should_panic(expected = "records must be pushed in seq order")]
    fn a_record_after_a_seq_gap_is_never_indexed() {
        let (mut unsealed, group) = (Unsealed::new(), ConversationId::group(7));
        unsealed.push(&sample_record_header(group, 1, 1), 0, None);
        unsealed.push(&sample_record_header(group, 3, 1), 0, None);
    }

    #[test]
    fn conversations_spread_evenly_over_tables() {
        let mut unsealed = Unsealed::new();
        for user in 0..25_600 {
            unsealed.push(&sample_record_header(ConversationId::direct(UserId(user), UserId(user + 1)), 1, 1), 0, None);
            unsealed.push(&sample_record_header(ConversationId::group(user), 1, 1), 0, None);
        }
        let largest = unsealed.tables.iter().map(HashTable::len).max().unwrap();
        assert!(largest < 300, "200 rows a table on average, {largest} in the fullest");
        assert!(
            size_of::<ConversationRow>() <= 80,
            "a conversation of one record costs {} B",
            size_of::<ConversationRow>()
        );
    }
}
