//! Generates the lines of an export from the segment files of a snapshot.
//!
//! ```text
//! export | accounts by id | names | relations | reports | erased users | conversations by id, each with its members by id and what became of its messages | records | files | end
//! ```
//!
//! Invariants: each section of the export takes one pass over the sorted rows or records of all shards, so memory use
//! does not grow with the number of records, only with that of files. Cross-shard operations that were unfinished when the snapshot was taken are
//! left out, so that they can be requested again.

use std::io::{self, Write};
use std::sync::Arc;

use hashbrown::{HashMap, HashSet};
use logstore::id::{ConversationId, LogIndex, MediaId, SegmentOrdinal, SeqId, UserId};
use logstore::segment::Item;
use logstore::{SegmentSet, items_of, rows_of};
use sequencer::state::{BanRow, Encryption, ExternalIdRow, Key, KeyLogRow, PagedSeqs, ReportKey, ReportRow, SeqPage};
use sequencer::store::Row;

use super::account::{Account, Name, PENDING_ACCOUNT_PREFIX, Relation};
use super::ban::BanLine;
use super::changes::{ChangedLine, ReactorLine};
use super::conversation::Conversation;
use super::file::{FileLine, UsedFiles};
use super::keys::{AccountKeys, KeyItemLine};
use super::line::{End, FORMAT, Header, Line};
use super::member::Member;
use super::paged::{LINE_SEQS_MAX, PagedLine};
use super::removed::{MergedTrimmedRanges, SnapshotRemovals};
use super::report::ReportLine;
use super::service_key::{ExportedServiceKey, rotated_keys};

/// Which conversations and accounts an export includes.
pub enum ExportScope {
    /// Export all conversations and accounts.
    All,
    /// Export only these conversations, and the accounts of their members.
    Some(HashSet<ConversationId>),
}

/// Totals of a written export.
#[derive(Clone, Debug, Default)]
pub struct ExportTotals {
    /// The counts and checksum written in the export's last line.
    pub end: End,
    /// The total size in bytes of all lines of the export.
    pub bytes: u64,
    /// The files whose bytes belong to the export.
    pub files: Vec<FileLine>,
    /// The number of files that are left out although an open report keeps them.
    pub lost_evidence: u64,
}

/// Writes all lines of an export and returns the totals. Calls the progress callback `step` once per line.
pub fn write(
    sets: &[Arc<SegmentSet>],
    selection: &ExportScope,
    out: &mut impl Write,
    step: &mut dyn FnMut(),
) -> anyhow::Result<ExportTotals> {
    check_selection(sets, selection)?;
    let users = selected_users(sets, selection)?;
    let mut removed = collect_pending_erasures(sets)?;
    collect_paged_recalls(sets, &mut removed)?;
    let mut writer = ExportWriter {
        sets,
        selection,
        users,
        removed,
        hidden: HashSet::new(),
        used_files: UsedFiles::default(),
        evidence: HashSet::new(),
        lines: HashingLineWriter::new(out),
        step,
    };
    let complete = matches!(selection, ExportScope::All);
    let mut header = Header { format: FORMAT, complete, service_keys: Vec::new(), rotated_keys: Vec::new() };
    if complete {
        add_service_keys(&mut header, sets)?;
    }
    writer.write_line(&Line::Export(header))?;
    writer.write_accounts()?;
    writer.write_names()?;
    writer.write_relations()?;
    if complete {
        writer.write_reports()?;
        super::erased::collect(sets)?.into_iter().try_for_each(|line| writer.write_line(&Line::Erased(line)))?;
    }
    writer.write_conversations()?;
    writer.write_records()?;
    let (files, lost_evidence) = writer.write_files()?;
    Ok(ExportTotals { files, lost_evidence, ..writer.lines.finish()? })
}

/// Fails if a selected conversation would not be in the export.
fn check_selection(sets: &[Arc<SegmentSet>], selection: &ExportScope) -> anyhow::Result<()> {
    let ExportScope::Some(conversations) = selection else { return Ok(()) };
    for &id in conversations {
        let row = find_row(sets, &Key::Conversation(id))?;
        let exists = matches!(row, Some(Row::Conversation(row)) if Conversation::of(id, &row).is_some());
        anyhow::ensure!(exists, "there is no conversation {:032x}", id.0);
    }
    Ok(())
}

/// Returns the users of the conversations selected for export, or `None` if everything is being exported.
fn selected_users(sets: &[Arc<SegmentSet>], selection: &ExportScope) -> anyhow::Result<Option<HashSet<UserId>>> {
    let ExportScope::Some(conversations) = selection else { return Ok(None) };
    let mut users = HashSet::new();
    for row in scan_state_table(sets, &Key::Member(ConversationId(0), UserId(0)))? {
        if let (Key::Member(conversation, user), _) = row?
            && conversations.contains(&conversation)
        {
            users.insert(user);
        }
    }
    // Watchers, and the senders of a plain import, need never have been members.
    for item in items_of(sets)? {
        if let Item::Record(record) = item?
            && (record.kind != logstore::RecordKind::GROUP_EDITED || record.client_msg_id.is_imported())
            && conversations.contains(&record.conversation)
        {
            users.insert(record.sender);
        }
    }
    Ok(Some(users))
}

/// Adds the service keys from the cluster metadata to the header.
fn add_service_keys(header: &mut Header, sets: &[Arc<SegmentSet>]) -> anyhow::Result<()> {
    for set in sets {
        for row in scan_state_table(std::slice::from_ref(set), &Key::Facts)? {
            if let (_, Row::Facts(metadata)) = row? {
                header.service_keys.extend(metadata.service_keys().map(ExportedServiceKey::from));
                header.rotated_keys.extend(rotated_keys(&metadata));
            }
        }
    }
    Ok(())
}

/// Collects the pending erasures of all shards.
fn collect_pending_erasures(sets: &[Arc<SegmentSet>]) -> anyhow::Result<SnapshotRemovals> {
    let mut removed = SnapshotRemovals::default();
    for set in sets {
        for row in scan_state_table(std::slice::from_ref(set), &Key::Shard)? {
            if let (_, Row::Shard(row)) = row? {
                removed.record_time_and_erasures(row.own);
            }
        }
    }
    Ok(removed)
}

fn collect_paged_recalls(sets: &[Arc<SegmentSet>], removed: &mut SnapshotRemovals) -> anyhow::Result<()> {
    for row in scan_state_table(sets, &Key::SeqPage(ConversationId(0), UserId(0), 0))? {
        if let (Key::SeqPage(conversation, SeqPage::RECALLS, number), Row::SeqPage(page)) = row? {
            removed.note_recalls(conversation, number, page);
        }
    }
    Ok(())
}

struct ExportWriter<'a, W> {
    sets: &'a [Arc<SegmentSet>],
    selection: &'a ExportScope,
    users: Option<HashSet<UserId>>,
    removed: SnapshotRemovals,
    /// The conversations that users cannot see, such as those whose import is unfinished or was aborted.
    hidden: HashSet<ConversationId>,
    used_files: UsedFiles,
    /// The files that open reports keep.
    evidence: HashSet<MediaId>,
    lines: HashingLineWriter<'a, W>,
    step: &'a mut dyn FnMut(),
}

impl<W: Write> ExportWriter<'_, W> {
    fn write_line(&mut self, line: &Line) -> anyhow::Result<()> {
        (self.step)();
        Ok(self.lines.write_line(line)?)
    }

    fn write_accounts(&mut self) -> anyhow::Result<()> {
        // Most clusters have no external ids, and their exports need no lookups for them.
        let has_external_ids = scan_state_table(self.sets, &Key::ExternalId(UserId(0)))?.next().is_some();
        let has_keys = scan_state_table(self.sets, &Key::Identity(UserId(0)))?.next().is_some();
        for row in scan_state_table(self.sets, &Key::User(UserId(0)))? {
            if let (Key::User(user), Row::User(row)) = row?
                && self.is_user_selected(user)
            {
                let external_id = if has_external_ids { self.external_id_of(user)? } else { None };
                let keys = if has_keys { self.keys_of(user)? } else { None };
                self.used_files.note_avatar(ConversationId::system(user), &row.person().profile.avatar);
                self.write_line(&Line::Account(Account::of(user, &row, external_id, keys)))?;
            }
        }
        Ok(())
    }

    /// Returns the external id that leads to this user, if there is one.
    fn external_id_of(&self, user: UserId) -> anyhow::Result<Option<String>> {
        let Some(Row::ExternalId(ExternalIdRow { id })) = find_row(self.sets, &Key::ExternalId(user))? else {
            return Ok(None);
        };
        let claim = find_row(self.sets, &Key::Name(ExternalIdRow::name_key(&id)))?;
        Ok(matches!(claim, Some(Row::Name(claim)) if claim.user == user).then_some(id))
    }

    fn keys_of(&self, user: UserId) -> anyhow::Result<Option<AccountKeys>> {
        let Some(Row::Identity(row)) = find_row(self.sets, &Key::Identity(user))? else { return Ok(None) };
        Ok(AccountKeys::of(&row))
    }

    fn write_key_log(&mut self, id: ConversationId, keys: &Encryption) -> anyhow::Result<()> {
        for number in keys.trimmed + 1..=keys.last_item {
            let missing =
                || anyhow::anyhow!("item {number} of the key log of conversation {id} is missing or incomplete");
            let row = |piece| find_row(self.sets, &Key::KeyLog(id, number, piece));
            let Some(Row::KeyLog(KeyLogRow::Item(item))) = row(0)? else { return Err(missing()) };
            let mut data = Vec::new();
            for piece in 1..=item.pieces() {
                let Some(Row::KeyLog(KeyLogRow::Piece { bytes, .. })) = row(piece)? else { return Err(missing()) };
                data.extend(bytes);
            }
            self.write_line(&Line::Key(KeyItemLine::of(number, *item, data)))?;
        }
        Ok(())
    }

    fn write_names(&mut self) -> anyhow::Result<()> {
        for row in scan_state_table(self.sets, &Key::Name(String::new()))? {
            if let (Key::Name(name), Row::Name(row)) = row?
                && self.is_user_selected(row.user)
                && !name.starts_with(ExternalIdRow::NAME_KEY_PREFIX)
                && !name.starts_with(PENDING_ACCOUNT_PREFIX)
                && (row.confirmed || self.account_exists(row.user)?)
            {
                self.write_line(&Line::Name(Name::of(name, &row)))?;
            }
        }
        Ok(())
    }

    /// Checks whether an account exists. An account can exist even if the reservation of its name is still unconfirmed
    /// in the snapshot.
    fn account_exists(&self, user: UserId) -> anyhow::Result<bool> {
        Ok(find_row(self.sets, &Key::User(user))?.is_some())
    }

    fn write_relations(&mut self) -> anyhow::Result<()> {
        for row in scan_state_table(self.sets, &Key::Relation(UserId(0), UserId(0)))? {
            if let (Key::Relation(user, peer), Row::Relation(row)) = row?
                && self.is_conversation_selected(ConversationId::direct(user, peer))
                && let Some(relation) = Relation::of(user, peer, &row)
            {
                self.write_line(&Line::Relation(relation))?;
            }
        }
        Ok(())
    }

    fn write_reports(&mut self) -> anyhow::Result<()> {
        for row in scan_state_table(self.sets, &Key::Reports(ReportKey::Report(0)))? {
            let (_, Row::Reports(ReportRow::Report(report))) = row? else { break };
            let report = self.removed.without_erased_words(Arc::unwrap_or_clone(report));
            let shown = report.content.iter().flat_map(|copy| &copy.media).copied();
            self.evidence.extend(shown.filter(|media| report.keeps(*media)));
            self.write_line(&Line::Report(ReportLine::of(report)))?;
        }
        Ok(())
    }

    fn write_conversations(&mut self) -> anyhow::Result<()> {
        let mut members = scan_state_table(self.sets, &Key::Member(ConversationId(0), UserId(0)))?.peekable();
        let mut changes = scan_state_table(self.sets, &Key::Changes(ConversationId(0), 0))?.peekable();
        let mut reactors = scan_state_table(self.sets, &Key::Reactors(ConversationId(0), SeqId(0), 0))?.peekable();
        let mut bans = scan_state_table(self.sets, &Key::Ban(ConversationId(0), UserId(0)))?.peekable();
        let mut pages = scan_state_table(self.sets, &Key::SeqPage(ConversationId(0), UserId(0), 0))?.peekable();
        for row in scan_state_table(self.sets, &Key::Conversation(ConversationId(0)))? {
            let (Key::Conversation(id), Row::Conversation(row)) = row? else { break };
            let conversation = Conversation::of(id, &row);
            if conversation.is_none() {
                self.hidden.insert(id);
            }
            let Some(conversation) = conversation.filter(|_| self.is_conversation_selected(id)) else { continue };
            self.removed.note(id, row.upkeep.as_ref());
            row.settings.iter().for_each(|settings| self.used_files.note_avatar(id, &settings.avatar));
            self.write_line(&Line::Conversation(conversation))?;
            let mut paged = HashMap::new();
            paged.extend(row.paged_recalls().map(|set| (SeqPage::RECALLS, set)));
            while let Some(row) = members.next_if(|row| is_at_or_before_conversation(row, id)) {
                if let (Key::Member(of, user), Row::Member(row)) = row?
                    && of == id
                {
                    paged.extend(row.paged_hidden().map(|set| (user, set)));
                    self.write_line(&Line::Member(Member::of(user, &row)))?;
                }
            }
            while let Some(row) = changes.next_if(|row| is_at_or_before_conversation(row, id)) {
                self.write_edits_and_reactions(id, row?)?;
            }
            while let Some(row) = reactors.next_if(|row| is_at_or_before_conversation(row, id)) {
                self.write_edits_and_reactions(id, row?)?;
            }
            while let Some(row) = bans.next_if(|row| is_at_or_before_conversation(row, id)) {
                if let (Key::Ban(of, user), Row::Ban(BanRow(Some(ban)))) = row?
                    && of == id
                {
                    self.write_line(&Line::Ban(BanLine::of(user, ban)))?;
                }
            }
            while let Some(row) = pages.next_if(|row| is_at_or_before_conversation(row, id)) {
                self.write_page(id, &paged, row?)?;
            }
            row.encryption().map_or(Ok(()), |keys| self.write_key_log(id, keys))?;
        }
        Ok(())
    }

    /// Writes a page of recalled messages or hidden records. `paged` has the ranges of the conversation's sets.
    fn write_page(
        &mut self,
        id: ConversationId,
        paged: &HashMap<UserId, PagedSeqs>,
        row: (Key, Row),
    ) -> anyhow::Result<()> {
        let (Key::SeqPage(of, user, number), Row::SeqPage(page)) = row else { return Ok(()) };
        let Some(set) = paged.get(&user).filter(|_| of == id) else { return Ok(()) };
        let seqs: Vec<SeqId> = page.seqs(number, *set).collect();
        seqs.chunks(LINE_SEQS_MAX).try_for_each(|seqs| self.write_line(&Line::Paged(PagedLine::of(user, seqs))))
    }

    /// Writes the edits and reactions of messages that were not removed.
    fn write_edits_and_reactions(&mut self, id: ConversationId, row: (Key, Row)) -> anyhow::Result<()> {
        match row {
            (Key::Changes(of, _), Row::Changes(row)) if of == id => {
                for changed in row.messages.iter().filter(|changed| changed.recalled_at == LogIndex(0)) {
                    if !self.removed.has_removed(id, changed.seq) {
                        self.write_line(&Line::Changed(ChangedLine::of(changed)))?;
                    }
                }
            }
            (Key::Reactors(of, seq, _), Row::Reactors(row)) if of == id && !self.removed.has_removed(id, seq) => {
                for reactor in row.reactors.iter().filter_map(|reactor| ReactorLine::of(seq, reactor)) {
                    self.write_line(&Line::Reactor(reactor))?;
                }
            }
            _ => {}
        }
        Ok(())
    }

    fn write_records(&mut self) -> anyhow::Result<()> {
        let mut removed = std::mem::take(&mut self.removed);
        let seen = items_of(self.sets)?.map(|item| Ok(removed.hide(item?)));
        for item in MergedTrimmedRanges::new(seen) {
            let item = item?;
            if self.is_conversation_selected(item.conversation()) && !self.hidden.contains(&item.conversation()) {
                if let Item::Record(record) = &item {
                    self.used_files.note_record(record);
                }
                self.write_line(&Line::of_item(&item))?;
            }
        }
        Ok(())
    }

    /// Also returns the number of files that only open reports keep, which get no line.
    fn write_files(&mut self) -> anyhow::Result<(Vec<FileLine>, u64)> {
        let (mut files, mut lost_evidence) = (Vec::new(), 0);
        for row in scan_state_table(self.sets, &Key::Media(MediaId(0)))? {
            let (Key::Media(media), Row::Media(row)) = row? else { continue };
            if let Some(file) = self.used_files.line_of(media, &row) {
                self.write_line(&Line::File(file.clone()))?;
                files.push(file);
            } else if row.is_there() && self.evidence.contains(&media) {
                lost_evidence += 1;
            }
        }
        Ok((files, lost_evidence))
    }

    fn is_conversation_selected(&self, conversation: ConversationId) -> bool {
        match self.selection {
            ExportScope::All => true,
            ExportScope::Some(some) => some.contains(&conversation),
        }
    }

    fn is_user_selected(&self, user: UserId) -> bool {
        self.users.as_ref().is_none_or(|users| users.contains(&user))
    }
}

/// Whether a row belongs to conversation `id` or to one that sorts before it. Also returns true for an error, so that
/// the caller reports it at once.
fn is_at_or_before_conversation(row: &anyhow::Result<(Key, Row)>, id: ConversationId) -> bool {
    match row {
        Ok((
            Key::Member(of, _) | Key::Ban(of, _) | Key::Changes(of, _) | Key::Reactors(of, ..) | Key::SeqPage(of, ..),
            _,
        )) => *of <= id,
        Ok(_) => false,
        Err(_) => true,
    }
}

/// Iterates over the rows of one state table across all shards, in key order.
pub fn scan_state_table(
    sets: &[Arc<SegmentSet>],
    first: &Key,
) -> anyhow::Result<impl Iterator<Item = anyhow::Result<(Key, Row)>> + use<>> {
    let from = first.encode();
    let table = from[0];
    let rows = rows_of(sets, &from[..1])?;
    let of_table = rows.take_while(move |row| row.as_ref().map_or(true, |row| row.key[0] == table));
    Ok(of_table.map(|row| {
        let row = row?;
        let key = Key::decode(&row.key).map_err(malformed_row_error)?;
        let value = row.value.unwrap_or_default();
        let row = Row::decode(&key, &value).map_err(malformed_row_error)?;
        Ok((key, row))
    }))
}

/// Reads a row from the shard that has it.
pub fn find_row(sets: &[Arc<SegmentSet>], key: &Key) -> anyhow::Result<Option<Row>> {
    let encoded = key.encode();
    for set in sets {
        if let Some(value) = set.delta_get(&encoded, SegmentOrdinal(0))?.flatten() {
            return Ok(Some(Row::decode(key, &value).map_err(malformed_row_error)?));
        }
    }
    Ok(None)
}

fn malformed_row_error(bad: sequencer::Malformed) -> anyhow::Error {
    anyhow::anyhow!("cannot decode a state row in a segment: at byte {}, expected {}", bad.offset, bad.what)
}

/// Writes the lines of an export, and keeps their count and a running hash.
struct HashingLineWriter<'a, W> {
    out: &'a mut W,
    hasher: blake3::Hasher,
    written: ExportTotals,
}

impl<'a, W: Write> HashingLineWriter<'a, W> {
    fn new(out: &'a mut W) -> HashingLineWriter<'a, W> {
        HashingLineWriter { out, hasher: blake3::Hasher::new(), written: ExportTotals::default() }
    }

    fn write_line(&mut self, line: &Line) -> io::Result<()> {
        let bytes = line.to_bytes();
        self.hasher.update(&bytes);
        self.written.end.count(line);
        self.written.bytes += bytes.len() as u64;
        self.out.write_all(&bytes)
    }

    fn finish(mut self) -> anyhow::Result<ExportTotals> {
        self.written.end.blake3 = self.hasher.finalize().to_hex().to_string();
        let bytes = Line::End(self.written.end.clone()).to_bytes();
        self.out.write_all(&bytes)?;
        self.out.flush()?;
        self.written.bytes += bytes.len() as u64;
        Ok(self.written)
    }
}
