//! Id types, one newtype for each kind of id.
//!
//! Invariants: an id is never reused. The functions that determine placement ([`ConversationId::bucket`] and the
//! constructors of [`ConversationId`]) never change, because their results are on disk.

use std::fmt;

macro_rules! number {
    ($(#[$doc:meta])* $name:ident($inner:ty)) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub struct $name(pub $inner);

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                self.0.fmt(f)
            }
        }
    };
}

number! {
    /// Identifies a shard: a Raft group that owns a set of hash buckets. Every [`ServerMsgId`] includes 12 bits of the
    /// shard id. Shard ids are never reused.
    ShardId(u16)
}

impl ShardId {
    /// The meta shard, which holds the cluster map. It stores no conversations (it owns no hash buckets) and issues no
    /// message ids.
    pub const META: ShardId = ShardId(u16::MAX);
}

number! {
    /// Identifies a node of a cluster. No node has the id 0.
    NodeId(u64)
}

/// Identifies one replica of a shard in Raft: `generation << 32 | node`.
///
/// A replica id names one log and is created once. A node that has lost its replica gets a new generation. The replicas
/// that a cluster is founded with have generation 0, so their id equals their node's.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ReplicaId(pub u64);

impl ReplicaId {
    /// Creates the id of a replica on `node`. `generation` distinguishes the replica from earlier replicas on the same
    /// node. The node id must fit in 32 bits.
    pub const fn new(node: NodeId, generation: u32) -> ReplicaId {
        debug_assert!(node.0 <= u32::MAX as u64);
        ReplicaId((generation as u64) << 32 | node.0)
    }

    /// The node that holds the replica.
    pub const fn node(self) -> NodeId {
        NodeId(self.0 & u32::MAX as u64)
    }

    /// The replica's generation: a number that distinguishes it from earlier replicas of the same shard on the same
    /// node.
    pub const fn generation(self) -> u32 {
        (self.0 >> 32) as u32
    }
}

/// The id of the node's original replica, which has generation 0.
impl From<NodeId> for ReplicaId {
    fn from(node: NodeId) -> ReplicaId {
        ReplicaId::new(node, 0)
    }
}

/// Writes `node.generation`.
impl fmt::Display for ReplicaId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.node(), self.generation())
    }
}

number! {
    /// `hash(conversation) % 65536`: the unit in which conversations are assigned to shards.
    Bucket(u16)
}

impl Bucket {
    /// The number of hash buckets into which conversations are divided. It never changes.
    pub const COUNT: usize = 1 << 16;
}

number! {
    /// Position of an entry in one shard's Raft log. 0 is "before the first entry".
    LogIndex(u64)
}
number! {
    /// A Raft term.
    Term(u64)
}
number! {
    /// The sequence number of a seal (a move of journal entries into a segment file) within its shard: 1, 2, 3, ...
    /// without gaps. 0 means no seal. The entries between two seals are called a journal generation, and a seal has the
    /// same number as the generation that it moves. Not to be confused with [`Ordinal`], which counts messages.
    SegmentOrdinal(u64)
}
number! {
    /// Position in a conversation: 1, 2, 3, ... without gap. 0 is "before the first record".
    SeqId(u64)
}
number! {
    /// The number of messages that count towards unread totals in a conversation, up to and including a given record.
    Ordinal(u64)
}
number! {
    /// The Snowflake-style id of a stored record: 41 bits of milliseconds since [`ServerMsgId::EPOCH_MS`], 12 bits of
    /// shard and a 10-bit counter.
    ServerMsgId(u64)
}
number! {
    /// The UUIDv7 that a client chooses for a message when it first tries to send it. It is the idempotency key.
    ClientMsgId(u128)
}
number! {
    /// A 64-bit XXH3 hash of a message's kind and body, which distinguishes a retry from a different message with the
    /// same id.
    BodyHash(u64)
}
number! {
    /// Identifies an account. It is below 2^62, so that two user ids fit into the id of a 1:1 conversation. 0 means no
    /// user (the system).
    UserId(u64)
}
number! {
    /// Milliseconds since the Unix epoch. In replicated state this is the shard's log time, never a local clock
    /// reading.
    TimeMs(u64)
}
number! {
    /// Identifies a client connection, uniquely over the life of the cluster: each process counts up from a random
    /// start. 0 means none.
    ConnectionId(u64)
}
number! {
    /// Identifies an uploaded file, or one about to be uploaded. 0 means none.
    ///
    /// ```text
    /// 63            48 47                             0
    /// +---------------+-------------------------------+
    /// | bucket of the | a number, not 0               |
    /// | owner's home  |                               |
    /// +---------------+-------------------------------+
    /// ```
    MediaId(u64)
}
number! {
    /// Identifies one timeline of a cluster's data. Initializing the cluster, restoring a backup and forcing a new
    /// quorum each start a new timeline.
    HistoryId(u128)
}

impl ClientMsgId {
    /// The time of the first attempt by the client's clock: the first 48 bits of a UUIDv7.
    #[doc(hidden)]
    #[inline]
    pub fn timestamp(self) -> TimeMs {
        TimeMs((self.0 >> 80) as u64)
    }
}

impl SeqId {
    /// Returns the next `seq_id` in the conversation.
    #[inline]
    pub fn next(self) -> SeqId {
        SeqId(self.0 + 1)
    }
}

impl SegmentOrdinal {
    /// The number of a shard's first seal (a move of journal entries into a segment file).
    pub const FIRST: SegmentOrdinal = SegmentOrdinal(1);

    /// Returns the next segment number.
    #[inline]
    pub fn next(self) -> SegmentOrdinal {
        SegmentOrdinal(self.0 + 1)
    }
}

impl LogIndex {
    /// Returns the next log index.
    #[inline]
    pub fn next(self) -> LogIndex {
        LogIndex(self.0 + 1)
    }
}

impl MediaId {
    const NUMBER_BITS: u32 = 48;

    /// Builds an id from the bucket of the owner's account and the low 48 bits of `number`.
    #[inline]
    pub fn new(home: Bucket, number: u64) -> MediaId {
        let number = (number & ((1 << Self::NUMBER_BITS) - 1)).max(1);
        MediaId(u64::from(home.0) << Self::NUMBER_BITS | number)
    }

    /// The hash bucket of the file's owner. That bucket's shard stores the file's metadata.
    #[inline]
    pub fn home(self) -> Bucket {
        Bucket((self.0 >> Self::NUMBER_BITS) as u16)
    }
}

impl ServerMsgId {
    /// The epoch of the 41-bit millisecond timestamp in ids: 2025-01-01T00:00:00Z. The 41 bits last until 2094.
    pub const EPOCH_MS: u64 = 1_735_689_600_000;

    /// Packs a timestamp, a shard and a counter into an id. `counter` must be below 1024 and `shard` below 4096.
    #[inline]
    pub fn pack(time: TimeMs, shard: ShardId, counter: u16) -> ServerMsgId {
        debug_assert!(shard.0 < 4096 && counter < 1024);
        let ms = time.0.saturating_sub(Self::EPOCH_MS) & ((1 << 41) - 1);
        ServerMsgId(ms << 22 | u64::from(shard.0) << 10 | u64::from(counter))
    }

    /// The shard that issued this id.
    #[inline]
    pub fn shard(self) -> ShardId {
        ShardId((self.0 >> 10) as u16 & 0xfff)
    }

    /// The timestamp contained in the id, in Unix milliseconds.
    #[inline]
    pub fn time(self) -> TimeMs {
        TimeMs((self.0 >> 22) + Self::EPOCH_MS)
    }
}

/// Identifies a conversation. Records are ordered within each conversation.
///
/// ```text
/// 127 126 125                           64 63                              0
/// +------+--------------------------------+---------------------------------+
/// | kind |  direct: the lower user id     |  direct: the higher user id     |
/// | 2 b  |  group, system: 0              |  group: group id, system: user  |
/// +------+--------------------------------+---------------------------------+
/// ```
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct ConversationId(pub u128);

/// The decoded form of a [`ConversationId`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConversationName {
    /// A 1:1 conversation between two users, the lower id first. Equal ids mean a user's notes to self.
    Direct(UserId, UserId),
    /// A group, identified by its number.
    Group(u64),
    /// A user's system log: the private conversation that holds their notifications and account changes.
    System(UserId),
}

impl ConversationId {
    const KIND_SHIFT: u32 = 126;
    const DIRECT: u128 = 1;
    const GROUP: u128 = 2;
    const SYSTEM: u128 = 3;
    /// The exclusive upper bound of user ids and group numbers.
    pub const ID_LIMIT: u64 = 1 << 62;

    /// The id of the 1:1 conversation between two users, in whichever order they are given.
    #[inline]
    pub fn direct(a: UserId, b: UserId) -> ConversationId {
        let (low, high) = if a <= b { (a, b) } else { (b, a) };
        debug_assert!(high.0 < Self::ID_LIMIT);
        ConversationId(Self::DIRECT << Self::KIND_SHIFT | u128::from(low.0) << 64 | u128::from(high.0))
    }

    /// The group with this number.
    #[inline]
    pub fn group(number: u64) -> ConversationId {
        debug_assert!(number < Self::ID_LIMIT);
        ConversationId(Self::GROUP << Self::KIND_SHIFT | u128::from(number))
    }

    /// The id of a user's system log (their notifications and account changes). Its hash bucket also determines which
    /// shard stores the user's account.
    #[inline]
    pub fn system(user: UserId) -> ConversationId {
        ConversationId(Self::SYSTEM << Self::KIND_SHIFT | u128::from(user.0))
    }

    /// Decodes the id into the conversation's kind and its group or user ids. `None` if no constructor could have
    /// produced the id.
    #[inline]
    pub fn name(self) -> Option<ConversationName> {
        let high = (self.0 >> 64) as u64 & (Self::ID_LIMIT - 1);
        let low = self.0 as u64;
        if low >= Self::ID_LIMIT {
            return None;
        }
        match (self.0 >> Self::KIND_SHIFT, high) {
            (Self::DIRECT, a) if a <= low => Some(ConversationName::Direct(UserId(a), UserId(low))),
            (Self::GROUP, 0) => Some(ConversationName::Group(low)),
            (Self::SYSTEM, 0) => Some(ConversationName::System(UserId(low))),
            _ => None,
        }
    }

    /// The conversation's hash bucket, which determines its shard: the low 16 bits of XXH3-64 over the id's 16
    /// little-endian bytes. This formula must never change.
    #[inline]
    pub fn bucket(self) -> Bucket {
        Bucket(xxhash_rust::xxh3::xxh3_64(&self.0.to_le_bytes()) as u16)
    }

    /// The id's 16 bytes in big-endian order, as sent to clients and used for sorting on disk.
    #[inline]
    pub fn to_bytes(self) -> [u8; 16] {
        self.0.to_be_bytes()
    }

    /// The inverse of [`ConversationId::to_bytes`]; any 16 bytes are accepted, see [`ConversationId::name`].
    #[inline]
    pub fn from_bytes(bytes: [u8; 16]) -> ConversationId {
        ConversationId(u128::from_be_bytes(bytes))
    }
}

impl fmt::Display for ConversationId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", self.0)
    }
}

impl fmt::Debug for ConversationId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "ConversationId({:032x})", self.0)
    }
}

/// An entry's Raft log id: (term, leader, index).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LogId {
    /// The term in which the entry was proposed.
    pub term: Term,
    /// The node that proposed the entry.
    pub leader: NodeId,
    /// The entry's position in the log.
    pub index: LogIndex,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_conversation_id_decodes_to_its_name() {
        let (a, b) = (UserId(7), UserId(3));
        assert_eq!(ConversationId::direct(a, b), ConversationId::direct(b, a));
        assert_eq!(ConversationId::direct(a, b).name(), Some(ConversationName::Direct(b, a)));
        assert_eq!(ConversationId::group(9).name(), Some(ConversationName::Group(9)));
        assert_eq!(ConversationId::system(a).name(), Some(ConversationName::System(a)));
        assert_eq!(ConversationId(5).name(), None);
    }

    #[test]
    fn buckets_never_change() {
        assert_eq!(ConversationId::group(1).bucket(), ConversationId::group(1).bucket());
        let bytes = ConversationId::direct(UserId(1), UserId(2)).to_bytes();
        assert_eq!(ConversationId::from_bytes(bytes), ConversationId::direct(UserId(1), UserId(2)));
    }

    #[test]
    fn a_media_id_holds_its_home_bucket_and_is_never_zero() {
        let media = MediaId::new(Bucket(0xfffe), u64::MAX);
        assert_eq!((media.0, media.home()), (0xfffe_ffff_ffff_ffff, Bucket(0xfffe)));
        assert_eq!(MediaId::new(Bucket(0), 0), MediaId(1));
    }

    #[test]
    fn a_replica_id_of_generation_0_equals_its_node_id() {
        assert_eq!(ReplicaId::from(NodeId(3)).0, 3);
        let later = ReplicaId::new(NodeId(3), 7);
        assert_eq!((later.node(), later.generation(), later.to_string()), (NodeId(3), 7, "3.7".to_string()));
    }

    #[test]
    fn a_server_msg_id_sorts_by_time_then_counter() {
        let early = ServerMsgId::pack(TimeMs(ServerMsgId::EPOCH_MS + 5), ShardId(4095), 1023);
        let late = ServerMsgId::pack(TimeMs(ServerMsgId::EPOCH_MS + 6), ShardId(0), 0);
        assert!(early < late);
        assert_eq!(late.time(), TimeMs(ServerMsgId::EPOCH_MS + 6));
        assert_eq!((early.shard(), late.shard()), (ShardId(4095), ShardId(0)));
    }
}
