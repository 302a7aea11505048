//! Encoding of the keys of the state rows that are stored in segments.
//!
//! ```text
//! key:  0        1
//!       +--------+-----------------------------------------------------+
//!       | table  | fields, big-endian                                  |
//!       +--------+-----------------------------------------------------+
//! ```
//!
//! `row/tables.rs` lists each table's tag and fields.
//!
//! Invariants: keys sort as bytes exactly as they sort as [`Key`]s, so a conversation's members are adjacent. Decoding
//! never panics, and accepts only what the encoder could have written.

use bytes::{BufMut, Bytes, BytesMut};
use logstore::id::{Bucket, ConversationId, MediaId, SeqId, ShardId, UserId};

use crate::codec::{Fields, Malformed};
use crate::row::Key;
use crate::row::tables::Tag;

/// Maximum encoded length of any state row key, except keys that contain an account name.
const KEY_LEN_MAX: usize = 1 + 16 + 8 + 4;

impl Key {
    /// The key prefixes of the state rows that are always kept in memory.
    #[doc(hidden)]
    pub const IN_MEMORY_KEY_PREFIXES: [[u8; 1]; 8] = [
        [Tag::Outbox as u8],
        [Tag::OutboxPage as u8],
        [Tag::Inbox as u8],
        [Tag::Shard as u8],
        [Tag::Figures as u8],
        [Tag::Facts as u8],
        [Tag::Followers as u8],
        [Tag::ClusterMap as u8],
    ];

    /// Key prefixes of the rows that track the delivery of messages between shards (effects).
    #[doc(hidden)]
    pub const CROSS_SHARD_DELIVERY_KEY_PREFIXES: [[u8; 1]; 3] =
        [[Tag::Outbox as u8], [Tag::Inbox as u8], [Tag::Shard as u8]];

    /// The key's bytes.
    pub fn encode(&self) -> Bytes {
        let mut out = BytesMut::with_capacity(KEY_LEN_MAX);
        self.put_tag_and_fields(&mut out);
        out.freeze()
    }

    /// Start of the key range of the rows that record, for compaction, what was trimmed, recalled or erased.
    #[doc(hidden)]
    pub fn removal_keys_start() -> Bytes {
        Bytes::from_static(&[Tag::Trimmed as u8])
    }

    /// The exclusive end of the key range that holds the removal rows. These rows tell compaction what was trimmed,
    /// recalled or erased.
    #[doc(hidden)]
    pub fn removal_keys_end() -> Bytes {
        Bytes::from_static(&[Tag::Erased as u8 + 1])
    }

    /// The key range of the rows that store each conversation's message lifetimes. Compaction reads these rows.
    #[doc(hidden)]
    pub fn lifetime_key_range() -> [Bytes; 2] {
        [Tag::Lifetimes as u8, Tag::Lifetimes as u8 + 1].map(|table| Bytes::copy_from_slice(&[table]))
    }

    /// The key range of the rows that hold messages' edits and reactions.
    #[doc(hidden)]
    pub fn changes_key_range() -> [Bytes; 2] {
        [Tag::Changes as u8, Tag::Changes as u8 + 1].map(|table| Bytes::copy_from_slice(&[table]))
    }

    /// The key range of the rows of key logs.
    #[doc(hidden)]
    pub fn key_log_key_range() -> [Bytes; 2] {
        [Tag::KeyLog as u8, Tag::KeyLog as u8 + 1].map(|table| Bytes::copy_from_slice(&[table]))
    }

    /// The key range of the redaction rows. Each such row tells compaction to drop a copy of an erased user's text.
    #[doc(hidden)]
    pub fn redaction_key_range() -> [Bytes; 2] {
        [Tag::Redacted as u8, Tag::Redacted as u8 + 1].map(|table| Bytes::copy_from_slice(&[table]))
    }

    /// Decodes a key that was encoded by [`Key::encode`].
    pub fn decode(bytes: &[u8]) -> Result<Key, Malformed> {
        let mut f = Fields::new(bytes, 0);
        let key = Key::read_tag_and_fields(&mut f)?;
        if let Key::Trimmed(bucket, conversation) | Key::Recalled(bucket, conversation, _) = &key
            && *bucket != conversation.bucket()
        {
            let offset = size_of::<Tag>() + size_of::<Bucket>() + size_of::<ConversationId>();
            return Err(Malformed { offset, what: "a bucket number that matches the key's conversation id" });
        }
        f.finish()?;
        Ok(key)
    }
}

/// A field of a key. Its bytes sort as its values do.
pub(in crate::row) trait KeyField: Sized {
    fn put(&self, out: &mut BytesMut);

    fn read(f: &mut Fields<'_>) -> Result<Self, Malformed>;
}

/// Stores integers and their newtypes big-endian. The text names the field in a decoding error.
macro_rules! big_endian {
    ($($type:ident $(($integer:ty))?, $what:literal;)*) => { $(
        impl KeyField for $type {
            #[inline]
            fn put(&self, out: &mut BytesMut) {
                let number = *self;
                $(let number: $integer = number.0;)?
                out.put_slice(&number.to_be_bytes());
            }

            #[inline]
            fn read(f: &mut Fields<'_>) -> Result<Self, Malformed> {
                f.array($what).map(big_endian!(@from_bytes $type $($integer)?))
            }
        }
    )* };
    (@from_bytes $integer:ident) => { $integer::from_be_bytes };
    (@from_bytes $newtype:ident $integer:ty) => { |bytes| $newtype(<$integer>::from_be_bytes(bytes)) };
}

big_endian! {
    u8, "1 byte";
    u32, "a page";
    u64, "a page";
    Bucket(u16), "a bucket";
    ConversationId(u128), "a conversation";
    MediaId(u64), "a media id";
    SeqId(u64), "a seq";
    ShardId(u16), "a shard";
    UserId(u64), "a user";
}

/// A text fills the rest of the key, so it needs no terminator and must be the last field.
impl KeyField for String {
    fn put(&self, out: &mut BytesMut) {
        out.put_slice(self.as_bytes());
    }

    fn read(f: &mut Fields<'_>) -> Result<String, Malformed> {
        let start = f.at();
        match std::str::from_utf8(f.rest()) {
            Ok(text) => Ok(text.to_owned()),
            Err(bad) => Err(Malformed { offset: start + bad.valid_up_to(), what: "UTF-8" }),
        }
    }
}
