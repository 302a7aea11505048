//! Converts the lines of an export into the steps of a live import, which are `Import` commands.

use std::sync::Arc;

use logstore::id::{ConversationId, Ordinal, SeqId, TimeMs, UserId};
use logstore::segment::SealedBody;
use sequencer::founding::CONTENT_INDEX;
use sequencer::state::{Changed, MemberRow, Reactor, UserRow};
use sequencer::{Import, ImportId, ImportedRecord};

use super::compare::RemainingImport;
use crate::data::import::fill::{Erased, report_without_erased, without_erased};
use crate::data::jsonl::account::Account;
use crate::data::jsonl::line::Line;
use crate::data::jsonl::record::Record;
use crate::data::jsonl::verify::VerifiedExportSummary;

/// Size budget for the members in one import command. It is half the request limit, because member sizes are estimates
/// and the largest member row (64 membership intervals) must still fit.
const MEMBER_BATCH_BYTES_MAX: usize = 32 << 10;
/// Estimated encoded size of a member, excluding their membership intervals (the periods from a join to a leave). Each
/// interval adds `MEMBERSHIP_INTERVAL_BYTES`.
const MEMBER_BYTES_ESTIMATE: usize = 96;
const MEMBERSHIP_INTERVAL_BYTES: usize = 16;

/// Converts the input lines that precede the records into import commands.
pub struct InitialSteps<'a> {
    import: ImportId,
    verified: &'a VerifiedExportSummary,
    plan: &'a RemainingImport,
    /// The conversation to which the next member lines of the input belong. `None` if it does not need importing.
    conversation: Option<ConversationId>,
    members: Vec<(UserId, MemberRow)>,
    members_bytes: usize,
}

impl<'a> InitialSteps<'a> {
    /// Creates a converter from input lines to import commands, positioned at the start of the input.
    pub fn new(import: ImportId, verified: &'a VerifiedExportSummary, plan: &'a RemainingImport) -> InitialSteps<'a> {
        InitialSteps { import, verified, plan, conversation: None, members: Vec::new(), members_bytes: 0 }
    }

    /// Consumes an input line and returns the import commands that are now ready to send.
    pub fn of(&mut self, line: Line) -> Vec<Import> {
        match line {
            Line::Member(member) => {
                let bytes = MEMBER_BYTES_ESTIMATE + MEMBERSHIP_INTERVAL_BYTES * member.intervals.len();
                let full = self.members_bytes + bytes > MEMBER_BATCH_BYTES_MAX;
                let before = if full { self.flush_buffered_members() } else { None };
                if self.conversation.is_some() {
                    self.members.push((UserId(member.user.0), member.row(CONTENT_INDEX)));
                    self.members_bytes += bytes;
                }
                before.into_iter().collect()
            }
            Line::Account(account) => account_commands(account),
            line => {
                let before = self.flush_buffered_members();
                before.into_iter().chain(self.import_command_for_line(line)).collect()
            }
        }
    }

    /// Returns the command that imports the members still in the buffer, or `None` if the buffer is empty.
    pub fn finish(mut self) -> Option<Import> {
        self.flush_buffered_members()
    }

    fn import_command_for_line(&mut self, line: Line) -> Option<Import> {
        match line {
            Line::Name(name) => Some(Import::Name { row: name.row(), name: name.name }),
            Line::Conversation(line) => {
                let conversation = ConversationId(line.conversation.0);
                self.conversation = self.plan.needs_import(conversation).then_some(conversation);
                let members = self.verified.members.get(&conversation).copied().unwrap_or(0);
                let row = line.row(CONTENT_INDEX, members);
                self.conversation.map(|conversation| Import::Begin { conversation, import: self.import, row })
            }
            Line::Ban(line) => {
                let (import, (user, ban)) = (self.import, line.into_ban());
                self.conversation.map(|conversation| Import::Ban { conversation, import, user, ban: Some(ban) })
            }
            Line::Changed(line) => self.edits_and_reactions_command(vec![line.changed()], Vec::new()),
            Line::Reactor(line) => self.edits_and_reactions_command(Vec::new(), vec![line.reactor()]),
            Line::Paged(line) => {
                let (import, user, seqs) = (self.import, line.user(), line.seq_ids().collect());
                self.conversation.map(|conversation| Import::Paged { conversation, import, user, seqs })
            }
            _ => None,
        }
    }

    /// Builds the import command for one line of edits or reactions. These commands are small, so many fit in a
    /// request.
    fn edits_and_reactions_command(&self, messages: Vec<Changed>, reactors: Vec<(SeqId, Reactor)>) -> Option<Import> {
        let import = self.import;
        self.conversation.map(|conversation| Import::Changes { conversation, import, messages, reactors })
    }

    fn flush_buffered_members(&mut self) -> Option<Import> {
        let (members, conversation) = (std::mem::take(&mut self.members), self.conversation?);
        self.members_bytes = 0;
        (!members.is_empty()).then_some(Import::Members { conversation, import: self.import, members })
    }
}

/// Returns the commands that import an account and its external id.
fn account_commands(account: Account) -> Vec<Import> {
    let user = UserId(account.user.0);
    let key = account.external_id_key().map(|key| Import::Name { row: key.row(), name: key.name });
    let id = account.external_id.clone().map(|id| Import::ExternalId { user, id });
    [Import::Account { user, row: without_contacts(account.row()) }].into_iter().chain(key).chain(id).collect()
}

/// Removes the contacts from a user row. They may be too many for one request, so each gets its own command.
fn without_contacts(mut row: UserRow) -> UserRow {
    if let Some(person) = &mut row.person {
        Arc::make_mut(person).contacts.clear();
    }
    row
}

/// Generates the final import command of each conversation, which makes the conversation visible.
pub struct FinalSteps<'a> {
    import: ImportId,
    verified: &'a VerifiedExportSummary,
    plan: &'a RemainingImport,
}

impl<'a> FinalSteps<'a> {
    /// Creates the builder of the commands that finish each conversation of one import.
    pub fn new(import: ImportId, verified: &'a VerifiedExportSummary, plan: &'a RemainingImport) -> FinalSteps<'a> {
        FinalSteps { import, verified, plan }
    }

    /// Returns the final import command for a conversation line.
    pub fn of(&self, line: Line) -> Option<Import> {
        let Line::Conversation(line) = line else { return None };
        let conversation = ConversationId(line.conversation.0);
        self.plan.needs_import(conversation).then(|| Import::End {
            conversation,
            import: self.import,
            last_seq: SeqId(line.last_seq),
            last_ordinal: Ordinal(line.last_ordinal),
            last_time: TimeMs(line.last_time_ms),
            members: self.verified.members.get(&conversation).copied().unwrap_or(0),
        })
    }
}

/// Generates the import commands that abort partly imported conversations.
pub struct AbortSteps<'a> {
    import: ImportId,
    plan: &'a RemainingImport,
    /// The conversation whose member lines come next in the input. `None` unless that conversation's import is being
    /// aborted.
    conversation: Option<ConversationId>,
    members: Vec<(UserId, MemberRow)>,
}

impl<'a> AbortSteps<'a> {
    /// Creates a converter from input lines to the commands that abort the import. It must be fed the input from the
    /// first line.
    pub fn new(import: ImportId, plan: &'a RemainingImport) -> AbortSteps<'a> {
        AbortSteps { import, plan, conversation: None, members: Vec::new() }
    }

    /// Processes the next line of the input file. Returns any commands for aborting the import that this line
    /// completes.
    pub fn of(&mut self, line: Line) -> Vec<Import> {
        match line {
            Line::Conversation(line) => {
                let before = self.finish();
                let conversation = ConversationId(line.conversation.0);
                self.conversation = self.plan.is_unfinished(conversation).then_some(conversation);
                before
            }
            Line::Member(member) if self.conversation.is_some() => {
                let full = (self.members.len() + 1) * MEMBER_BYTES_ESTIMATE > MEMBER_BATCH_BYTES_MAX;
                let before = if full { self.flush_buffered_members() } else { None };
                self.members.push((UserId(member.user.0), MemberRow::blank()));
                before.into_iter().collect()
            }
            Line::Ban(line) => {
                let (import, user) = (self.import, UserId(line.user.0));
                Vec::from_iter(self.conversation.map(|conversation| Import::Ban {
                    conversation,
                    import,
                    user,
                    ban: None,
                }))
            }
            _ => Vec::new(),
        }
    }

    /// Returns the remaining commands that abort the import of the current conversation: one for any buffered members,
    /// then `GiveUp`.
    pub fn finish(&mut self) -> Vec<Import> {
        let members = self.flush_buffered_members();
        let import = self.import;
        let given_up = self.conversation.take().map(|conversation| Import::GiveUp { conversation, import });
        members.into_iter().chain(given_up).collect()
    }

    fn flush_buffered_members(&mut self) -> Option<Import> {
        let (members, conversation) = (std::mem::take(&mut self.members), self.conversation?);
        (!members.is_empty()).then_some(Import::Members { conversation, import: self.import, members })
    }
}

/// Converts a relation line (a user's side of a 1:1 conversation) into an import command.
pub fn relation_to_command(line: Line) -> Option<Import> {
    let Line::Relation(relation) = line else { return None };
    let (user, peer) = (UserId(relation.user.0), UserId(relation.peer.0));
    Some(Import::Relation { user, peer, row: relation.row() })
}

/// Converts a report line, which has been verified, into an import command without the words of erased users.
pub fn report_to_command(line: Line, erased: &Erased) -> Option<Import> {
    let Line::Report(line) = line else { return None };
    report_without_erased(line, erased).ok().map(|report| Import::Report(Box::new(report)))
}

/// Converts a record into an import command, leaving out the body if the record was erased.
pub fn record(import: ImportId, record: Record, erased: &Erased) -> Result<Import, &'static str> {
    let sealed = without_erased(record.sealed(CONTENT_INDEX)?, erased);
    Ok(Import::Record(ImportedRecord {
        conversation: sealed.conversation,
        import,
        seq: sealed.seq,
        ordinal: sealed.ordinal,
        kind: sealed.kind,
        sender: sealed.sender,
        server_msg_id: sealed.server_msg_id,
        client_msg_id: sealed.client_msg_id,
        body_hash: sealed.body_hash,
        time: sealed.time,
        body: match sealed.body {
            SealedBody::Kept(body) => Some(body),
            SealedBody::Removed => None,
        },
    }))
}
