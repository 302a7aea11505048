//! Every kind of state row, declared once. `macros.rs` explains the columns.
//!
//! Invariant: a released tag, digest tag or order of fields never changes.

use bytes::{BufMut, BytesMut};
use logstore::id::{Bucket, ConversationId, MediaId, SeqId, ShardId, UserId};

use super::codec::KeyField;
use super::key::Home;
use super::macros::tables;
use crate::codec::{Fields, Malformed};
use crate::row::{RedactionTarget, ReportKey};

tables! {
    /// A conversation.
    1 => conversations: Conversation(id: ConversationId) -> ConversationRow,
        digest 0, cache 77, parts 1024, text true;
    /// A member's row.
    2 => members: Member(conversation: ConversationId, user: UserId) -> MemberRow,
        digest 1, cache 72, parts 1024, text true;
    /// An account.
    3 => users: User(id: UserId) -> UserRow,
        digest 2, cache 32, parts 256, text true;
    /// An account name that has been reserved or is in use.
    4 => names: Name(name: String) -> NameRow,
        digest 3, cache 6, parts 256, text false;
    /// One user's side of a 1:1 conversation with another user. It is stored on the shard that holds the first user's
    /// account.
    5 => relations: Relation(user: UserId, peer: UserId) -> RelationRow,
        digest 4, cache 7, parts 1024, text false;
    /// The outbox of effects (messages between shards) for the given shard, with the range of sequence numbers that are
    /// pending.
    6 => outbox_heads: Outbox(to: ShardId);
    /// The key of a page of messages (effects) that await delivery to another shard. A message's page number is its
    /// sequence number divided by [`OutboxRow::PAGE_LEN`](crate::state::OutboxRow::PAGE_LEN). Pages exist only in
    /// segment files. In memory, all messages for one shard are in a single row.
    7 => outbox_pages: OutboxPage(to: ShardId, page: u64);
    /// How far this shard has applied the cross-shard messages (effects) sent by the given shard.
    8 => inboxes: Inbox(from: ShardId);
    /// The shard's metadata row: its buckets, bucket table epoch, history id, log time, start of the dedup window and
    /// last server_msg_id.
    9 => shard: Shard;
    /// Tells compaction that a conversation's oldest records were trimmed. This row exists only in segment files (such
    /// rows are called notes). In memory, the conversation's own row records how far it was trimmed.
    10 => trim_markers: Trimmed(bucket: Bucket, conversation: ConversationId);
    /// Tells compaction that a message was recalled. This row exists only in segment files.
    11 => recall_markers: Recalled(bucket: Bucket, conversation: ConversationId, seq: SeqId);
    /// A permanent row which records that a user's messages were erased. While the erasure is in progress, the shard's
    /// metadata row lists it too.
    12 => erasure_markers: Erased(user: UserId);
    /// A membership index entry, which records that a user has a member row in a conversation. Written once, when that
    /// member row is created. It exists only in segments; memory has its own index instead.
    13 => places: Place(user: UserId, conversation: ConversationId);
    /// The key of the row that holds the shard-wide counters. A segment without this row was written before the
    /// membership index (`Place` rows) existed.
    14 => figures: Figures;
    /// The cluster metadata: nodes, gateways and cluster-wide settings.
    15 => facts: Facts;
    /// The edit and reaction state of a page of messages with consecutive seq_ids; see
    /// [`ChangesRow::page_of`](crate::state::ChangesRow::page_of).
    16 => changes: Changes(conversation: ConversationId, page: u64) -> ChangesRow,
        digest 8, cache 6, parts 256, text true;
    /// Some of the users who reacted to a message. The users are split across several such rows; see
    /// [`ReactorsRow::part_of`](crate::state::ReactorsRow::part_of).
    17 => reactors: Reactors(conversation: ConversationId, seq: SeqId, part: u8) -> ReactorsRow,
        digest 9, cache 2, parts 256, text true;
    /// A list of push tokens. The key is a conversation id, derived either from the tokens' user or from a token
    /// itself.
    18 => tokens: PushTokens(place: ConversationId) -> PushTokensRow,
        digest 7, cache 4, parts 256, text true;
    /// The positions of this shard's log followers (push notifications and webhooks).
    19 => followers: Followers;
    /// An uploaded file's row, on the shard that stores its owner's account.
    21 => media: Media(id: MediaId) -> MediaRow,
        digest 10, cache 2, parts 256, text true;
    /// How much media a user has uploaded.
    22 => uploads: Uploads(user: UserId) -> UploadsRow,
        digest 11, cache 1, parts 256, text false;
    /// The key of a row that tells compaction when a conversation's messages expire. The row exists only in segment
    /// files.
    33 => lifetimes: Lifetimes(conversation: ConversationId);
    /// The key of a row that tells compaction to drop a copy of an erased user's text. The row exists only in segment
    /// files.
    34 => redactions: Redacted(target: Box<RedactionTarget>);
    /// The cluster map. Only the meta shard has this row.
    35 => cluster_map: ClusterMap;
    /// A user's row of the place index: the other shards on which they have a conversation. It is stored on the shard
    /// that holds their account.
    37 => user_shards: UserShards(user: UserId) -> UserShardsRow,
        digest 12, cache 6, parts 256, text false;
    /// A user's ban from a group.
    40 => bans: Ban(group: ConversationId, user: UserId) -> BanRow,
        digest 40, cache 1, parts 256, text true;
    /// A page of a conversation's recalled messages (with user 0), or of the records that a member has hidden.
    #[doc(hidden)]
    44 => seq_pages: SeqPage(conversation: ConversationId, user: UserId, page: u32) -> SeqPage,
        digest 44, cache 4, parts 64, text false;
    /// A page of the older messages that refer to a file.
    #[doc(hidden)]
    45 => media_pages: MediaPage(media: MediaId, page: u32) -> MediaPage,
        digest 45, cache 1, parts 64, text false;
    /// A row of the queue of reports.
    #[doc(hidden)]
    48 => reports: Reports(key: ReportKey) -> ReportRow,
        digest 48, cache 1, parts 64, text true;
    /// An account's external id. It is stored on the shard that holds the account.
    #[doc(hidden)]
    51 => external_ids: ExternalId(user: UserId) -> ExternalIdRow,
        digest 51, cache 3, parts 256, text true;
    /// A user's latest requests in a conversation that appended no record.
    #[doc(hidden)]
    52 => requests: Requests(conversation: ConversationId, user: UserId) -> RequestsRow,
        digest 52, cache 2, parts 256, text false;
    /// A page of the replies in a thread. It has no text, but an erasure must remove the user's replies from it.
    #[doc(hidden)]
    53 => threads: Thread(conversation: ConversationId, root: SeqId, page: u32) -> ThreadRow,
        digest 53, cache 4, parts 256, text true;
    /// The row of a user who has posted as a watcher under slow mode.
    #[doc(hidden)]
    54 => watchers: Watcher(group: ConversationId, user: UserId) -> WatcherRow,
        digest 54, cache 1, parts 256, text false;
    /// An account's identity and devices. It is stored on the shard that holds the account.
    #[doc(hidden)]
    55 => identities: Identity(user: UserId) -> IdentityRow,
        digest 55, cache 4, parts 256, text false;
    /// An item of an encrypted conversation's key log, or a piece of its data.
    #[doc(hidden)]
    56 => key_logs: KeyLog(conversation: ConversationId, number: u64, piece: u8) -> KeyLogRow,
        digest 56, cache 2, parts 64, text false;
    /// When a user was last connected. It is stored on the shard that holds their account.
    62 => last_seen: LastSeen(user: UserId) -> LastSeenRow,
        digest 62, cache 1, parts 256, text false;
    /// The pages of a conversation's records that mention a user, or everyone.
    #[doc(hidden)]
    63 => mentions: Mentions(conversation: ConversationId, user: UserId) -> MentionsRow,
        digest 63, cache 1, parts 256, text false;
}
