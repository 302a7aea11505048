//! Encoding of the keys of the state rows that are stored in segments.
//!
//! ```text
//! key:  0        1
//!       +--------+-----------------------------------------------------+
//!       | table  | fields, big-endian                                  |
//!       +--------+-----------------------------------------------------+
//!         1 conversation   conversation u128
//!         2 member         conversation u128, user u64
//!         3 user           user u64
//!         4 name           the name, UTF-8
//!         5 relation       user u64, peer u64
//!         6 outbox         shard u16
//!         7 outbox page    shard u16, page u64
//!         8 inbox          shard u16
//!         9 shard          none
//!        10 trimmed        bucket u16, conversation u128
//!        11 recalled       bucket u16, conversation u128, seq u64
//!        12 erased         user u64
//!        13 place          user u64, conversation u128
//!        14 figures        none
//!        15 facts          none
//!        16 changes        conversation u128, page u64
//!        17 reactors       conversation u128, seq u64, part u8
//!        18 push tokens    conversation u128
//!        19 followers      none
//!        21 media          media u64
//!        22 uploads        user u64
//!        33 lifetimes      conversation u128
//!        34 redacted       see `redaction.rs`
//!        35 cluster map    none
//!        37 user shards    user u64
//!        40 ban            conversation u128, user u64
//!        44 seq page       conversation u128, user u64, page u32
//!        45 media page     media u64, page u32
//!        48 reports        see `report.rs`
//!        51 external id    user u64
//! ```
//!
//! Invariants: keys sort as bytes exactly as they sort as [`Key`]s, so a conversation's members are adjacent. Decoding
//! never panics, and accepts only what the encoder could have written.

use bytes::{BufMut, Bytes, BytesMut};
use logstore::id::{ConversationId, MediaId, SeqId, ShardId, UserId};

use super::{redaction, report};
use crate::codec::{Fields, Malformed};
use crate::row::Key;

const TABLE_CONVERSATION: u8 = 1;
const TABLE_MEMBER: u8 = 2;
const TABLE_USER: u8 = 3;
const TABLE_USER_NAMES: u8 = 4;
const TABLE_RELATION: u8 = 5;
const TABLE_OUTBOX: u8 = 6;
const TABLE_OUTBOX_PAGE: u8 = 7;
const TABLE_INBOX: u8 = 8;
const TABLE_SHARD: u8 = 9;
const TABLE_TRIMMED: u8 = 10;
const TABLE_RECALLED: u8 = 11;
const TABLE_ERASED: u8 = 12;
const TABLE_MEMBERSHIP_INDEX: u8 = 13;
const TABLE_COUNTERS: u8 = 14;
const TABLE_CLUSTER_METADATA: u8 = 15;
const TABLE_EDITS_AND_REACTIONS: u8 = 16;
const TABLE_REACTING_USERS: u8 = 17;
const TABLE_PUSH_TOKENS: u8 = 18;
const TABLE_FOLLOWERS: u8 = 19;
const TABLE_MEDIA: u8 = 21;
const TABLE_UPLOADS: u8 = 22;
const TABLE_MESSAGE_LIFETIMES: u8 = 33;
pub(super) const TABLE_REDACTED: u8 = 34;
const TABLE_CLUSTER_MAP: u8 = 35;
const TABLE_USER_SHARDS: u8 = 37;
const TABLE_BANS: u8 = 40;
const TABLE_SEQ_PAGES: u8 = 44;
const TABLE_MEDIA_PAGES: u8 = 45;
const TABLE_REPORTS: u8 = 48;
const TABLE_EXTERNAL_ID: u8 = 51;

/// Maximum encoded length of any state row key, except keys that contain an account name.
const KEY_LEN_MAX: usize = 1 + 16 + 8 + 4;

impl Key {
    /// The key prefixes of the state rows that are always kept in memory.
    #[doc(hidden)]
    pub const IN_MEMORY_KEY_PREFIXES: [[u8; 1]; 8] = [
        [TABLE_OUTBOX],
        [TABLE_OUTBOX_PAGE],
        [TABLE_INBOX],
        [TABLE_SHARD],
        [TABLE_COUNTERS],
        [TABLE_CLUSTER_METADATA],
        [TABLE_FOLLOWERS],
        [TABLE_CLUSTER_MAP],
    ];

    /// Key prefixes of the rows that track the delivery of messages between shards (effects).
    #[doc(hidden)]
    pub const CROSS_SHARD_DELIVERY_KEY_PREFIXES: [[u8; 1]; 3] = [[TABLE_OUTBOX], [TABLE_INBOX], [TABLE_SHARD]];

    /// The key's bytes.
    pub fn encode(&self) -> Bytes {
        let mut out = BytesMut::with_capacity(KEY_LEN_MAX);
        match self {
            Key::Conversation(id) => {
                out.put_u8(TABLE_CONVERSATION);
                out.put_u128(id.0);
            }
            Key::Member(conversation, user) => {
                out.put_u8(TABLE_MEMBER);
                out.put_u128(conversation.0);
                out.put_u64(user.0);
            }
            Key::Ban(group, user) => {
                out.put_u8(TABLE_BANS);
                out.put_u128(group.0);
                out.put_u64(user.0);
            }
            Key::User(user) => {
                out.put_u8(TABLE_USER);
                out.put_u64(user.0);
            }
            Key::Name(name) => {
                out.put_u8(TABLE_USER_NAMES);
                out.put_slice(name.as_bytes());
            }
            Key::Relation(user, peer) => {
                out.put_u8(TABLE_RELATION);
                out.put_u64(user.0);
                out.put_u64(peer.0);
            }
            Key::Outbox(to) => {
                out.put_u8(TABLE_OUTBOX);
                out.put_u16(to.0);
            }
            Key::OutboxPage(to, page) => {
                out.put_u8(TABLE_OUTBOX_PAGE);
                out.put_u16(to.0);
                out.put_u64(*page);
            }
            Key::Inbox(from) => {
                out.put_u8(TABLE_INBOX);
                out.put_u16(from.0);
            }
            Key::Shard => out.put_u8(TABLE_SHARD),
            Key::Trimmed(bucket, conversation) => {
                out.put_u8(TABLE_TRIMMED);
                out.put_u16(bucket.0);
                out.put_u128(conversation.0);
            }
            Key::Recalled(bucket, conversation, seq) => {
                out.put_u8(TABLE_RECALLED);
                out.put_u16(bucket.0);
                out.put_u128(conversation.0);
                out.put_u64(seq.0);
            }
            Key::Erased(user) => {
                out.put_u8(TABLE_ERASED);
                out.put_u64(user.0);
            }
            Key::Place(user, conversation) => {
                out.put_u8(TABLE_MEMBERSHIP_INDEX);
                out.put_u64(user.0);
                out.put_u128(conversation.0);
            }
            Key::Figures => out.put_u8(TABLE_COUNTERS),
            Key::Facts => out.put_u8(TABLE_CLUSTER_METADATA),
            Key::PushTokens(place) => {
                out.put_u8(TABLE_PUSH_TOKENS);
                out.put_u128(place.0);
            }
            Key::ClusterMap => out.put_u8(TABLE_CLUSTER_MAP),
            Key::Followers => out.put_u8(TABLE_FOLLOWERS),
            Key::Changes(conversation, page) => {
                out.put_u8(TABLE_EDITS_AND_REACTIONS);
                out.put_u128(conversation.0);
                out.put_u64(*page);
            }
            Key::Reactors(conversation, seq, part) => {
                out.put_u8(TABLE_REACTING_USERS);
                out.put_u128(conversation.0);
                out.put_u64(seq.0);
                out.put_u8(*part);
            }
            Key::Media(media) => {
                out.put_u8(TABLE_MEDIA);
                out.put_u64(media.0);
            }
            Key::Uploads(user) => {
                out.put_u8(TABLE_UPLOADS);
                out.put_u64(user.0);
            }
            Key::ExternalId(user) => {
                out.put_u8(TABLE_EXTERNAL_ID);
                out.put_u64(user.0);
            }
            Key::UserShards(user) => {
                out.put_u8(TABLE_USER_SHARDS);
                out.put_u64(user.0);
            }
            Key::SeqPage(conversation, user, page) => {
                out.put_u8(TABLE_SEQ_PAGES);
                out.put_u128(conversation.0);
                out.put_u64(user.0);
                out.put_u32(*page);
            }
            Key::MediaPage(media, page) => {
                out.put_u8(TABLE_MEDIA_PAGES);
                out.put_u64(media.0);
                out.put_u32(*page);
            }
            Key::Reports(key) => {
                out.put_u8(TABLE_REPORTS);
                report::put_report_key(&mut out, *key);
            }
            Key::Redacted(note) => {
                out.put_u8(TABLE_REDACTED);
                redaction::put_redaction_key(&mut out, note);
            }
            Key::Lifetimes(conversation) => {
                out.put_u8(TABLE_MESSAGE_LIFETIMES);
                out.put_u128(conversation.0);
            }
        }
        out.freeze()
    }

    /// Start of the key range of the rows that record, for compaction, what was trimmed, recalled or erased.
    #[doc(hidden)]
    pub fn removal_keys_start() -> Bytes {
        Bytes::from_static(&[TABLE_TRIMMED])
    }

    /// The exclusive end of the key range that holds the removal rows. These rows tell compaction what was trimmed,
    /// recalled or erased.
    #[doc(hidden)]
    pub fn removal_keys_end() -> Bytes {
        Bytes::from_static(&[TABLE_ERASED + 1])
    }

    /// The key range of the rows that store each conversation's message lifetimes. Compaction reads these rows.
    #[doc(hidden)]
    pub fn lifetime_key_range() -> [Bytes; 2] {
        [TABLE_MESSAGE_LIFETIMES, TABLE_MESSAGE_LIFETIMES + 1].map(|table| Bytes::copy_from_slice(&[table]))
    }

    /// The key range of the redaction rows. Each such row tells compaction to drop a copy of an erased user's text.
    #[doc(hidden)]
    pub fn redaction_key_range() -> [Bytes; 2] {
        [TABLE_REDACTED, TABLE_REDACTED + 1].map(|table| Bytes::copy_from_slice(&[table]))
    }

    /// Decodes a key that was encoded by [`Key::encode`].
    pub fn decode(bytes: &[u8]) -> Result<Key, Malformed> {
        let mut f = Fields::new(bytes, 0);
        let key = match f.u8()? {
            TABLE_CONVERSATION => Key::Conversation(read_conversation_id(&mut f)?),
            TABLE_MEMBER => Key::Member(read_conversation_id(&mut f)?, read_user_id(&mut f)?),
            TABLE_BANS => Key::Ban(read_conversation_id(&mut f)?, read_user_id(&mut f)?),
            TABLE_USER => Key::User(read_user_id(&mut f)?),
            TABLE_EXTERNAL_ID => Key::ExternalId(read_user_id(&mut f)?),
            TABLE_USER_NAMES => return decode_name_key(&bytes[1..]),
            TABLE_RELATION => Key::Relation(read_user_id(&mut f)?, read_user_id(&mut f)?),
            TABLE_OUTBOX => Key::Outbox(read_shard_id(&mut f)?),
            TABLE_OUTBOX_PAGE => Key::OutboxPage(read_shard_id(&mut f)?, f.array("a page").map(u64::from_be_bytes)?),
            TABLE_INBOX => Key::Inbox(read_shard_id(&mut f)?),
            TABLE_SHARD => Key::Shard,
            TABLE_TRIMMED => Key::trimmed(read_bucket_and_conversation(&mut f)?),
            TABLE_RECALLED => Key::recalled(
                read_bucket_and_conversation(&mut f)?,
                f.array("a seq").map(|bytes| SeqId(u64::from_be_bytes(bytes)))?,
            ),
            TABLE_ERASED => Key::Erased(read_user_id(&mut f)?),
            TABLE_MEMBERSHIP_INDEX => Key::Place(read_user_id(&mut f)?, read_conversation_id(&mut f)?),
            TABLE_COUNTERS => Key::Figures,
            TABLE_CLUSTER_METADATA => Key::Facts,
            TABLE_PUSH_TOKENS => Key::PushTokens(read_conversation_id(&mut f)?),
            TABLE_CLUSTER_MAP => Key::ClusterMap,
            TABLE_FOLLOWERS => Key::Followers,
            TABLE_EDITS_AND_REACTIONS => {
                Key::Changes(read_conversation_id(&mut f)?, f.array("a page").map(u64::from_be_bytes)?)
            }
            TABLE_REACTING_USERS => {
                let (conversation, seq) = (read_conversation_id(&mut f)?, f.array("a seq").map(u64::from_be_bytes)?);
                Key::Reactors(conversation, SeqId(seq), f.u8()?)
            }
            TABLE_MEDIA => Key::Media(read_media_id(&mut f)?),
            TABLE_MEDIA_PAGES => Key::MediaPage(read_media_id(&mut f)?, f.array("a page").map(u32::from_be_bytes)?),
            TABLE_SEQ_PAGES => {
                let (conversation, user) = (read_conversation_id(&mut f)?, read_user_id(&mut f)?);
                Key::SeqPage(conversation, user, f.array("a page").map(u32::from_be_bytes)?)
            }
            TABLE_UPLOADS => Key::Uploads(read_user_id(&mut f)?),
            TABLE_USER_SHARDS => Key::UserShards(read_user_id(&mut f)?),
            TABLE_MESSAGE_LIFETIMES => Key::Lifetimes(read_conversation_id(&mut f)?),
            TABLE_REDACTED => Key::Redacted(Box::new(redaction::read_redaction_key(&mut f)?)),
            TABLE_REPORTS => Key::Reports(report::read_report_key(&mut f)?),
            _ => return Err(Malformed { offset: 0, what: "a known table tag at the start of the row key" }),
        };
        f.finish()?;
        Ok(key)
    }
}

fn read_conversation_id(f: &mut Fields<'_>) -> Result<ConversationId, Malformed> {
    f.array("a conversation").map(|bytes| ConversationId(u128::from_be_bytes(bytes)))
}

/// Reads a hash bucket number and a conversation id, and checks that the conversation hashes to that bucket.
fn read_bucket_and_conversation(f: &mut Fields<'_>) -> Result<ConversationId, Malformed> {
    let bucket = f.array("a bucket").map(u16::from_be_bytes)?;
    let conversation = read_conversation_id(f)?;
    if conversation.bucket().0 == bucket {
        Ok(conversation)
    } else {
        f.expected("a bucket number that matches the key's conversation id")
    }
}

fn read_user_id(f: &mut Fields<'_>) -> Result<UserId, Malformed> {
    f.array("a user").map(|bytes| UserId(u64::from_be_bytes(bytes)))
}

fn read_media_id(f: &mut Fields<'_>) -> Result<MediaId, Malformed> {
    f.array("a media id").map(|bytes| MediaId(u64::from_be_bytes(bytes)))
}

fn read_shard_id(f: &mut Fields<'_>) -> Result<ShardId, Malformed> {
    f.array("a shard").map(|bytes| ShardId(u16::from_be_bytes(bytes)))
}

/// Decodes the key of an account name. The name fills all bytes after the table tag, so it needs no terminator and keys
/// sort by the name's bytes.
fn decode_name_key(bytes: &[u8]) -> Result<Key, Malformed> {
    match std::str::from_utf8(bytes) {
        Ok(name) => Ok(Key::Name(name.to_owned())),
        Err(bad) => Err(Malformed { offset: 1 + bad.valid_up_to(), what: "UTF-8" }),
    }
}
