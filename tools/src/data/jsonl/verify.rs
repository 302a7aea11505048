//! Checks an export for consistency: order, contiguity, references, counts and checksum.
//!
//! Invariants: an input that passes the check can be imported. For any other input, the first bad line is reported. The
//! check uses about 60 bytes of memory per account and per conversation, far less than a node needs to serve them, and
//! 200 per external id and per file. It also holds the messages with reactions of one conversation at a time.

use std::collections::BTreeMap;
use std::io::BufRead;
use std::ops::{Range, RangeInclusive};

use hashbrown::{HashMap, HashSet};
use logstore::id::{Bucket, ConversationId, ConversationName, ServerMsgId, TimeMs, UserId};
use logstore::segment::BODY_BYTES_MAX;
use logstore::{Lifetime, RecordKind};
use sequencer::state::{
    Ban, DirectRow, ExternalIdRow, InGroup, KeyLogRow, MEMBERS_MAX, MemberRow, NameRow, SeqPage, Upkeep,
};
use skein_input::foreign_hash::{check_foreign_hash, is_foreign_hash};
use skein_model::ThreadedExtras;

use super::account::{Account, Name, Relation};
use super::ban::BanLine;
use super::changes::{ChangedLine, ReactorLine};
use super::conversation::{Conversation, Keep};
use super::erased::ErasedLine;
use super::file::FileLine;
use super::inventory::Inventory;
use super::keys::KeyItemLine;
use super::line::{End, FORMAT, Line};
use super::member::{Member, Personal, is_draft};
use super::paged::PagedVerifier;
use super::read::{BadLine, Lines};
use super::record::{Record, Trimmed};
use super::service_key::to_cluster_metadata;

/// Size limit for account and group names; far longer than any name that the server accepts.
const NAME_BYTES_MAX: usize = 1024;

/// A summary of an export file that passed verification.
#[derive(Debug)]
pub struct VerifiedExportSummary {
    /// The counts and checksum stated on the last line of the export file.
    pub end: End,
    /// Byte offset of the first record.
    pub records_at: u64,
    /// BLAKE3 hash of all lines before the first record line.
    pub head_hash: blake3::Hash,
    /// The latest timestamp in the input.
    pub time: TimeMs,
    /// The highest server message id in the input.
    pub last_record: ServerMsgId,
    /// The highest user id in the input.
    pub last_user: UserId,
    /// Number of current members of each group.
    pub members: HashMap<ConversationId, u32>,
    /// The conversations that have threads, each with the range of their roots.
    pub thread_roots: HashMap<ConversationId, RangeInclusive<u64>>,
    /// The rows that the accounts' external ids need in the table of names.
    pub external_id_keys: BTreeMap<String, NameRow>,
    /// Whether an account has a bcrypt or PBKDF2 hash.
    pub has_foreign_hashes: bool,
    /// The ids of all accounts.
    pub accounts: HashSet<u64>,
    /// The uploaded files, by id.
    pub files: Vec<FileLine>,
    /// The time of each erased user's latest erasure.
    pub erased: BTreeMap<UserId, TimeMs>,
    /// The things that an import may have to leave out.
    pub inventory: Inventory,
}

/// Verifies every line of an export. Calls the progress callback `step` once per line.
pub fn verify(input: impl BufRead, step: &mut dyn FnMut()) -> Result<VerifiedExportSummary, BadLine> {
    let mut lines = Lines::new(input);
    let mut verifier = Verifier::default();
    while let Some(line) = lines.next_line()? {
        step();
        if let Line::End(end) = line {
            return verifier.verify_end_line(lines, end);
        }
        if matches!(line, Line::Record(_) | Line::Trimmed(_) | Line::File(_)) && verifier.part < ExportSection::Records
        {
            (verifier.records_at, verifier.head_hash) = (Some(lines.offset()), Some(lines.hash_of_previous_lines()));
        }
        verifier.verify_line(&line).map_err(|what| lines.bad(what))?;
        verifier.counted.count(&line);
        verifier.inventory.count(&line);
    }
    Err(lines.bad("the end line is missing".into()))
}

/// The sections of an export file, in the order in which they must appear.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
enum ExportSection {
    #[default]
    Nothing,
    Header,
    Accounts,
    Names,
    Relations,
    Reports,
    Erased,
    Conversations,
    Records,
    Files,
}

/// The fields of a conversation's line that later member and record lines are checked against.
struct ConversationSummary {
    last_seq: u64,
    last_ordinal: u64,
    last_time_ms: u64,
    is_group: bool,
    members: u32,
}

/// The conversation whose records are being read.
struct CurrentConversation {
    key: (Bucket, ConversationId),
    seq: u64,
    ordinal: u64,
    time_ms: u64,
}

#[derive(Default)]
struct Verifier {
    part: ExportSection,
    counted: End,
    inventory: Inventory,
    records_at: Option<u64>,
    head_hash: Option<blake3::Hash>,
    accounts: HashSet<u64>,
    last_account: u64,
    external_id_keys: BTreeMap<String, NameRow>,
    has_foreign_hashes: bool,
    last_name: Option<String>,
    last_relation: Option<(u64, u64)>,
    heads: HashMap<ConversationId, ConversationSummary>,
    thread_roots: HashMap<ConversationId, RangeInclusive<u64>>,
    /// `with_records` is the number of conversations that have records. `completed` is how many of those have been read
    /// to their last record.
    with_records: u64,
    completed: u64,
    conversation: Option<ConversationId>,
    last_member: Option<u64>,
    /// The conversation and the user of the latest ban.
    last_ban: Option<(ConversationId, u64)>,
    last_changed: u64,
    last_reactor: Option<(u64, u8, u64)>,
    /// For each reaction, how many of the users who added it have not appeared in the export yet. The key identifies a
    /// message of the current conversation, and the value has one count per reaction to that message.
    reacted: HashMap<u64, Vec<u32>>,
    paged: PagedVerifier,
    /// The items of the current conversation's key log that have not been read yet.
    key_items: Range<u64>,
    current: Option<CurrentConversation>,
    time_ms: u64,
    last_record: u64,
    files: Vec<FileLine>,
    erased: BTreeMap<UserId, TimeMs>,
}

type CheckResult = Result<(), String>;

/// Checks that drafts are valid, sorted by user, and belong to a participant of a 1:1 or the owner of a system log.
fn drafts_are_valid(id: ConversationId, keep: &Keep) -> bool {
    let is_there = |user: u64| match id.name() {
        Some(ConversationName::Direct(low, high)) => user == low.0 || user == high.0,
        Some(ConversationName::System(owner)) => user == owner.0,
        _ => false,
    };
    let ascend = keep.drafts.is_sorted_by(|one, next| one.0.0 < next.0.0);
    ascend && keep.drafts.iter().all(|(user, text)| is_there(user.0) && is_draft(text))
}

fn check_condition(is_right: bool, what: impl FnOnce() -> String) -> CheckResult {
    if is_right { Ok(()) } else { Err(what()) }
}

impl Verifier {
    fn verify_line(&mut self, line: &Line) -> CheckResult {
        let part = match line {
            Line::Export(_) => ExportSection::Header,
            Line::Account(_) => ExportSection::Accounts,
            Line::Name(_) => ExportSection::Names,
            Line::Relation(_) => ExportSection::Relations,
            Line::Report(_) => ExportSection::Reports,
            Line::Erased(_) => ExportSection::Erased,
            Line::Conversation(_)
            | Line::Member(_)
            | Line::Changed(_)
            | Line::Reactor(_)
            | Line::Ban(_)
            | Line::Paged(_)
            | Line::Key(_) => ExportSection::Conversations,
            Line::Record(_) | Line::Trimmed(_) => ExportSection::Records,
            Line::File(_) => ExportSection::Files,
            Line::End(_) => return Ok(()),
        };
        if (self.part == ExportSection::Nothing) != (part == ExportSection::Header) {
            return Err("an export must have exactly one header, on its first line".into());
        }
        check_condition(part >= self.part, || {
            format!("out of order: this line belongs before the {:?} section", self.part).to_lowercase()
        })?;
        self.part = part;
        if part != ExportSection::Conversations || matches!(line, Line::Conversation(_)) {
            self.check_key_log_is_whole()?;
        }
        if !matches!(line, Line::Changed(_) | Line::Reactor(_)) {
            self.check_reacting_user_counts()?;
        }
        match line {
            Line::Export(header) if header.format != FORMAT => {
                Err(format!("the export has format {}, but this version supports format {FORMAT}", header.format))
            }
            Line::Export(header) => {
                to_cluster_metadata(&header.service_keys, &header.rotated_keys).map(drop).map_err(String::from)
            }
            Line::Account(account) => self.verify_account(account),
            Line::Name(name) => self.verify_name(name),
            Line::Relation(relation) => self.verify_relation(relation),
            Line::Report(line) => line.clone().report().map(|_| self.update_latest_time(line.filed_ms)),
            Line::Erased(erased) => self.verify_erased(erased),
            Line::Conversation(conversation) => self.verify_conversation(conversation),
            Line::Member(member) => self.verify_member(member),
            Line::Ban(ban) => self.verify_ban(ban),
            Line::Changed(changed) => self.verify_edits_and_reactions(changed),
            Line::Reactor(reactor) => self.verify_reacting_user(reactor),
            Line::Paged(paged) => self.paged.verify(paged),
            Line::Key(item) => self.verify_key_item(item),
            Line::Record(record) => self.verify_record(record),
            Line::Trimmed(range) => self.verify_trimmed_range(range),
            Line::File(file) => self.verify_file(file),
            Line::End(_) => Ok(()),
        }
    }

    fn verify_erased(&mut self, line: &ErasedLine) -> CheckResult {
        let user = UserId(line.user.0);
        let follows = self.erased.last_key_value().is_none_or(|(last, _)| *last < user);
        check_condition(follows, || format!("erased user {user} is out of order"))?;
        self.erased.insert(user, TimeMs(line.asked_ms));
        Ok(())
    }

    fn verify_file(&mut self, file: &FileLine) -> CheckResult {
        let follows = self.files.last().is_none_or(|last| last.media < file.media);
        check_condition(follows, || format!("file {} is out of order", file.media))?;
        check_condition(file.about().is_some(), || format!("file {} is not valid", file.media))?;
        self.files.push(file.clone());
        Ok(())
    }

    fn verify_account(&mut self, account: &Account) -> CheckResult {
        let user = account.user.0;
        check_condition((1..ConversationId::ID_LIMIT).contains(&user), || format!("{user} is not a valid account id"))?;
        check_condition(user > self.last_account, || {
            format!("account {user} is out of order after {}", self.last_account)
        })?;
        check_name_length(&account.name)?;
        self.verify_password_hash(&account.password_phc)?;
        self.verify_external_id(account)?;
        check_condition(account.person().is_ok(), || "the person field is not valid account data".into())?;
        check_condition(account.signed_out.as_ref().is_none_or(|signed_out| signed_out.is_valid()), || {
            "the signed_out field has too large a count, too many tokens, or tokens out of order".into()
        })?;
        check_condition(account.keys.as_ref().is_none_or(|keys| keys.row(UserId(user)).is_some()), || {
            "the keys field does not hold valid credentials of this account".into()
        })?;
        self.update_latest_time(account.created_ms);
        self.last_account = user;
        self.accounts.insert(user);
        Ok(())
    }

    fn verify_password_hash(&mut self, phc: &str) -> CheckResult {
        if is_foreign_hash(phc) {
            self.has_foreign_hashes = true;
            return check_foreign_hash(phc);
        }
        Ok(())
    }

    fn verify_external_id(&mut self, account: &Account) -> CheckResult {
        let Some((id, key)) = account.external_id.as_ref().zip(account.external_id_key()) else { return Ok(()) };
        check_condition(ExternalIdRow::is_valid(id), || skein_input::external_id::rule(ExternalIdRow::BYTES_MAX))?;
        check_condition(account.clone().row().is_there(), || "a deleted account cannot have an external_id".into())?;
        match self.external_id_keys.insert(key.name.clone(), key.row()) {
            Some(other) => Err(format!("account {} has the same external_id", other.user)),
            None => Ok(()),
        }
    }

    fn verify_name(&mut self, name: &Name) -> CheckResult {
        check_name_length(&name.name)?;
        check_condition(!name.name.starts_with(ExternalIdRow::NAME_KEY_PREFIX), || {
            "the key of an external id has no line: set the account's external_id".into()
        })?;
        let follows = self.last_name.as_ref().is_none_or(|last| *last < name.name);
        check_condition(follows, || format!("name {:?} is out of order", name.name))?;
        self.update_latest_time(name.claimed_ms);
        self.last_name = Some(name.name.clone());
        self.require_account(name.user.0)
    }

    fn verify_relation(&mut self, relation: &Relation) -> CheckResult {
        let key = (relation.user.0, relation.peer.0);
        check_condition(self.last_relation < Some(key), || {
            format!("relation of {} to {} is out of order", key.0, key.1)
        })?;
        self.last_relation = Some(key);
        let is_user = (1..ConversationId::ID_LIMIT).contains(&key.1);
        check_condition(is_user, || format!("{} is not a valid account id", key.1))?;
        self.require_account(key.0)?;
        if relation.exists { self.require_account(key.1) } else { Ok(()) }
    }

    fn verify_conversation(&mut self, line: &Conversation) -> CheckResult {
        let id = ConversationId(line.conversation.0);
        check_condition(self.conversation < Some(id), || format!("conversation {id} is out of order"))?;
        match (id.name(), &line.direct, &line.group) {
            (Some(ConversationName::Direct(low, high)), Some(direct), None) => {
                check_condition([direct.low, direct.high].into_iter().all(DirectRow::is_valid_side), || {
                    "the send permissions (grants) of a 1:1 conversation must be 0 to 7 or 12 to 15".into()
                })?;
                self.require_account(low.0)?;
                self.require_account(high.0)?;
            }
            (Some(ConversationName::Group(_)), None, Some(group)) => {
                check_condition(group.name.len() <= NAME_BYTES_MAX, || "the group's name is too long".into())?;
                check_condition(line.last_seq > 0, || "a group must have at least one record".into())?;
                self.update_latest_time(group.created_ms);
            }
            // The send permissions of a user's system log (their notification conversation) need no check, because no
            // user sends to it.
            (Some(ConversationName::System(user)), Some(_), None) => self.require_account(user.0)?,
            _ => {
                return Err(format!(
                    "conversation {id} must be either a 1:1 with send permissions (grants) or a group with a name"
                ));
            }
        }
        check_condition(line.last_ordinal <= line.last_seq, || {
            "the conversation has a message count above its record count (last_ordinal exceeds last_seq)".into()
        })?;
        check_condition(line.last_seq < u64::MAX, || "last_seq is too large".into())?;
        self.paged = PagedVerifier::default();
        if let Some(keep) = &line.upkeep {
            let ascends = keep.recalled.windows(2).all(|pair| pair[0].0 < pair[1].0 && pair[0].1 < pair[1].1);
            let above = keep.recalled.first().is_none_or(|first| first.0 >= keep.before);
            let within = keep.recalled.last().is_none_or(|last| last.0 <= line.last_seq);
            let fits = keep.before <= line.last_seq + 1 && keep.recalled.len() <= Upkeep::RECALLED_MAX;
            check_condition(ascends && above && within && fits, || {
                "the trimmed or recalled records are invalid for this conversation".into()
            })?;
            let lifetimes = keep.lifetimes();
            let begun = |newest: &Lifetime| newest.from.0 <= line.last_seq + 1 && Upkeep::are_lifetimes(&lifetimes);
            check_condition(lifetimes.last().is_none_or(begun), || "invalid message lifetimes".into())?;
            check_condition(drafts_are_valid(id, keep), || "drafts must belong to the two users of a 1:1".into())?;
            check_condition(Upkeep::are_former_inviters(&keep.former_inviters()), || {
                "former_inviters is too long or not in ascending order".into()
            })?;
            if let Some(range) = keep.paged_recalls {
                let listed = keep.recalled.iter().map(|(seq, ..)| *seq).collect();
                self.paged.declare(SeqPage::RECALLS, range, listed, line.last_seq)?;
            }
            if let Some((first, last)) = keep.thread_roots {
                check_condition(0 < first && first <= last && last < line.last_seq, || "invalid thread_roots".into())?;
                self.thread_roots.insert(id, first..=last);
            }
            if let Some(keys) = &keep.keys {
                let fits = (1..=line.last_seq).contains(&keys.from) && keys.trimmed <= keys.last_item;
                check_condition(fits && keys.last_item < KeyLogRow::UPLOADS, || "invalid keys".into())?;
                self.key_items = keys.trimmed + 1..keys.last_item + 1;
            }
            self.update_latest_time(keep.time_ms);
        }
        if let Some(settings) = &line.settings {
            let (settings, is_direct) =
                (settings.clone().row(), matches!(id.name(), Some(ConversationName::Direct(..))));
            let is_sound = (line.group.is_some() || (is_direct && settings.has_only_pins())) && settings.is_sound();
            check_condition(is_sound, || "invalid group settings".into())?;
        }
        self.update_latest_time(line.last_time_ms);
        let Conversation { last_seq, last_ordinal, last_time_ms, .. } = *line;
        self.with_records += u64::from(last_seq > 0);
        let is_group = line.group.is_some();
        self.heads.insert(id, ConversationSummary { last_seq, last_ordinal, last_time_ms, is_group, members: 0 });
        (self.conversation, self.last_member) = (Some(id), None);
        (self.last_changed, self.last_reactor) = (0, None);
        Ok(())
    }

    fn verify_member(&mut self, member: &Member) -> CheckResult {
        let user = member.user.0;
        let id = self.conversation.ok_or("found a member line before any conversation line")?;
        check_condition(self.last_member < Some(user), || format!("member {user} is out of order"))?;
        self.last_member = Some(user);
        self.require_account(user)?;
        let head = self.heads.get_mut(&id).ok_or("found a member line before any conversation line")?;
        if let Some(ConversationName::Direct(low, high)) = id.name() {
            check_condition(user == low.0 || user == high.0, || format!("user {user} is not part of this 1:1"))?;
        }
        check_membership_intervals(member, head)?;
        let extra_bytes_max = if head.is_group { InGroup::EXTRA_BYTES_MAX } else { 0 };
        check_condition(member.extra.len() <= extra_bytes_max, || {
            format!("extra is only for the members of groups, and at most {} bytes", InGroup::EXTRA_BYTES_MAX)
        })?;
        let within = member.delivered <= head.last_seq && member.read <= head.last_seq;
        let ordinals = [member.read_ordinal, member.join_ordinal, member.left_ordinal];
        let within = within && ordinals.iter().all(|ordinal| *ordinal <= head.last_ordinal);
        check_condition(within, || {
            "one of the member's positions (delivered, read, or an ordinal, which is a message count) is past the \
             end of the conversation"
                .into()
        })?;
        let hidden_below = member.personal.as_ref().and_then(|personal| personal.hidden_below);
        let is_next = hidden_below.is_none_or(|ordinal| (1..=head.last_ordinal + 1).contains(&ordinal));
        check_condition(is_next, || "hidden_below is out of range for the conversation".into())?;
        let possible = member.personal.as_ref().is_none_or(Personal::is_possible);
        check_condition(possible, || {
            "the member's personal settings are empty, or its hidden records are not in ascending order".into()
        })?;
        if let Some(Personal { paged_hidden: Some(range), hidden, .. }) = &member.personal {
            self.paged.declare(UserId(user), *range, hidden.clone(), head.last_seq)?;
        }
        head.members += u32::from(member.is_active());
        check_condition(head.members as usize <= MEMBERS_MAX, || format!("more than {MEMBERS_MAX} members"))?;
        self.update_latest_time(member.left_ms);
        Ok(())
    }

    fn check_key_log_is_whole(&self) -> CheckResult {
        check_condition(self.key_items.is_empty(), || format!("item {} of a key log is missing", self.key_items.start))
    }

    fn verify_key_item(&mut self, line: &KeyItemLine) -> CheckResult {
        let number = line.number;
        check_condition(self.key_items.next() == Some(number), || {
            format!("item {number} of a key log is out of order")
        })?;
        check_condition(line.rows().is_some(), || format!("item {number} of a key log is not valid"))
    }

    fn verify_ban(&mut self, ban: &BanLine) -> CheckResult {
        let is_group = |id: &ConversationId| self.heads.get(id).is_some_and(|head| head.is_group);
        let group =
            self.conversation.filter(is_group).ok_or("a ban line must follow the conversation line of a group")?;
        let user = ban.user.0;
        check_condition((1..ConversationId::ID_LIMIT).contains(&user), || format!("{user} is not a valid account id"))?;
        check_condition(self.last_ban < Some((group, user)), || format!("the ban of user {user} is out of order"))?;
        check_condition(ban.reason.len() <= Ban::REASON_BYTES_MAX, || {
            format!("the reason of a ban is longer than {} bytes", Ban::REASON_BYTES_MAX)
        })?;
        self.last_ban = Some((group, user));
        self.update_latest_time(ban.since_ms);
        Ok(())
    }

    fn verify_edits_and_reactions(&mut self, line: &ChangedLine) -> CheckResult {
        let head = self
            .conversation
            .and_then(|id| self.heads.get(&id))
            .ok_or("found a line of edits and reactions before any conversation line")?;
        let follows = line.seq > self.last_changed && self.last_reactor.is_none();
        check_condition(follows, || {
            format!("the line of edits and reactions for message {} is out of order", line.seq)
        })?;
        let within = line.seq <= head.last_seq && line.edits.last().is_none_or(|last| *last <= head.last_seq);
        check_condition(within && line.clone().changed().is_sound(), || "invalid edits or reactions".into())?;
        self.last_changed = line.seq;
        if line.reactions.iter().any(|(_, count)| *count > 0) {
            self.reacted.insert(line.seq, line.reactions.iter().map(|(_, count)| *count).collect());
        }
        Ok(())
    }

    fn verify_reacting_user(&mut self, line: &ReactorLine) -> CheckResult {
        let place = Some(line.sort_key());
        check_condition(self.last_reactor < place && line.seq <= self.last_changed, || {
            format!("the users who reacted to message {} are out of order", line.seq)
        })?;
        self.last_reactor = place;
        let mut counts = self.reacted.get_mut(&line.seq);
        for at in (0..u32::BITS as usize).filter(|at| line.reactions & 1 << at != 0) {
            let count = counts.as_mut().and_then(|counts| counts.get_mut(at)).filter(|count| **count > 0);
            *count.ok_or_else(|| {
                format!("message {} has more reacting users than its reaction counts allow", line.seq)
            })? -= 1;
        }
        self.require_account(line.user.0)
    }

    /// Checks that, for the previous conversation, the export lists as many reacting users as the reaction counts
    /// require.
    fn check_reacting_user_counts(&mut self) -> CheckResult {
        let missing = self.reacted.iter().find(|(_, counts)| counts.iter().any(|count| *count > 0));
        let named = missing.map_or(Ok(()), |(seq, _)| {
            Err(format!("message {seq} has fewer reacting users than its reaction counts require"))
        });
        self.reacted.clear();
        named
    }

    fn verify_record(&mut self, record: &Record) -> CheckResult {
        let kind = RecordKind(record.kind);
        let before = record.ordinal.checked_sub(u64::from(kind.is_countable()));
        let before = before.ok_or(
            "a message that counts as unread must have an ordinal above 0 (its ordinal is its position among \
             such messages)",
        )?;
        let id = ConversationId(record.conversation.0);
        self.check_seq_ids_are_consecutive(id, (record.seq, record.seq), (before, record.ordinal), record.time_ms)?;
        let sealed = record.clone().sealed(sequencer::founding::CONTENT_INDEX)?;
        check_condition(sealed.body.len() <= BODY_BYTES_MAX, || {
            format!("the record has a body of more than {BODY_BYTES_MAX} bytes")
        })?;
        // In a conversation without threads, an earlier release may have stored the field without knowing it.
        if let Some(roots) = self.thread_roots.get(&id)
            && let Some(root) = sealed.body.kept().and_then(|body| ThreadedExtras::root_of(kind, body))
        {
            check_condition(root.0 < record.seq, || {
                format!("the root of the thread, {root}, is not an earlier record")
            })?;
            check_condition(roots.contains(&root.0), || {
                format!("the root of the thread, {root}, is not in thread_roots")
            })?;
        }
        // The sender's account is not required for a group edit, because it may be a join request from a user who never
        // became a member.
        if record.sender.0 != 0 && kind != RecordKind::GROUP_EDITED {
            self.require_account(record.sender.0)?;
        }
        self.last_record = self.last_record.max(record.server_msg_id.0);
        Ok(())
    }

    fn verify_trimmed_range(&mut self, range: &Trimmed) -> CheckResult {
        check_condition(range.first <= range.last && range.ordinal_before <= range.ordinal, || {
            "the range of trimmed records ends before it begins".into()
        })?;
        let id = ConversationId(range.conversation.0);
        self.check_seq_ids_are_consecutive(
            id,
            (range.first, range.last),
            (range.ordinal_before, range.ordinal),
            range.time_ms,
        )
    }

    /// Checks that the records in `seqs` are the next ones expected.
    fn check_seq_ids_are_consecutive(
        &mut self,
        id: ConversationId,
        seqs: (u64, u64),
        ordinals: (u64, u64),
        time_ms: u64,
    ) -> CheckResult {
        let key = (id.bucket(), id);
        if self.current.as_ref().is_none_or(|current| current.key != key) {
            check_condition(self.current.as_ref().is_none_or(|current| current.key < key), || {
                format!("records of conversation {id} are out of order")
            })?;
            self.check_conversation_complete()?;
            self.current = Some(CurrentConversation { key, seq: 0, ordinal: 0, time_ms: 0 });
        }
        let head = self.heads.get(&id).ok_or_else(|| format!("conversation {id} is not in this export"))?;
        let current = self.current.as_mut().expect("the current conversation was just set");
        check_condition(seqs.0 == current.seq + 1, || format!("found seq {}, expected {}", seqs.0, current.seq + 1))?;
        check_condition(seqs.1 <= head.last_seq, || {
            format!("seq {} is above the conversation's last_seq, which is {}", seqs.1, head.last_seq)
        })?;
        let counted = ordinals.0 == current.ordinal;
        check_condition(counted, || {
            format!(
                "the ordinal (message count) on this line implies that {} messages precede it, expected {}",
                ordinals.0, current.ordinal
            )
        })?;
        (current.seq, current.ordinal, current.time_ms) = (seqs.1, ordinals.1, time_ms);
        self.update_latest_time(time_ms);
        Ok(())
    }

    /// Checks that all records of the current conversation were read.
    fn check_conversation_complete(&mut self) -> CheckResult {
        let Some(CurrentConversation { key: (_, id), seq, ordinal, time_ms }) = self.current.take() else {
            return Ok(());
        };
        let head = self.heads.get(&id).ok_or_else(|| format!("conversation {id} is not in this export"))?;
        let is_whole = (head.last_seq, head.last_ordinal, head.last_time_ms) == (seq, ordinal, time_ms);
        check_condition(is_whole, || {
            format!("conversation {id} ends at record {seq} before this line, but its last_seq is {}", head.last_seq)
        })?;
        self.completed += 1;
        Ok(())
    }

    fn verify_end_line<R: BufRead>(mut self, mut lines: Lines<R>, end: End) -> Result<VerifiedExportSummary, BadLine> {
        let hash = lines.hash_of_previous_lines();
        let checked = || -> CheckResult {
            check_condition(self.part > ExportSection::Nothing, || "an export must begin with its header".into())?;
            self.check_key_log_is_whole()?;
            self.check_conversation_complete()?;
            let missing = self.with_records - self.completed;
            check_condition(missing == 0, || format!("the records of {missing} conversations are missing"))?;
            self.counted.blake3 = hash.to_hex().to_string();
            check_condition(end.blake3 == self.counted.blake3, || {
                "the checksum does not match the preceding lines".into()
            })?;
            check_condition(end == self.counted, || {
                format!("the totals do not match the preceding lines, which have {:?}", self.counted)
            })
        };
        let mut checked = checked;
        checked().map_err(|what| lines.bad(what))?;
        let (records_at, head_hash) = (self.records_at.unwrap_or(lines.offset()), self.head_hash.unwrap_or(hash));
        if lines.next_line().map_or(true, |line| line.is_some()) {
            return Err(lines.bad("unexpected data after the end line".into()));
        }
        let groups = self.heads.into_iter().filter(|(_, head)| head.is_group);
        Ok(VerifiedExportSummary {
            end,
            records_at,
            head_hash,
            time: TimeMs(self.time_ms),
            last_record: ServerMsgId(self.last_record),
            last_user: UserId(self.files.iter().map(|file| file.owner.0).fold(self.last_account, u64::max)),
            members: groups.map(|(id, head)| (id, head.members)).collect(),
            thread_roots: self.thread_roots,
            external_id_keys: self.external_id_keys,
            has_foreign_hashes: self.has_foreign_hashes,
            accounts: self.accounts,
            files: self.files,
            erased: self.erased,
            inventory: self.inventory,
        })
    }

    fn require_account(&self, user: u64) -> CheckResult {
        check_condition(self.accounts.contains(&user), || format!("account {user} is not in this export"))
    }

    fn update_latest_time(&mut self, ms: u64) {
        self.time_ms = self.time_ms.max(ms);
    }
}

fn check_name_length(name: &str) -> CheckResult {
    check_condition((1..=NAME_BYTES_MAX).contains(&name.len()), || "a name must be 1 to 1024 bytes long".into())
}

/// Checks that a member's periods of membership are in ascending order and do not overlap, and that only the last one
/// is open-ended.
fn check_membership_intervals(member: &Member, head: &ConversationSummary) -> CheckResult {
    let intervals = &member.intervals;
    check_condition((1..=MemberRow::INTERVALS_MAX).contains(&intervals.len()), || {
        format!("a member must have 1 to {} membership intervals", MemberRow::INTERVALS_MAX)
    })?;
    let mut free = 1;
    for (at, (join, end)) in intervals.iter().enumerate() {
        let is_last = at + 1 == intervals.len();
        let fits = *join >= free && *join <= head.last_seq + 1 && if *end == 0 { is_last } else { end > join };
        check_condition(fits && *end <= head.last_seq + 1, || {
            "the member's intervals overlap, or go beyond the conversation's last record".into()
        })?;
        free = *end;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::super::value::Number;
    use super::*;

    const TEST_GROUP_ID: ConversationId = ConversationId(2 << 126 | 5);

    /// Verifies a test message with one reaction, whose stated count is `count` and whose reacting users are `users`.
    fn verify_single_reaction(count: u32, users: &[u64]) -> CheckResult {
        let accounts = users.iter().copied().collect();
        let mut verifier = Verifier { conversation: Some(TEST_GROUP_ID), accounts, ..Verifier::default() };
        let head = ConversationSummary { last_seq: 9, last_ordinal: 9, last_time_ms: 0, is_group: true, members: 2 };
        verifier.heads.insert(TEST_GROUP_ID, head);
        verifier.verify_edits_and_reactions(&ChangedLine {
            seq: 2,
            edits: Vec::new(),
            reactions: vec![("a".into(), count)],
        })?;
        let line = |user: &u64| ReactorLine { seq: 2, user: Number(*user), reactions: 1 };
        let mut lines: Vec<ReactorLine> = users.iter().map(line).collect();
        lines.sort_by_key(ReactorLine::sort_key);
        lines.iter().try_for_each(|line| verifier.verify_reacting_user(line))?;
        verifier.check_reacting_user_counts()
    }

    #[test]
    fn a_reaction_count_must_equal_the_number_of_reacting_users() {
        assert_eq!(verify_single_reaction(2, &[1, 2]), Ok(()));
        assert!(verify_single_reaction(1, &[1, 2]).unwrap_err().contains("more"));
        assert!(verify_single_reaction(3, &[1, 2]).unwrap_err().contains("fewer"));
    }
}
