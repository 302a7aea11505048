//! What can be asked of a shard's state.
//!
//! An entry is a batch of commands, stamped by its proposer with a time. Its bytes are drawn in
//! `docs/format.md`; the codec is beside this file.

mod bot;
mod changes;
mod follower;
mod group_edit;
mod import;
mod media;
mod people;
mod personal;
mod push_token;
mod redaction;

use bytes::Bytes;
use logstore::RecordKind;
use logstore::id::{
    BodyHash, Bucket, ClientMsgId, ConnectionId, ConversationId, HistoryId, LogIndex, Ordinal, SegmentOrdinal, SeqId,
    ShardId, TimeMs, UserId,
};
use logstore::segment::Level;

pub use bot::BotStep;
pub use changes::{CountReactions, Edit, React};
pub use follower::{Follow, Woken};
pub use group_edit::{GroupEdit, GroupEdited, GroupSet, Joining, LinkId};
pub use import::{Import, ImportId, ImportedRecord};
pub use media::{MediaAbout, MediaStep, MessageName, UploadTerms};
pub use people::{Befriended, ContactChange, FriendStep, People, Sessions};
pub use personal::{Marks, NewMarks, Personal, PersonalChange};
pub use push_token::{Token, TokenChange, TokenHeld, TokenOf};
pub use redaction::Redaction;

use crate::state::{News, PhcMark};

/// One command of an entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Command {
    /// Begins a shard's life: the bucket table it was cut from and the history it belongs to. The first command of a
    /// shard; later ones are ignored, and all others before it are refused.
    Init {
        /// The cluster's history.
        history: HistoryId,
        /// Counts the lives of the shard's outbox, from 1: restore and forced quorum begin the next one.
        incarnation: u64,
        /// Version of `table`.
        table_epoch: u64,
        /// The whole cluster's bucket table: inclusive ranges and the shard that owns each (where ranges overlap, the
        /// first one decides). The shard's own buckets are those it names it for; the others say where effects go.
        table: Vec<(Bucket, Bucket, ShardId)>,
    },
    /// Begins another history, of which what is here is the beginning: after a restore of all shards at one causal cut. Ignored
    /// in the history that it begins.
    BeginHistory {
        /// The new one.
        history: HistoryId,
        /// The life of the outbox that begins with it, of all shards alike: what the one before was sent, but is not at this cut,
        /// was never sent.
        incarnation: u64,
    },
    /// Raises the shard's format level by one step. It is alone in its entry, and ignored at or above that level.
    Level(crate::Level),
    /// Appends a message to a conversation.
    Send(Send),
    /// Claims a name at the name's shard; the account is created at its home by an effect.
    ClaimName {
        /// The account's name, already normalised and length-checked.
        name: String,
        /// How it looks, if that is not how it is written. The first is claimed, so that nobody else gets it; the others are held.
        looks: Vec<String>,
        /// What the account begins with.
        seed: AccountSeed,
        /// The same request repeated gets the same answer.
        request: ClientMsgId,
    },
    /// Opens (or renews) a session of an account, at its home shard.
    OpenSession {
        /// The account.
        user: UserId,
        /// The session's number, chosen at random by the service.
        session: u64,
        /// Hash of its first refresh secret.
        refresh_hash: [u8; 32],
        /// When it ends, unless refreshed.
        expires: TimeMs,
        /// The password that was given: refused if it is another by now. `None`: none was asked for.
        password: Option<PhcMark>,
    },
    /// Exchanges a refresh secret for the next one. The last exchange may be repeated for a moment; any other secret ends the session.
    RotateSession {
        /// The account.
        user: UserId,
        /// The session.
        session: u64,
        /// Hash of the secret presented.
        presented: [u8; 32],
        /// Hash of the next one.
        next: [u8; 32],
        /// The session's new end.
        expires: TimeMs,
    },
    /// Opens the 1:1 of two users, at the initiator's home shard; the peer's home and the conversation's shard follow by effects.
    OpenDirect {
        /// Who asks.
        initiator: UserId,
        /// The other (equal: notes to self).
        peer: UserId,
    },
    /// Creates a group. The same request repeated by the same creator is answered the same.
    GroupCreate {
        /// The group, `ConversationId::group(..)` with a number drawn by the service from creator and request.
        group: ConversationId,
        /// Its owner.
        creator: UserId,
        /// The request.
        request: ClientMsgId,
        /// Its name, length-checked.
        name: String,
        /// First members; the creator is added if missing.
        members: Vec<UserId>,
    },
    /// Changes who is in a group; makes one membership record.
    GroupChange(GroupChange),
    /// Changes something else of a group; makes one record that says so.
    GroupEdit(Box<GroupEdit>),
    /// Moves cursors of members, merged by the gateway; monotonic, cheap, makes no record.
    MoveCursors(Vec<CursorMove>),
    /// Effects from another shard's outbox, numbered from `first`.
    Effects {
        /// The shard they come from.
        from: ShardId,
        /// Its incarnation.
        incarnation: u64,
        /// The number of the first one.
        first: u64,
        /// The effects, consecutively numbered.
        effects: Vec<Effect>,
    },
    /// Another shard has applied this shard's effects up to a number; they are removed.
    AckEffects {
        /// The shard that applied them.
        to: ShardId,
        /// The incarnation acknowledged.
        incarnation: u64,
        /// Cumulative.
        upto: u64,
    },
    /// Freezes the current overlay generation and opens the next.
    Seal,
    /// Makes one segment of several, here and on every replica, each when it finds the time: of consecutive segments of the level
    /// below, seals `first` to `last`.
    Merge {
        /// The first seal.
        first: SegmentOrdinal,
        /// The last seal.
        last: SegmentOrdinal,
        /// The level of what is made. Of one segment its own: it is written once more, for what is dropped.
        level: Level,
        /// What was trimmed, recalled or erased by the Seal of this number is dropped; 0: nothing is.
        drops: SegmentOrdinal,
    },
    /// Changes nothing; proves that the shard can commit.
    Probe,
    /// Says something of the cluster under a name: every node keeps it. Only in the first shard.
    Tell {
        /// Of whom or what.
        name: String,
        /// What; `None`: nothing any more.
        value: Option<String>,
    },
    /// Removes the records of a conversation before one, for ever; at once for readers, from files when they are merged. What it states
    /// of the last record removed, the proposer has read in the log, where it never changes.
    Trim {
        /// The conversation.
        conversation: ConversationId,
        /// The first record that stays; one above the head: none does.
        before: SeqId,
        /// The ordinal of the last record removed.
        ordinal: Ordinal,
        /// The log time of the last record removed: an id that is not above it and was not seen before is refused for ever.
        time: TimeMs,
    },
    /// Removes the body of one message; makes a record that says so.
    Recall(Recall),
    /// Gives a message new content; makes a record that has it.
    Edit(Box<Edit>),
    /// Adds or takes back a reaction; in all but large groups it makes a record that says so.
    React(Box<React>),
    /// Tells what reactions in a large group have come to.
    CountReactions(CountReactions),
    /// Removes the bodies of all messages of a user in this shard up to this entry.
    Erase {
        /// The user.
        user: UserId,
    },
    /// Nothing on any replica decodes to what an [`Command::Erase`] removed.
    Erased {
        /// The user.
        user: UserId,
        /// The entry of that erasure; a later one goes on.
        upto: LogIndex,
    },
    /// Says how long a conversation keeps its records. It removes nothing: a job does, by [`Command::Trim`].
    Retain {
        /// The conversation.
        conversation: ConversationId,
        /// `None`: as the cluster's configuration says.
        retention: Option<Retention>,
    },
    /// A step of an import.
    Import(Box<Import>),
    /// Something about a person.
    People(Box<People>),
    /// What a member changes of a conversation for himself; makes no record.
    Personal(Personal),
    /// A member has read what his group announces; makes no record.
    Confirm {
        /// The group.
        group: ConversationId,
        /// The member.
        user: UserId,
        /// The record that announced it.
        seq: SeqId,
    },
    /// What becomes of a user's push tokens.
    Token(Box<TokenChange>),
    /// What becomes of who follows this shard's log from outside.
    Follow(Follow),
    /// Removes a copy of an erased user's words.
    Redact(Box<Redaction>),
    /// Something about media.
    Media(Box<MediaStep>),
    /// Something about bots.
    Bot(Box<BotStep>),
}

/// A message to recall. What it states of the message the proposer has read in the log, where it never changes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Recall {
    /// Where the message is.
    pub conversation: ConversationId,
    /// Who recalls it.
    pub actor: UserId,
    /// Names the recall once within (conversation, actor).
    pub request: ClientMsgId,
    /// As in [`Send::checked_upto`]; set by the proposer.
    pub checked_upto: u64,
    /// The message's place.
    pub seq: SeqId,
    /// The message's ordinal; it has one of its own, for only what counts is recalled.
    pub ordinal: Ordinal,
    /// Who sent it.
    pub sender: UserId,
    /// Whether an operator recalls it, in the sender's name.
    pub by_operator: bool,
}

/// How long records are kept; both 0: for ever.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Retention {
    /// Records older than this may go; 0: whatever their age.
    pub age_ms: u64,
    /// So many of the newest records stay, whatever becomes of the others; 0: no matter how many.
    pub records: u64,
}

/// A message to append.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Send {
    /// Where to.
    pub conversation: ConversationId,
    /// Who sends.
    pub sender: UserId,
    /// The connection it came over, so that this one gets the answer and not also a copy; 0 if none.
    pub origin: ConnectionId,
    /// Names the message once within (conversation, sender).
    pub client_msg_id: ClientMsgId,
    /// What it is; must be countable.
    pub kind: RecordKind,
    /// Hash of kind and body, see [`Send::hash_of`].
    pub body_hash: BodyHash,
    /// The generation number of the last `Seal` under whose lease older ids were looked up; 0: not looked up
    /// (the fast path).
    pub checked_upto: u64,
    /// Opaque.
    pub body: Bytes,
}

impl Command {
    /// Where the id of a command is looked up that names itself once within its conversation, and makes a record beside those of sends.
    pub(crate) fn named(&mut self) -> Option<(ConversationId, &mut u64)> {
        match self {
            Command::Recall(recall) => Some((recall.conversation, &mut recall.checked_upto)),
            Command::GroupEdit(edit) => Some((edit.group, &mut edit.checked_upto)),
            Command::Edit(edit) => Some((edit.conversation, &mut edit.checked_upto)),
            Command::React(react) => Some((react.conversation, &mut react.checked_upto)),
            Command::CountReactions(count) => Some((count.conversation, &mut count.checked_upto)),
            _ => None,
        }
    }
}

impl Send {
    /// The hash that tells a retry from another message under the same id.
    pub fn hash_of(kind: RecordKind, body: &[u8]) -> BodyHash {
        BodyHash(xxhash_rust::xxh3::xxh3_64_with_seed(body, u64::from(kind.0)))
    }
}

/// What an account begins with.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Default)]
pub struct AccountSeed {
    /// argon2id PHC string; empty: no password (imported), tokens only.
    pub password_phc: String,
}

/// A change of a group's members.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupChange {
    /// The group.
    pub group: ConversationId,
    /// Who asks; decides what is allowed.
    pub actor: UserId,
    /// Names the change once within (group, actor).
    pub request: ClientMsgId,
    /// As in [`Send::checked_upto`]; set by the proposer.
    pub checked_upto: u64,
    /// Who owns the group if this change makes its owner leave; 0: nobody was sought. Set by the proposer, which may look
    /// at all members as apply may not; apply refuses one who is not a member after the change.
    pub heir: UserId,
    /// Users to add. Members already are skipped.
    pub add: Vec<UserId>,
    /// Users to remove; only `[actor]` means leaving.
    pub remove: Vec<UserId>,
    /// Most members that whoever proposes it allows any group; 0: as many as there may ever be.
    pub members_max: u32,
    /// The link by which the actor joins, whatever the group says of others.
    pub link: Option<LinkId>,
}

impl GroupChange {
    /// A change as it is asked for; what the proposer has to add is not known yet.
    pub fn new(
        group: ConversationId,
        actor: UserId,
        request: ClientMsgId,
        add: Vec<UserId>,
        remove: Vec<UserId>,
    ) -> GroupChange {
        let (checked_upto, heir) = (0, UserId(0));
        GroupChange { group, actor, request, checked_upto, heir, add, remove, members_max: 0, link: None }
    }
}

/// How far a member has received and read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CursorMove {
    /// The conversation.
    pub conversation: ConversationId,
    /// The member.
    pub user: UserId,
    /// Received up to here; 0: unchanged.
    pub delivered: SeqId,
    /// Read up to here; 0: unchanged.
    pub read: SeqId,
    /// The conversation's ordinal at `read`, from the index of records: a hint that apply clamps to what is possible.
    pub read_ordinal: Ordinal,
}

/// Something one shard asks of another, through the numbered outbox. Total: a refusal is an outcome, not an error.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Effect {
    /// To the user's home: create the account whose name was claimed.
    CreateAccount {
        /// Allocated by the name's shard.
        user: UserId,
        /// What it is called.
        name: String,
        /// What was claimed, if that is not the name itself.
        look: Option<String>,
        /// What it begins with.
        seed: AccountSeed,
    },
    /// To the name's shard: the account exists, the claim is final.
    ConfirmName {
        /// What was claimed.
        name: String,
        /// Its account.
        user: UserId,
    },
    /// To the shard of another name: an account's looks like it, so nobody else gets it.
    HoldName {
        /// The other name.
        name: String,
        /// The account.
        user: UserId,
        /// The request that claimed the account's own.
        request: ClientMsgId,
    },
    /// To the peer's home: the initiator opened a 1:1.
    OpenPeer {
        /// Who asked.
        initiator: UserId,
        /// Whose home this is.
        peer: UserId,
    },
    /// To the conversation's shard: what one home shard grants. `may_send` of a side is the AND of both homes' bits.
    GrantDirect {
        /// The 1:1.
        conversation: ConversationId,
        /// Whose home speaks.
        home_of: UserId,
        /// Whether, as far as this home knows, the lower user may send.
        low_may_send: bool,
        /// Whether the higher user may.
        high_may_send: bool,
        /// Whether the user whose home speaks exists at all.
        exists: bool,
    },
    /// To the initiator's home: what the peer's home found, so that a 1:1 with nobody can be asked for again.
    PeerAnswered {
        /// Who asked.
        initiator: UserId,
        /// Who was asked for.
        peer: UserId,
        /// Whether there is such an account.
        exists: bool,
    },
    /// To a user's home: somebody wants something of him that concerns a group, or has answered what he wanted.
    OfGroup {
        /// What it is.
        news: News,
        /// Who.
        user: UserId,
        /// Who does it.
        by: UserId,
        /// The group.
        group: ConversationId,
        /// What it is called.
        name: String,
    },
    /// To the home of the higher of two ids: what has become of their friendship.
    Befriended(Box<Befriended>),
    /// Back to the home of the lower: there is no place for what it has decided, which this repeats.
    BefriendedInVain(Box<Befriended>),
    /// To a push token's place: somebody has registered it.
    TokenClaimed(Box<TokenHeld>),
    /// To a push token's place: who has registered it has no use for it any more.
    TokenFreed(Box<TokenHeld>),
    /// To the home of who had a push token: somebody else has registered it.
    TokenTaken(Box<TokenHeld>),
    /// To the home of a bot: whose it is.
    BotOwned {
        /// The bot.
        bot: UserId,
        /// Its owner.
        owner: UserId,
        /// Whether that one may do nothing now.
        rests: bool,
    },
    /// To the home of who owns a bot: he does not, or not any more.
    BotGone {
        /// What was to be his bot.
        bot: UserId,
        /// Whose home this is.
        owner: UserId,
    },
}

/// The shared time stamp and the commands of one entry, decoded.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Batch {
    /// The proposer's clock; apply makes it monotonic.
    pub time: TimeMs,
    /// In order.
    pub commands: Vec<Command>,
}
