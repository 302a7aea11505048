//! Formats records for output.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use gateway::client::{BanChange, Connection, GroupEdited, GroupSet, MessageChange, ReactionCount, Record};
use gateway::wire::proto;
use hashbrown::HashMap;
use logstore::RecordKind;
use logstore::id::{SeqId, UserId};
use prost::Message;
use sequencer::state::SYSTEM_USER;
use serde::{Serialize, Serializer};
use serde_json::Value;
use skein_client::{StreamState, ThreadSummary};

use super::expire::{has_disappeared, lifetime};
use super::message::forward::{self, ForwardedRow};
use crate::common::exit::Failure;
use crate::common::ids::{format_as_uuid, kind_name};
use crate::common::output::{Format, Printer, Row, escape_controls};
use crate::common::time::log_time;
use nicknames::Nicknames;

mod nicknames;
mod structured;

/// Maximum number of user ids in one request to look up users.
const IDS_PER_REQUEST: usize = 256;

/// Output row for one record.
#[derive(Serialize)]
pub struct RecordRow {
    conversation: String,
    seq_id: u64,
    /// "text", "custom", "image", ..., "membership", "recall", "group", "edit", "reacted", or "kind-N" for a kind that
    /// this version does not know.
    kind: String,
    server_msg_id: String,
    client_msg_id: String,
    sender: String,
    #[serde(skip)]
    nickname: String,
    sent_at: String,
    #[serde(skip_serializing_if = "is_zero")]
    ordinal: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    text: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    content_base64: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    joined: Option<Vec<String>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    left: Option<Vec<String>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    actor: Option<String>,
    /// The group's new owner, if the previous owner left.
    #[serde(skip_serializing_if = "Option::is_none")]
    owner: Option<String>,
    /// The bans that a membership record imposes or lifts.
    #[serde(skip_serializing_if = "Option::is_none")]
    bans: Option<BansRow>,
    /// The content was permanently removed.
    #[serde(skip_serializing_if = "is_false")]
    removed: bool,
    /// The message that this record recalls.
    #[serde(skip_serializing_if = "Option::is_none")]
    recalls: Option<u64>,
    /// Description of the change, if the record changes a group's settings.
    #[serde(skip_serializing_if = "Option::is_none")]
    group: Option<String>,
    /// The structured form of `group`.
    #[serde(skip_serializing_if = "Option::is_none")]
    group_change: Option<Value>,
    /// A short text that summarizes the content.
    #[serde(skip_serializing_if = "String::is_empty")]
    preview: String,
    /// The message that this one replies to.
    #[serde(skip_serializing_if = "Option::is_none")]
    reply_to: Option<u64>,
    /// The root of the thread in which this message is a reply.
    #[serde(skip_serializing_if = "Option::is_none")]
    thread: Option<u64>,
    /// The number of replies in this message's thread when it was fetched.
    #[serde(skip_serializing_if = "is_zero_count")]
    replies: u32,
    #[serde(skip_serializing_if = "Option::is_none")]
    newest_reply: Option<u64>,
    /// Mentioned users.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    mentions: Vec<String>,
    /// The message mentions all members.
    #[serde(skip_serializing_if = "is_false")]
    mentions_all: bool,
    /// Ids of attachments.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    media: Vec<String>,
    /// Application-defined data.
    #[serde(skip_serializing_if = "String::is_empty")]
    extra: String,
    /// Forwarded messages.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    forwarded: Vec<ForwardedRow>,
    /// Description of the notification (such as a friend request), if the record is from the user's system log.
    #[serde(skip_serializing_if = "Option::is_none")]
    signal: Option<String>,
    /// The structured form of `signal`.
    #[serde(skip_serializing_if = "Option::is_none")]
    signal_event: Option<Value>,
    /// The seq_id of the message that this edit or reaction record applies to.
    #[serde(skip_serializing_if = "Option::is_none")]
    changes: Option<u64>,
    /// For a reaction record, a description of how the target message's reactions changed.
    #[serde(skip_serializing_if = "Option::is_none")]
    reacted: Option<String>,
    /// The structured form of `reacted`.
    #[serde(skip_serializing_if = "Option::is_none")]
    reaction_change: Option<Value>,
    /// Number of times the message had been edited when it was fetched.
    #[serde(skip_serializing_if = "is_zero_count")]
    edits: u32,
    #[serde(skip_serializing_if = "String::is_empty")]
    edited_at: String,
    /// Reactions to the message.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    reactions: Vec<ReactionRow>,
    /// When the message expires.
    #[serde(skip_serializing_if = "String::is_empty")]
    expires_at: String,
    /// The state of a streamed message, or the state in which this edit record leaves one.
    #[serde(skip_serializing_if = "Option::is_none", serialize_with = "serialize_stream_state")]
    stream: Option<StreamState>,
    #[serde(skip)]
    encryption: Option<&'static str>,
}

#[derive(Serialize)]
struct BansRow {
    users: Vec<String>,
    lifted: bool,
    #[serde(skip_serializing_if = "String::is_empty")]
    until: String,
}

impl BansRow {
    fn new(bans: &BanChange, names: &UserNameCache) -> BansRow {
        BansRow { users: names.of_all(&bans.users), lifted: bans.is_lifted, until: log_time(bans.until) }
    }

    fn describe(&self) -> String {
        let users = self.users.join(", ");
        match self.until.as_str() {
            _ if self.lifted => format!("{users} no longer banned"),
            "" => format!("{users} banned"),
            until => format!("{users} banned until {until}"),
        }
    }
}

#[derive(Serialize)]
struct ReactionRow {
    reaction: String,
    count: u32,
    #[serde(skip_serializing_if = "is_false")]
    mine: bool,
}

fn is_zero_count(count: &u32) -> bool {
    *count == 0
}

impl From<&ReactionCount> for ReactionRow {
    fn from(one: &ReactionCount) -> ReactionRow {
        ReactionRow { reaction: one.text.clone(), count: one.count, mine: one.is_own }
    }
}

/// Describes a reaction change. Returns `None` for other records.
fn describe_reaction(change: Option<&MessageChange>) -> Option<String> {
    let Some(MessageChange::Reacted { seq_id, by_sender, counts }) = change else { return None };
    let counts = || counts.iter().map(|one| format!("{} {}", one.text, one.count)).collect::<Vec<_>>().join(", ");
    Some(match by_sender {
        Some((reaction, false)) => format!("reacted to message {seq_id} with {reaction}"),
        Some((reaction, true)) => format!("removed the reaction {reaction} from message {seq_id}"),
        None => format!("reactions to message {seq_id}: {}", counts()),
    })
}

/// Describes an encrypted message, its edit or a change of keys. Returns `None` for other records.
fn describe_encryption(record: &Record) -> Option<&'static str> {
    match (record.kind, &record.change) {
        (RecordKind::KEYS, _) => Some("(keys for end-to-end encryption)"),
        (RecordKind::ENCRYPTED, _) => Some("(an encrypted message, which the command line cannot open)"),
        (_, Some(MessageChange::Edited { kind: RecordKind::ENCRYPTED, .. })) => {
            Some("(an edit of an encrypted message)")
        }
        _ => None,
    }
}

/// Describes a system log record. Returns `None` for other records.
fn describe_signal(record: &Record, names: &UserNameCache) -> Option<String> {
    let signal = decode_signal(record)?;
    let (who, text) = (names.of(signal_subject(record, &signal)), &signal.text);
    Some(match signal.news {
        1 => format!("{who} sent you a friend request: {text}"),
        2 => format!("you and {who} are friends"),
        3 => format!("the friend request between you and {who} was declined"),
        4 => format!("the friend request between you and {who} was withdrawn"),
        5 => format!("you and {who} are no longer friends"),
        6 => "your account was updated".into(),
        7 if record.sender == SYSTEM_USER => String::from_utf8_lossy(&signal.content).into_owned(),
        7 => format!("{who}: ({text})"),
        8 => format!("{who} invites you to {text:?}"),
        9 => format!("{who} asks to join {text:?}"),
        10 => format!("{who} declined your request to join {text:?}"),
        11 => format!("{who} accepted your invitation to {text:?}"),
        12 => format!("{who} declined your invitation to {text:?}"),
        13 => format!("{who} approved your request to join {text:?}"),
        other => format!("(signal {other})"),
    })
}

/// Returns the user whom a signal is about.
fn signal_subject(record: &Record, signal: &proto::Signal) -> UserId {
    if signal.about == 0 { record.sender } else { UserId(signal.about) }
}

/// Decodes a system log record. Returns `None` for other records.
fn decode_signal(record: &Record) -> Option<proto::Signal> {
    if !matches!(record.kind, RecordKind::SIGNAL | RecordKind::NOTE) {
        return None;
    }
    proto::Signal::decode(&record.content[..]).ok()
}

fn serialize_stream_state<S: Serializer>(state: &Option<StreamState>, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_str(match state {
        Some(StreamState::Open) => "open",
        Some(StreamState::Finished) => "finished",
        _ => "interrupted",
    })
}

/// Returns the label of a streamed message whose text is not complete.
pub fn stream_label(state: StreamState) -> Option<&'static str> {
    match state {
        StreamState::Finished => None,
        StreamState::Open => Some("(writing)"),
        StreamState::Removed => Some("(removed)"),
        _ => Some("(interrupted)"),
    }
}

fn is_false(bit: &bool) -> bool {
    !*bit
}

fn is_zero(number: &u64) -> bool {
    *number == 0
}

impl RecordRow {
    /// Builds the row. Call [`UserNameCache::fetch_for_records`] first to resolve the user names in the record.
    pub fn new(record: &Record, names: &UserNameCache) -> RecordRow {
        let (change, extras) = (record.membership.as_ref(), &record.extras);
        let text = record.text().map(str::to_owned);
        let recalled = record.recalled.as_ref();
        let group = record.group.as_ref().map(|what| describe_group_edit(what, names));
        let signal = describe_signal(record, names);
        let reacted = describe_reaction(record.change.as_ref());
        let is_ours = change.is_some() || recalled.is_some() || group.is_some() || reacted.is_some();
        let forwarded = forward::rows(forward::forwarded(record), names);
        let is_other = text.is_none() && !is_ours && !record.removed && forwarded.is_empty();
        RecordRow {
            conversation: record.conversation.to_string(),
            seq_id: record.seq_id.0,
            kind: kind_name(record.kind),
            server_msg_id: record.server_msg_id.to_string(),
            client_msg_id: format_as_uuid(record.client_msg_id),
            sender: names.of(displayed_sender(record)),
            nickname: names.nicknames.of(record.conversation, record.sender).into(),
            sent_at: log_time(record.sent_at),
            ordinal: record.ordinal.0,
            text,
            content_base64: is_other.then(|| STANDARD.encode(&record.content)),
            joined: change.map(|change| names.of_all(&change.joined)),
            left: change.map(|change| names.of_all(&change.left)),
            actor: change.map(|change| names.of(change.actor)),
            owner: change.filter(|change| change.owner != UserId(0)).map(|change| names.of(change.owner)),
            bans: change.and_then(|change| change.bans.as_deref()).map(|bans| BansRow::new(bans, names)),
            removed: record.removed,
            recalls: recalled.map(|recalled| recalled.seq_id.0),
            group,
            group_change: record.group.as_ref().map(|change| structured::group_change(change, names)),
            preview: extras.preview.clone(),
            reply_to: extras.reply_to.as_ref().map(|quote| quote.seq_id),
            thread: None,
            replies: 0,
            newest_reply: None,
            mentions: extras.mentions.iter().map(|user| names.of(UserId(*user))).collect(),
            mentions_all: extras.mentions_all,
            media: extras.media.iter().map(u64::to_string).collect(),
            extra: extras.extra.clone(),
            forwarded,
            signal,
            signal_event: structured::signal_event(record, names),
            changes: record.change.as_ref().map(|change| change.seq_id().0),
            reacted,
            reaction_change: record.change.as_ref().and_then(structured::reaction_change),
            edits: record.changes.edits,
            edited_at: log_time(record.changes.edited_at),
            reactions: record.changes.reactions.iter().map(ReactionRow::from).collect(),
            expires_at: log_time(record.expires_at),
            stream: record.stream_state(),
            encryption: describe_encryption(record),
        }
    }

    /// Adds the root of a reply.
    pub fn in_thread(self, root: Option<SeqId>) -> RecordRow {
        RecordRow { thread: root.map(|root| root.0), ..self }
    }

    /// Replaces the sender's nickname.
    pub fn with_nickname(self, nickname: &str) -> RecordRow {
        RecordRow { nickname: nickname.into(), ..self }
    }

    /// Adds the summary of a root.
    pub fn with_replies(self, summary: Option<ThreadSummary>) -> RecordRow {
        let newest_reply = summary.map(|summary| summary.newest.0);
        RecordRow { replies: summary.map_or(0, |summary| summary.count), newest_reply, ..self }
    }

    /// Returns the content as readable text, with the message's place in a thread.
    pub fn display_text(&self) -> String {
        let text = self.content_text();
        match (self.thread, self.replies) {
            (Some(root), _) => format!("{text} (in thread {root})"),
            (None, 0) => text,
            (None, 1) => format!("{text} (1 reply)"),
            (None, replies) => format!("{text} ({replies} replies)"),
        }
    }

    fn content_text(&self) -> String {
        if self.removed {
            return "(removed)".into();
        }
        if let Some(words) = self.encryption {
            return words.into();
        }
        if let Some(seq) = self.recalls {
            return format!("recalled message {seq}");
        }
        if let Some(words) = self.group.as_ref().or(self.signal.as_ref()).or(self.reacted.as_ref()) {
            return words.clone();
        }
        if !self.forwarded.is_empty() {
            return format!("{}{}", forward::describe(&self.forwarded), self.changes_suffix());
        }
        if let Some(bans) = &self.bans {
            return bans.describe();
        }
        match (&self.text, &self.joined, &self.left) {
            (Some(text), _, _) => match self.changes {
                Some(seq) if self.stream.is_some() => {
                    format!("message {seq} ended as: {text}{}", self.changes_suffix())
                }
                Some(seq) => format!("message {seq} was edited to: {text}"),
                None => format!("{text}{}", self.changes_suffix()),
            },
            (None, Some(joined), Some(left)) => describe_membership(joined, left, self.owner.as_deref()),
            _ if !self.media.is_empty() => format!("({} {}) {}", self.kind, self.media.join(", "), self.preview),
            _ if !self.preview.is_empty() => format!("({}: {})", self.kind, self.preview),
            _ => format!("({} {})", self.kind, self.content_base64.as_deref().unwrap_or("")),
        }
    }

    /// Returns the text that is appended to a displayed message to show its stream state, edits and reactions.
    fn changes_suffix(&self) -> String {
        let label = self.stream.map_or((self.edits > 0).then_some("(edited)"), stream_label);
        let reactions = self.reactions.iter().map(|one| format!(" [{} {}]", one.reaction, one.count));
        label.map(|label| format!(" {label}")).into_iter().chain(reactions).collect()
    }

    /// Formats a history line: seq_id, date, time, sender and content.
    pub fn history_line(&self) -> String {
        let day = self.sent_at.get(..10).unwrap_or("");
        format!("{:>6}  {day} {}", self.seq_id, self.chat_line())
    }

    /// Formats a chat line: time, sender and content.
    pub fn chat_line(&self) -> String {
        self.chat_heading() + &escape_controls(&self.display_text())
    }

    /// Formats the beginning of a search hit's line: conversation, seq_id, date, time, sender and any kind but text.
    pub fn search_heading(&self) -> String {
        let day = self.sent_at.get(..10).unwrap_or("");
        let kind = if self.text.is_some() { String::new() } else { format!("({}) ", self.kind) };
        format!("{} {:>6}  {day} {}{kind}", self.conversation, self.seq_id, self.chat_heading())
    }

    /// Formats the beginning of a line in output that mixes conversations: conversation, seq_id, time and sender.
    pub fn tail_heading(&self) -> String {
        format!("{} {:>6}  {}", self.conversation, self.seq_id, self.chat_heading())
    }

    /// Formats the beginning of a chat line: time and sender.
    pub fn chat_heading(&self) -> String {
        let clock = self.sent_at.get(11..19).unwrap_or("");
        match self.kind.as_str() {
            "membership" | "recall" | "group" | "reacted" => {
                format!("{clock}  * ")
            }
            // The sender's name is empty only for system messages.
            _ if self.sender.is_empty() => format!("{clock}  * "),
            _ if self.nickname.is_empty() || self.nickname == self.sender => {
                format!("{clock}  {}: ", escape_controls(&self.sender))
            }
            _ => format!("{clock}  {} ({}): ", escape_controls(&self.sender), escape_controls(&self.nickname)),
        }
    }
}

impl Row for RecordRow {
    const COLUMNS: &'static [&'static str] = &["conversation", "seq", "sent at", "kind", "sender", "content"];

    fn cells(&self) -> Vec<String> {
        let seq = self.seq_id.to_string();
        vec![
            self.conversation.clone(),
            seq,
            self.sent_at.clone(),
            self.kind.clone(),
            self.sender.clone(),
            self.display_text(),
        ]
    }
}

/// Prints a record and its row in a stream that mixes conversations.
pub fn print(printer: &mut Printer, record: &Record, row: &RecordRow) -> Result<(), Failure> {
    if has_disappeared(record) {
        return Ok(());
    }
    match printer.format() {
        Format::Table => printer.line(&(row.tail_heading() + &escape_controls(&row.display_text()))),
        _ => printer.row(row),
    }
}

/// Cache of user names. Each is requested from the server once.
#[derive(Default)]
pub struct UserNameCache {
    known: HashMap<UserId, String>,
    /// Empty unless the command keeps them up to date.
    pub nicknames: Nicknames,
}

impl UserNameCache {
    /// Fetches the uncached names of users that appear in `records`.
    pub async fn fetch_for_records(&mut self, connection: &Connection, records: &[Record]) -> Result<(), Failure> {
        self.fetch_ids(connection, records.iter().flat_map(UserNameCache::users_in).collect()).await
    }

    /// Lists the users who are named in the output row that shows `record`.
    pub fn users_in(record: &Record) -> Vec<UserId> {
        let mut ids = vec![displayed_sender(record)];
        ids.extend(record.extras.mentions.iter().copied().map(UserId));
        ids.extend(forward::forwarded(record).iter().map(|message| UserId(message.sender)));
        if let Some(change) = &record.membership {
            ids.extend([change.actor, change.owner]);
            ids.extend(change.joined.iter().chain(&change.left));
            ids.extend(change.bans.iter().flat_map(|bans| &bans.users));
        }
        ids.extend(record.group.iter().flat_map(GroupEdited::users));
        ids.extend(decode_signal(record).map(|signal| UserId(signal.about)));
        ids
    }

    /// Looks up the names of those users that are not cached yet, by calling `name_of` instead of asking the server.
    pub fn load_missing<E>(
        &mut self,
        ids: impl IntoIterator<Item = UserId>,
        name_of: impl Fn(UserId) -> Result<String, E>,
    ) -> Result<(), E> {
        for id in ids {
            if id.0 != 0 && !self.known.contains_key(&id) {
                self.known.insert(id, name_of(id)?);
            }
        }
        Ok(())
    }

    /// Fetches the uncached names of these users.
    pub async fn fetch_ids(&mut self, connection: &Connection, mut ids: Vec<UserId>) -> Result<(), Failure> {
        ids.retain(|id| id.0 != 0 && !self.known.contains_key(id));
        ids.sort_unstable();
        ids.dedup();
        for some in ids.chunks(IDS_PER_REQUEST) {
            for user in connection.find_users(&[], some).await? {
                self.known.insert(user.id, user.name);
            }
            // Cache a placeholder for unknown users, so that they are not requested again.
            for id in some {
                self.known.entry(*id).or_insert_with(|| format!("user-{id}"));
            }
        }
        Ok(())
    }

    /// A user's name.
    pub fn of(&self, user: UserId) -> String {
        match self.known.get(&user) {
            Some(name) => name.clone(),
            None if user.0 == 0 => String::new(),
            None => format!("user-{user}"),
        }
    }

    /// Several users' names.
    pub fn of_all(&self, users: &[UserId]) -> Vec<String> {
        users.iter().map(|user| self.of(*user)).collect()
    }
}

/// Returns the user to show as a record's sender. For a membership change, that is the user who made the change.
fn displayed_sender(record: &Record) -> UserId {
    match &record.membership {
        Some(change) if record.sender.0 == 0 => change.actor,
        _ => record.sender,
    }
}

fn describe_membership(joined: &[String], left: &[String], owner: Option<&str>) -> String {
    let joined = (!joined.is_empty()).then(|| format!("{} joined", joined.join(", ")));
    let left = (!left.is_empty()).then(|| format!("{} left", left.join(", ")));
    let owner = owner.map(|owner| format!("the group's owner is now {owner}"));
    [joined, left, owner].into_iter().flatten().collect::<Vec<_>>().join("; ")
}

fn describe_group_edit(what: &GroupEdited, names: &UserNameCache) -> String {
    let users = || names.of_all(what.users()).join(", ");
    match what {
        GroupEdited::Set(GroupSet { name: Some(name), .. }) => format!("renamed the group to {name:?}"),
        GroupEdited::Set(_) => "the group's settings changed".into(),
        GroupEdited::Announced(text) if text.is_empty() => "removed the announcement".into(),
        GroupEdited::Announced(text) => format!("announced: {text}"),
        GroupEdited::Roles { admin: true, .. } => format!("{} may now manage the group", users()),
        GroupEdited::Roles { admin: false, .. } => format!("{} may no longer manage the group", users()),
        GroupEdited::Transferred(_) => format!("the group's owner is now {}", users()),
        GroupEdited::Muted { user, until } => {
            let whom = if user.0 == 0 { "members".into() } else { users() };
            match until.0 {
                0 => format!("{whom} may write again"),
                _ => format!("{whom} may not write before {}", log_time(*until)),
            }
        }
        GroupEdited::Linked { until, uses, .. } => {
            format!("created a join link for {uses} uses, valid until {}", log_time(*until))
        }
        GroupEdited::Unlinked(_) => "revoked a join link".into(),
        GroupEdited::Nicknamed { name, .. } if name.is_empty() => {
            format!("{} no longer has a nickname in this group", users())
        }
        GroupEdited::Nicknamed { name, .. } => format!("{} has the nickname {name:?} in this group", users()),
        GroupEdited::MemberExtra { .. } => format!("the application data of {} changed", users()),
        GroupEdited::Pinned { seq, is_pinned: true } => format!("pinned message {seq}"),
        GroupEdited::Pinned { seq, is_pinned: false } => format!("unpinned message {seq}"),
        GroupEdited::Invited(_) => format!("{} invited", users()),
        GroupEdited::Asked => "asked to join".into(),
        GroupEdited::Declined(_) => format!("{} did not join the group", users()),
        GroupEdited::Dissolved => "dissolved the group".into(),
        GroupEdited::Lifetime(0) => "new messages no longer disappear".into(),
        GroupEdited::Lifetime(ms) => format!("new messages disappear after {}", lifetime(*ms)),
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use gateway::client::Membership;
    use logstore::id::ClientMsgId;
    use logstore::id::{ConversationId, Ordinal, ServerMsgId, TimeMs};

    use super::*;

    pub(super) fn record(kind: RecordKind, content: &[u8], membership: Option<Membership>) -> Record {
        Record {
            conversation: ConversationId::group(1),
            seq_id: SeqId(3),
            ordinal: Ordinal(2),
            kind,
            sender: UserId(7),
            server_msg_id: ServerMsgId(u64::MAX),
            client_msg_id: ClientMsgId(0x0191_0000_0000_7000_8000_0000_0000_0001),
            sent_at: TimeMs(1_800_000_000_123),
            content: Bytes::copy_from_slice(content),
            membership,
            removed: false,
            recalled: None,
            group: None,
            extras: Default::default(),
            change: None,
            changes: Default::default(),
            expires_at: TimeMs(0),
        }
    }

    pub(super) fn sample_user_names() -> UserNameCache {
        let known = [(UserId(7), "alice".into()), (UserId(8), "bob".into())].into_iter().collect();
        UserNameCache { known, ..UserNameCache::default() }
    }

    #[test]
    fn a_text_is_printed_verbatim_with_its_identifiers() {
        let json =
            serde_json::to_value(RecordRow::new(&record(RecordKind::TEXT, "".as_bytes(), None), &sample_user_names()))
                .unwrap();
        assert_eq!(
            json,
            serde_json::json!({
                "conversation": "80000000000000000000000000000001",
                "seq_id": 3,
                "kind": "text",
                "server_msg_id": "18446744073709551615",
                "client_msg_id": "01910000-0000-7000-8000-000000000001",
                "sender": "alice",
                "sent_at": "2027-01-15T08:00:00.123Z",
                "ordinal": 2,
                "text": "",
            })
        );
        let text = "a\tb\n\u{1b}[0m 🦆";
        let row = RecordRow::new(&record(RecordKind::TEXT, text.as_bytes(), None), &sample_user_names());
        assert_eq!(row.text.as_deref(), Some(text));
        assert_eq!(row.chat_line(), "08:00:00  alice: a\\tb\\n\\u{1b}[0m 🦆");
    }

    #[test]
    fn a_membership_change_is_printed_with_the_members_names() {
        let change = Membership {
            actor: UserId(7),
            joined: vec![UserId(8)],
            left: vec![UserId(9)],
            owner: UserId(0),
            bans: None,
        };
        let bans = Some(Box::new(BanChange::imposed(vec![UserId(8)], logstore::id::TimeMs(0))));
        let banned = record(RecordKind::MEMBERSHIP, b"", Some(Membership { bans, ..change.clone() }));
        assert_eq!(RecordRow::new(&banned, &sample_user_names()).display_text(), "bob banned");
        let passed_on = Membership { owner: UserId(8), ..change.clone() };
        let row = RecordRow::new(&record(RecordKind::MEMBERSHIP, b"", Some(passed_on)), &sample_user_names());
        assert_eq!(row.display_text(), "bob joined; user-9 left; the group's owner is now bob");
        let row = RecordRow::new(&record(RecordKind::MEMBERSHIP, b"", Some(change)), &sample_user_names());
        assert_eq!(row.display_text(), "bob joined; user-9 left");
        let json = serde_json::to_value(&row).unwrap();
        assert_eq!(
            (&json["kind"], &json["joined"][0], &json["actor"]),
            (&"membership".into(), &"bob".into(), &"alice".into())
        );
        assert!(json.get("text").is_none());
    }

    #[test]
    fn an_unmute_is_printed_as_permission_to_write_again() {
        let muted = |until| {
            describe_group_edit(&GroupEdited::Muted { user: UserId(8), until: TimeMs(until) }, &sample_user_names())
        };
        assert_eq!(muted(1_800_000_000_123), "bob may not write before 2027-01-15T08:00:00.123Z");
        assert_eq!(muted(0), "bob may write again");
    }

    #[test]
    fn non_text_content_is_printed_as_base64() {
        let json =
            serde_json::to_value(RecordRow::new(&record(RecordKind::CUSTOM, b"\x00\xff", None), &sample_user_names()))
                .unwrap();
        assert_eq!((&json["kind"], &json["content_base64"]), (&"custom".into(), &"AP8=".into()));
    }
}
