//! Converts conversations (1:1s and groups), including their trims, recalls and retention, between JSON lines and state
//! rows.
//!
//! Invariants: conversations that users cannot see, such as unfinished imports, are not exported. Neither are log
//! indexes, which mean nothing in another cluster.

use std::sync::Arc;

use logstore::Lifetime;
use logstore::id::{BodyHash, ClientMsgId, ConversationId, LogIndex, Ordinal, SeqId, TimeMs, UserId};
use sequencer::state::{ConversationRow, DailyCount, DirectRow, Floor, GroupRow, Recalled, Upkeep};
use serde::{Deserialize, Serialize};

use super::keys::ConversationKeys;
use super::paged::{range_of_row, range_to_row};
use super::settings::Settings;
use super::value::{HexId, Number};

/// A conversation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Conversation {
    /// The conversation id.
    pub conversation: HexId,
    /// The newest seq_id, or 0 if it has no records.
    pub last_seq: u64,
    /// The total number of the conversation's messages, counting only the kinds that can be unread.
    pub last_ordinal: u64,
    /// Time of the conversation's newest record.
    pub last_time_ms: u64,
    /// Send permissions, which only 1:1 conversations have.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub direct: Option<Direct>,
    /// Fields that only groups have.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub group: Option<Group>,
    /// The conversation's trimmed and recalled records, retention policy and related state.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub upkeep: Option<Box<Keep>>,
    /// A group's settings.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub settings: Option<Settings>,
}

/// The export form of a conversation's retention state: which records were trimmed or recalled, its retention policy,
/// and related data.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Keep {
    /// The seq_id of the first record that was not trimmed, or 0 if nothing was trimmed.
    pub before: u64,
    /// How many of the trimmed (removed) records were messages of a kind that can count as unread.
    pub ordinal: u64,
    /// The timestamp of the newest record that was trimmed (removed from the start of the conversation).
    pub time_ms: u64,
    /// The recalled messages that have not been trimmed, as (seq_id, ordinal, sender). The ordinal is the message's
    /// number among the records that count as unread.
    pub recalled: Vec<(u64, u64, Number)>,
    /// The conversation's retention policy. Omitted if the server's configured retention applies.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub retention: Option<Retention>,
    /// The seq_ids of the first and the last message that was edited or reacted to.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub changed: Option<(u64, u64)>,
    /// Expiry settings for messages, as (first seq_id that the setting applies to, lifetime in milliseconds). A
    /// lifetime of 0 is unlimited.
    #[serde(skip_serializing_if = "Vec::is_empty", default)]
    pub lifetimes: Vec<(u64, u64)>,
    /// Drafts of the two users of a 1:1.
    #[serde(skip_serializing_if = "Vec::is_empty", default)]
    pub drafts: Vec<(Number, String)>,
    /// The group's original name, if it has been renamed.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub first_name: Option<String>,
    /// Former members who issued invitations that are still pending.
    #[serde(skip_serializing_if = "Vec::is_empty", default)]
    pub former_inviters: Vec<Number>,
    /// The first and last seq_id between which `paged` lines list further recalled messages.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub paged_recalls: Option<(u64, u64)>,
    /// The seq_ids of the first and the last root of a thread.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub thread_roots: Option<(u64, u64)>,
    /// Set if the conversation is encrypted.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub keys: Option<ConversationKeys>,
}

/// How long records are kept. If both fields are 0, they are kept forever.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Retention {
    /// Records older than this may be trimmed.
    pub age_ms: u64,
    /// The number of records to keep, counting back from the newest.
    pub records: u64,
}

/// Who may send in a 1:1 conversation. Permission comes from two shards: those that hold the two users' accounts (their
/// home shards). In each field, bit 0 is the permission from the shard of the user with the lower id, and bit 1 from
/// the shard of the user with the higher id.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Direct {
    /// Whether the user with the lower id may send, as two permission bits. Each of the two shards that hold the users'
    /// accounts sets one bit.
    pub low: u8,
    /// Whether the user with the higher id may send in this 1:1 conversation. There is one permission bit from each of
    /// the two shards that hold the users' accounts.
    pub high: u8,
}

/// A group.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Group {
    /// The group's name.
    pub name: String,
    /// User id of the group's owner.
    pub owner: Number,
    /// User id of the group's creator.
    pub creator: Number,
    /// Id of the request that created the group.
    pub request: HexId,
    /// A hash of the request that created the group.
    pub asked: Number,
    /// Creation time.
    pub created_ms: u64,
}

impl Conversation {
    /// Builds the export line from a conversation row. Returns `None` for a conversation that users cannot see: a 1:1
    /// that is not open, or an unfinished or aborted import.
    pub fn of(id: ConversationId, row: &ConversationRow) -> Option<Conversation> {
        if row.direct.is_some_and(|direct| !direct.is_open()) || row.is_hidden() {
            return None;
        }
        Some(Conversation {
            conversation: HexId(id.0),
            last_seq: row.last_seq.0,
            last_ordinal: row.last_ordinal.0,
            last_time_ms: row.last_time.0,
            direct: row.direct.map(|DirectRow { heard: _, exists: _, low, high }| Direct { low, high }),
            group: row.group.as_deref().map(Group::from_row),
            upkeep: row.upkeep.as_deref().and_then(Keep::from_row).map(Box::new),
            settings: row.settings.as_deref().map(Settings::of),
        })
    }

    /// Converts this line to a conversation row that was last changed at log index `changed_at`. `member_count` applies
    /// only to groups.
    pub fn row(self, changed_at: LogIndex, member_count: u32) -> ConversationRow {
        ConversationRow {
            last_seq: SeqId(self.last_seq),
            last_ordinal: Ordinal(self.last_ordinal),
            last_index: changed_at,
            last_time: TimeMs(self.last_time_ms),
            direct: self.direct.map(|Direct { low, high }| DirectRow { heard: 3, exists: 3, low, high }),
            group: self.group.map(|group| Box::new(group.into_row(member_count))),
            upkeep: self.upkeep.map(|keep| Arc::new(keep.into_row(changed_at))),
            settings: self.settings.map(|settings| Arc::new(settings.row())),
        }
    }
}

impl Keep {
    /// Builds the exported form of a conversation's `Upkeep` state: its trim point, recalled messages, retention,
    /// drafts and so on. Returns `None` if the state holds nothing but the progress of an import.
    fn from_row(row: &Upkeep) -> Option<Keep> {
        let own = Upkeep { import: None, last_imported_key: 0, ..row.clone() };
        if own.is_empty() && own != *row {
            return None;
        }
        let Upkeep {
            floor,
            recalled,
            retention,
            import: _,
            changed,
            lifetimes,
            drafts,
            first_name,
            former_inviters,
            paged_recalls,
            beyond_limit: _,
            last_imported_key: _,
            thread_roots,
            // An import ends an open call.
            call: _,
            encryption,
        } = row;
        let Floor { before, ordinal, time, trimmed_at: _ } = floor;
        Some(Keep {
            before: before.0,
            ordinal: ordinal.0,
            time_ms: time.0,
            recalled: recalled.iter().map(|each| (each.seq.0, each.ordinal.0, Number(each.sender.0))).collect(),
            retention: retention.map(|kept| Retention { age_ms: kept.age_ms, records: kept.records }),
            changed: changed.map(|(first, last)| (first.0, last.0)),
            lifetimes: lifetimes.iter().map(|lifetime| (lifetime.from.0, lifetime.ms)).collect(),
            drafts: drafts.iter().map(|(user, text)| (Number(user.0), text.to_string())).collect(),
            first_name: first_name.clone(),
            former_inviters: former_inviters.iter().map(|user| Number(user.0)).collect(),
            paged_recalls: paged_recalls.map(range_of_row),
            thread_roots: thread_roots.map(|(first, last)| (first.0, last.0)),
            keys: encryption.as_deref().map(ConversationKeys::of),
        })
    }

    fn into_row(self, changed_at: LogIndex) -> Upkeep {
        let recalled = |(seq, ordinal, sender): (u64, u64, Number)| Recalled {
            seq: SeqId(seq),
            ordinal: Ordinal(ordinal),
            sender: UserId(sender.0),
            recalled_at: changed_at,
        };
        let (before, lifetimes, former_inviters) = (SeqId(self.before), self.lifetimes(), self.former_inviters());
        Upkeep {
            call: None,
            encryption: self.keys.map(|keys| Box::new(keys.row())),
            floor: Floor { before, ordinal: Ordinal(self.ordinal), time: TimeMs(self.time_ms), trimmed_at: changed_at },
            recalled: self.recalled.into_iter().map(recalled).collect(),
            retention: self.retention.map(|Retention { age_ms, records }| sequencer::Retention { age_ms, records }),
            import: None,
            changed: self.changed.map(|(first, last)| (SeqId(first), SeqId(last))),
            lifetimes,
            drafts: self.drafts.into_iter().map(|(user, text)| (UserId(user.0), text.into())).collect(),
            first_name: self.first_name,
            former_inviters,
            paged_recalls: self.paged_recalls.map(|range| range_to_row(range, changed_at)),
            beyond_limit: DailyCount::default(),
            last_imported_key: 0,
            thread_roots: self.thread_roots.map(|(first, last)| (SeqId(first), SeqId(last))),
        }
    }

    /// Returns the former members who issued invitations that are still pending.
    pub fn former_inviters(&self) -> Vec<UserId> {
        self.former_inviters.iter().map(|user| UserId(user.0)).collect()
    }

    /// Returns the conversation's settings for how long its messages live before they expire.
    pub fn lifetimes(&self) -> Vec<Lifetime> {
        self.lifetimes.iter().map(|(from, ms)| Lifetime { from: SeqId(*from), ms: *ms }).collect()
    }
}

impl Group {
    fn from_row(row: &GroupRow) -> Group {
        let GroupRow { name, owner, creator, request, asked, member_count: _, created } = row;
        Group {
            name: name.clone(),
            owner: Number(owner.0),
            creator: Number(creator.0),
            request: HexId(request.0),
            asked: Number(asked.0),
            created_ms: created.0,
        }
    }

    fn into_row(self, member_count: u32) -> GroupRow {
        let Group { name, owner, creator, request, asked, created_ms } = self;
        GroupRow {
            name,
            owner: UserId(owner.0),
            creator: UserId(creator.0),
            request: ClientMsgId(request.0),
            asked: BodyHash(asked.0),
            member_count,
            created: TimeMs(created_ms),
        }
    }
}
