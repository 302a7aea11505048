//! Converts a verified export file into the records and state rows of new shards.
//!
//! Records are added in input order. For state rows, the input is read once per table, because segments store the rows
//! in key order and the input lists them in a different order.
//!
//! Invariant: each pass is checked against the verified hash, so an input that has changed is refused.

use std::collections::{BTreeMap, btree_map};
use std::fs::File;
use std::io::{BufRead, BufReader, Read, Seek};
use std::sync::Arc;

use anyhow::{Context, bail};
use logstore::id::{ConversationId, TimeMs, UserId};
use logstore::segment::{Item, SealedBody, SealedRecord};
use sequencer::founding::{CONTENT_INDEX, Content};
use sequencer::state::{
    BanRow, ChangesRow, ExternalIdRow, Key, NameRow, ReactorsRow, Report, ReportLog, ReportQueueBuilder, SeqPage,
    name_home,
};
use sequencer::store::Row;

use super::files::FileRows;
use super::left_out::drop_friendship;
use super::threads::ThreadPages;
use crate::data::jsonl::line::Line;
use crate::data::jsonl::read::Lines;
use crate::data::jsonl::removed::{strip_erased_user_content, strip_quoted_text};
use crate::data::jsonl::report::ReportLine;
use crate::data::jsonl::service_key::to_cluster_metadata;
use crate::data::jsonl::verify::VerifiedExportSummary;

/// For each user, the time up to which their messages were erased.
pub type Erased = BTreeMap<UserId, TimeMs>;

/// Adds the records to `content`, without the bodies of erased messages. Lists them in `files`, and returns their
/// threads.
pub fn records(
    input: impl BufRead,
    verified: &VerifiedExportSummary,
    erased: &Erased,
    files: &mut FileRows,
    content: &mut Content<'_>,
) -> anyhow::Result<ThreadPages> {
    let (mut lines, mut threads) = (Lines::new(input), ThreadPages::default());
    loop {
        match lines.next_line()?.context("the input was truncated after it was verified")? {
            Line::Record(record) => {
                let sealed = record.sealed(CONTENT_INDEX).map_err(|what| lines.bad(what.into()))?;
                let sealed = without_erased(sealed, erased);
                if verified.thread_roots.contains_key(&sealed.conversation) {
                    threads.add(&sealed);
                }
                files.add(&sealed);
                content.item(Item::Record(sealed))?;
            }
            Line::Trimmed(range) => content.item(Item::Trimmed(range.sealed(CONTENT_INDEX)))?,
            Line::End(_) if lines.hash_of_previous_lines().to_hex().as_str() == verified.end.blake3 => {
                return Ok(threads);
            }
            Line::End(_) => bail!("the input has changed since it was verified"),
            _ => {}
        }
    }
}

/// Removes the record's body if its sender's messages were erased. Also removes any copies of erased messages from the
/// record, and the text of its quote.
pub fn without_erased(mut record: SealedRecord, erased: &Erased) -> SealedRecord {
    let time = record.time;
    let is_erased = |user| erased.get(&user).is_some_and(|asked| time <= *asked);
    if is_erased(record.sender) && !record.kind.is_made() {
        record.body = SealedBody::Removed;
    }
    strip_quoted_text(&mut record);
    if !erased.is_empty() {
        strip_erased_user_content(&mut record, is_erased);
    }
    record
}

/// Converts a line to a report without the words of erased users.
pub fn report_without_erased(line: ReportLine, erased: &Erased) -> Result<Report, String> {
    let mut report = line.report()?;
    report.erase(|user, written| erased.get(&user).is_some_and(|asked| written <= *asked));
    Ok(report)
}

/// One pass over the import's input, called for each line. It adds the rows of one table.
type TablePass = fn(&mut StateRowBuilder<'_, '_, '_>, Line) -> anyhow::Result<()>;

/// Adds the input's state rows, threads and files to `content` in key order.
pub fn rows(
    input: &mut File,
    verified: &VerifiedExportSummary,
    erased: &Erased,
    threads: ThreadPages,
    files: &FileRows,
    content: &mut Content<'_>,
) -> anyhow::Result<()> {
    let passes: [TablePass; 8] = [
        |rows, line| rows.add_conversation_row(line),
        |rows, line| rows.add_member_row(line),
        |rows, line| rows.add_account_row(line),
        |rows, line| rows.add_name_row(line),
        |rows, line| rows.add_relation_row(line),
        |rows, line| rows.add_service_keys(line),
        |rows, line| rows.add_edits_and_reactions(line),
        |rows, line| rows.add_reacting_user(line),
    ];
    run_passes(&passes, input, verified, erased, content)?;
    files.write_rows(content)?;
    let passes: [TablePass; 3] = [
        |rows, line| rows.add_lifetimes_row(line),
        |rows, line| rows.add_ban_row(line),
        |rows, line| rows.add_paged_seqs(line),
    ];
    run_passes(&passes, input, verified, erased, content)?;
    files.write_pages(content)?;
    let passes: [TablePass; 2] = [|rows, line| rows.add_report(line), |rows, line| rows.add_external_id_row(line)];
    run_passes(&passes, input, verified, erased, content)?;
    threads.write(content)?;
    if verified.inventory.identities + verified.inventory.encrypted_conversations == 0 {
        return Ok(());
    }
    let passes: [TablePass; 2] = [|rows, line| rows.add_identity_row(line), |rows, line| rows.add_key_log_rows(line)];
    run_passes(&passes, input, verified, erased, content)
}

fn run_passes(
    passes: &[TablePass],
    input: &mut File,
    verified: &VerifiedExportSummary,
    erased: &Erased,
    content: &mut Content<'_>,
) -> anyhow::Result<()> {
    let mut external_id_keys = verified.external_id_keys.iter();
    for pass in passes {
        input.rewind()?;
        let mut lines = Lines::new(BufReader::with_capacity(1 << 20, input.by_ref().take(verified.records_at)));
        let mut rows = StateRowBuilder {
            verified,
            erased,
            content: &mut *content,
            conversation: ConversationId(0),
            waiting: None,
            reports: ReportQueueBuilder::default(),
            external_id_keys,
        };
        while let Some(line) = lines.next_line()? {
            pass(&mut rows, line)?;
        }
        rows.flush_pending_row()?;
        rows.add_index_of_reports()?;
        external_id_keys = rows.external_id_keys;
        // Check that the lines before the first record have not changed since the input was verified. If the input has
        // no records, these are all the lines before the end line.
        if lines.hash_of_previous_lines() != verified.head_hash {
            bail!("the input has changed since it was verified");
        }
    }
    Ok(())
}

struct StateRowBuilder<'v, 'c, 'a> {
    verified: &'v VerifiedExportSummary,
    erased: &'v Erased,
    content: &'c mut Content<'a>,
    /// The conversation that the following lines belong to.
    conversation: ConversationId,
    /// A state row that has not been written yet, because later input lines may add data to it.
    waiting: Option<(Key, Row)>,
    reports: ReportQueueBuilder,
    /// The rows of the table of names that have no line in the input, and have not been written yet.
    external_id_keys: btree_map::Iter<'v, String, NameRow>,
}

impl StateRowBuilder<'_, '_, '_> {
    fn add_conversation_row(&mut self, line: Line) -> anyhow::Result<()> {
        let Line::Conversation(conversation) = line else { return Ok(()) };
        let id = ConversationId(conversation.conversation.0);
        let members = self.verified.members.get(&id).copied().unwrap_or(0);
        let row = Row::Conversation(conversation.row(CONTENT_INDEX, members));
        Ok(self.content.row(id, &Key::Conversation(id), &row)?)
    }

    /// Adds the row with a conversation's message lifetimes, which compaction uses to drop expired messages.
    fn add_lifetimes_row(&mut self, line: Line) -> anyhow::Result<()> {
        let Line::Conversation(conversation) = line else { return Ok(()) };
        let id = ConversationId(conversation.conversation.0);
        match conversation.upkeep.map(|keep| keep.lifetimes()).filter(|lifetimes| !lifetimes.is_empty()) {
            Some(lifetimes) => Ok(self.content.row(id, &Key::Lifetimes(id), &Row::Lifetimes(lifetimes))?),
            None => Ok(()),
        }
    }

    fn add_report(&mut self, line: Line) -> anyhow::Result<()> {
        let Line::Report(line) = line else { return Ok(()) };
        let (key, row) = self.reports.add(report_without_erased(line, self.erased).map_err(anyhow::Error::msg)?);
        Ok(self.content.row(ReportLog::conversation(), &Key::Reports(key), &Row::Reports(row))?)
    }

    /// Adds the rows that index the reports of this pass, if there were any.
    fn add_index_of_reports(&mut self) -> anyhow::Result<()> {
        for (key, row) in std::mem::take(&mut self.reports).finish() {
            self.content.row(ReportLog::conversation(), &Key::Reports(key), &Row::Reports(row))?;
        }
        Ok(())
    }

    fn add_member_row(&mut self, line: Line) -> anyhow::Result<()> {
        match line {
            Line::Conversation(conversation) => self.conversation = ConversationId(conversation.conversation.0),
            Line::Member(member) => {
                let key = Key::Member(self.conversation, UserId(member.user.0));
                self.content.row(self.conversation, &key, &Row::Member(member.row(CONTENT_INDEX)))?;
            }
            _ => {}
        }
        Ok(())
    }

    fn add_ban_row(&mut self, line: Line) -> anyhow::Result<()> {
        match line {
            Line::Conversation(conversation) => self.conversation = ConversationId(conversation.conversation.0),
            Line::Ban(line) => {
                let (user, ban) = line.into_ban();
                self.content.row(
                    self.conversation,
                    &Key::Ban(self.conversation, user),
                    &Row::Ban(BanRow(Some(ban))),
                )?;
            }
            _ => {}
        }
        Ok(())
    }

    fn add_edits_and_reactions(&mut self, line: Line) -> anyhow::Result<()> {
        match line {
            Line::Conversation(conversation) => self.conversation = ConversationId(conversation.conversation.0),
            Line::Changed(line) => {
                let changed = line.changed();
                let key = Key::changes(self.conversation, changed.seq);
                if let Row::Changes(row) = self.pending_row(key, || Row::Changes(ChangesRow::default()))? {
                    row.messages.push(changed);
                }
            }
            _ => {}
        }
        Ok(())
    }

    fn add_reacting_user(&mut self, line: Line) -> anyhow::Result<()> {
        match line {
            Line::Conversation(conversation) => self.conversation = ConversationId(conversation.conversation.0),
            Line::Reactor(line) => {
                let (seq, reactor) = line.reactor();
                let key = Key::Reactors(self.conversation, seq, ReactorsRow::part_of(reactor.user));
                if let Row::Reactors(row) = self.pending_row(key, || Row::Reactors(ReactorsRow::default()))? {
                    row.reactors.push(reactor);
                }
            }
            _ => {}
        }
        Ok(())
    }

    fn add_paged_seqs(&mut self, line: Line) -> anyhow::Result<()> {
        match line {
            Line::Conversation(conversation) => self.conversation = ConversationId(conversation.conversation.0),
            Line::Paged(line) => {
                for seq in line.seq_ids() {
                    let key = Key::seq_page(self.conversation, line.user(), seq);
                    if let Row::SeqPage(page) = self.pending_row(key, || Row::SeqPage(SeqPage::new(CONTENT_INDEX)))? {
                        page.insert(seq);
                    }
                }
            }
            _ => {}
        }
        Ok(())
    }

    /// Returns the pending state row for `key`, creating it with `new` if needed. A pending row with a different key is
    /// written out first.
    fn pending_row(&mut self, key: Key, new: impl FnOnce() -> Row) -> anyhow::Result<&mut Row> {
        if self.waiting.as_ref().is_none_or(|(waiting, _)| *waiting != key) {
            self.flush_pending_row()?;
        }
        Ok(&mut self.waiting.get_or_insert_with(|| (key, new())).1)
    }

    fn flush_pending_row(&mut self) -> anyhow::Result<()> {
        let Some((key, row)) = self.waiting.take() else { return Ok(()) };
        let (Key::Changes(place, _) | Key::Reactors(place, ..) | Key::SeqPage(place, ..)) = key else { return Ok(()) };
        Ok(self.content.row(place, &key, &row)?)
    }

    fn add_account_row(&mut self, line: Line) -> anyhow::Result<()> {
        let Line::Account(account) = line else { return Ok(()) };
        let user = UserId(account.user.0);
        let mut row = account.row();
        for (peer, contact) in row.person.iter_mut().flat_map(|person| &mut Arc::make_mut(person).contacts) {
            if !self.verified.accounts.contains(&peer.0) {
                drop_friendship(contact);
            }
        }
        Ok(self.content.row(ConversationId::system(user), &Key::User(user), &Row::User(row))?)
    }

    fn add_service_keys(&mut self, line: Line) -> anyhow::Result<()> {
        match line {
            Line::Export(header) if !header.service_keys.is_empty() || !header.rotated_keys.is_empty() => {
                let metadata =
                    to_cluster_metadata(&header.service_keys, &header.rotated_keys).map_err(anyhow::Error::msg)?;
                Ok(self.content.add_cluster_metadata(metadata)?)
            }
            _ => Ok(()),
        }
    }

    fn add_name_row(&mut self, line: Line) -> anyhow::Result<()> {
        let Line::Name(name) = line else { return Ok(()) };
        if name.name.as_str() > ExternalIdRow::NAME_KEY_PREFIX {
            self.add_external_id_keys()?;
        }
        let key = Key::Name(name.name.clone());
        Ok(self.content.row(name_home(&name.name), &key, &Row::Name(name.row()))?)
    }

    fn add_external_id_keys(&mut self) -> anyhow::Result<()> {
        for (key, row) in self.external_id_keys.by_ref() {
            self.content.row(name_home(key), &Key::Name(key.clone()), &Row::Name(row.clone()))?;
        }
        Ok(())
    }

    fn add_external_id_row(&mut self, line: Line) -> anyhow::Result<()> {
        let Line::Account(account) = line else { return Ok(()) };
        let (user, Some(id)) = (UserId(account.user.0), account.external_id) else { return Ok(()) };
        let row = Row::ExternalId(ExternalIdRow { id });
        Ok(self.content.row(ConversationId::system(user), &Key::ExternalId(user), &row)?)
    }

    fn add_identity_row(&mut self, line: Line) -> anyhow::Result<()> {
        let Line::Account(account) = line else { return Ok(()) };
        let user = UserId(account.user.0);
        let Some(row) = account.keys.and_then(|keys| keys.row(user)) else { return Ok(()) };
        Ok(self.content.row(ConversationId::system(user), &Key::Identity(user), &Row::Identity(row))?)
    }

    fn add_key_log_rows(&mut self, line: Line) -> anyhow::Result<()> {
        match line {
            Line::Conversation(conversation) => self.conversation = ConversationId(conversation.conversation.0),
            Line::Key(line) => {
                for (piece, row) in (0..).zip(line.rows().unwrap_or_default()) {
                    let key = Key::KeyLog(self.conversation, line.number, piece);
                    self.content.row(self.conversation, &key, &Row::KeyLog(row))?;
                }
            }
            _ => {}
        }
        Ok(())
    }

    fn add_relation_row(&mut self, line: Line) -> anyhow::Result<()> {
        // If no name sorts after these keys, they end the table of names, which precedes this one.
        self.add_external_id_keys()?;
        let Line::Relation(relation) = line else { return Ok(()) };
        let (user, peer) = (UserId(relation.user.0), UserId(relation.peer.0));
        Ok(self.content.row(
            ConversationId::system(user),
            &Key::Relation(user, peer),
            &Row::Relation(relation.row()),
        )?)
    }
}
